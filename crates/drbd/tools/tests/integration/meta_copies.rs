//! Tests that `apply-al` and `check-resize` adopt only the current one of the superblocks on a resized disk.

use std::fs::File;
use std::os::unix::fs::FileExt;

use drbd_format::activity_log::Transaction;
use drbd_format::meta::{LastKnown, Layout, Magic, MetaFlags, Placement, SuperBlock};
use drbd_tools::meta_disk::{MetaDisk, apply_al, check_resize, create_md, last_known};
use tempfile::NamedTempFile;

const MIB: u64 = 1 << 20;
const DEVICE_UUID: u64 = 0xfeed;

const OLD: [u64; 4] = [0x1000, 0, 0x900, 0x800];
/// The generation after `OLD`.
const NEW: [u64; 4] = [0x2000, 0x1000, 0x900, 0x800];
/// A generation so much later that its history has lost `OLD`.
const DISTANT: [u64; 4] = [0x9000, 0, 0x8000, 0x7000];

/// A disk image with a .lkbd file, under a minor that only one test uses.
struct Image {
    file: NamedTempFile,
    minor: u32,
}

impl Image {
    fn new(minor: u32, bytes: u64, last_known_bytes: u64) -> Self {
        let file = NamedTempFile::new().unwrap();
        file.as_file().set_len(bytes).unwrap();
        last_known::save(minor, &LastKnown { bytes: last_known_bytes, path: None, device_uuid: DEVICE_UUID });
        Self { file, minor }
    }

    fn file(&self) -> &File {
        self.file.as_file()
    }

    /// Writes the meta-data of an attached disk of `bytes`, with one byte of the bitmap set.
    fn place(&self, bytes: u64, uuids: [u64; 4], change: impl FnOnce(&mut SuperBlock)) {
        let layout = Layout::internal(bytes).unwrap();
        let mut block = SuperBlock {
            la_size_sectors: layout.usable_sectors,
            uuids,
            flags: MetaFlags::CONSISTENT,
            magic: Magic::V84_UNCLEAN,
            ..SuperBlock::fresh(&layout, DEVICE_UUID)
        };
        change(&mut block);
        self.file().write_all_at(&[0x5a], layout.bm_offset_bytes).unwrap();
        self.file()
            .write_all_at(&Transaction::initialized().encode().repeat(8), layout.al_offset_bytes)
            .unwrap();
        self.file().write_all_at(&block.encode(), layout.md_offset_bytes).unwrap();
    }

    fn disk(&self) -> MetaDisk {
        MetaDisk::open(self.file.path(), Placement::Internal, None).unwrap().with_minor(Some(self.minor))
    }

    fn uuids_at(&self, bytes: u64) -> Option<[u64; 4]> {
        let mut block = [0; 4096];
        self.file().read_exact_at(&mut block, bytes - 4096).unwrap();
        SuperBlock::decode(&block).ok().map(|block| block.uuids)
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        last_known::remove(self.minor);
    }
}

fn by_the_kernel(_: &mut SuperBlock) {}

fn by_lockstep(block: &mut SuperBlock) {
    block.extension.is_erased_on_move = true;
}

fn of_the_peer(block: &mut SuperBlock) {
    block.device_uuid = 0xbeef;
}

fn skips(test: &str) -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        println!("skip {test}: needs root");
    }
    !is_root
}

type Writer = fn(&mut SuperBlock);
type Placed = (u64, [u64; 4], Writer);
/// A description, the superblocks on the disk, and the UUIDs that are adopted.
type Row<'a> = (&'a str, &'a [Placed], Option<[u64; 4]>);

