//! The journal in which Lockstep's bricks note what geo-replication has to look at.
//!
//! It is a directory of numbered segments. A segment is [`HEADER`] and then records, each a tag and its fields.
//! A record names what has changed, not how: the reader copies the present state, so it may see a record twice.

use serde::{Deserialize, Serialize};

use crate::{Gfid, Malformed};

/// Relative to the brick's root.
pub const DIRECTORY: &str = ".glusterfs/lockstep-journal";

/// The file that exists while the journal is complete and no brick process has it open.
pub const CLOSED: &str = "closed";

/// A brick begins a new segment when one has this size. After a shorter one it has been restarted, or has failed to write.
pub const SEGMENT_BYTES: u64 = 4 << 20;

/// Ends with the format's version.
pub const HEADER: &[u8; 8] = b"LSJRNL\0\x01";

/// The xattr of a secondary's root in which a session describes itself. Bricks do not interpret it. With this prefix,
/// applications cannot set it, and no heal copies it to a subvolume that has lost it.
pub const STAMP_XATTR: &str = "trusted.glusterfs.lockstep-geo-stamp";

/// The xattr of a brick's root with its latest [`ForeignWrite`]. It is never listed, so heals leave it alone. A brick that
/// records foreign writes and has seen none answers with a NUL.
pub const FOREIGN_WRITE_XATTR: &str = "trusted.glusterfs.lockstep-geo-foreign-write";

/// The first change that an application has made to a secondary's brick while its root had this stamp.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ForeignWrite {
    pub time_s: u64,
    pub stamp: Vec<u8>,
}

impl ForeignWrite {
    pub fn encode(&self) -> Vec<u8> {
        [&self.time_s.to_be_bytes()[..], &self.stamp].concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (time, stamp) = bytes.split_first_chunk()?;
        Some(Self { time_s: u64::from_be_bytes(*time), stamp: stamp.to_vec() })
    }
}

/// The file name of a segment.
pub fn segment_name(number: u64) -> String {
    format!("{number:016x}")
}

pub fn segment_number(name: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(name).ok().filter(|name| name.len() == 16)?, 16).ok()
}

#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Record {
    /// Records have been lost here.
    Gap,
    /// A name in a directory has been created, removed or replaced.
    Entry(Gfid, Vec<u8>),
    Attributes(Gfid),
    /// The bytes of a file from the first offset up to the second, as this brick stores them.
    Data(Gfid, u64, u64),
}

impl Record {
    /// A name has at most 255 bytes, because a file system has accepted it.
    pub fn write(&self, to: &mut Vec<u8>) {
        match self {
            Self::Gap => to.push(b'G'),
            Self::Entry(parent, name) => to.extend([&b"E"[..], parent, &[name.len() as u8], name].concat()),
            Self::Attributes(gfid) => to.extend([&b"A"[..], gfid].concat()),
            Self::Data(gfid, start, end) => {
                to.extend([&b"D"[..], gfid, &start.to_be_bytes(), &end.to_be_bytes()].concat())
            }
        }
    }

    /// Reads a record and advances `from`. Returns `None` if `from` ends within it.
    ///
    /// # Errors
    /// If the tag is unknown.
    pub fn read(from: &mut &[u8]) -> Result<Option<Self>, Malformed> {
        fn take<const N: usize>(from: &mut &[u8]) -> Option<[u8; N]> {
            from.split_off(..N)?.try_into().ok()
        }
        let mut rest = *from;
        let Some([tag]) = take(&mut rest) else { return Ok(None) };
        let mut fields = || {
            Some(match tag {
                b'G' => Ok(Self::Gap),
                b'E' => {
                    let parent = take(&mut rest)?;
                    let [length] = take(&mut rest)?;
                    Ok(Self::Entry(parent, rest.split_off(..usize::from(length))?.to_vec()))
                }
                b'A' => Ok(Self::Attributes(take(&mut rest)?)),
                b'D' => Ok(Self::Data(
                    take(&mut rest)?,
                    u64::from_be_bytes(take(&mut rest)?),
                    u64::from_be_bytes(take(&mut rest)?),
                )),
                _ => Err(Malformed {
                    place: "journal record",
                    field: "tag",
                    found: tag.to_string(),
                    expected: "G, E, A or D",
                }),
            })
        };
        let record = fields().transpose()?;
        if record.is_some() {
            *from = rest;
        }
        Ok(record)
    }
}

#[cfg(test)]
mod tests {
    use super::Record;

    #[test]
    fn a_record_is_read_whole_or_not_at_all() {
        for record in [
            Record::Gap,
            Record::Entry([1; 16], b"name".to_vec()),
            Record::Attributes([2; 16]),
            Record::Data([3; 16], 4, 5),
        ] {
            let mut bytes = Vec::new();
            record.write(&mut bytes);
            assert!((0..bytes.len()).all(|end| Record::read(&mut &bytes[..end]) == Ok(None)));
            let mut from = &bytes[..];
            assert_eq!((Record::read(&mut from), from.len()), (Ok(Some(record)), 0));
        }
        assert!(Record::read(&mut &[0][..]).is_err());
    }
}
