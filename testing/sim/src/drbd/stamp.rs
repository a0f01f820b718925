//! The data pattern of the workload. Each sector repeats the stamp of its write and its own sector number.
//! Stamp 0 means zeroes.

/// The sector size in bytes.
pub const SECTOR: usize = 512;

/// Fills `bytes` with the test pattern of a write that starts at `first_sector`. Each sector repeats `stamp`,
/// which identifies the write, and its own sector number. Stamp 0 gives zeroes.
pub fn fill(bytes: &mut [u8], stamp: u64, first_sector: u64) {
    if stamp == 0 {
        return bytes.fill(0);
    }
    for (sector, content) in (first_sector..).zip(bytes.as_chunks_mut::<SECTOR>().0) {
        let mut mark = [0; 16];
        mark[..8].copy_from_slice(&stamp.to_le_bytes());
        mark[8..].copy_from_slice(&sector.to_le_bytes());
        for piece in content.as_chunks_mut().0 {
            *piece = mark;
        }
    }
}

/// Returns the number that identifies the write in a sector's test pattern, or `None` if the content is
/// corrupt or belongs to another sector.
pub fn of(content: &[u8; SECTOR], sector: u64) -> Option<u64> {
    let word = |at: usize| u64::from_le_bytes(content[at..at + 8].try_into().unwrap_or_default());
    let uniform = content[..SECTOR - 16] == content[16..];
    let stamp = word(0);
    let own = if stamp == 0 { word(8) == 0 } else { word(8) == sector };
    (uniform && own).then_some(stamp)
}
