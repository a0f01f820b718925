//! LOOKUP and STAT.
//!
//! Every acknowledged change has reached enough bricks to decode, and any two such groups overlap. An answer on
//! which that many bricks agree is therefore current, and needs no lock.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{Attributes, Lookup, Reply, Request, Stat};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::shard::FILE_SIZE;
use gluster_format::xdr::Xdr;

use super::DisperseSet;
use super::answers::{Answers, groups};
use super::fragment::{DATA, Fragment, PREFIX};
use super::health::Health;
use super::metadata::{Metadata, shared_xattrs};
use super::{fragment, version};
use crate::brick_set::BrickSet;
use crate::inode::{DIRECTORY, FILE, kind};
use crate::{Errno, RawReply, Result};

/// How often a name is looked up while its inode keeps being replaced.
const LOOKUPS_MAX: usize = 16;

/// The attributes with which a reply to LOOKUP, STAT or the creation of a name begins.
pub fn attributes_in(reply: &RawReply) -> Result<Iatt> {
    Ok(reply.body::<Attributes>()?.attributes)
}

pub fn lookup_request(parent: Gfid, name: &[u8]) -> Request<'_> {
    Request::Lookup(Lookup { parent, name: name.into(), ..Lookup::default() })
}

fn metadata_in(reply: &RawReply) -> Result<Metadata> {
    let (Reply { xdata, body, .. }, _) = reply.decode::<Reply<'_, Attributes>>()?;
    Ok(Metadata::new(&body.attributes, shared_xattrs(&xdata)))
}

fn sharded_sizes_differ(answers: &Answers) -> bool {
    let replies = answers.decoded::<Reply<'_, ()>>();
    replies.windows(2).any(|pair| pair[0].1.xdata.get(FILE_SIZE) != pair[1].1.xdata.get(FILE_SIZE))
}

impl DisperseSet {
    pub(super) async fn lookup(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        lookup: &Lookup<'_>,
    ) -> Result<RawReply> {
        let mut lookup = lookup.clone();
        fragment::request_state(&mut lookup.xdata, &self.name);
        let request = Request::Lookup(lookup.clone());
        if lookup.name.is_empty() {
            let answers = self.ask_all(caller, lookup.gfid, &request).await;
            return self.describe_inode(caller, lookup.gfid, request, answers).await;
        }
        for _ in 0..LOOKUPS_MAX {
            let mut answers = self.ask_all(caller, lookup.gfid, &request).await;
            let gfid = match self.unanimous_name(&answers) {
                Some(gfid) => gfid?,
                None => {
                    answers = Answers::default();
                    let settled = Box::pin(self.settle_name(lookup.parent, &lookup.name)).await?;
                    settled.inode.ok_or(Errno::NOENT)?
                }
            };
            let by_gfid = Lookup { gfid, xdata: lookup.xdata.clone(), ..Lookup::default() };
            match self.describe_inode(caller, gfid, Request::Lookup(by_gfid), answers).await {
                // The inode has gone meanwhile, and a rename may have given its name to another.
                Err(Errno::STALE | Errno::NOENT) => {}
                described => return described,
            }
        }
        Err(Errno::STALE)
    }

    /// The inode that a name refers to, or the lookup's error, unless the bricks disagree. A majority is not
    /// enough: it can deny both names of an interrupted rename.
    pub(super) fn unanimous_name(&self, answers: &Answers) -> Option<Result<Gfid>> {
        let lacking_parent = answers.failed_with(Errno::STALE);
        if lacking_parent.len() > self.redundancy() {
            return Some(Err(Errno::STALE));
        }
        let keys = answers.iter().filter(|(brick, _)| !lacking_parent.contains(*brick));
        let keys = keys.map(|(brick, answer)| (brick, answer.and_then(attributes_in).map(|it| it.gfid)));
        match groups(keys.filter(|(_, key)| *key != Err(Errno::NOTCONN)))[..] {
            [(verdict, bricks)] if bricks.len() >= self.data_bricks() => Some(verdict),
            [] | [_] => Some(Err(Errno::NOTCONN)),
            _ => None,
        }
    }

    pub(super) async fn stat(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        gfid: Gfid,
        xdata: &Dict<'_>,
    ) -> Result<RawReply> {
        let mut xdata = xdata.clone();
        fragment::request_state(&mut xdata, &self.name);
        let request = Request::Stat(Stat { gfid, xdata });
        let answers = self.ask_all(caller, gfid, &request).await;
        self.describe_inode(caller, gfid, request, answers).await
    }

