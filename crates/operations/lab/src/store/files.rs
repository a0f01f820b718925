//! The store's open volumes: I/O on their backing files, subject to faults and power cuts.

mod volumes;

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
use rustix::io::Errno;
use uuid::Uuid;

use super::faults::{Access, Faults, Verdict};
use super::write_cache::WriteCache;
use crate::layout::Lab;
use crate::state::{Volume, VolumeKind};

pub use volumes::Volumes;

/// The largest single write to a backing file.
const PIECE_BYTES: usize = 64 << 10;

/// Why an I/O request to a lab volume did not complete.
#[derive(Debug)]
pub enum IoFailure {
    /// The request failed with this error.
    Failed(io::Error),
    /// The request must be retried after this delay or, without one, when the volume's faults change.
    Deferred(Option<Duration>),
}

impl<E: Into<io::Error>> From<E> for IoFailure {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

pub type IoResult<T> = Result<T, IoFailure>;

/// A lab volume whose backing file the volume daemon has open. A forced detach starts a new generation with
/// its own instance: the old one keeps failing all I/O, while the new one works.
#[derive(Debug)]
pub struct OpenVolume {
    pub id: Uuid,
    generation: u32,
    file: File,
    size_bytes: AtomicU64,
    /// Whether a simulated power cut has hit this virtual disk. Requests hold the read lock during I/O, so
    /// none is in flight once the cut has taken effect.
    cut: RwLock<bool>,
    /// The simulated write cache, which only `volatile` volumes have.
    unflushed: Option<Mutex<WriteCache>>,
    /// Whether anything was written since the last flush. An empty flush bypasses faults: binding a loop
    /// device flushes while it holds a lock on all loop devices, and must not block on a hung volume.
    written: AtomicBool,
    faults: Faults,
}

impl OpenVolume {
    fn open(lab: &Lab, record: &Volume) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).open(lab.volume_file(record.id))?;
        let size_bytes = file.metadata()?.len().into();
        let unflushed =
            (record.kind == VolumeKind::Volatile).then(|| Mutex::new(WriteCache::new(record.seed)));
        let cut = RwLock::new(cut_marker(lab, record.id, record.generation).exists());
        let faults = Faults::new(record.faults.clone());
        let id = record.id;
        let generation = record.generation;
        let written = AtomicBool::new(false);
        Ok(Self { id, generation, file, size_bytes, cut, unflushed, written, faults })
    }

    pub fn size_bytes(&self) -> u64 {
        self.size_bytes.load(Ordering::Relaxed)
    }

    /// Returns the volume's FUSE inode number, which is stable across restarts of the volume daemon's worker.
    pub fn node(&self) -> u64 {
        node(self.id, self.generation)
    }

    fn lock_shared(&self) -> RwLockReadGuard<'_, bool> {
        self.cut.read()
    }

    fn lock_exclusive(&self) -> RwLockWriteGuard<'_, bool> {
        self.cut.write()
    }

    /// Runs the I/O operation `access` unless a power cut or an injected fault intervenes.
    ///
    /// Faults are evaluated under the volume's read lock. A caller that has changed the faults can therefore
    /// take the write lock to wait for all requests that saw the old ones.
    fn with_faults<T>(
        &self,
        wanted: &Access,
        waited: bool,
        access: impl FnOnce() -> io::Result<T>,
    ) -> IoResult<T> {
        let cut = self.lock_shared();
        if *cut {
            return Err(Errno::IO.into());
        }
        match self.faults.verdict(wanted, waited, |bytes| self.has_hole(bytes)) {
            Verdict::Pass => Ok(access()?),
            Verdict::Fail(error) => Err(error.into()),
            Verdict::Wait(time) => Err(IoFailure::Deferred(Some(time))),
            Verdict::Hang => Err(IoFailure::Deferred(None)),
        }
    }

    fn has_hole(&self, bytes: &Range<u64>) -> bool {
        // A file system without `SEEK_HOLE` reports no holes.
        seek(&self.file, SeekFrom::Hole(bytes.start)).is_ok_and(|hole| hole < bytes.end)
    }

    /// Reads from the volume into `bytes` and returns the count, which is short only at the end of the
    /// volume. `waited` is true if a fault has already delayed this request.
    pub fn read(&self, offset: u64, bytes: &mut [u8], waited: bool) -> IoResult<usize> {
        let wanted = Access::Read(offset..offset.saturating_add(bytes.len() as u64));
        self.with_faults(&wanted, waited, || {
            let mut done = 0;
            while done < bytes.len() {
                match self.file.read_at(&mut bytes[done..], offset + done as u64)? {
                    0 => break,
                    count => done += count,
                }
            }
            Ok(done)
        })
    }

    /// Writes all of `bytes` to the volume, subject to its injected faults. `waited` is true if a fault has
    /// already delayed this request. Fails with `EFBIG` beyond the end of the volume.
    pub fn write(&self, offset: u64, bytes: &[u8], waited: bool) -> IoResult<()> {
        let end = offset.checked_add(bytes.len() as u64).filter(|&end| end <= self.size_bytes());
        let wanted = Access::Write { bytes: offset..end.ok_or(Errno::FBIG)?, fills: true };
        self.with_faults(&wanted, waited, || {
            self.written.store(true, Ordering::Relaxed);
            match &self.unflushed {
                Some(unflushed) => unflushed.lock().write(&self.file, offset, bytes),
                None => write_in_pieces(&self.file, bytes, offset),
            }
        })
    }

    fn flush_cache(&self) {
        if let Some(unflushed) = &self.unflushed {
            unflushed.lock().flush();
        }
    }

    /// Makes all previous writes survive a simulated power cut. No fsync is needed, because the host's page
    /// cache is unaffected by one.
    pub fn flush(&self, waited: bool) -> IoResult<()> {
        let written = self.written.load(Ordering::Relaxed);
        let wanted = if written { Access::Flush } else { Access::Nothing };
        self.with_faults(&wanted, waited, || {
            self.written.store(false, Ordering::Relaxed);
            self.flush_cache();
            Ok(())
        })
    }

    /// Zeroes or discards a range according to the fallocate(2) `mode`. Implies a flush. `waited` is true if
    /// a fault has already delayed this request.
    pub fn allocate(&self, mode: u32, offset: u64, length: u64, waited: bool) -> IoResult<()> {
        let mode = FallocateFlags::from_bits_retain(mode);
        let bytes = offset..offset.saturating_add(length);
        let wanted = Access::Write { bytes, fills: !mode.contains(FallocateFlags::PUNCH_HOLE) };
        self.with_faults(&wanted, waited, || {
            self.flush_cache();
            Ok(fallocate(&self.file, mode, offset, length)?)
        })
    }

    fn cut(&self, lab: &Lab) -> io::Result<()> {
        let mut cut = self.lock_exclusive();
        // Persist the cut, so that a restarted worker also rejects I/O.
        let marker = cut_marker(lab, self.id, self.generation);
        marker.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        File::create(marker)?;
        *cut = true;
        self.written.store(false, Ordering::Relaxed);
        if let Some(unflushed) = &self.unflushed {
            let (lost, total) = unflushed.lock().lose(&self.file)?;
            eprintln!("power cut: {lost} of {total} unflushed writes are lost");
        }
        Ok(())
    }

    fn restore(&self) {
        *self.lock_exclusive() = false;
    }

    /// Replaces the virtual disk's byte at offset `at` if it equals `expected`, and returns whether it did.
    /// Earlier writes are not flushed.
    fn exchange_byte(&self, at: u64, expected: u8, new: u8) -> io::Result<bool> {
        let _alone = self.lock_exclusive();
        exchange_byte(&self.file, at, expected, new)
    }
}

