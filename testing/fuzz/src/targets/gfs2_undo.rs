//! Fuzzes `fsck.gfs2 --undo`. The first byte has flags, and the rest is the undo file.

use std::io::Cursor;

use block::Device;
use gfs2_check::undo::{self, UndoError};
use gfs2_format::{SUPERBLOCK_OFFSET, disk_hash};

use super::gfs2_image::Disk;

const IS_FORCED: u8 = 1;
/// The records' checksums are corrected, so that mutations get past them.
const IS_SEALED: u8 = 2;
/// The device has the superblock of the file's first record.
const HAS_SUPERBLOCK: u8 = 4;

const DEVICE_BYTES: usize = 128 << 10;

/// The layout of an undo file with the smallest blocks.
const HEADER_BYTES: usize = 32;
const FIELDS_BYTES: usize = 36;
const CHECKSUM_BYTES: usize = 4;
const BLOCK_BYTES: usize = 512;

fn seal(file: &mut [u8]) {
    let Some((header, records)) = file.split_at_mut_checked(HEADER_BYTES) else { return };
    for record in records.as_chunks_mut::<{ FIELDS_BYTES + CHECKSUM_BYTES + BLOCK_BYTES }>().0 {
        let (fields, rest) = record.split_at_mut(FIELDS_BYTES);
        let (checksum, old) = rest.split_at_mut(CHECKSUM_BYTES);
        checksum.copy_from_slice(&disk_hash(&[&*header, &*fields, &*old].concat()).to_be_bytes());
    }
}

fn content(disk: &Disk) -> Vec<u8> {
    let mut bytes = vec![0; DEVICE_BYTES];
    disk.read_at(&mut bytes, 0).expect("memory");
    bytes
}

pub fn run(input: &[u8]) {
    let Some((flags, file)) = input.split_first() else { return };
    let mut file = file.to_vec();
    if flags & IS_SEALED != 0 {
        seal(&mut file);
    }
    let disk = Disk::new(vec![0; DEVICE_BYTES]);
    let first_block =
        file.get(HEADER_BYTES + FIELDS_BYTES + CHECKSUM_BYTES..).and_then(|it| it.get(..BLOCK_BYTES));
    if let Some(superblock) = first_block
        && flags & HAS_SUPERBLOCK != 0
    {
        disk.write_at(superblock, SUPERBLOCK_OFFSET).expect("memory");
    }
    let before = content(&disk);
    match undo::restore(Cursor::new(&file), &disk, flags & IS_FORCED != 0) {
        Ok(_) => {
            let restored = content(&disk);
            undo::restore(Cursor::new(&file), &disk, true).expect("a restore can be repeated");
            assert!(content(&disk) == restored, "a repeated restore has changed the device");
        }
        Err(error @ UndoError::Write(_)) => panic!("a sound device was left half restored: {error}"),
        Err(error) => assert!(content(&disk) == before, "the device has changed, although {error}"),
    }
}