    /// Builds the reply to a LOOKUP or STAT from the bricks' `answers`, or repeats it under a lock.
    async fn describe_inode(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        gfid: Gfid,
        request: Request<'_>,
        answers: Answers,
    ) -> Result<RawReply> {
        let fragments = self.fragments(&answers);
        if let Some((brick, size)) = self.agreed_description(gfid, &answers, &fragments)? {
            let inode = Health::new(fragments, self.data_bricks());
            let is_sharded = matches!(&request, Request::Lookup(it) if it.xdata.contains(FILE_SIZE));
            if inode.is_stale_unmarked(is_sharded && sharded_sizes_differ(&answers)) {
                // If that fails, the next lookup finds the same.
                let _ = self.request_heal(gfid, inode.good(), inode.kind() == DIRECTORY).await;
            }
            self.heal_if_stale(gfid, &inode);
            return self.present_inode(&answers.take(BrickSet::one(brick))?, size);
        }
        let (reply, size) = Box::pin(self.ask_good(caller, gfid, &request, metadata_in)).await?;
        // A file that has lost too many fragments keeps a size, so that reading it fails instead of ending.
        let stored = |reply: &RawReply| {
            let fragment = self.fragment_in(reply.decode().ok()?.0);
            let by_length = fragment.attributes.size.saturating_mul(self.data_bricks() as u64);
            // Upstream's client acknowledges writes before it stores the size. This one does not.
            let is_unrecorded = fragment.size == 0
                && (fragment.dirty[DATA] == 0
                    || version::members(self.numbers.len(), fragment.version[DATA]).is_none());
            Some(if fragment.damage.is_some() || is_unrecorded { by_length } else { fragment.size })
        };
        let size = size.or_else(|| stored(&reply)).unwrap_or_default();
        let links = Health::new(fragments, self.data_bricks()).links(self.data_bricks());
        self.present_inode_with(&reply, size, links)
    }

    /// The brick whose answer is current, and the file's size, if the answers show that without a lock.
    fn agreed_description(
        &self,
        gfid: Gfid,
        answers: &Answers,
        fragments: &[Result<Fragment>],
    ) -> Result<Option<(usize, u64)>> {
        let keys = answers.iter().filter_map(|(brick, answer)| {
            let it: &Fragment = fragments[brick].as_ref().ok().filter(|it| it.damage.is_none())?;
            let is_whole = !it.is_file() || it.attributes.size >= self.fragment_bytes(it.size);
            let links: u32 = if it.is_file() { it.attributes.nlink } else { 0 };
            is_whole.then_some((brick, (metadata_in(answer.ok()?).ok()?, it.version, it.size, links)))
        });
        let agreed = groups(keys).first().map_or(BrickSet::NONE, |(_, bricks)| *bricks);
        if agreed.len() < self.data_bricks() {
            return match answers.require(self.data_bricks()) {
                Ok(_) | Err(Errno::IO | Errno::NOTCONN) => Ok(None),
                Err(errno) => Err(errno),
            };
        }
        let members = || agreed.iter().filter_map(|brick| Some((brick, fragments[brick].as_ref().ok()?)));
        // Upstream's client stores the size only when it releases its lock.
        let is_being_written = members().any(|(_, it)| it.is_file() && it.dirty[DATA] > 0 && it.locks > 0);
        let latest = members().max_by_key(|(_, it)| (it.attributes.ctime, it.attributes.ctime_nsec));
        if is_being_written && !self.holds_lock(&gfid) {
            return Ok(None);
        }
        Ok(latest.map(|(brick, it)| (brick, it.size)))
    }

    /// Rewrites a brick's reply that begins with an inode's attributes, given the size if it is a regular file.
    pub(super) fn present_inode(&self, reply: &RawReply, size: u64) -> Result<RawReply> {
        self.present_inode_with(reply, size, None)
    }

    fn present_inode_with(&self, reply: &RawReply, size: u64, links: Option<u32>) -> Result<RawReply> {
        let (mut head, rest): (Reply<'_, Attributes>, &[u8]) = reply.decode()?;
        if kind(head.body.attributes.mode) == FILE {
            head.body.attributes = self.file_attributes(head.body.attributes, size);
            head.body.attributes.nlink = links.unwrap_or(head.body.attributes.nlink);
        }
        head.xdata.pairs.retain(|(key, _)| !key.starts_with(PREFIX.as_bytes()));
        let mut record: Vec<u8> = Vec::with_capacity(reply.record.len());
        head.write(&mut record);
        record.extend_from_slice(rest);
        Ok(RawReply { record, results: 0 })
    }
}
