//! An inode's mode, owner and xattrs, of which every brick has a full copy.

use std::collections::BTreeMap;
use std::sync::Arc;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{self, GetXattr, PrePost, Reply, Request, SetAttr, Values};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::shard::FILE_SIZE;
use gluster_format::{Gfid, brick};

use super::DisperseSet;
use super::answers::groups;
use super::claims::{ATTRIBUTES, EVERYTHING};
use super::eager_lock::Access;
use super::fragment::{DATA, METADATA, PREFIX};
use super::lookup::attributes_in;
use super::target::Target;
use super::transaction::Change;
use super::transaction::Transaction;
use crate::brick_set::BrickSet;
use crate::detach::Detach;
use crate::errno::ensure;
use crate::healer_client::healer_caller;
use crate::inode::{SYMBOLIC_LINK, kind};
use crate::operation::{
    CounterUpdate, MetadataLock, MetadataTarget, XattrChange, protection_request, read_link_request,
    xattrs_request,
};
use crate::{Errno, Inode, RawReply, Result};

/// The masks of SETATTR for mode and owner, and for all three timestamps.
const SET_OWNER: i32 = 0x2 | 0x4;
const SET_MODE: i32 = 0x1;
const SET_TIMES: i32 = 0x10 | 0x20 | 0x40;

/// The XATTROP operation that replaces a value (`GF_XATTROP_GET_AND_SET`).
const GET_AND_SET: u32 = 4;

type Xattrs = BTreeMap<Vec<u8>, Vec<u8>>;

/// The metadata that must be equal on all good bricks.
#[derive(Clone, PartialEq)]
pub struct Metadata {
    mode: u32,
    owner: (u32, u32),
    xattrs: Xattrs,
}

impl Metadata {
    pub const fn new(attributes: &Iatt, xattrs: Xattrs) -> Self {
        Self { mode: attributes.mode, owner: (attributes.uid, attributes.gid), xattrs }
    }
}

/// One brick's copy of an inode's metadata, and its attributes with the timestamps.
pub type BrickCopy = (Metadata, Iatt);

/// The xattrs among `values`, without those that each brick keeps for itself.
pub fn shared_xattrs(values: &Dict<'_>) -> Xattrs {
    const NAMESPACES: [&str; 4] = ["user.", "trusted.", "system.", "security."];
    const LOCAL: [&str; 7] = [
        PREFIX,
        brick::GFID,
        brick::VOLUME_ID,
        brick::MDATA,
        "trusted.pgfid.",
        "trusted.glusterfs.quota.",
        "security.selinux",
    ];
    let has_prefix = |key: &[u8], prefixes: &[&str]| prefixes.iter().any(|it| key.starts_with(it.as_bytes()));
    let is_limit = |key: &[u8]| key.starts_with(b"trusted.glusterfs.quota.limit-");
    let is_shared = |key: &[u8]| has_prefix(key, &NAMESPACES) && (!has_prefix(key, &LOCAL) || is_limit(key));
    let shared = values.pairs.iter().filter(|(key, _)| is_shared(key));
    shared.filter_map(|(key, value)| Some((key.to_vec(), value.as_bytes()?.to_vec()))).collect()
}