/// Writes `bytes` in small pieces. The host's file system sizes page cache folios by the write that fills
/// them, and large folios make later small writes slow.
fn write_in_pieces(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    let mut at = offset;
    for piece in bytes.chunks(PIECE_BYTES) {
        file.write_all_at(piece, at)?;
        at += piece.len() as u64;
    }
    Ok(())
}

/// Replaces the byte at offset `at` if it equals `expected`, and returns whether it did. The caller must
/// exclude other writers.
pub fn exchange_byte(file: &File, at: u64, expected: u8, new: u8) -> io::Result<bool> {
    let mut byte = [0];
    file.read_exact_at(&mut byte, at)?;
    if byte[0] != expected {
        return Ok(false);
    }
    file.write_all_at(&[new], at)?;
    Ok(true)
}

/// Returns the name of the FUSE file that serves a volume. `generation` counts the volume's forced detaches.
pub fn name(volume: Uuid, generation: u32) -> String {
    if generation == 0 { format!("{volume}.img") } else { format!("{volume}.{generation}.img") }
}

fn parse_name(name: &str) -> Option<(Uuid, u32)> {
    let name = name.strip_suffix(".img")?;
    match name.split_once('.') {
        None => Some((name.parse().ok()?, 0)),
        Some((id, generation)) => {
            Some((id.parse().ok()?, generation.parse().ok().filter(|&generation| generation > 0)?))
        }
    }
}

/// Derives the inode number of a volume's generation. Generations need distinct numbers, because the kernel
/// may still cache an old one.
fn node(volume: Uuid, generation: u32) -> u64 {
    let (high, low) = volume.as_u64_pair();
    let mixed =
        (high ^ low.rotate_left(32)).wrapping_add(u64::from(generation).wrapping_mul(0x9E37_79B9_7F4A_7C15));
    // 0 is invalid and 1 is the root directory.
    mixed.max(fuse::abi::ROOT_ID + 1)
}

/// Returns the path of the file whose existence marks a volume as having lost power, so that it fails all
/// I/O.
fn cut_marker(lab: &Lab, volume: Uuid, generation: u32) -> std::path::PathBuf {
    lab.run_dir().join("cut").join(name(volume, generation))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::{name, node, parse_name};

    #[test]
    fn generations_have_distinct_names_and_inodes() {
        let volume = Uuid::new_v4();
        for generation in [0, 1, 17] {
            assert_eq!(parse_name(&name(volume, generation)), Some((volume, generation)));
        }
        for wrong in
            ["x.img".to_owned(), format!("{volume}"), format!("{volume}.0.img"), format!("{volume}.a.img")]
        {
            assert_eq!(parse_name(&wrong), None, "{wrong}");
        }
        assert_ne!(node(volume, 0), node(volume, 1));
    }
}
