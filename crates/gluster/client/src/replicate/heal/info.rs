//! Produces the list for `gluster volume heal VOLNAME info` (`afr_get_heal_info`), without taking locks.

use futures_util::{StreamExt, stream};
use gluster_format::Gfid;
use gluster_format::dict::Value;
use gluster_format::fop::{GetXattr, Reply, Request, Values};
use uuid::Uuid;

use super::BrickCopy;
use super::brick_directories::{DIRTY_INDEX, PENDING_INDEX};
use super::copies::lock_count_key;
use super::job::blamed;
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::replicate::{Loc, Replicate, TransactionType};

/// The number of inodes that `heal info` looks up concurrently.
const CONCURRENT: usize = 16;

/// Virtual xattrs that return an inode's path. Upstream answers `GFID_TO_PATH_KEY` from its inode table, and
/// `GFID2PATH_VIRT_XATTR_KEY` from disk.
const PATH_KEYS: [&str; 2] = ["glusterfs.gfid2path", "glusterfs.gfidtopath"];

/// The state that `heal info` shows for an inode.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum HealStatus {
    /// The inode needs healing, and no heal is known to be running.
    Pending,
    /// No brick can be the heal source.
    SplitBrain,
    /// A healer holds the inode's self-heal lock.
    PossiblyHealing,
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
    pub async fn heal_info(&self, member: usize, mut report: impl FnMut(HealEntry)) -> Result<(), Errno> {
        for index_key in [PENDING_INDEX, DIRTY_INDEX] {
            let mut list = match self.open_directory(member, self.index_gfid(member, index_key).await?).await
            {
                Err(Errno::NOENT | Errno::STALE) => continue,
                list => list?,
            };
            while let Some(names) = self.next_names(&mut list).await? {
                let gfids = names.iter().filter_map(|name| Uuid::try_parse_ascii(name).ok());
                let entries =
                    gfids.map(|gfid| self.heal_entry(member, gfid.into_bytes(), index_key == DIRTY_INDEX));
                let mut entries = stream::iter(entries).buffered(CONCURRENT);
                while let Some(entry) = entries.next().await {
                    entry.into_iter().for_each(&mut report);
                }
            }
        }
        Ok(())
    }

    async fn heal_entry(&self, member: usize, gfid: Gfid, is_of_dirty_index: bool) -> Option<HealEntry> {
        let mut xdata = self.lookup_xdata.clone();
        xdata.push(&b"glusterfs.multi-dom-lk-cnt-req"[..], Value::Uint(1));
        for domain in [&self.name, &self.self_heal.domain] {
            xdata.push(lock_count_key(domain).into_bytes(), Value::Uint(1));
        }
        let replies = self.lookup_copies_with(Loc::Inode(gfid), xdata).await;
        replies[member].as_ref().ok()?;
        let present = self.all().iter().filter(|replica| replies[*replica].is_ok()).collect();
        let copies: Vec<BrickCopy> = replies.into_iter().map(Result::unwrap_or_default).collect();
        let counters = self.needed_heals(&copies, present);
        let is_pending = counters.iter().any(|counter| !blamed(&copies, *counter).is_empty());
        // An inode with a pending count is listed from the pending index instead.
        if is_pending && is_of_dirty_index {
            return None;
        }
        let status = self.heal_status(&copies, present, &counters, is_pending)?;
        Some(HealEntry { gfid, path: self.path(member, gfid).await, status })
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
        if counters.iter().any(|counter| self.direction(copies, *counter).sources.is_empty())
            || copies.iter().any(|other| other.kind() != copies[0].kind())
        {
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

    /// An inode's path according to one brick, or `<gfid:…>` if the brick cannot resolve it.
    pub(super) async fn path(&self, member: usize, gfid: Gfid) -> Vec<u8> {
        for key in PATH_KEYS {
            let (name, name_bytes) = (key.as_bytes().into(), key.len() as u32);
            let request = Request::GetXattr(GetXattr { gfid, name_bytes, name, ..GetXattr::default() });
            if let Ok(answer) = self.call_as_healer(member, request).await
                && let Ok((reply, _)) = answer.decode::<Reply<'_, Values<'_>>>()
                && let Some(path) = reply.body.values.text(key).filter(|path| path.starts_with(b"/"))
            {
                return path.strip_suffix(b"/").filter(|rest| !rest.is_empty()).unwrap_or(path).to_vec();
            }
        }
        format!("<gfid:{}>", Uuid::from_bytes(gfid)).into_bytes()
    }
}
