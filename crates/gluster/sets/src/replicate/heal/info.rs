//! Describes an inode for `gluster volume heal VOLNAME info` (`afr_get_heal_info`), without taking locks.

use gluster_format::dict::Value;

use super::copies::lock_count_key;
use super::job::blamed;
use super::{BrickCopy, DIRTY_INDEX};
use crate::brick_set::BrickSet;
use crate::heal_progress::IndexEntry;
use crate::healer_client::PENDING_INDEX;
use crate::operation::Loc;
use crate::replicate::Replicate;
use crate::replicate::TransactionType;
use crate::{Errno, HealEntry, HealStatus, Result};

impl Replicate {
    pub const fn indices_for_info(&self) -> &'static [&'static str] {
        &[PENDING_INDEX, DIRTY_INDEX]
    }

    pub async fn describe_indexed(&self, entry: IndexEntry<'_>) -> Option<HealEntry> {
        let IndexEntry { brick: member, index_key, index, name, gfid } = entry;
        let mut xdata = self.lookup_xdata.clone();
        xdata.push(&b"glusterfs.multi-dom-lk-cnt-req"[..], Value::Uint(1));
        for domain in [&self.name, &self.self_heal.domain] {
            xdata.push(lock_count_key(domain).into_bytes(), Value::Uint(1));
        }
        let replies = self.lookup_copies_with(Loc::Inode(gfid), xdata).await;
        if matches!(replies[member], Err(Errno::NOENT | Errno::STALE)) {
            // The inode was removed. Without a self-heal daemon its entry would stay forever.
            self.brick(member).remove_internal_entry(index, name, false).await;
        }
        replies[member].as_ref().ok()?;
        let present = self.all().filter(|replica| replies[*replica].is_ok());
        let copies: Vec<BrickCopy> = replies.into_iter().map(Result::unwrap_or_default).collect();
        let counters = self.needed_heals(&copies, present);
        let is_pending = counters.iter().any(|counter| !blamed(&copies, *counter).is_empty());
        // An inode with a pending count is listed from the pending index instead.
        if is_pending && index_key == DIRTY_INDEX {
            return None;
        }
        let status = self.heal_status(&copies, present, &counters, is_pending)?;
        Some(HealEntry { gfid, path: self.brick(member).path(gfid).await, status })
    }

    fn heal_status(
        &self,
        copies: &[BrickCopy],
        present: BrickSet,
        counters: &[TransactionType],
        is_pending: bool,
    ) -> Option<HealStatus> {
        if counters.is_empty() {
            return None;
        }
        if present != self.all() {
            return Some(HealStatus::Pending);
        }
        let is_split = |counter: &TransactionType| {
            let sources = self.heal_direction(copies, *counter).sources;
            // A directory whose copies are all blamed alike is merged, as in any entry split-brain.
            sources.is_empty()
                || *counter == TransactionType::Entry
                    && sources.intersection(blamed(copies, *counter)) == self.all()
        };
        if counters.iter().any(is_split) || copies.iter().any(|other| other.kind() != copies[0].kind()) {
            return Some(HealStatus::SplitBrain);
        }
        if is_pending && copies.iter().any(|copies| copies.has_healer) {
            return Some(HealStatus::PossiblyHealing);
        }
        // A single dirty mark under a lock is a write in progress.
        let is_being_written = copies.iter().any(|copies| copies.has_writer)
            && copies.iter().flat_map(|copies| copies.dirty).all(|count| count <= 1);
        (is_pending || !is_being_written).then_some(HealStatus::Pending)
    }
}
