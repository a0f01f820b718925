//! An inode's attributes, xattrs and link target on a replica set.

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{Attributes, FStat, PrePost, Request, Stat, Target, Values};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use crate::detach::Detach;
use crate::inode::Fds;
use crate::keys::ADD_ARRAY64;
use crate::lock::Lock;
use crate::operation::{
    Aspect, CounterUpdate, MetadataLock, MetadataTarget, XattrChange, read_link_request, xattrs_request,
};
use crate::replicate::{Replicate, Replies, Transaction, TransactionType};
use crate::{Errno, Inode, Result};

fn stat_request(gfid: Gfid, open: Option<&Fds>, replica: usize) -> Request<'static> {
    match open {
        Some(fds) => Request::FStat(FStat { gfid, fd: fds[replica], ..FStat::default() }),
        None => Request::Stat(Stat { gfid, ..Stat::default() }),
    }
}

/// The operand of an XATTROP that brings the counters from their `old` value to `new`.
fn difference(new: &[u64], old: Option<&[u8]>) -> Vec<u8> {
    let old = old.unwrap_or_default().as_chunks().0.iter().map(|word| u64::from_be_bytes(*word));
    let pairs = new.iter().zip(old.chain(std::iter::repeat(0)));
    pairs.flat_map(|(new, old)| new.wrapping_sub(old).to_be_bytes()).collect()
}

impl Replicate {
    pub async fn stat(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        open: Option<&Fds>,
        aspect: Aspect,
    ) -> Result<(usize, Iatt)> {
        let request = |replica| stat_request(inode.gfid, open, replica);
        let (replica, answer) = self.read_from(inode, caller, aspect, request).await?;
        Ok((replica, answer.body::<Attributes>()?.attributes))
    }

    pub async fn stat_unreadable(&self, caller: &Caller<'_>, gfid: Gfid) -> Result<Iatt> {
        if gfid != gluster_format::ROOT || !self.needs_thin_arbiter() {
            return self.split_brain_attributes(gfid).await;
        }
        // The kernel needs the root's attributes to reach `.meta`, and to unmount.
        let up = self.up();
        let replies = self.call(up, caller, &[], |replica| stat_request(gfid, None, replica)).await;
        Ok(replies.into_best(up)?.body::<Attributes>()?.attributes)
    }

    pub async fn xattrs(&self, caller: &Caller<'_>, inode: &Inode, name: &[u8]) -> Result<Dict<'static>> {
        let request = |_| xattrs_request(inode.gfid, name);
        let (_, answer) = self.read_from(inode, caller, Aspect::Metadata, request).await?;
        Ok(answer.body::<Values<'_>>()?.values.detach())
    }

    pub async fn read_link(&self, caller: &Caller<'_>, inode: &Inode) -> Result<Vec<u8>> {
        let request = |_| read_link_request(inode.gfid);
        let (_, answer) = self.read_from(inode, caller, Aspect::Metadata, request).await?;
        Ok(answer.body::<Target<'_>>()?.path.into_owned())
    }

    async fn change_metadata<'r>(
        &self,
        caller: &Caller<'_>,
        target: MetadataTarget<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Replies> {
        let mut transaction = Transaction {
            kind: TransactionType::Metadata,
            locks: Vec::new(),
            targets: vec![(target.gfid, &[])],
            creates: None,
        };
        if let MetadataLock::Operation | MetadataLock::OperationWithEntries = target.lock {
            transaction.locks.push(Lock::metadata(&self.name, target.gfid, target.fds));
        }
        if let MetadataLock::OperationWithEntries = target.lock {
            transaction.locks.push(Lock::Entry { domain: &self.name, directory: target.gfid, name: b"" });
        }
        let committed = match target.lock {
            MetadataLock::Caller(held) => self.transact_locked(held, caller, &transaction, request).await?,
            _ => self.transact(caller, transaction, request).await?,
        };
        self.require_reach(target.reach, &committed.replies)?;
        Ok(committed.replies)
    }

    pub async fn set_attributes(
        &self,
        caller: &Caller<'_>,
        target: MetadataTarget<'_>,
        attributes: &Iatt,
        valid: i32,
    ) -> Result<PrePost> {
        let request = |replica| target.set_attributes_request(replica, attributes, valid);
        self.change_metadata(caller, target, request).await?.into_best(target.good)?.body()
    }

    pub async fn change_xattrs(
        &self,
        caller: &Caller<'_>,
        target: MetadataTarget<'_>,
        change: &XattrChange<'_>,
    ) -> Result<Option<Iatt>> {
        let replies = self.change_metadata(caller, target, |_| change.request(target.gfid)).await?;
        Ok(replies.successes().find_map(|(_, reply)| XattrChange::attributes_in(reply)))
    }

    /// Each replica is sent the difference to its own value. Replicas that differed then agree, and an upstream
    /// client's concurrent XATTROP on a single brick, which takes no lock, is not lost.
    pub async fn set_counters(&self, target: MetadataTarget<'_>, update: CounterUpdate<'_>) -> Result<Iatt> {
        let requested = &update.found.requested;
        let differences: Vec<(usize, Vec<u8>)> =
            requested.all_values(update.key).map(|(at, old)| (at, difference(update.new, old))).collect();
        if requested.is_complete() && differences.iter().flat_map(|it| &it.1).all(|byte| *byte == 0) {
            return Ok(update.found.attributes.clone());
        }
        let first = differences.first().ok_or(Errno::IO)?;
        let request = |replica: usize| {
            // A replica that did not answer the lookup fails this call too, and is blamed.
            let (_, operand) = differences.iter().find(|(other, _)| *other == replica).unwrap_or(first);
            update.request(target.fds.map(|fds| fds[replica]), ADD_ARRAY64, operand)
        };
        let replies = self.change_metadata(&Caller::default(), target, request).await?;
        update.attributes_after(&replies.into_best(target.good)?)
    }
}
