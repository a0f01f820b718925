//! Name heal: has a name decided on which the bricks of its directory disagree, and applies the plan.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::DisperseSet;
use super::claims::CONTENTS;
use super::eager_lock::Access;
use super::evidence::Entries;
use super::lookup::{attributes_in, lookup_request};
use super::sink_entries::SinkEntry;
use super::target::Target;
use super::transaction::{Change, Transaction};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::name_decision::Plan;

/// The result of healing a name.
#[derive(Default)]
pub struct HealedName {
    /// The inode that the name refers to.
    pub inode: Option<Gfid>,
    /// The bricks that agree on that now.
    pub settled: BrickSet,
    /// The inodes that some brick has parked, and that still need their proper names there.
    pub parked: Vec<Gfid>,
}

impl DisperseSet {
    pub(super) async fn settle_if_disputed(self: &Arc<Self>, parent: Gfid, name: &[u8]) -> Result<(), Errno> {
        let answers = self.ask_all(&Caller::default(), parent, &lookup_request(parent, name)).await;
        if self.unanimous_name(&answers).is_none() {
            self.settle_name(parent, name).await?;
        }
        Ok(())
    }

    /// Leaves the disconnected bricks behind in a directory's version, so that none of their entries counts.
    pub async fn blame_absent_bricks(
        self: &Arc<Self>,
        _: &Caller<'_>,
        directory: Gfid,
        _: &[u8],
    ) -> Result<(), Errno> {
        self.join(directory, CONTENTS, Access::Write).await?.prepare_repair(Change::Data).await.map(drop)
    }

    /// Heals a file's metadata if the bricks differ in its mode. Each brick decides by itself whether it has a link
    /// file, so a conditional unlink would otherwise remove the good fragments and leave the stale ones.
    pub(super) async fn agree_on_mode(self: &Arc<Self>, parent: Gfid, name: &[u8]) -> Result<(), Errno> {
        let answers = self.ask_all(&Caller::default(), parent, &lookup_request(parent, name)).await;
        let found: Vec<Iatt> = answers.iter().filter_map(|(_, it)| it.and_then(attributes_in).ok()).collect();
        match found
            .iter()
            .find(|one| found.iter().any(|other| other.gfid == one.gfid && other.mode != one.mode))
        {
            Some(disputed) => self.heal_metadata(disputed.gfid).await,
            None => Ok(()),
        }
    }

    /// Locks a directory and heals one of its names. The caller holds no other lock of this layer.
    pub(super) async fn settle_name(
        self: &Arc<Self>,
        parent: Gfid,
        name: &[u8],
    ) -> Result<HealedName, Errno> {
        let transaction = self.join(parent, CONTENTS, Access::Write).await?;
        let entries = self.brick_entries(&transaction, name).await?;
        let plan = self.name_dispute(&transaction, name, &entries).await?.decide(true)?;
        if plan.first.is_empty() {
            return self.apply_name_plan(&transaction, name, &entries, &plan).await;
        }
        drop(transaction);
        for (new_parent, new_name) in plan.first {
            let other = self.join(new_parent, CONTENTS, Access::Write).await?;
            let healed = self.heal_name(&other, &new_name).await;
            drop(other);
            if new_parent != parent {
                // A crawl takes the dirty mark of a locked directory for a running transaction.
                self.end_transaction(new_parent).await;
            }
            healed?;
        }
        self.heal_name(&*self.join(parent, CONTENTS, Access::Write).await?, name).await
    }

    /// Heals a name in a locked directory. The old name of an interrupted rename is kept.
    pub(super) async fn heal_name(
        self: &Arc<Self>,
        transaction: &Transaction,
        name: &[u8],
    ) -> Result<HealedName, Errno> {
        let entries = self.brick_entries(transaction, name).await?;
        let plan = self.name_dispute(transaction, name, &entries).await?.decide(false)?;
        self.apply_name_plan(transaction, name, &entries, &plan).await
    }

    /// The entries of the bricks that give a definite answer. Enough good bricks must be among them.
    pub(super) async fn brick_entries(
        &self,
        transaction: &Transaction,
        name: &[u8],
    ) -> Result<Box<Entries>, Errno> {
        transaction.require_readable().await?;
        let bricks = transaction.found().present().intersection(transaction.lock().holders());
        let request = |_: &Target, _| lookup_request(transaction.gfid(), name);
        let answers = transaction.send_own(bricks, request).await;
        let entries = answers.iter().map(|(brick, answer)| (brick, answer.and_then(attributes_in)));
        let entries: Box<Entries> =
            entries.filter(|(_, it)| matches!(it, Ok(_) | Err(Errno::NOENT | Errno::NODATA))).collect();
        let answered: BrickSet = entries.iter().map(|(brick, _)| *brick).collect();
        if answered.intersection(transaction.good()).len() < self.data_bricks() {
            // The ENOENT of too few bricks does not show that the name or its directory is absent.
            let errno = answers.error(self.data_bricks());
            return Err(if errno == Errno::NOENT { Errno::NOTCONN } else { errno });
        }
        Ok(entries)
    }

    /// Applies a plan to every brick that differs. A good brick on which that fails is dropped.
    async fn apply_name_plan(
        self: &Arc<Self>,
        transaction: &Transaction,
        name: &[u8],
        entries: &Entries,
        plan: &Plan,
    ) -> Result<HealedName, Errno> {
        let copies = entries.iter().filter_map(|(brick, entry)| Some((*brick, entry.as_ref().ok()?)));
        let wanted = copies
            .filter(|(_, it)| Some(it.gfid) == plan.winner)
            .min_by_key(|(brick, _)| !transaction.good().contains(*brick))
            .map(|(_, it)| it);
        let mut healed = HealedName { inode: plan.winner, ..HealedName::default() };
        let wanted_entry = healed.inode.ok_or(Errno::NOENT);
        let is_right =
            |entry: &Result<Iatt, Errno>| entry.as_ref().map(|it| it.gfid).map_err(|it| *it) == wanted_entry;
        healed.settled =
            entries.iter().filter(|(_, entry)| is_right(entry)).map(|(brick, _)| *brick).collect();
        let changes_good_brick = !transaction.good().difference(healed.settled).is_empty();
        if changes_good_brick {
            transaction.prepare_repair(Change::Data).await?;
        }
        for (brick, entry) in entries {
            let sink = SinkEntry { set: self, transaction, brick: *brick, name, discarded: &plan.discarded };
            if !is_right(entry) && sink.replace(entry, wanted, &mut healed.parked).await.is_ok() {
                healed.settled = healed.settled.with(*brick);
            }
        }
        if changes_good_brick {
            transaction.confirm_repair(Change::Data, healed.settled).await?;
        }
        Ok(healed)
    }
}
