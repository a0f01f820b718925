//! Starts the writeback of a growing file early, so that the disk works during the transfer instead of at the fsync.
//!
//! One thread does that for the process, because sync_file_range(2) blocks while the disk's queue is full.

use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::LazyLock;
use std::sync::mpsc::{SyncSender, sync_channel};

/// Smaller parts would fragment files that grow at the same time.
const PART_BYTES: u64 = 8 << 20;

/// Further parts are left to the kernel.
const QUEUED_MAX: usize = 64;

static QUEUE: LazyLock<SyncSender<(OwnedFd, u64)>> = LazyLock::new(|| {
    let (sender, receiver) = sync_channel::<(OwnedFd, u64)>(QUEUED_MAX);
    let work = move || {
        for (file, offset) in receiver {
            // SAFETY: the call takes only numbers. Without a wait flag it leaves I/O errors to the next fsync.
            unsafe {
                libc::sync_file_range(
                    file.as_raw_fd(),
                    offset.cast_signed(),
                    PART_BYTES.cast_signed(),
                    libc::SYNC_FILE_RANGE_WRITE,
                )
            };
        }
    };
    let _ = std::thread::Builder::new().name("writeback".to_owned()).spawn(work);
    sender
});

/// The offset of the part that an append has completed.
fn completed_part(appended: &Range<u64>) -> Option<u64> {
    let parts = appended.end / PART_BYTES;
    (appended.start / PART_BYTES < parts).then(|| (parts - 1) * PART_BYTES)
}

pub fn note_append(file: &OwnedFd, appended: &Range<u64>) {
    if let Some(offset) = completed_part(appended)
        && let Ok(file) = file.try_clone()
    {
        let _ = QUEUE.try_send((file, offset));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_is_started_once() {
        for size in [4096, 100_000, 1 << 20] {
            let appends = (0..3 * PART_BYTES).step_by(size).map(|offset| offset..offset + size as u64);
            assert!(appends.filter_map(|it| completed_part(&it)).eq([0, PART_BYTES, 2 * PART_BYTES]));
        }
    }
}
