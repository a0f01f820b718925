//! Tests `show` on the blocks of intact and damaged file systems.

use std::fs::File;

use block::{Device, FileDevice};
use gfs2_format::dinode::DINODE_BYTES;
use gfs2_format::rgrp_plan::Stripe;
use gfs2_format::{BlockSize, SUPERBLOCK_OFFSET};
use serde_json::{Value, json};

use super::disk_map::DiskMap;
use super::{explain, find};
use crate::make::{Image, NewFileSystem};
use gfs2_reader::Reader;

const BLOCKS: u64 = 6000;

fn file_system() -> (FileDevice, Image) {
    let file = tempfile::tempfile().unwrap();
    file.set_len(BLOCKS * 4096).unwrap();
    let wanted = NewFileSystem {
        block: BlockSize::DEFAULT,
        blocks: BLOCKS,
        journals: 1,
        journal_mib: 8,
        quota_change_mib: 1,
        group_mib: 32,
        stripe: Stripe::default(),
        format: 1802,
        lock_proto: "lock_nolock".to_owned(),
        lock_table: String::new(),
        uuid: [7; 16],
        time_s: 1_700_000_000,
        sequences: vec![5],
        inherits_jdata: false,
    };
    let device = open(file);
    let image = Image::new(&wanted).unwrap();
    image.write(&device, |_| {}).unwrap();
    (device, image)
}

fn open(file: File) -> FileDevice {
    FileDevice::of(file).unwrap()
}

/// Returns the JSON that `lockstep gfs2 show` prints for `what`, which is a block number, a path or a system
/// file name.
fn shown(device: &FileDevice, what: &str) -> Value {
    let map = DiskMap::new(Reader::new(device).unwrap());
    let addr = find(&map, what).unwrap();
    explain(&map, addr).unwrap().json()
}

#[test]
fn an_intact_file_system_has_no_faults() {
    let (device, _) = file_system();
    let map = DiskMap::new(Reader::new(&device).unwrap());
    // A sample of the journal's blocks is enough.
    for addr in (0..60).chain(2050..2400).chain([BLOCKS - 1]) {
        let page = explain(&map, addr).unwrap();
        assert_eq!(page.json()["faults"], json!([]), "block {addr}:\n{}", page.text());
    }
    let superblock = shown(&device, "superblock");
    assert_eq!((&superblock["kind"], &superblock["journals"]), (&json!("superblock"), &json!(1)));
    let journal = shown(&device, "journal0");
    assert_eq!((&journal["to_be_put_back"], &journal["blocks"]), (&json!(0), &json!(2054)));
    assert_eq!(shown(&device, "inum")["next_number"], json!(13));
    assert_eq!(shown(&device, "quota")["quotas"].as_array().unwrap().len(), 2);
    assert_eq!(shown(&device, "/")["names"], shown(&device, "root")["names"]);
}

#[test]
fn damage_is_named() {
    let (device, image) = file_system();
    let group = image.group(1).unwrap().entry.addr.get();
    let at = |what: &str| shown(&device, what)["block"].as_u64().unwrap() * 4096;
    let root = at("root");
    for (offset, what, fault) in [
        // Corrupt magic numbers, types, and counts that must match other fields.
        (SUPERBLOCK_OFFSET, "superblock", "superblock: mh_magic is"),
        (SUPERBLOCK_OFFSET + 27, "superblock", "superblock: sb_fs_format is"),
        (root + 2, &(root / 4096).to_string(), "dinode: mh_magic is"),
        (root + 7, &(root / 4096).to_string(), "its place is for a dinode"),
        (root + 19, &(root / 4096).to_string(), "dinode: mh_format is"),
        (root + DINODE_BYTES as u64 + 19, &(root / 4096).to_string(), "de_hash is"),
        (group * 4096 + 31, &group.to_string(), "rgrp: rg_free is"),
        (group * 4096 + 200, &group.to_string(), "which the bitmap has"),
        (at("rindex") + DINODE_BYTES as u64 + 11, "rindex", "entry 0: rindex: ri_data0 is"),
        (19 * 4096 + 500, "19", "which is outside the allocatable blocks"),
        (30 * 4096 + 30, "30", "log header: lh_hash is"),
    ] {
        let mut original = [0];
        device.read_at(&mut original, offset).unwrap();
        device.write_at(&[original[0] ^ 0x05], offset).unwrap();
        let faults = shown(&device, what)["faults"].to_string();
        assert!(faults.contains(fault), "{what}, byte {offset}: expected {fault:?} in {faults}");
        device.write_at(&original, offset).unwrap();
    }
}

/// Tests that `lockstep gfs2 show` neither panics nor loops endlessly on randomly corrupted blocks.
#[test]
fn any_damage_is_shown() {
    let (device, image) = file_system();
    let mut random = fastrand::Rng::with_seed(1);
    let own: Vec<u64> = (16..24).chain(2072..2080).chain(2330..image.blocks().min(2350)).collect();
    for _ in 0..100 {
        let offsets: Vec<u64> =
            (0..3).map(|_| own[random.usize(..own.len())] * 4096 + random.u64(..600)).collect();
        let original: Vec<[u8; 1]> = offsets
            .iter()
            .map(|offset| {
                let mut byte = [0];
                device.read_at(&mut byte, *offset).unwrap();
                device.write_at(&[random.u8(..)], *offset).unwrap();
                byte
            })
            .collect();
        let map = DiskMap::new(Reader::new(&device).unwrap());
        for offset in &offsets {
            // A read error is an acceptable result.
            let _ = explain(&map, offset >> map.reader.geometry.block.shift()).map(|page| page.text());
        }
        for (offset, byte) in offsets.iter().zip(&original).rev() {
            device.write_at(byte, *offset).unwrap();
        }
    }
}