pub fn xattrs_in(reply: &RawReply) -> Result<Xattrs> {
    Ok(shared_xattrs(&reply.body::<Values<'_>>()?.values))
}

/// Extracts the part of a reply on which the bricks have to agree.
type VoteKey = fn(&RawReply) -> Result<Xattrs>;

fn status_alone(_: &RawReply) -> Result<Xattrs> {
    Ok(Xattrs::new())
}

impl DisperseSet {
    /// Sends a request to the good bricks under a lock, and returns the answer that most give, with the file's
    /// size. If the answers differ in their `key`, the bricks' metadata is reconciled first. An inode without
    /// enough good bricks gets its latest brick's answer, so that it can be listed and removed, and the size
    /// that its latest fragment records.
    pub(super) async fn ask_good<K: PartialEq>(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        gfid: Gfid,
        request: &Request<'_>,
        key: fn(&RawReply) -> Result<K>,
    ) -> Result<(RawReply, Option<u64>)> {
        let mut transaction = self.join(gfid, ATTRIBUTES, Access::Read).await?;
        let mut is_reconciled = false;
        loop {
            let (bricks, is_intact) = match transaction.require_readable().await {
                Err(Errno::IO) => (transaction.found().present(), false),
                good => (good?, true),
            };
            let target = self.target(gfid);
            let addressed = |brick: usize| target.address(self.numbers[brick], request.clone());
            let answers = self.send(transaction.connected(), bricks, caller, addressed).await;
            let groups: Vec<BrickSet> = answers.vote(key).into_iter().map(|(_, group)| group).collect();
            if groups.iter().map(|group| group.len()).sum::<usize>() < self.data_bricks() {
                return Err(Errno::NOTCONN);
            }
            if !is_intact {
                let latest = transaction.found().latest_in_metadata()?;
                let current = groups.iter().map(|group| group.intersection(latest)).find(|it| !it.is_empty());
                let size = match transaction.found().sources(DATA).is_empty() {
                    true => transaction.found().latest_size(),
                    false => Some(transaction.size()),
                };
                return Ok((answers.take(current.unwrap_or(groups[0]))?, size));
            }
            if groups.len() == 1 || is_reconciled {
                return Ok((answers.take(groups[0])?, Some(transaction.size())));
            }
            drop(transaction);
            transaction = self.join(gfid, EVERYTHING, Access::Write).await?;
            transaction.reconcile_metadata().await?;
            is_reconciled = true;
        }
    }

    /// Answers a request that reads metadata: without a lock if enough bricks agree on the `key`.
    async fn ask_for_metadata<K: PartialEq>(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        gfid: Gfid,
        request: &Request<'_>,
        key: fn(&RawReply) -> Result<K>,
    ) -> Result<RawReply> {
        let answers = self.ask_all(caller, gfid, request).await;
        let agreed = answers.vote(key).first().map_or(BrickSet::NONE, |(_, group)| *group);
        if agreed.len() >= self.data_bricks() {
            return answers.take(agreed);
        }
        Ok(Box::pin(self.ask_good(caller, gfid, request, key)).await?.0)
    }

    pub async fn read_link(self: &Arc<Self>, caller: &Caller<'_>, inode: &Inode) -> Result<Vec<u8>> {
        self.until_steady(|| self.agreed_target(caller, inode.gfid)).await
    }

    /// The target of a symbolic link never changes, so the bricks' replies can differ only in their status.
    pub(super) async fn agreed_target(self: &Arc<Self>, caller: &Caller<'_>, gfid: Gfid) -> Result<Vec<u8>> {
        self.require_connection()?;
        let reply = self.ask_for_metadata(caller, gfid, &read_link_request(gfid), |_| Ok(())).await?;
        Ok(reply.body::<fop::Target<'_>>()?.path.into_owned())
    }

    pub async fn xattrs(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        inode: &Inode,
        name: &[u8],
    ) -> Result<Dict<'static>> {
        self.until_steady(|| self.agreed_xattrs(caller, inode.gfid, name)).await
    }

    pub(super) async fn agreed_xattrs(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        gfid: Gfid,
        name: &[u8],
    ) -> Result<Dict<'static>> {
        self.require_connection()?;
        let request = xattrs_request(gfid, name);
        let reply = if name.starts_with(b"glusterfs.") {
            // A virtual xattr, such as a path, need not be the same on all bricks.
            let answers = self.ask_all(caller, gfid, &request).await;
            let text =
                |reply: &RawReply| Ok(reply.body::<Values<'_>>()?.values.text(name).map(<[u8]>::to_vec));
            let commonest = answers.vote(text).first().ok_or(Errno::NOTCONN)?.1;
            answers.take(commonest)?
        } else {
            self.ask_for_metadata(caller, gfid, &request, xattrs_in).await?
        };
        Ok(reply.body::<Values<'_>>()?.values.detach())
    }

    pub async fn set_attributes(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        target: MetadataTarget<'_>,
        attributes: &Iatt,
        valid: i32,
    ) -> Result<PrePost> {
        let request = target.set_attributes_request(0, attributes, valid);
        match self.change_metadata(caller, target, &request, status_alone).await? {
            (reply, Some(size)) => self.sized_attributes(&reply, [size; 2]),
            (reply, None) => reply.body(),
        }
    }

    pub async fn change_xattrs(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        target: MetadataTarget<'_>,
        change: &XattrChange<'_>,
    ) -> Result<Option<Iatt>> {
        let key = if matches!(change, XattrChange::Add { .. }) { xattrs_in } else { status_alone };
        let (reply, size) = self.change_metadata(caller, target, &change.request(target.gfid), key).await?;
        Ok(XattrChange::attributes_in(&reply).map(|attributes| match size {
            Some(size) => self.file_attributes(attributes, size),
            None => attributes,
        }))
    }

    /// The bricks are sent the new value, even if the lookup has shown it already. The set hides the bricks that an
    /// interrupted update has missed, and may settle on another value than it has shown, so a difference could overshoot.
    pub async fn set_counters(
        self: &Arc<Self>,
        target: MetadataTarget<'_>,
        update: CounterUpdate<'_>,
    ) -> Result<Iatt> {
        let value: Vec<u8> = update.new.iter().flat_map(|counter| counter.to_be_bytes()).collect();
        let request = update.request(None, GET_AND_SET, &value);
        let (reply, _) = self.change_metadata(&Caller::default(), target, &request, xattrs_in).await?;
        update.attributes_after(&reply)
    }

    /// Tells upstream's rebalance process that a client writes to this destination of a migration.
    pub async fn protect_writes(self: &Arc<Self>, gfid: Gfid) -> Result<()> {
        let request = protection_request(gfid);
        self.change_metadata(&Caller::default(), MetadataTarget::of(gfid), &request, status_alone)
            .await
            .map(drop)
    }

    /// Sends a SETATTR, SETXATTR, REMOVEXATTR or XATTROP in a transaction. Returns the reply of a brick that agrees with
    /// the majority on the `key`, and the size of a regular file.
    async fn change_metadata(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        target: MetadataTarget<'_>,
        request: &Request<'_>,
        key: VoteKey,
    ) -> Result<(RawReply, Option<u64>)> {
        self.require_connection()?;
        if let MetadataLock::Caller(held) = target.lock {
            ensure(!held.holders().is_empty(), Errno::NOTCONN)?;
        }
        let transaction = self.join(target.gfid, ATTRIBUTES, Access::Write).await?;
        transaction.require_readable().await?;
        if transaction.found().is_dirty(METADATA) {
            // A change on top of an interrupted one could have a different outcome on each brick.
            Box::pin(transaction.reconcile_metadata()).await?;
        }
        let target = self.target(target.gfid);
        let addressed = |brick: usize| target.address(self.numbers[brick], request.clone());
        let (answers, agreed) = self.apply(&[&transaction], Change::Metadata, caller, addressed, key).await;
        Ok((answers.take(agreed?)?, transaction.found().is_file().then(|| transaction.size())))
    }
}

impl Transaction {
    /// Reads the metadata of those of `bricks` that answer.
    pub(super) async fn metadata_copies(&self, bricks: BrickSet) -> Vec<(usize, BrickCopy)> {
        let gfid = self.gfid();
        let list = |target: &Target, number| {
            target.address(number, Request::GetXattr(GetXattr { gfid, ..Default::default() }))
        };
        let stats = self.send_own(bricks, |target, number| target.stat(number, Dict::ABSENT));
        let (stats, lists) = futures_util::future::join(stats, self.send_own(bricks, list)).await;
        let copies = stats.iter().zip(lists.iter()).filter_map(|((brick, stat), (_, list))| {
            let attributes = stat.and_then(attributes_in).ok()?;
            Some((brick, (Metadata::new(&attributes, list.and_then(xattrs_in).ok()?), attributes)))
        });
        copies.collect()
    }

    /// Makes the metadata of the good bricks equal. Returns whether it differed.
    pub(super) async fn reconcile_metadata(&self) -> Result<bool> {
        let copies = self.metadata_copies(self.require_decodable()?).await;
        // The inode's lock does not keep another client from unlinking it.
        if copies.len() < self.set().data_bricks()
            && self.set().health(self.gfid()).await.absent().len() > self.set().redundancy()
        {
            return Err(Errno::STALE);
        }
        let wanted = self.set().prevailing(&copies)?;
        if copies.iter().all(|(_, copy)| copy.0 == wanted.0) {
            return Ok(false);
        }
        self.prepare_repair(Change::Metadata).await?;
        let mut done = BrickSet::NONE;
        for (brick, (own, _)) in &copies {
            if *own == wanted.0 || self.copy_metadata(*brick, own, wanted).await.is_ok() {
                done = done.with(*brick);
            }
        }
        self.confirm_repair(Change::Metadata, done).await.map(|()| true)
    }

    async fn set_attributes(&self, brick: usize, like: &Iatt, valid: i32) -> Result<()> {
        let gfid = self.gfid();
        let request =
            Request::SetAttr(SetAttr { gfid, attributes: like.clone(), valid, ..SetAttr::default() });
        self.heal_brick(brick, |target, number| target.address(number, request.clone())).await
    }

    pub(super) async fn copy_times(&self, brick: usize, like: &Iatt) -> Result<()> {
        // SETATTR changes `trusted.glusterfs.mdata`, but does not create it. Upstream's client would create it
        // at its next lookup, with the time of the heal.
        if let Some(times) = self.stored_times().await {
            let create =
                |target: &Target, number| target.set_xattr(number, brick::MDATA.as_bytes(), times.clone());
            self.heal_brick(brick, create).await?;
        }
        self.set_attributes(brick, like, SET_TIMES).await
    }

    /// The value of `trusted.glusterfs.mdata` on a brick with good metadata. Only a healer can read it.
    async fn stored_times(&self) -> Option<Value<'static>> {
        let gfid = self.gfid();
        let sources = self.found().sources(METADATA);
        let list = |_| Request::GetXattr(GetXattr { gfid, ..GetXattr::default() });
        let answers = self.set().send(self.connected(), sources, &healer_caller(), list).await;
        answers.decoded::<Reply<'_, Values<'_>>>().iter().find_map(|(_, reply)| {
            Some(Value::Binary(reply.body.values.get(brick::MDATA)?.as_bytes()?.to_vec().into()))
        })
    }

    /// Changes one brick's metadata from `own` to `wanted`. The timestamps come last, so that an interrupted
    /// copy does not prevail.
    pub(super) async fn copy_metadata(
        &self,
        brick: usize,
        own: &Metadata,
        (wanted, attributes): &BrickCopy,
    ) -> Result<()> {
        let has_other_owner = own.owner != wanted.owner;
        if has_other_owner {
            self.set_attributes(brick, attributes, SET_OWNER).await?;
        }
        if (has_other_owner || own.mode != wanted.mode) && kind(wanted.mode) != SYMBOLIC_LINK {
            self.set_attributes(brick, attributes, SET_MODE).await?;
        }
        for key in own.xattrs.keys() {
            if !wanted.xattrs.contains_key(key) {
                self.heal_brick(brick, |target, number| target.remove_xattr(number, key)).await?;
            }
        }
        for (key, value) in &wanted.xattrs {
            // chown(2) drops `security.capability`.
            if has_other_owner || own.xattrs.get(key) != Some(value) {
                let set =
                    |target: &Target, number| target.set_xattr(number, key, Value::Binary(value.into()));
                self.heal_brick(brick, set).await?;
            }
        }
        self.copy_times(brick, attributes).await
    }
}

impl DisperseSet {
    /// Selects the copy that enough bricks to decode have. If there is none, a change has reached only some
    /// bricks, and the copy that was changed last completes it.
    pub(super) fn prevailing<'a>(&self, copies: &'a [(usize, BrickCopy)]) -> Result<&'a BrickCopy> {
        ensure(copies.len() >= self.data_bricks(), Errno::NOTCONN)?;
        let largest = groups(copies.iter().map(|(brick, copy)| (*brick, &copy.0)))[0].1;
        let rank = |(brick, (metadata, attributes)): &&'a (usize, BrickCopy)| {
            let is_decisive = largest.len() >= self.data_bricks() && largest.contains(*brick);
            (
                is_decisive,
                // XATTROP changes no time, and a write may have been acknowledged within the larger size.
                metadata.xattrs.get(FILE_SIZE.as_bytes()),
                attributes.ctime,
                attributes.ctime_nsec,
                metadata.xattrs.len(),
                largest.contains(*brick),
            )
        };
        copies.iter().max_by_key(rank).map(|(_, copy)| copy).ok_or(Errno::NOTCONN)
    }
}
