//! [`Packer`]: stores an inode's [`Facts`] in about a quarter of their size on the wire.
//!
//! Inodes whose facts are equally long mostly have the same xattrs, owner and mode. So only the words that differ from the
//! first such inode's are stored.

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::lease::Facts;
use gluster_format::xdr::{Reader, Xdr};
use rustc_hash::FxHashMap;

type Word = [u8; 4];

/// The number of words in the XDR form, one bit for each that differs from the template's, and those words. Facts of more
/// than 255 words have a 0 and their XDR form.
#[derive(Debug)]
pub(super) struct Packed(Box<[u8]>);

impl Packed {
    pub fn bytes(&self) -> usize {
        self.0.len()
    }
}

#[derive(Debug, Default)]
pub(super) struct Packer {
    /// By their number of words.
    templates: FxHashMap<u8, Box<[Word]>>,
    /// The XDR form of the facts that were last packed or unpacked.
    plain: Vec<u8>,
}

/// Clears the fields that follow from the inode's gfid, or restores them.
fn toggle_identity(attributes: &mut Iatt, gfid: &Gfid) {
    let number = u128::from_be_bytes(*gfid);
    attributes.gfid = (u128::from_be_bytes(attributes.gfid) ^ number).to_be_bytes();
    attributes.ino ^= number as u64;
}

impl Packer {
    pub fn pack(&mut self, gfid: &Gfid, mut facts: Facts<'_>) -> Packed {
        toggle_identity(&mut facts.attributes, gfid);
        self.plain.clear();
        facts.write(&mut self.plain);
        let words: &[Word] = self.plain.as_chunks().0;
        let Ok(count) = u8::try_from(words.len()) else {
            return Packed([&[0], &self.plain[..]].concat().into());
        };
        let template = self.templates.entry(count).or_insert_with(|| words.into());
        let mut packed: Vec<u8> = Vec::with_capacity(self.plain.len());
        packed.push(count);
        packed.resize(1 + words.len().div_ceil(8), 0);
        for (at, word) in words.iter().enumerate().filter(|(at, word)| template[*at] != **word) {
            packed[1 + at / 8] |= 1 << (at % 8);
            packed.extend_from_slice(word);
        }
        // Shrinking in place would leave the rest of the allocation as a fragment.
        Packed(packed.as_slice().into())
    }

    /// `packed` must be this packer's result for `gfid`.
    pub fn unpack(&mut self, gfid: &Gfid, packed: &Packed) -> Option<Facts<'_>> {
        let (&count, rest) = packed.0.split_first()?;
        self.plain.clear();
        if count == 0 {
            self.plain.extend_from_slice(rest);
        } else {
            self.plain.extend_from_slice(self.templates.get(&count)?.as_flattened());
            let (bits, own) = rest.split_at(usize::from(count).div_ceil(8));
            let words = self.plain.as_chunks_mut::<4>().0.iter_mut().enumerate();
            let differing = words.filter(|(at, _)| bits[at / 8] >> (at % 8) & 1 == 1);
            differing.zip(own.as_chunks().0).for_each(|((_, word), own)| *word = *own);
        }
        let mut facts = Facts::read(&mut Reader::new(&self.plain)).ok()?;
        toggle_identity(&mut facts.attributes, gfid);
        Some(facts)
    }
}

#[cfg(test)]
mod tests {
    use gluster_format::dict::{Dict, Value};

    use super::*;

    fn file(number: u8, xattr_bytes: usize) -> (Gfid, Facts<'static>) {
        let gfid = [number; 16];
        let time = 1_800_000_000 + i64::from(number);
        let nsec = 999 * u32::from(number);
        let attributes = Iatt {
            gfid,
            ino: u128::from_be_bytes(gfid) as u64,
            size: 4096 * u64::from(number),
            blocks: 8 * u64::from(number),
            atime: time,
            mtime: time,
            ctime: time,
            atime_nsec: nsec,
            mtime_nsec: nsec,
            ctime_nsec: nsec,
            mode: 0o100_644,
            ..Iatt::default()
        };
        let value = Value::Binary(vec![number % 2; xattr_bytes].into());
        let xattrs = Dict::from_iter([(&b"trusted.afr.dirty"[..], value)]);
        (gfid, Facts { attributes, xattrs, has_other_xattrs: number.is_multiple_of(5) })
    }

    #[test]
    fn facts_of_any_length_come_back_whole() {
        let mut packer = Packer::default();
        let files = Vec::from_iter((0..1200).map(|at| file(at as u8, at)));
        let packed = Vec::from_iter(files.iter().map(|(gfid, facts)| packer.pack(gfid, facts.clone())));
        for ((gfid, facts), packed) in files.iter().zip(&packed) {
            assert_eq!(packer.unpack(gfid, packed).as_ref(), Some(facts));
        }
        let (_, foreign) = file(1, 12);
        let packed = packer.pack(&[9; 16], foreign.clone());
        assert_eq!(packer.unpack(&[9; 16], &packed), Some(foreign));
    }

    #[test]
    fn an_ordinary_file_takes_forty_bytes() {
        let mut packer = Packer::default();
        let [_, second] = [file(2, 12), file(4, 12)].map(|(gfid, facts)| packer.pack(&gfid, facts));
        assert_eq!(second.bytes(), 40);
    }
}
