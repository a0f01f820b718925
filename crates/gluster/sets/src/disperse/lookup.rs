//! LOOKUP and STAT.
//!
//! Every acknowledged change has reached enough bricks to decode, and any two such groups overlap. An answer on
//! which that many bricks agree is therefore current, and needs no lock.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Attributes, Lookup, Reply, Request, Stat};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::shard::FILE_SIZE;

use super::answers::{Answers, groups};
use super::fragment::{DATA, Fragment, PREFIX};
use super::health::Health;
use super::metadata::{Metadata, shared_xattrs};
use super::{DisperseSet, WHOLE};
use super::{fragment, version};
use crate::brick_set::BrickSet;
use crate::healer_client::healer_caller;
use crate::inode::{DIRECTORY, FILE, Fds, Readable, ReadableEpoch, RequestedXattrs, kind};
use crate::locator::Tree;
use crate::operation::{Aspect, Description, Loc, LookupResult};
use crate::{Errno, Inode, RawReply, Result};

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
    pub async fn lookup(self: &Arc<Self>, caller: &Caller<'_>, place: Loc<'_>) -> Result<LookupResult> {
        Ok(self.lookup_result(&self.describe(caller, place, self.lookup_xdata()).await?))
    }

    /// The set reaches an unlinked file through any of its open files.
    pub async fn lookup_open(self: &Arc<Self>, gfid: Gfid, _: &Fds) -> Result<LookupResult> {
        Ok(self.lookup_result(&self.describe_gfid(&Caller::default(), gfid, self.lookup_xdata()).await?))
    }

    pub async fn stat(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        inode: &Inode,
        _: Option<&Fds>,
        _: Aspect,
    ) -> Result<(usize, Iatt)> {
        let described = self.until_steady(|| self.describe_gfid(caller, inode.gfid, Dict::default())).await?;
        Ok((0, described.attributes))
    }

    /// A disperse set has no split-brains, so this only finds out whether the inode has been removed.
    pub async fn stat_unreadable(self: &Arc<Self>, _: &Caller<'_>, gfid: Gfid) -> Result<Iatt> {
        self.lookup(&Caller::default(), Loc::Inode(gfid)).await.and(Err(Errno::IO))
    }

    pub fn readable_after_create(&self, made: BrickSet) -> Readable {
        Readable::new(made, made, ReadableEpoch::default())
    }

    fn lookup_xdata(&self) -> Dict<'static> {
        LookupResult::xattrs(self.requested_xattrs).collect()
    }

    fn lookup_result(&self, Description { attributes, xattrs }: &Description) -> LookupResult {
        let mut found = LookupResult::new(attributes, xattrs, self.readable_after_create(WHOLE));
        if !self.requested_xattrs.is_empty() && kind(attributes.mode) == FILE {
            found.requested = RequestedXattrs::new(self.requested_xattrs, [(0, xattrs)], true);
        }
        found
    }

    /// Looks up a name or gfid, with the values that `xdata` asks for.
    pub(super) async fn describe(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        place: Loc<'_>,
        mut xdata: Dict<'_>,
    ) -> Result<Description> {
        self.require_connection()?;
        fragment::request_state(&mut xdata, &self.name);
        let request = place.request(xdata.clone());
        let (parent, name) = match place {
            Loc::Name(parent, name) => (parent, name),
            Loc::Inode(gfid) => {
                let answers = self.ask_all(caller, gfid, &request).await;
                return self.describe_inode(caller, gfid, request, answers).await;
            }
        };
        for _ in 0..LOOKUPS_MAX {
            let mut answers = self.ask_all(caller, Gfid::default(), &request).await;
            let gfid = match self.unanimous_name(&answers) {
                Some(gfid) => gfid?,
                None => {
                    answers = Answers::default();
                    let settled = Box::pin(self.settle_name(parent, name)).await?;
                    settled.inode.ok_or(Errno::NOENT)?
                }
            };
            match self.describe_inode(caller, gfid, Loc::Inode(gfid).request(xdata.clone()), answers).await {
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

    /// Like [`Self::describe`], with STAT, which also reaches an unlinked file through its descriptors.
    pub(super) async fn describe_gfid(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        gfid: Gfid,
        mut xdata: Dict<'_>,
    ) -> Result<Description> {
        self.require_connection()?;
        fragment::request_state(&mut xdata, &self.name);
        let request = Request::Stat(Stat { gfid, xdata });
        let answers = self.ask_all(caller, gfid, &request).await;
        self.describe_inode(caller, gfid, request, answers).await
    }

    /// Describes an inode from the bricks' `answers` to a LOOKUP or STAT, or repeats the request under a lock.
    async fn describe_inode(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        gfid: Gfid,
        request: Request<'_>,
        answers: Answers,
    ) -> Result<Description> {
        let fragments = self.fragments(&answers);
        if let Some((brick, size)) = self.agreed_description(gfid, &answers, &fragments)? {
            let inode = Health::new(fragments, self.data_bricks());
            let is_sharded = matches!(&request, Request::Lookup(it) if it.xdata.contains(FILE_SIZE));
            if inode.is_stale_unmarked(is_sharded && sharded_sizes_differ(&answers)) {
                // If that fails, the next lookup finds the same.
                let _ = self.request_heal(gfid, inode.good(), inode.kind() == DIRECTORY).await;
            }
            self.heal_if_stale(gfid, &inode);
            return self.present_inode(&answers.take(BrickSet::one(brick))?, size, None);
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
        self.present_inode(&reply, size, links)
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

    /// Converts a brick's reply to a LOOKUP or STAT. `size` and `links` are those of a regular file.
    fn present_inode(&self, reply: &RawReply, size: u64, links: Option<u32>) -> Result<Description> {
        let Description { mut attributes, mut xattrs } = Description::decode(reply)?;
        if kind(attributes.mode) == FILE {
            attributes = self.file_attributes(attributes, size);
            attributes.nlink = links.unwrap_or(attributes.nlink);
        }
        xattrs.pairs.retain(|(key, _)| !key.starts_with(PREFIX.as_bytes()));
        Ok(Description { attributes, xattrs })
    }
}

impl Tree for Arc<DisperseSet> {
    async fn virtual_xattr(&self, gfid: Gfid, key: &str) -> Result<Vec<u8>> {
        let values = self.agreed_xattrs(&healer_caller(), gfid, key.as_bytes()).await?;
        values.get(key).and_then(Value::as_bytes).map(<[u8]>::to_vec).ok_or(Errno::IO)
    }

    async fn inode_named(&self, parent: Gfid, name: &[u8]) -> Result<Gfid> {
        Ok(self.describe(&healer_caller(), Loc::Name(parent, name), Dict::default()).await?.attributes.gfid)
    }
}
