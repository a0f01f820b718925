//! Compares new file systems byte for byte with those of gfs2-utils.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use block::{Device, FileDevice};
use gfs2_format::dinode::DINODE_BYTES;
use gfs2_format::log::LogHeader;
use gfs2_format::resource_group::RindexEntry;
use gfs2_format::{BlockSize, SUPERBLOCK_OFFSET};
use rustix::fs::SeekFrom;

use super::{Options, parameters};
use crate::make::{Image, NewFileSystem};
use gfs2_reader::Reader;

const ORIGINAL: &str = "/usr/sbin/mkfs.gfs2";

/// The device size in KiB and the mkfs options of each test case.
const CASES: &[(u64, &str)] = &[
    (20 << 10, "-p lock_nolock"),
    (65 << 10, "-t pacemaker:pcmk"),
    (300 << 10, "-t pacemaker:pcmk -j 2"),
    ((300 << 10) + 3, "-p lock_nolock -b 1024"),
    (700 << 10, "-p lock_nolock -b 512 -j 4 -o format=1801"),
    (1 << 20, "-t alpha:beta -j 2 -J 16 -c 4 -r 32"),
    (1 << 20, "-p lock_nolock -b 2048 -j 11 -J 8 -o root_inherit_jdata"),
    (3 << 20, "-p lock_nolock -o sunit=64k,swidth=256k -j 2"),
    (3 << 20, "-p lock_nolock -o test_topology=0:512:65536:196608:512"),
    (3 << 20, "-p lock_nolock -o align=0 -b 512 -r 2048"),
    (1 << 28, "-p lock_nolock -r 2048 -J 16"),
];

#[test]
fn the_same_bytes_as_gfs2_utils() {
    if !Path::new(ORIGINAL).exists() {
        println!("skip the_same_bytes_as_gfs2_utils: no {ORIGINAL}");
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    for (kib, options) in CASES {
        let [theirs, ours] = ["theirs", "ours"].map(|name| directory.path().join(name));
        for path in [&theirs, &ours] {
            File::create(path).unwrap().set_len(kib << 10).unwrap();
        }
        let words = || ["-O", "-q"].into_iter().chain(options.split(' '));
        let output = Command::new(ORIGINAL).args(words()).arg(&theirs).output().unwrap();
        assert!(output.status.success(), "{options}: {output:?}");
        let arguments = words().map(Into::into).chain([ours.clone().into()]).collect();
        let options_read = Options::parse(arguments).unwrap();
        let theirs = FileDevice::open(&theirs, true).unwrap();
        let ours = FileDevice::open(&ours, true).unwrap();
        let block = BlockSize::new(options_read.block_bytes).unwrap();
        let topology = options_read.extended.topology.unwrap_or_default();
        let mut wanted = parameters(&options_read, block, topology, ours.size_bytes()).unwrap();
        copy_random_parameters(&theirs, &mut wanted);
        Image::new(&wanted).unwrap().write(&ours, |_| {}).unwrap();
        clear_reserved(&theirs);
        compare(directory.path(), &format!("{kib} KiB {options}"));
    }
}

/// Copies the random and time-dependent parameters from the file system that gfs2-utils made.
fn copy_random_parameters(theirs: &FileDevice, wanted: &mut NewFileSystem) {
    let reader = Reader::new(theirs).unwrap();
    wanted.uuid = reader.superblock.uuid;
    wanted.time_s = reader.path("/").unwrap().dinode.mtime().s;
    let first_header = |number: u32| {
        let journal = reader.system_file(&format!("jindex/journal{number}")).unwrap();
        let block = reader.map(&journal, 0).unwrap().unwrap();
        LogHeader::read(&reader.block(block).unwrap(), 0).unwrap().sequence.get()
    };
    wanted.sequences = (0..wanted.journals).map(first_header).collect();
}

/// Zeroes the reserved fields of the `rindex` entries, including the spare one at the end. gfs2-utils leaves
/// them uninitialized.
fn clear_reserved(theirs: &FileDevice) {
    const ENTRY_BYTES: usize = size_of::<RindexEntry>();
    let reader = Reader::new(theirs).unwrap();
    let rindex = reader.system_file("rindex").unwrap();
    let block_bytes = reader.geometry.block.bytes();
    let head = if rindex.dinode.is_stuffed() { DINODE_BYTES } else { 0 };
    let length = rindex.dinode.size.get() as usize + ENTRY_BYTES;
    for part in 0..length.div_ceil(block_bytes) {
        let addr = if head > 0 { rindex.addr } else { reader.map(&rindex, part as u64).unwrap().unwrap() };
        let mut block = reader.block(addr).unwrap();
        for (at, byte) in (part * block_bytes..length).zip(&mut block[head..]) {
            if matches!(at % ENTRY_BYTES, 12..16 | 32..) {
                *byte = 0;
            }
        }
        theirs.write_at(&block, addr << reader.geometry.block.shift()).unwrap();
    }
}

/// Asserts that the files `theirs` and `ours` are equal, skipping ranges that are holes in both.
fn compare(directory: &Path, case: &str) {
    const PIECE_BYTES: u64 = 1 << 16;
    let files = ["theirs", "ours"].map(|name| File::open(directory.join(name)).unwrap());
    let length = files[0].metadata().unwrap().len();
    let mut at = 0;
    let mut compared = 0;
    loop {
        let data = files.each_ref().map(|file| rustix::fs::seek(file, SeekFrom::Data(at)).unwrap_or(length));
        at = data[0].min(data[1]);
        if at >= length {
            break;
        }
        let bytes = PIECE_BYTES.min(length - at);
        let pieces = files.each_ref().map(|file| {
            let mut piece = vec![0; bytes as usize];
            file.read_exact_at(&mut piece, at).unwrap();
            piece
        });
        if pieces[0] != pieces[1] {
            let byte = (0..pieces[0].len()).find(|byte| pieces[0][*byte] != pieces[1][*byte]).unwrap();
            let [theirs, ours] = pieces.each_ref().map(|piece| piece[byte]);
            panic!("{case}: byte {}: theirs {theirs:#04x}, ours {ours:#04x}", at + byte as u64);
        }
        at += bytes;
        compared += bytes;
    }
    assert!(compared > SUPERBLOCK_OFFSET, "{case}: nothing was there to compare");
}
