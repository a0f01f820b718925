//! Produces the list for `gluster volume heal VOLNAME info` (`afr_get_heal_info`), without taking locks.

use futures_util::{StreamExt, stream};
use gluster_format::Gfid;
use gluster_format::dict::Value;
use uuid::Uuid;

use super::copies::lock_count_key;
use super::job::blamed;
use super::{BrickCopy, DIRTY_INDEX};
use crate::brick_set::BrickSet;
use crate::healer_client::PENDING_INDEX;
use crate::operation::Loc;
use crate::replicate::Replicate;
use crate::replicate::TransactionType;
use crate::{Errno, Result};

/// The number of inodes that `heal info` looks up concurrently.
const CONCURRENT: usize = 16;

/// The state that `heal info` shows for an inode.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum HealStatus {
    /// The inode needs healing, and no heal is known to be running.
    Pending,
    /// No brick can be the heal source.
    SplitBrain,
    /// A healer holds the inode's self-heal lock.
    PossiblyHealing,
    /// The inode has lost all its names, and is kept for an administrator.
    Nameless,
}

/// One line of `heal info`: an inode that needs healing.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct HealEntry {
    pub gfid: Gfid,
    /// The path from the volume's root, or `<gfid:…>` if the brick cannot resolve it.
    pub path: Vec<u8>,
    pub status: HealStatus,
}

impl Replicate {
    /// Reports each inode in a brick's indices that needs healing. Fails with ENOTCONN if the brick
    /// disconnects.
    pub async fn heal_info(&self, member: usize, mut report: impl FnMut(HealEntry)) -> Result<()> {
        for index_key in [PENDING_INDEX, DIRTY_INDEX] {
            let Some(mut list) = self.brick(member).open_index(index_key).await? else { continue };
            let index = list.gfid();
            while let Some(names) = list.next_names().await? {
                let gfids = names.iter().filter_map(|name| Uuid::try_parse_ascii(name).ok());
                let entries = gfids
                    .map(|gfid| self.heal_entry(member, index, gfid.into_bytes(), index_key == DIRTY_INDEX));
                let mut entries = stream::iter(entries).buffered(CONCURRENT);
                while let Some(entry) = entries.next().await {
                    entry.into_iter().for_each(&mut report);
                }
            }
        }
        self.report_nameless(member, report).await
    }

    async fn heal_entry(
        &self,
        member: usize,
        index: Gfid,
        gfid: Gfid,
        is_of_dirty_index: bool,
    ) -> Option<HealEntry> {
        let mut xdata = self.lookup_xdata.clone();
        xdata.push(&b"glusterfs.multi-dom-lk-cnt-req"[..], Value::Uint(1));
        for domain in [&self.name, &self.self_heal.domain] {
            xdata.push(lock_count_key(domain).into_bytes(), Value::Uint(1));
        }
        let replies = self.lookup_copies_with(Loc::Inode(gfid), xdata).await;
        if matches!(replies[member], Err(Errno::NOENT | Errno::STALE)) {
            // The inode was removed. Without a self-heal daemon its entry would stay forever.
            let name = Uuid::from_bytes(gfid).to_string();
            self.brick(member).remove_internal_entry(index, name.as_bytes(), false).await;
        }
        replies[member].as_ref().ok()?;
        let present = self.all().filter(|replica| replies[*replica].is_ok());
        let copies: Vec<BrickCopy> = replies.into_iter().map(Result::unwrap_or_default).collect();
        let counters = self.needed_heals(&copies, present);
        let is_pending = counters.iter().any(|counter| !blamed(&copies, *counter).is_empty());
        // An inode with a pending count is listed from the pending index instead.
        if is_pending && is_of_dirty_index {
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
