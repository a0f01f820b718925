//! Creates, removes and renames the entries of directories.

use std::collections::BTreeSet;
use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Create, Created, Reply, Request};
use gluster_format::open_flags::O_RDONLY;
use gluster_format::rpc::Caller;

use super::answers::Answers;
use super::claims::{CONTENTS, EVERYTHING};
use super::eager_lock::{Access, Joined};
use super::fragment::{CONFIG, DATA, SIZE, VERSION, counters};
use super::lookup::attributes_in;
use super::open_files::brick_flags;
use super::transaction::{Change, Transaction};
use super::{DisperseSet, fragment};
use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::errno::optional;
use crate::inode::{FILE, kind};
use crate::keys::ONLY_LINK_FILE;
use crate::{Errno, RawReply, Result};

/// The xdata key with the gfid of the directory that an RMDIR or RENAME removes. It is not sent to the bricks.
pub const REMOVED_DIRECTORY: &str = "removed-directory";

fn take_removed_directory(xdata: &mut Dict<'_>) -> Option<Gfid> {
    let &Value::Gfid(gfid) = xdata.get(REMOVED_DIRECTORY)? else { return None };
    xdata.pairs.retain(|(key, _)| **key != *REMOVED_DIRECTORY.as_bytes());
    Some(gfid)
}

/// The locks for a change of entries.
#[derive(Default)]
struct Directories {
    parents: Vec<Joined>,
    /// A concurrent creation in this directory would leave it empty on only some bricks.
    removed: Option<Joined>,
}

fn gfid_in(reply: &RawReply) -> Result<Gfid> {
    attributes_in(reply).map(|attributes| attributes.gfid)
}

/// The outcome of a change of entries on the bricks.
struct Outcome {
    answers: Answers,
    /// The bricks whose answer counts.
    agreed: Result<BrickSet>,
    connected: ConnectionSnapshot,
}

impl DisperseSet {
    /// Adds the xattrs with which a new inode starts.
    pub(super) fn add_initial_state(&self, xdata: &mut Dict<'_>, is_file: bool, version: [u64; 2]) {
        xdata.set(VERSION.as_bytes(), counters(&version));
        if is_file {
            xdata.set(CONFIG.as_bytes(), counters(&[fragment::config(self.code(), self.numbers.len())]));
            xdata.set(SIZE.as_bytes(), counters(&[0]));
        }
    }

    /// Locks the directories of `names`, in upstream's order, and sends them a request. The first name is the one
    /// that the request removes or replaces, if any.
    async fn change_names(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        names: &[(Gfid, &[u8])],
        removed: Option<Gfid>,
        request: &Request<'_>,
        key: fn(&RawReply) -> Result<Gfid>,
    ) -> Result<Outcome> {
        let connection = self.connection();
        let parents: Vec<Gfid> = names.iter().map(|(parent, _)| *parent).collect();
        let mut joined = self.join_directories(&parents, removed).await?;
        if joined.parents.iter().any(|transaction| transaction.found().is_dirty(DATA)) {
            // A change on top of an interrupted one could have a different outcome on each brick.
            drop(joined);
            for (parent, name) in names {
                Box::pin(self.settle_if_disputed(*parent, name)).await?;
            }
            joined = self.join_directories(&parents, removed).await?;
        }
        if removed.is_none() && matches!(request, Request::Unlink(_) | Request::Rename(_)) {
            joined = Box::pin(self.prepare_removal(joined, &parents, names[0])).await?;
        }
        // DHT's locks on the names have ended with the connection.
        if matches!(request, Request::Rename(_)) && self.connection() != connection {
            return Err(Errno::NOTCONN);
        }
        let transactions: Vec<&Transaction> = joined.parents.iter().map(|joined| &**joined).collect();
        let (answers, agreed) =
            self.apply(&transactions, Change::Data, caller, |_| request.clone(), key).await;
        if let Some(removed) = joined.removed.as_ref()
            && !answers.succeeded().is_empty()
        {
            // DHT may create the directory again with the same gfid.
            removed.abandon(Errno::STALE);
        }
        Ok(Outcome { answers, agreed, connected: transactions[0].connected().clone() })
    }

    /// Makes sure that the file which loses a name keeps its fragments under its other names. The locks on
    /// `directories` may be released meanwhile; returns them.
    async fn prepare_removal(
        self: &Arc<Self>,
        mut joined: Directories,
        directories: &[Gfid],
        (parent, name): (Gfid, &[u8]),
    ) -> Result<Directories> {
        let position = joined.parents.iter().position(|it| it.gfid() == parent).unwrap_or_default();
        let mut examined = BrickSet::NONE;
        while let Some(missed) = self.find_missed_links(&joined.parents[position], name).await?
            && !missed.lacking.difference(examined).is_empty()
        {
            examined = examined.union(missed.lacking);
            drop(joined);
            self.heal_missed_links(&missed, (parent, name)).await?;
            joined = self.join_directories(directories, None).await?;
        }
        Ok(joined)
    }

