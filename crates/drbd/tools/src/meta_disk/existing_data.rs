//! Detects file systems and other data that writing meta-data would destroy.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use block::FileDevice;
use drbd_format::meta::{Layout, Placement};
use gfs2_format::{SUPERBLOCK_OFFSET, Superblock};
use gfs2_reader::Reader;

use super::{Failed, MetaDisk, is_confirmed, open_attached};

/// Number of bytes at the start of a device that are examined for file systems and other existing data.
const PROBE_BYTES: usize = 68 * 1024;

/// drbdmeta's exit status if the meta-data would corrupt existing data.
const EXIT_WOULD_CORRUPT: u8 = 40;

const CLEAR_FIRST: &str = "If you want me to do this, you need to zero out the first part\n\
                           of the device (destroy the content).\n\
                           You should be very sure that you mean it.\n\
                           Operation refused.\n";

const TRUNCATED: &str = "Device size would be truncated, which\n\
                         would corrupt data and result in\n\
                         'access beyond end of device' errors.";

/// What the start of a device contains.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Contents {
    /// The first bytes of the device, which are probed for existing data, are all zero.
    Nothing,
    /// The device holds data without a known signature.
    SomeData,
    /// A file system, or a physical volume of LVM, that occupies `bytes` bytes.
    FileSystem { name: &'static str, bytes: u64 },
    /// The device holds data with a known signature, called `name`, but how much of the device that data
    /// occupies cannot be determined.
    Unsized { name: &'static str },
}

fn recognise(data: &[u8]) -> Contents {
    let has = |offset: usize, magic: &[u8]| data.get(offset..).is_some_and(|rest| rest.starts_with(magic));
    let bytes4 = |offset: usize| data.get(offset..).and_then(|rest| rest.first_chunk::<4>()).copied();
    let le32 = |offset: usize| u64::from(bytes4(offset).map_or(0, u32::from_le_bytes));
    let le64 = |offset: usize| le32(offset + 4) << 32 | le32(offset);
    if data.iter().all(|&byte| byte == 0) {
        return Contents::Nothing;
    }
    let is_swap = [4086, 8182].iter().any(|&at| has(at, b"SWAP-SPACE") || has(at, b"SWAPSPACE2"));
    if is_swap {
        return Contents::Unsized { name: "swap space signature" };
    }
    if has(0x218, b"LVM2") {
        // The label points to the volume's header, in which the size follows a UUID of 32 bytes.
        let name = "LVM2 physical volume signature";
        return match le64(0x220 + le32(0x214).min(0x200) as usize) {
            0 => Contents::Unsized { name },
            bytes => Contents::FileSystem { name, bytes },
        };
    }
    if has(0x438, &[0x53, 0xef]) {
        let name = if le32(0x45c) & 4 == 4 { "ext3 filesystem" } else { "ext2 filesystem" };
        let block_bytes = 1024_u64 << le32(0x418).min(6);
        let is_64_bit = le32(0x460) & 0x80 != 0;
        let blocks = le32(0x404) | if is_64_bit { le32(0x550) << 32 } else { 0 };
        return Contents::FileSystem { name, bytes: blocks.saturating_mul(block_bytes) };
    }
    if has(0x8000, b"JFS1") {
        return Contents::FileSystem {
            name: "JFS filesystem",
            bytes: le64(0x8008).saturating_mul(le32(0x8018)),
        };
    }
    if has(0x10034, b"ReIsErFs") || has(0x10034, b"ReIsEr2Fs") {
        let block_bytes = le32(0x1002c) & 0xffff;
        return Contents::FileSystem { name: "reiser filesystem", bytes: le32(0x10000) * block_bytes };
    }
    if has(0, b"XFSB") {
        let block_bytes = u64::from(bytes4(4).map_or(0, u32::from_be_bytes));
        let blocks = data.get(8..).and_then(|rest| rest.first_chunk::<8>()).copied();
        let blocks = blocks.map_or(0, u64::from_be_bytes);
        return Contents::FileSystem { name: "xfs filesystem", bytes: blocks.saturating_mul(block_bytes) };
    }
    if has(0x10040, b"_BHRfS_M") {
        // The size of this device's part, since Btrfs can span several.
        return Contents::FileSystem { name: "btrfs filesystem", bytes: le64(0x100d1) };
    }
    Contents::SomeData
}

/// Like [`recognise`], and also for GFS2, whose size is not in `data`, the start of `file`.
fn examine(file: &File, data: &[u8]) -> Contents {
    let gfs2 = || {
        Superblock::read(data.get(SUPERBLOCK_OFFSET as usize..)?).ok()?;
        let device = file.try_clone().and_then(FileDevice::of).ok()?;
        let bytes = Reader::new(&device).and_then(|reader| reader.file_system_bytes()).ok()?;
        Some(Contents::FileSystem { name: "gfs2 filesystem", bytes })
    };
    match recognise(data) {
        Contents::SomeData => gfs2().unwrap_or(Contents::SomeData),
        found => found,
    }
}

/// Returns the name and the size in bytes of the file system on an attached disk, if it records one that is known.
pub fn file_system_on(disk: &Path) -> Option<(&'static str, u64)> {
    let mut data = vec![0; PROBE_BYTES];
    let file = open_attached(disk).ok()?;
    file.read_exact_at(&mut data, 0).ok()?;
    match examine(&file, &data) {
        Contents::FileSystem { name, bytes } => Some((name, bytes)),
        _ => None,
    }
}

/// Checks whether new meta-data would harm existing data. Refuses if it certainly would, and asks for
/// confirmation if it might.
pub fn check(disk: &MetaDisk, layout: &Layout, force: bool) -> Result<(), Failed> {
    let mut data = vec![0; PROBE_BYTES.min(usize::try_from(disk.bytes).unwrap_or(usize::MAX))];
    disk.read_at(&mut data, 0)?;
    let found = examine(&disk.file, &data);
    let name = match found {
        Contents::Nothing => return Ok(()),
        Contents::SomeData => "some data",
        Contents::FileSystem { name, .. } | Contents::Unsized { name } => name,
    };
    println!("md_offset {}", layout.md_offset_bytes);
    println!("al_offset {}", layout.al_offset_bytes);
    println!("bm_offset {}", layout.bm_offset_bytes);
    println!("\nFound {name}");
    let usable_kib = layout.usable_sectors / 2;
    match found {
        Contents::FileSystem { .. } | Contents::Unsized { .. } if disk.placement != Placement::Internal => {
            println!("\nThis would corrupt existing data.\n{CLEAR_FIRST}");
            return Err(Failed { status: EXIT_WOULD_CORRUPT });
        }
        Contents::Unsized { .. } => {
            println!("{usable_kib:12} kB left usable by current configuration");
            println!("{TRUNCATED}\n{CLEAR_FIRST}");
            return Err(Failed { status: EXIT_WOULD_CORRUPT });
        }
        Contents::FileSystem { bytes, .. } => {
            let used_kib = bytes.div_ceil(1024);
            println!("{used_kib:12} kB data area apparently used");
            println!("{usable_kib:12} kB left usable by current configuration");
            if used_kib > usable_kib {
                println!(
                    "\n{TRUNCATED}\nYou need to either\n   * use external meta data (recommended)\n   * shrink \
                     that filesystem first\n   * zero out the device (destroy the filesystem)\nOperation refused.\n"
                );
                return Err(Failed { status: EXIT_WOULD_CORRUPT });
            }
            println!(
                "\nEven though it looks like this would place the new meta data into\nunused space, you still \
                 need to confirm, as this is only a guess."
            );
        }
        Contents::Nothing | Contents::SomeData => println!("\n ==> This might destroy existing data! <=="),
    }
    if is_confirmed("Do you want to proceed?", force) {
        return Ok(());
    }
    println!("Operation canceled.");
    Err(Failed { status: 1 })
}

#[cfg(test)]
mod tests {
    use super::{Contents, PROBE_BYTES, recognise};

    #[test]
    fn recognises_signatures() {
        let with = |at: usize, bytes: &[u8]| {
            let mut data = vec![0; PROBE_BYTES];
            data[at..at + bytes.len()].copy_from_slice(bytes);
            data
        };
        assert_eq!(recognise(&vec![0; PROBE_BYTES]), Contents::Nothing);
        assert_eq!(recognise(&with(70, b"x")), Contents::SomeData);
        assert_eq!(recognise(&with(4086, b"SWAPSPACE2")), Contents::Unsized { name: "swap space signature" });
        let mut ext = with(0x438, &[0x53, 0xef]);
        ext[0x404..0x408].copy_from_slice(&65536_u32.to_le_bytes());
        assert_eq!(recognise(&ext), Contents::FileSystem { name: "ext2 filesystem", bytes: 64 << 20 });
        (ext[0x460], ext[0x550]) = (0x80, 1);
        let bytes = (1 << 42) + (64 << 20);
        assert_eq!(recognise(&ext), Contents::FileSystem { name: "ext2 filesystem", bytes });
        let mut lvm = with(0x214, b"\x20\0\0\0LVM2 001");
        let name = "LVM2 physical volume signature";
        assert_eq!(recognise(&lvm), Contents::Unsized { name });
        lvm[0x240..0x248].copy_from_slice(&(64_u64 << 20).to_le_bytes());
        assert_eq!(recognise(&lvm), Contents::FileSystem { name, bytes: 64 << 20 });
        let mut btrfs = with(0x10040, b"_BHRfS_M");
        btrfs[0x100d1..0x100d9].copy_from_slice(&(64_u64 << 20).to_le_bytes());
        assert_eq!(recognise(&btrfs), Contents::FileSystem { name: "btrfs filesystem", bytes: 64 << 20 });
        let mut jfs = with(0x8000, b"JFS1");
        jfs[0x8008..0x8010].copy_from_slice(&16384_u64.to_le_bytes());
        jfs[0x8018..0x801c].copy_from_slice(&4096_u32.to_le_bytes());
        assert_eq!(recognise(&jfs), Contents::FileSystem { name: "JFS filesystem", bytes: 64 << 20 });
        let mut reiser = with(0x10034, b"ReIsEr2Fs");
        reiser[0x10000..0x10004].copy_from_slice(&16384_u32.to_le_bytes());
        reiser[0x1002c..0x1002e].copy_from_slice(&4096_u16.to_le_bytes());
        assert_eq!(recognise(&reiser), Contents::FileSystem { name: "reiser filesystem", bytes: 64 << 20 });
        assert_eq!(recognise(b"XFSB"), Contents::FileSystem { name: "xfs filesystem", bytes: 0 });
        assert_eq!(recognise(b""), Contents::Nothing);
    }
}
