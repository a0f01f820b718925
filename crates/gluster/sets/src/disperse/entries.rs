//! Creates, removes and renames the entries of directories.

use std::collections::BTreeSet;
use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{Created, Reply, Request};
use gluster_format::iatt::Iatt;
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
use crate::errno::{ensure, optional};
use crate::healer_client::rename_request;
use crate::inode::{FILE, kind};
use crate::keys::ONLY_LINK_FILE;
use crate::operation::{CreatedFile, Loc, MadeInode, NewEntry, NewFile, NewInode, Removal};
use crate::{Errno, RawReply, Result};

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

/// A removal's reply names no inode, so the bricks have to agree only on its status.
fn no_gfid(_: &RawReply) -> Result<Gfid> {
    Ok(Gfid::default())
}

/// The outcome of a change of entries on the bricks.
struct Outcome {
    answers: Answers,
    /// The bricks whose answer counts.
    agreed: Result<BrickSet>,
    connected: ConnectionSnapshot,
}

impl Outcome {
    /// The reply of a brick whose answer counts.
    fn into_reply(self) -> Result<RawReply> {
        self.answers.take(self.agreed?)
    }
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
        let connection = self.require_connection()?;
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
        if matches!(request, Request::Rename(_)) && self.connection() != Some(connection) {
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

    /// Converts a brick's attributes for a name that may be new for an old file.
    async fn with_size(self: &Arc<Self>, attributes: Iatt) -> Iatt {
        if kind(attributes.mode) != FILE || attributes.size == 0 {
            return attributes;
        }
        let described = self.describe_gfid(&Caller::default(), attributes.gfid, Dict::ABSENT).await;
        // The name exists whatever has happened to the file since.
        let rounded = attributes.size.saturating_mul(self.data_bricks() as u64);
        self.file_attributes(attributes, described.map_or(rounded, |it| it.attributes.size))
    }

    pub async fn make_inode(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        entry: &NewEntry<'_>,
        inode: NewInode<'_>,
    ) -> Result<MadeInode> {
        let mut entry = entry.clone();
        match inode {
            // mknod(2) takes type 0 for a regular file.
            NewInode::Node { .. } | NewInode::Directory { .. } => {
                self.add_initial_state(&mut entry.xdata, matches!(inode.kind(), 0 | FILE), [0; 2]);
            }
            NewInode::SymbolicLink { .. } => {}
            NewInode::FurtherName { .. } => {
                return Ok(MadeInode { attributes: self.link(caller, &entry).await?, good: BrickSet::NONE });
            }
        }
        let names = [(entry.parent, entry.name)];
        let outcome = self.change_names(caller, &names, None, &inode.request(&entry), gfid_in).await?;
        Ok(MadeInode { attributes: attributes_in(&outcome.into_reply()?)?, good: BrickSet::NONE })
    }

    pub async fn link(self: &Arc<Self>, caller: &Caller<'_>, entry: &NewEntry<'_>) -> Result<Iatt> {
        let names = [(entry.parent, entry.name)];
        let outcome = self.change_names(caller, &names, None, &entry.link_request(), gfid_in).await?;
        let linked = outcome.agreed?;
        let attributes = attributes_in(&outcome.into_reply()?)?;
        if linked != self.all() {
            Box::pin(self.spread_link(entry, linked)).await?;
        }
        Ok(self.with_size(attributes).await)
    }

    pub async fn unlink(self: &Arc<Self>, caller: &Caller<'_>, removal: &Removal<'_>) -> Result<()> {
        self.require_connection()?;
        if removal.xdata.contains(ONLY_LINK_FILE) {
            Box::pin(self.agree_on_mode(removal.parent, removal.name)).await?;
        }
        let names = [(removal.parent, removal.name)];
        self.change_names(caller, &names, None, &removal.unlink_request(), no_gfid)
            .await?
            .into_reply()
            .map(drop)
    }

    pub async fn rmdir(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        removal: &Removal<'_>,
        directory: Gfid,
        is_recursive: bool,
    ) -> Result<()> {
        let names = [(removal.parent, removal.name)];
        let request = removal.rmdir_request(is_recursive);
        self.change_names(caller, &names, Some(directory), &request, no_gfid).await?.into_reply().map(drop)
    }

    /// Removes a directory that the bricks have empty and without a gfid.
    pub async fn remove_half_made_directory(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        parent: Gfid,
        name: &[u8],
    ) {
        if matches!(self.lookup(caller, Loc::Name(parent, name)).await, Err(Errno::NODATA)) {
            let request = Removal::new((parent, name), Dict::default()).rmdir_request(false);
            // A directory with contents was put on the bricks by hand. It stays, and gets a gfid.
            let _ = self.change_names(caller, &[(parent, name)], None, &request, no_gfid).await;
        }
    }

    pub async fn rename(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        [old, new]: [(Gfid, &[u8]); 2],
        replaced_directory: Option<Gfid>,
        is_allowed: &(dyn Fn() -> bool + Sync),
    ) -> Result<()> {
        ensure(is_allowed(), Errno::NOTCONN)?;
        let request = rename_request(old, new);
        self.change_names(caller, &[new, old], replaced_directory, &request, gfid_in)
            .await?
            .into_reply()
            .map(drop)
    }

    pub async fn create(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        entry: &NewEntry<'_>,
        file: NewFile,
    ) -> Result<CreatedFile> {
        let set_connection = self.snapshot_connections();
        let mut entry = entry.clone();
        self.add_initial_state(&mut entry.xdata, true, [0; 2]);
        let request = NewFile { flags: brick_flags(file.flags), ..file }.request(&entry);
        let Outcome { answers, agreed, connected } =
            self.change_names(caller, &[(entry.parent, entry.name)], None, &request, gfid_in).await?;
        let mut opened: Vec<(usize, Reply<'_, Created>)> = answers.decoded();
        // The descriptors of the bricks that disagree are closed at once.
        let is_agreed = |brick: usize| agreed.is_ok_and(|it| it.contains(brick));
        for (brick, Reply { body, .. }) in opened.extract_if(.., |(brick, _)| !is_agreed(*brick)) {
            let fds = [(brick, body.fd as i64)];
            drop(self.new_file((body.attributes.gfid, caller, O_RDONLY), &connected, fds));
        }
        let Some((_, first)) = opened.first() else { return answers.take(agreed?).and(Err(Errno::IO)) };
        let attributes = first.body.attributes.clone();
        let fds = opened.iter().map(|(brick, reply)| (*brick, reply.body.fd as i64));
        let open = self.new_file((attributes.gfid, caller, file.flags), &connected, fds);
        let fd = self.register_file(open, set_connection.connections[0])?;
        if attributes.size != 0 {
            self.truncate_if_asked(caller, attributes.gfid, fd, file.flags).await?;
        }
        let inode = MadeInode { attributes: self.with_size(attributes).await, good: BrickSet::NONE };
        Ok(CreatedFile { inode, fds: vec![fd], connected: set_connection })
    }
}