    async fn join_directories(
        self: &Arc<Self>,
        parents: &[Gfid],
        removed: Option<Gfid>,
    ) -> Result<Directories> {
        let all: BTreeSet<Gfid> = parents.iter().copied().chain(removed).collect();
        let mut joined = Directories::default();
        for directory in all.into_iter().rev() {
            if parents.contains(&directory) {
                let transaction = self.join(directory, CONTENTS, Access::Write).await?;
                transaction.require_readable().await?;
                joined.parents.push(transaction);
            } else {
                joined.removed = optional(self.join(directory, EVERYTHING, Access::Write).await)?;
            }
        }
        Ok(joined)
    }

    /// Puts the file's size into a reply for a name that may be new for an old file.
    async fn with_size(self: &Arc<Self>, reply: RawReply) -> Result<RawReply> {
        let attributes = attributes_in(&reply)?;
        if kind(attributes.mode) != FILE || attributes.size == 0 {
            return Ok(reply);
        }
        let described = self.stat(&Caller::default(), attributes.gfid, &Dict::ABSENT).await;
        // The name exists whatever has happened to the file since.
        let rounded = attributes.size.saturating_mul(self.data_bricks() as u64);
        let size = described.and_then(|it| attributes_in(&it)).map_or(rounded, |it| it.size);
        self.present_inode(&reply, size)
    }

    /// MKNOD, MKDIR, SYMLINK, LINK, RENAME, UNLINK and RMDIR.
    pub(super) async fn change_entries(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        original: &Request<'_>,
    ) -> Result<RawReply> {
        let mut request = original.clone();
        let mut removed: Option<Gfid> = None;
        match &mut request {
            // mknod(2) takes type 0 for a regular file.
            Request::MkNod(it) => {
                self.add_initial_state(&mut it.xdata, matches!(kind(it.mode), 0 | FILE), [0; 2])
            }
            Request::MkDir(it) => self.add_initial_state(&mut it.xdata, false, [0; 2]),
            Request::RmDir(it) => removed = take_removed_directory(&mut it.xdata),
            Request::Rename(it) => removed = take_removed_directory(&mut it.xdata),
            _ => {}
        }
        let names: Vec<(Gfid, &[u8])> = match original {
            Request::MkNod(it) => vec![(it.parent, &it.name)],
            Request::MkDir(it) => vec![(it.parent, &it.name)],
            Request::SymLink(it) => vec![(it.parent, &it.name)],
            Request::Link(it) => vec![(it.new_parent, &it.new_name)],
            Request::Rename(it) => vec![(it.new_parent, &it.new_name), (it.old_parent, &it.old_name)],
            Request::Unlink(it) => vec![(it.parent, &it.name)],
            Request::RmDir(it) => vec![(it.parent, &it.name)],
            _ => return Err(Errno::INVAL),
        };
        if let Request::Unlink(it) = original
            && it.xdata.contains(ONLY_LINK_FILE)
        {
            Box::pin(self.agree_on_mode(it.parent, &it.name)).await?;
        }
        let is_removal = matches!(original, Request::Unlink(_) | Request::RmDir(_));
        let key: fn(&RawReply) -> Result<Gfid> = if is_removal { |_| Ok(Gfid::default()) } else { gfid_in };
        let Outcome { answers, agreed, .. } =
            self.change_names(caller, &names, removed, &request, key).await?;
        let reply = answers.take(agreed?)?;
        let Request::Link(link) = original else { return Ok(reply) };
        if agreed? != self.all() {
            Box::pin(self.spread_link(link, agreed?)).await?;
        }
        self.with_size(reply).await
    }

    pub(super) async fn create(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        create: &Create<'_>,
    ) -> Result<RawReply> {
        let connection = self.connection();
        let mut request = Create { flags: brick_flags(create.flags), ..create.clone() };
        self.add_initial_state(&mut request.xdata, true, [0; 2]);
        let names = [(create.parent, &*create.name)];
        let request = Request::Create(request);
        let Outcome { answers, agreed, connected } =
            self.change_names(caller, &names, None, &request, gfid_in).await?;
        let mut opened: Vec<(usize, Reply<'_, Created>)> = answers.decoded();
        // The descriptors of the bricks that disagree are closed at once.
        let is_agreed = |brick: usize| agreed.is_ok_and(|it| it.contains(brick));
        for (brick, Reply { body, .. }) in opened.extract_if(.., |(brick, _)| !is_agreed(*brick)) {
            let fds = [(brick, body.fd as i64)];
            drop(self.new_file((body.attributes.gfid, caller, O_RDONLY), &connected, fds));
        }
        let Some((_, mut reply)) = opened.first().cloned() else { return answers.take(agreed?) };
        let gfid = reply.body.attributes.gfid;
        let fds = opened.iter().map(|(brick, reply)| (*brick, reply.body.fd as i64));
        let file = self.new_file((gfid, caller, create.flags), &connected, fds);
        let fd = self.register_file(file, connection)?;
        if reply.body.attributes.size != 0 {
            self.truncate_if_asked(caller, gfid, fd, create.flags).await?;
        }
        reply.body.fd = fd as u64;
        self.with_size(RawReply::encode(&reply)).await
    }
}
