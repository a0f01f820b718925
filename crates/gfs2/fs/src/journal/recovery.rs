//! The steps of recovering a journal. Another node can repeat each of them if this one fails too.

use std::io;

use block::Device;
use gfs2_format::BlockSize;
use gfs2_format::dinode::DINODE_BYTES;
use gfs2_format::log::{LogHeader, UNMOUNT};
use gfs2_format::quota::StatfsChange;
use zerocopy::big_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::error::Error;
use crate::mount::error::OpenError;
use crate::mount::system_files::NodeFiles;
use crate::state::MountState;
use crate::statfs::counters::add_counters;

/// The content of the shared `statfs` file, followed by Lockstep's private markers beyond the end of the file.
#[derive(Clone, Copy, Debug, Default, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct MasterStatfs {
    counters: StatfsChange,
    last_merged: MergeMarker,
    /// The latest merge of each journal, by its ID modulo the length. Beside kernel nodes, different nodes complete
    /// interrupted recoveries in any order, so `last_merged` does not suffice. Release 0.1.0 has left zeros here.
    merged: [MergeMarker; 14],
}

// The counters and the markers must change atomically.
const _: () = assert!(DINODE_BYTES + size_of::<MasterStatfs>() <= 512);

/// Identifies a journal whose statfs changes were merged, so that an interrupted recovery does not
/// merge them twice.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct MergeMarker {
    jid: U64,
    /// The sequence number that a failed node's journal had in its newest log header when recovery added that
    /// node's statfs changes to the shared `statfs` file.
    sequence: U64,
}

impl MergeMarker {
    fn new(node: &NodeFiles, last: &LogHeader) -> Self {
        Self { jid: U64::new(node.journal.jid.into()), sequence: last.sequence }
    }
}

/// Recovers journals directly on the device. It takes no locks, and bypasses the cache.
pub(crate) struct JournalReplay<'a> {
    device: &'a dyn Device,
    block: BlockSize,
}

impl<'a> JournalReplay<'a> {
    pub fn new(state: &'a MountState) -> Self {
        Self { device: &*state.device, block: state.geometry.block }
    }

    /// Replays a journal unless it is clean, and returns its newest log header.
    pub fn replay(&self, node: &NodeFiles, is_spectator: bool) -> Result<LogHeader, OpenError> {
        let last = node.journal.find_head(self.device)?;
        if last.flags.get() & UNMOUNT != 0 {
            return Ok(last);
        }
        let jid = node.journal.jid;
        if is_spectator {
            return Err(OpenError::Dirty(jid));
        }
        let done = node.journal.replay(self.device, &last)?;
        tracing::info!(
            jid,
            replayed = done.replayed,
            found = done.found,
            revokes = done.revokes,
            "journal replayed"
        );
        Ok(last)
    }

    /// Merges a journal's statfs changes into the `statfs` file, marks the journal clean, and returns its new
    /// header. The caller must hold the `statfs` glock exclusively and have replayed all journals, since any
    /// of them may contain that file.
    pub fn finish_recovery(
        &self,
        node: &NodeFiles,
        statfs: u64,
        last: &LogHeader,
    ) -> Result<LogHeader, OpenError> {
        self.recover_statfs(node, statfs, last).map_err(Error::from)?;
        Ok(node.journal.mark_clean(self.device, last)?)
    }

    fn recover_statfs(&self, node: &NodeFiles, statfs: u64, last: &LogHeader) -> io::Result<()> {
        let before = self.read_master_statfs(statfs)?;
        let this = MergeMarker::new(node, last);
        let index = node.journal.jid as usize % before.merged.len();
        if before.last_merged != this && before.merged[index] != this {
            let mut after = MasterStatfs {
                counters: add_counters(&before.counters, &last.statfs),
                last_merged: this,
                ..before
            };
            after.merged[index] = this;
            self.device.write_at(after.as_bytes(), self.content_offset(statfs))?;
        }
        self.device.write_at(StatfsChange::default().as_bytes(), self.content_offset(node.statfs_change))?;
        // The merge must be durable before the journal is marked clean.
        self.device.flush()
    }

    /// Orders dirty journals for recovery. The `statfs` file has a marker that names the journal whose statfs
    /// changes were merged last. That journal comes first, so that it is marked clean before the marker is
    /// overwritten.
    pub fn sort_for_recovery(&self, dirty: &mut [(NodeFiles, LogHeader)], statfs: u64) -> Result<(), Error> {
        let latest = self.read_master_statfs(statfs)?.last_merged;
        dirty.sort_by_key(|(node, last)| MergeMarker::new(node, last) != latest);
        Ok(())
    }

    fn read_master_statfs(&self, statfs: u64) -> io::Result<MasterStatfs> {
        let mut recorded = MasterStatfs::default();
        self.device.read_at(recorded.as_mut_bytes(), self.content_offset(statfs))?;
        Ok(recorded)
    }

    /// The device offset in bytes of a stuffed file's content.
    fn content_offset(&self, ino: u64) -> u64 {
        (ino << self.block.shift()) + DINODE_BYTES as u64
    }
}
