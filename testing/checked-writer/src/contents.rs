//! Contents that name the write that produced them, so that a torn or misplaced copy is recognised.

/// The size of the blocks that are written to devices.
pub const BLOCK_BYTES: usize = 4096;

const MAGIC: &str = "checked";

/// One write of a file or a block.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Stamp<'a> {
    /// The name of the file, or the number of the block. It has no spaces.
    pub name: &'a str,
    /// A number that increases with each write under this name.
    pub version: u64,
}

impl<'a> Stamp<'a> {
    /// Returns `size` bytes that repeat the stamp and the size, so that every sector has them.
    pub fn contents(self, size: usize) -> Vec<u8> {
        let line = format!("{MAGIC} {} {} {size}\n", self.name, self.version);
        let mut bytes = line.repeat(size.div_ceil(line.len())).into_bytes();
        bytes.truncate(size);
        bytes
    }

    /// Returns the stamp of `bytes`, if they are the whole contents of one write.
    pub fn of(bytes: &'a [u8]) -> Option<Self> {
        let line = bytes.split(|&byte| byte == b'\n').next()?;
        let mut words = str::from_utf8(line).ok()?.strip_prefix(MAGIC)?.split_whitespace();
        let stamp = Self { name: words.next()?, version: words.next()?.parse().ok()? };
        (stamp.contents(bytes.len()) == bytes).then_some(stamp)
    }
}

/// Returns the contents of the block with this number on a device.
pub fn block(number: u64, version: u64) -> Vec<u8> {
    Stamp { name: &number.to_string(), version }.contents(BLOCK_BYTES)
}

/// Returns the version of `bytes`, if they are a whole write of the block with this number.
pub fn version_of_block(bytes: &[u8], number: u64) -> Option<u64> {
    Stamp::of(bytes).filter(|stamp| stamp.name == number.to_string()).map(|stamp| stamp.version)
}

#[cfg(test)]
mod tests {
    use super::{BLOCK_BYTES, Stamp, block, version_of_block};

    #[test]
    fn only_a_whole_block_in_its_place_has_a_version() {
        assert_eq!(version_of_block(&[0; BLOCK_BYTES], 7), None);
        let mut bytes = block(7, 42);
        assert_eq!(version_of_block(&bytes, 7), Some(42));
        assert_eq!(version_of_block(&bytes, 8), None, "from elsewhere");
        bytes[BLOCK_BYTES - 512..].copy_from_slice(&block(7, 43)[BLOCK_BYTES - 512..]);
        assert_eq!(version_of_block(&bytes, 7), None, "the last sector is of a later write");
    }

    #[test]
    fn a_shortened_file_has_no_stamp() {
        let stamp = Stamp { name: "page-1", version: 5 };
        let bytes = stamp.contents(3000);
        assert_eq!(Stamp::of(&bytes), Some(stamp));
        assert_eq!(Stamp::of(&bytes[..2000]), None);
        assert_eq!(Stamp::of(b""), None);
    }
}
