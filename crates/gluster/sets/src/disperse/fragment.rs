//! What one brick stores about an inode: the `trusted.ec.*` xattrs beside its fragment.

use gluster_erasure::{CHUNK_BYTES, Code};
use gluster_format::bitrot::{DAMAGED, SIGNATURE};
use gluster_format::dict::{Dict, Value};
use gluster_format::iatt::Iatt;

use super::journal::{JOURNAL, Journal};
use crate::inode::{FILE, kind};
use crate::keys::{LOCK_COUNT, LOCKS_IN_DOMAIN};

pub const PREFIX: &str = gluster_format::lease::DISPERSE_XATTR_PREFIX;
/// The parameters of the code, on regular files.
pub const CONFIG: &str = "trusted.ec.config";
/// The size of a regular file. Its fragments are padded to whole chunks.
pub const SIZE: &str = "trusted.ec.size";
/// Two counters, indexed by [`DATA`] and [`METADATA`].
pub const VERSION: &str = "trusted.ec.version";
/// Two counters of unfinished transactions. The brick keeps the inode in its index while one is not zero.
pub const DIRTY: &str = crate::keys::DISPERSE_DIRTY;

/// The counter for a file's contents or a directory's entries.
pub const DATA: usize = 0;
pub const METADATA: usize = 1;

/// Encodes counters, or differences to add to them.
pub fn counters(numbers: &[u64]) -> Value<'static> {
    Value::Binary(numbers.iter().flat_map(|number| number.to_be_bytes()).collect::<Vec<u8>>().into())
}

/// The value of [`CONFIG`]: version 0 and algorithm 0, then the field's bits, the bricks, the redundancy and
/// the chunk size.
pub const fn config(code: &Code, bricks: usize) -> u64 {
    8 << 40 | (bricks as u64) << 32 | ((bricks - code.data_bricks()) as u64) << 24 | CHUNK_BYTES as u64
}

/// Adds the keys that make a LOOKUP or STAT return all that [`Fragment::read`] needs.
pub fn request_state(xdata: &mut Dict<'_>, lock_domain: &str) {
    for key in [CONFIG, SIZE, VERSION, DIRTY, JOURNAL] {
        xdata.set(key.as_bytes(), Value::Uint(0));
    }
    xdata.set(LOCKS_IN_DOMAIN.as_bytes(), Value::text(lock_domain));
}

/// One brick's state of an inode.
#[derive(Clone, Debug, Default)]
pub struct Fragment {
    /// The brick's own attributes, in which the size is the fragment's length.
    pub attributes: Iatt,
    pub version: [u64; 2],
    /// The brick has the version xattr. A missing one reads as zeros, but may belong to a replaced brick.
    pub has_version: bool,
    pub dirty: [u64; 2],
    /// The file's size; zero for other types.
    pub size: u64,
    pub journal: Option<Journal>,
    /// The name of an xattr that is malformed, or does not fit the volume or the contents.
    pub damage: Option<&'static str>,
    /// The contents do not match their signature, so the brick neither reads nor writes them.
    pub is_quarantined: bool,
    /// The number of granted and waiting locks on the inode.
    pub locks: i64,
}

impl Fragment {
    pub fn read(attributes: Iatt, xdata: &Dict<'_>, code: &Code, bricks: usize) -> Self {
        let mut damage: Option<&'static str> = None;
        let mut pair = |key: &'static str, lengths: &[usize]| -> Option<[u64; 2]> {
            let bytes = xdata.get(key)?.as_bytes().unwrap_or_default();
            let words = bytes.as_chunks().0;
            if !lengths.contains(&bytes.len()) {
                damage = Some(key);
                return None;
            }
            // GlusterFS 3.6 had one counter for both.
            Some([words[0], words[words.len() - 1]].map(u64::from_be_bytes))
        };
        let version = pair(VERSION, &[8, 16]);
        let dirty = pair(DIRTY, &[8, 16]);
        let [size, stored_config] = [SIZE, CONFIG].map(|key| pair(key, &[8]).map_or(0, |it| it[0]));
        let stored = xdata.get(JOURNAL).and_then(Value::as_bytes);
        let journal = stored.and_then(|bytes| Journal::decode(bytes, bricks));
        let is_file = kind(attributes.mode) == FILE;
        let checks = [
            (SIGNATURE, xdata.contains(DAMAGED)),
            (CONFIG, is_file && stored_config != config(code, bricks)),
            (SIZE, size > i64::MAX as u64),
            (JOURNAL, stored.is_some() && journal.is_none()),
        ];
        Self {
            attributes,
            version: version.unwrap_or_default(),
            has_version: version.is_some(),
            dirty: dirty.unwrap_or_default(),
            size: if is_file { size } else { 0 },
            journal,
            damage: damage.or(checks.into_iter().find(|(_, is_wrong)| *is_wrong).map(|(key, _)| key)),
            is_quarantined: xdata.contains(DAMAGED),
            locks: xdata.number(LOCK_COUNT).unwrap_or_default(),
        }
    }

    pub const fn is_file(&self) -> bool {
        kind(self.attributes.mode) == FILE
    }
}