#[test]
fn only_the_current_superblock_is_adopted() {
    if skips("only_the_current_superblock_is_adopted") {
        return;
    }
    const ODD: u64 = 2 * MIB + 12_288;
    const END: u64 = 3 * MIB;
    let rows: [Row<'_>; 12] = [
        ("no online move", &[(MIB, OLD, by_the_kernel)], Some(OLD)),
        ("a copy left behind", &[(MIB, OLD, by_the_kernel), (ODD, NEW, by_the_kernel)], Some(NEW)),
        ("the peer's copy", &[(MIB, OLD, of_the_peer), (ODD, NEW, by_the_kernel)], Some(NEW)),
        (
            "an interrupted online move",
            &[(MIB, OLD, by_the_kernel), (ODD, DISTANT, by_lockstep)],
            Some(DISTANT),
        ),
        ("no evidence", &[(MIB, OLD, by_the_kernel), (ODD, DISTANT, by_the_kernel)], None),
        ("an older copy behind", &[(MIB, NEW, by_the_kernel), (ODD, OLD, by_the_kernel)], None),
        ("an older copy behind ours", &[(MIB, NEW, by_lockstep), (ODD, OLD, by_lockstep)], Some(NEW)),
        ("grown only online", &[(MIB, OLD, by_the_kernel), (END, DISTANT, by_the_kernel)], Some(DISTANT)),
        ("shrunk and grown again", &[(MIB, DISTANT, by_lockstep), (END, OLD, by_lockstep)], Some(DISTANT)),
        ("the same by the kernel", &[(MIB, NEW, by_the_kernel), (END, OLD, by_the_kernel)], None),
        ("used after an interrupted move", &[(MIB, OLD, by_lockstep), (END, NEW, by_the_kernel)], Some(NEW)),
        ("another device's at the end", &[(MIB, OLD, by_lockstep), (END, NEW, of_the_peer)], None),
    ];
    for (name, placed, expected) in rows {
        let image = Image::new(4053, END, MIB);
        for &(bytes, uuids, writer) in placed {
            image.place(bytes, uuids, writer);
        }
        let before = std::fs::read(&image.file).unwrap();
        assert_eq!(apply_al(&image.disk()).is_ok(), expected.is_some(), "{name}");
        if expected.is_some() {
            assert_eq!(image.uuids_at(END), expected, "{name}");
            assert_eq!(last_known::load(image.minor).unwrap().bytes, END, "{name}");
        } else {
            assert!(check_resize(&image.disk(), true).is_err(), "{name}");
            assert!(std::fs::read(&image.file).unwrap() == before, "{name}: the disk was changed");
        }
    }
}

#[test]
fn check_resize_finds_meta_data_whose_move_was_not_recorded() {
    if skips("check_resize_finds_meta_data_whose_move_was_not_recorded") {
        return;
    }
    let image = Image::new(4054, 3 * MIB, MIB);
    image.place(2 * MIB, NEW, by_the_kernel);
    assert!(apply_al(&image.disk()).is_err());
    check_resize(&image.disk(), false).unwrap();
    assert_eq!([2 * MIB, 3 * MIB].map(|bytes| image.uuids_at(bytes)), [None, Some(NEW)]);
}

#[test]
fn a_disk_that_is_shrunk_back_to_an_old_copy_is_refused() {
    if skips("a_disk_that_is_shrunk_back_to_an_old_copy_is_refused") {
        return;
    }
    let image = Image::new(4055, MIB, 2 * MIB);
    image.place(MIB, OLD, by_the_kernel);
    assert!(apply_al(&image.disk()).is_err());
    last_known::remove(image.minor);
    apply_al(&image.disk()).unwrap();
}

#[test]
fn a_move_keeps_the_bitmap_and_leaves_no_superblock_behind() {
    if skips("a_move_keeps_the_bitmap_and_leaves_no_superblock_behind") {
        return;
    }
    for added in (4096..=49_152).step_by(4096) {
        let image = Image::new(4056, MIB + added, MIB);
        image.place(MIB, NEW, by_lockstep);
        check_resize(&image.disk(), false).unwrap();
        assert_eq!([MIB, MIB + added].map(|bytes| image.uuids_at(bytes)), [None, Some(NEW)], "{added}");
        let mut bits = [0];
        image
            .file()
            .read_exact_at(&mut bits, Layout::internal(MIB + added).unwrap().bm_offset_bytes)
            .unwrap();
        assert_eq!(bits, [0x5a], "{added}");
    }
    let image = Image::new(4056, 2 * MIB, MIB);
    image.place(MIB, NEW, by_lockstep);
    create_md(&image.disk(), true, false).unwrap();
    assert_eq!(image.uuids_at(MIB), None);
}

#[test]
fn a_primary_that_crashed_during_a_move_needs_no_activity_log() {
    if skips("a_primary_that_crashed_during_a_move_needs_no_activity_log") {
        return;
    }
    let image = Image::new(4057, 2 * MIB, MIB);
    image.place(2 * MIB, NEW, |block| {
        block.flags = block.flags.with(MetaFlags::PRIMARY_IND).with(MetaFlags::FULL_SYNC)
    });
    image.file().write_all_at(&[0xee; 32_768], Layout::internal(2 * MIB).unwrap().al_offset_bytes).unwrap();
    apply_al(&image.disk()).unwrap();
}

#[test]
fn meta_data_without_a_record_are_found_and_adopted_with_force() {
    if skips("meta_data_without_a_record_are_found_and_adopted_with_force") {
        return;
    }
    let image = Image::new(4090, 16 * MIB, 8 * MIB);
    image.place(8 * MIB, NEW, by_lockstep);
    last_known::remove(image.minor);
    assert_eq!(check_resize(&image.disk(), false).unwrap_err().status, 1);
    assert_eq!(image.uuids_at(16 * MIB), None);
    check_resize(&image.disk(), true).unwrap();
    assert_eq!(image.uuids_at(16 * MIB), Some(NEW));
}
