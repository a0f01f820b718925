//! How far scrubbing has come. It is stored on the brick, so that a restart loses neither a scrub nor its schedule.

use gluster_format::Gfid;
use gluster_format::bitrot::QUARANTINE;
use rustix::fs::XattrFlags;
use rustix::io::Result;

use crate::object::Object;
use crate::store::Store;

/// An xattr of the quarantine: a format number, the gfid, and the other fields as big-endian numbers of 8 bytes.
const XATTR: &str = "trusted.lockstep.scrub";
const FORMAT: u8 = 1;

/// Times are seconds since the Unix epoch, and zero stands for none.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Progress {
    /// The last inode that the running scrub has finished.
    pub position: Gfid,
    /// When the running scrub began.
    pub began_s: u64,
    /// The start of the wait for the next scrub.
    pub idle_since_s: u64,
    pub ended_s: u64,
    pub duration_s: u64,
    pub scrubbed_files: u64,
    pub skipped_files: u64,
}

fn holder(store: &Store) -> Object {
    Object::within(&store.tree().root.fd, QUARANTINE.as_bytes())
}

impl Progress {
    /// Without a readable record, the schedule begins anew.
    pub fn load(store: &Store) -> Self {
        holder(store).xattr(XATTR).ok().flatten().and_then(|bytes| Self::decode(&bytes)).unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (position, numbers) = bytes.strip_prefix(&[FORMAT])?.split_first_chunk()?;
        let (numbers, []) = numbers.as_chunks::<8>() else { return None };
        let [began_s, idle_since_s, ended_s, duration_s, scrubbed_files, skipped_files] =
            <[[u8; 8]; 6]>::try_from(numbers).ok()?.map(u64::from_be_bytes);
        Some(Self {
            position: *position,
            began_s,
            idle_since_s,
            ended_s,
            duration_s,
            scrubbed_files,
            skipped_files,
        })
    }

    pub fn save(&self, store: &Store) -> Result<()> {
        let Self { position, began_s, idle_since_s, ended_s, duration_s, scrubbed_files, skipped_files } =
            *self;
        let numbers = [began_s, idle_since_s, ended_s, duration_s, scrubbed_files, skipped_files];
        let value = [&[FORMAT][..], &position, numbers.map(u64::to_be_bytes).as_flattened()].concat();
        holder(store).set_xattr(XATTR, &value, XattrFlags::empty())
    }

    pub const fn is_running(&self) -> bool {
        self.began_s != 0
    }

    pub fn begin(&mut self, now_s: u64) {
        let Self { idle_since_s, ended_s, duration_s, .. } = *self;
        *self = Self { began_s: now_s.max(1), idle_since_s, ended_s, duration_s, ..Self::default() };
    }

    pub const fn end(&mut self, now_s: u64) {
        self.duration_s = now_s.saturating_sub(self.began_s);
        self.began_s = 0;
        self.idle_since_s = now_s;
        self.ended_s = now_s;
    }
}
