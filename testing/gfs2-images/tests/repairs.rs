//! The checker on damaged images. `cargo xtask interop gfs2-fsck` has the originals judge it.

use std::cell::RefCell;
use std::io::Cursor;
use std::sync::LazyLock;

use block::Device;
use gfs2_check::undo::{self, UndoError};
use gfs2_check::{Error, Finding, Observer, Plan};
use gfs2_format::dinode::{DINODE_BYTES, Dinode};
use gfs2_format::directory::{find, replace};
use gfs2_format::log::LogHeader;
use gfs2_format::{BlockKind, HEADER_BYTES, SUPERBLOCK_OFFSET, Superblock};
use gfs2_fs::{FileSystem, FileType, NewInode, OpenError, Options, Timestamp};
use gfs2_images::{Disk, Image, Inventory, Recipe, Targets};
use gfs2_reader::Reader;

const SMALL: Recipe = Recipe { block_bytes: 1024, ..Recipe::PLAIN };
static PLAIN: LazyLock<Image> = LazyLock::new(|| Recipe::PLAIN.make().unwrap());

#[derive(Default)]
struct Findings(RefCell<Vec<String>>);

impl Observer for Findings {
    fn found(&self, finding: Finding) {
        self.0.borrow_mut().push(finding.text);
    }
}

fn try_plan(disk: &Disk) -> (Result<Plan<'_>, Error>, Vec<String>) {
    let findings = Findings::default();
    let mut plan = None;
    let writes =
        disk.record(|| plan = Some(gfs2_check::check(disk, &findings, Timestamp { s: 1 << 30, ns: 0 })));
    assert!(writes.concat().is_empty(), "a check has written");
    (plan.unwrap(), findings.0.take())
}

#[track_caller]
fn plan<'a>(disk: &'a Disk, context: &str) -> Plan<'a> {
    let (plan, findings) = try_plan(disk);
    plan.unwrap_or_else(|why| panic!("{context}: {why}\n{findings:#?}"))
}

#[track_caller]
fn repair(disk: &Disk, context: &str) -> Inventory {
    plan(disk, context).write().unwrap();
    assert_eq!(try_plan(disk).1, [""; 0], "{context}");
    Inventory::of(disk)
}

fn seeds(count: u64) -> std::ops::Range<u64> {
    0..count * std::env::var("FSCK_SEEDS_FACTOR").map_or(1, |factor| factor.parse().unwrap())
}

/// Cuts the power within each repair, at a random flush and with a random half of the writes that precede it.
fn survives_damage_and_power_cuts(recipe: Recipe, count: u64) {
    let image = recipe.make().unwrap();
    let targets = Targets::of(&image.unmounted).unwrap();
    let all = Inventory::of(&image.unmounted);
    assert_eq!(try_plan(&image.unmounted).1, [""; 0]);
    assert_eq!(all.survivors_in(&repair(&image.disk.copy(), "undamaged")), all.survivors_in(&all));
    for seed in seeds(count) {
        let disk = image.disk.copy();
        let mut rng = fastrand::Rng::with_seed(seed);
        let context = format!("seed {seed}: {:?}", targets.damage(&disk, seed).unwrap());
        let cut = disk.copy();
        let repairs = plan(&disk, &context);
        let mut epochs = disk.record(|| repairs.write().unwrap());
        assert_eq!(try_plan(&disk).1, [""; 0], "{context}");
        epochs.retain(|writes| !writes.is_empty());
        let Some(last) = rng.choice(0..epochs.len()) else { continue };
        epochs[last].retain(|_| rng.bool());
        epochs[..=last].concat().iter().for_each(|(offset, bytes)| cut.write_at(bytes, *offset).unwrap());
        if (1..epochs.len() - 1).contains(&last) {
            let mounted =
                FileSystem::open(Box::new(cut.copy()), &Options { is_nolock: true, ..Options::default() });
            assert!(matches!(mounted.err(), Some(OpenError::UnderRepair)), "{context}");
        }
        let whole = all.survivors_in(&Inventory::of(&disk));
        let resumed = all.survivors_in(&repair(&cut, &context));
        assert!(
            resumed.intact >= whole.intact,
            "{context}: {resumed:?} after a cut at flush {last}, {whole:?} without"
        );
    }
}

#[test]
fn large_blocks() {
    survives_damage_and_power_cuts(Recipe { journals: 2, ..Recipe::PLAIN }, 25);
}

#[test]
fn small_blocks_and_a_dirty_journal() {
    survives_damage_and_power_cuts(Recipe { is_dirty: true, ..SMALL }, 15);
}

#[test]
fn a_full_disk() {
    survives_damage_and_power_cuts(Recipe { is_full: true, ..Recipe::PLAIN }, 15);
}

fn zero(disk: &Disk, blocks: std::ops::Range<u64>) {
    disk.write_at(&vec![0; blocks.clone().count() * 4096], blocks.start * 4096).unwrap();
}

#[test]
fn a_wiped_start_of_the_disk_costs_no_file() {
    let disk = PLAIN.disk.copy();
    let all = Inventory::of(&PLAIN.disk);
    zero(&disk, 0..Reader::new(&disk).unwrap().system_file("quota").unwrap().addr + 1);
    assert_eq!(all.survivors_in(&repair(&disk, "")), all.survivors_in(&all));
}

fn block(disk: &Disk, addr: u64) -> Vec<u8> {
    let mut block = vec![0; 4096];
    disk.read_at(&mut block, addr * 4096).map(|()| block).unwrap()
}

/// The byte offset and the value of the first pointer at each level of an inode's block map.
fn first_pointers(disk: &Disk, inode: u64) -> Vec<(u64, u64)> {
    let height = Dinode::from_block(&block(disk, inode)).unwrap().height.get();
    let follow = |addr: u64, at: usize| {
        (addr * 4096 + at as u64, u64::from_be_bytes(*block(disk, addr)[at..].first_chunk().unwrap()))
    };
    std::iter::successors(Some(follow(inode, DINODE_BYTES)), |(_, addr)| Some(follow(*addr, HEADER_BYTES)))
        .take(height.into())
        .collect()
}

/// The addresses of the regular files that begin with a block of data, at this height of their block maps.
fn files_of_height(disk: &Disk, height: u16) -> Vec<u64> {
    let is_wanted = |addr: &u64| {
        let found = block(disk, *addr);
        BlockKind::of(&found) == Some(BlockKind::Dinode)
            && Dinode::from_block(&found).is_ok_and(|it| {
                (it.num.addr.get(), it.height.get(), it.flags.get()) == (*addr, height, 0) && it.nlink != 0
            })
            && first_pointers(disk, *addr).iter().all(|(_, target)| *target != 0)
    };
    (0..disk.size_bytes() / 4096).filter(is_wanted).collect()
}

#[test]
fn a_copy_of_an_inode_in_the_journal_does_not_decide_the_block_size() {
    let disk = PLAIN.disk.copy();
    let all = Inventory::of(&PLAIN.disk);
    let inode = *files_of_height(&disk, 1).iter().find(|addr| *addr % 8 == 0).unwrap();
    zero(&disk, 0..256);
    disk.write_at(&block(&disk, inode), inode / 8 * 4096).unwrap();
    assert_eq!(all.survivors_in(&repair(&disk, "")), all.survivors_in(&all));
}

#[test]
fn a_valid_superblock_with_a_wrong_block_size_costs_no_file() {
    let disk = PLAIN.disk.copy();
    let all = Inventory::of(&PLAIN.disk);
    let size_and_shift = [1024_u32, 10].map(u32::to_be_bytes).concat();
    disk.write_at(&size_and_shift, SUPERBLOCK_OFFSET + 36).unwrap();
    assert_eq!(all.survivors_in(&repair(&disk, "")), all.survivors_in(&all));
}

#[test]
fn a_group_that_was_added_keeps_its_size_without_its_entry_and_its_header() {
    let small = Disk::new(16 << 20);
    let disk = Disk::new(56 << 20);
    Recipe::PLAIN.format(&small, 32).unwrap();
    let mut bytes = vec![0; 16 << 20];
    small.read_at(&mut bytes, 0).and_then(|()| disk.write_at(&bytes, 0)).unwrap();
    let fs = FileSystem::open(Box::new(disk.clone()), &Options::default()).unwrap();
    fs.growth().grow(Default::default()).unwrap();
    for uid in 1..=20 {
        let new = NewInode { mode: FileType::Regular as u32 | 0o644, uid, ..NewInode::default() };
        let file = fs.request().create(fs.root().unwrap(), uid.to_string().as_bytes(), &new).unwrap().ino;
        fs.request().write(file, 0, &vec![uid as u8; 2 << 20]).unwrap();
    }
    fs.close().unwrap();
    drop(fs);

    let all = Inventory::of(&disk);
    let is_header = |addr: &u64| BlockKind::of(&block(&disk, *addr)) == Some(BlockKind::ResourceGroup);
    let added = (0..disk.size_bytes() / 4096).rfind(is_header).unwrap();
    let rindex = Reader::new(&disk).unwrap().system_file("rindex").unwrap().addr;
    [added, rindex].into_iter().for_each(|addr| zero(&disk, addr..addr + 1));
    assert_eq!(all.survivors_in(&repair(&disk, "")), all.survivors_in(&all));
}

#[test]
fn one_damaged_field_of_an_indirect_blocks_header_costs_no_block() {
    let all = Inventory::of(&PLAIN.disk);
    let (_, indirect) = first_pointers(&PLAIN.disk, files_of_height(&PLAIN.disk, 3)[0])[0];
    for at in [0, 7] {
        let disk = PLAIN.disk.copy();
        disk.write_at(&[4], indirect * 4096 + at).unwrap();
        assert_eq!(all.survivors_in(&repair(&disk, "")), all.survivors_in(&all), "byte {at}");
    }
}

#[test]
fn a_file_with_the_type_of_a_link_or_a_special_file_gets_its_own_back() {
    const TYPE_AT: u64 = 42;
    let all = Inventory::of(&PLAIN.disk);
    let file = files_of_height(&PLAIN.disk, 3)[0];
    for wrong in [0xa0, 0xc0, 0x10] {
        let disk = PLAIN.disk.copy();
        let permissions = block(&disk, file)[TYPE_AT as usize] & 0x0f;
        disk.write_at(&[wrong | permissions], file * 4096 + TYPE_AT).unwrap();
        assert_eq!(all.survivors_in(&repair(&disk, "")), all.survivors_in(&all), "{wrong:#x}");
    }
}

#[test]
fn a_wrong_height_costs_no_block() {
    const HEIGHT_AT: u64 = 138;
    let all = Inventory::of(&PLAIN.disk);
    for (right, wrong) in [(1, 2_u16), (3, 1), (3, 4)] {
        let disk = PLAIN.disk.copy();
        let is_unstuffed =
            |addr: &u64| Dinode::from_block(&block(&disk, *addr)).is_ok_and(|it| it.size > 4096);
        let file = files_of_height(&disk, right).into_iter().find(is_unstuffed).unwrap();
        disk.write_at(&wrong.to_be_bytes(), file * 4096 + HEIGHT_AT).unwrap();
        assert_eq!(all.survivors_in(&repair(&disk, "")), all.survivors_in(&all), "{right} to {wrong}");
    }
}

#[test]
fn damage_to_a_dirty_journal_that_spares_its_log_costs_no_file() {
    let image = Recipe { is_dirty: true, ..Recipe::PLAIN }.make().unwrap();
    let all = Inventory::of(&image.unmounted);
    let reader = Reader::new(&image.disk).unwrap();
    let journal = reader.system_file("jindex/journal0").unwrap();
    let headers = reader.content_blocks(&journal).unwrap().into_iter().filter_map(|(at, addr)| {
        Some((LogHeader::read(&block(&image.disk, addr), at as u32).ok()?.sequence.get(), addr))
    });
    let (_, head) = headers.max().unwrap();
    let [(_, indirect), (first_pointer, _)] = first_pointers(&image.disk, journal.addr)[..] else { panic!() };
    for offset in [first_pointer, first_pointer + 500 * 8, indirect * 4096, head * 4096 + 1000] {
        let disk = image.disk.copy();
        disk.write_at(&[0xff], offset).unwrap();
        let cut = disk.copy();
        let repairs = plan(&disk, "");
        for writes in disk.record(|| repairs.write().unwrap()) {
            writes.iter().for_each(|(offset, bytes)| cut.write_at(bytes, *offset).unwrap());
            assert_eq!(all.survivors_in(&repair(&cut.copy(), "")), all.survivors_in(&all), "byte {offset}");
        }
    }
}

#[test]
fn a_journal_that_leads_into_a_file_never_overwrites_it() {
    let disk = PLAIN.disk.copy();
    let all = Inventory::of(&PLAIN.disk);
    let journal =
        first_pointers(&disk, Reader::new(&disk).unwrap().system_file("jindex/journal0").unwrap().addr);
    let (_, data) = first_pointers(&disk, files_of_height(&disk, 1)[0])[0];
    // Without any log header, the whole journal is written.
    zero(&disk, journal[1].1..journal[1].1 + 2048);
    disk.write_at(&data.to_be_bytes(), journal[1].0).unwrap();
    let cut = disk.copy();
    let repairs = plan(&disk, "");
    for writes in disk.record(|| repairs.write().unwrap()) {
        writes.iter().for_each(|(offset, bytes)| cut.write_at(bytes, *offset).unwrap());
        assert_eq!(all.survivors_in(&repair(&cut.copy(), "")), all.survivors_in(&all));
    }
}

#[test]
fn data_below_a_shared_indirect_block_is_not_allocated() {
    let disk = Recipe { is_full: true, ..Recipe::PLAIN }.make().unwrap().disk;
    let small = files_of_height(&disk, 1)[0];
    let large = *files_of_height(&disk, 2).last().unwrap();
    let [(_, indirect), (_, data)] = first_pointers(&disk, large)[..] else { panic!("the height is 2") };
    assert!(small < large);
    // These pointers of the small file are unused. Their copies take the last free blocks.
    disk.write_at(&indirect.to_be_bytes().repeat(400), (small + 1) * 4096 - 8 * 400).unwrap();
    let before = block(&disk, data);
    plan(&disk, "").write().unwrap();
    assert!(block(&disk, data) == before);
}

#[test]
fn both_owners_of_a_block_are_named() {
    let disk = PLAIN.unmounted.copy();
    let [damaged, intact, ..] = files_of_height(&disk, 1)[..] else { panic!("there are two such files") };
    let (offset, _) = first_pointers(&disk, damaged)[0];
    disk.write_at(&first_pointers(&disk, intact)[0].1.to_be_bytes(), offset).unwrap();
    let findings = try_plan(&disk).1;
    for inode in [damaged, intact] {
        let names_it =
            |text: &String| text.starts_with(&format!("inode {inode}:")) && text.contains("wrong content");
        assert!(findings.iter().any(names_it), "{findings:#?}");
    }
}

#[test]
fn a_first_look_finds_a_damaged_resource_group() {
    let (disk, is_clean) =
        (PLAIN.disk.copy(), |disk: &Disk| gfs2_check::is_clean(disk, &Findings::default()).unwrap());
    assert!(is_clean(&disk));
    let is_header = |addr: &u64| BlockKind::of(&block(&disk, *addr)) == Some(BlockKind::ResourceGroup);
    let last = (0..disk.size_bytes() / 4096).rfind(is_header).unwrap();
    zero(&disk, last..last + 1);
    assert!(!is_clean(&disk));
}

#[test]
fn a_lost_directory_leaves_its_files_in_lost_and_found() {
    let disk = PLAIN.disk.copy();
    let all = Inventory::of(&PLAIN.disk);
    let addr = |path: &str| Reader::new(&disk).unwrap().path(path).unwrap().addr;
    let lost = addr("early/level0");
    let below = addr("early/level0/level1");
    zero(&disk, lost..lost + 1);
    // The directory and its empty file are gone.
    assert_eq!(all.survivors_in(&repair(&disk, "")).intact, all.survivors_in(&all).intact - 2);
    addr(&format!("lost+found/lost_dir_{below}/level2/file1"));
}

#[test]
fn files_without_a_directory_and_a_bitmap_are_found() {
    let disk = PLAIN.disk.copy();
    let all = Inventory::of(&PLAIN.disk);
    let reader = Reader::new(&PLAIN.disk).unwrap();
    let lost = reader.path("early/level0").unwrap().addr;
    zero(&disk, lost..lost + 1);
    for group in reader.resource_groups(&reader.system_file("rindex").unwrap()).unwrap() {
        zero(&disk, group.addr.get()..group.data0.get());
    }
    assert_eq!(all.survivors_in(&repair(&disk, "")).intact, all.survivors_in(&all).intact - 2);
}

#[test]
fn a_bad_log_descriptor_costs_no_other_transaction() {
    let disk = PLAIN.disk.copy();
    let fs = FileSystem::open(Box::new(disk.clone()), &Options::default()).unwrap();
    for name in ["first", "second", "last"] {
        let new = NewInode { mode: FileType::Regular as u32 | 0o644, ..NewInode::default() };
        fs.request().create(fs.root().unwrap(), name.as_bytes(), &new).unwrap();
        fs.journal().sync().unwrap();
    }
    let crashed = disk.copy();
    let reader = Reader::new(&crashed).unwrap();
    assert!(reader.path("second").is_err(), "the name is only in the journal");
    let log = reader.content_blocks(&reader.system_file("jindex/journal0").unwrap()).unwrap();
    let sequence = |(at, addr): &(u64, u64)| {
        LogHeader::read(&block(&crashed, *addr), *at as u32).ok().map(|header| header.sequence.get())
    };
    let head = (0..log.len()).max_by_key(|at| sequence(&log[*at])).unwrap();
    let is_descriptor = |addr: &u64| BlockKind::of(&block(&crashed, *addr)) == Some(BlockKind::LogDescriptor);
    let last = log[..head].iter().map(|(_, addr)| *addr).rfind(is_descriptor).unwrap();
    crashed.write_at(&[1], last * 4096 + HEADER_BYTES as u64).unwrap();
    assert!(try_plan(&crashed).1.iter().any(|text| text.contains("1 log descriptors have a wrong type")));
    zero(&crashed, last..last + 1);
    repair(&crashed, "");
    assert!(reader.path("first").is_ok() && reader.path("second").is_ok());
}

#[test]
fn a_cycle_of_directories_gets_a_path_again() {
    let disk = PLAIN.disk.copy();
    let all = Inventory::of(&PLAIN.disk);
    let reader = Reader::new(&PLAIN.disk).unwrap();
    let point = |directory: &str, name: &[u8], target: &str| {
        let mut directory = reader.path(directory).unwrap();
        let target = reader.path(target).unwrap().dinode;
        let at = find(&directory.body, name, gfs2_format::disk_hash(name)).unwrap().unwrap().0.offset;
        replace(&mut directory.body, at, target.num, target.file_type().unwrap().dirent_kind());
        disk.write_at(&directory.body, directory.addr * 4096 + DINODE_BYTES as u64).unwrap();
    };
    point("early", b"level0", "early/level0/level1/file1");
    point("early/level0/level1", b"file1", "early/level0");
    point("early/level0", b"..", "early/level0/level1");
    assert!(try_plan(&disk).1.concat().contains("closes a cycle"));
    assert_eq!(all.survivors_in(&repair(&disk, "")).intact, all.survivors_in(&all).intact);
}

#[test]
fn an_inode_whose_address_leads_to_another_of_its_generation_is_kept() {
    let disk = PLAIN.disk.copy();
    let all = Inventory::of(&PLAIN.disk);
    let reader = Reader::new(&PLAIN.disk).unwrap();
    let [damaged, other] = ["early/level0", "early/level0/level1/file1"].map(|it| reader.path(it).unwrap());
    let number = [damaged.dinode.num.formal_ino.get().to_be_bytes(), other.addr.to_be_bytes()].concat();
    for addr in [damaged.addr, other.addr] {
        disk.write_at(&number, addr * 4096 + 24).unwrap();
    }
    assert_eq!(all.survivors_in(&repair(&disk, "")), all.survivors_in(&all));
}

#[test]
fn an_inode_with_a_wrong_address_is_kept_without_its_directory() {
    let disk = PLAIN.disk.copy();
    let all = Inventory::of(&PLAIN.disk);
    let addr = |path: &str| Reader::new(&PLAIN.disk).unwrap().path(path).unwrap().addr;
    zero(&disk, addr("early/level0")..addr("early/level0") + 1);
    disk.write_at(&77_u64.to_be_bytes(), addr("early/level0/level1") * 4096 + 32).unwrap();
    assert_eq!(all.survivors_in(&repair(&disk, "")).intact, all.survivors_in(&all).intact - 2);
}

#[test]
fn a_name_survives_the_loss_of_its_hash_and_length() {
    let disk = PLAIN.disk.copy();
    let all = Inventory::of(&PLAIN.disk);
    let directory = Reader::new(&PLAIN.disk).unwrap().path("early/level0").unwrap();
    let at = find(&directory.body, b"level1", gfs2_format::disk_hash(b"level1")).unwrap().unwrap().0.offset;
    disk.write_at(&[0xff; 6], directory.addr * 4096 + (DINODE_BYTES + at + 18) as u64).unwrap();
    assert_eq!(all.survivors_in(&repair(&disk, "")), all.survivors_in(&all));
}

#[test]
fn a_short_device_and_a_later_format_are_refused() {
    let short = Disk::new(64 << 20);
    let later = PLAIN.disk.copy();
    let mut start = vec![0; 64 << 20];
    later.read_at(&mut start, 0).and_then(|()| short.write_at(&start, 0)).unwrap();
    assert!(matches!(try_plan(&short).0.err(), Some(Error::ShortDevice { .. })));
    assert!(matches!(gfs2_check::is_clean(&short, &Findings::default()), Err(Error::ShortDevice { .. })));
    later.write_at(&1803_u32.to_be_bytes(), SUPERBLOCK_OFFSET + 24).unwrap();
    assert!(matches!(try_plan(&later).0.err(), Some(Error::LaterFormat(1803))));
    assert!(matches!(try_plan(&Disk::new(1 << 20)).0.err(), Some(Error::NotGfs2)));
}

#[test]
fn an_undo_file_restores_only_the_disk_that_it_was_made_for() {
    let disk = PLAIN.disk.copy();
    let mut file = Vec::new();
    let lost = Reader::new(&disk).unwrap().path("late/many").unwrap().addr;
    zero(&disk, lost..lost + 1);
    let damaged = disk.copy();
    let repairs = plan(&disk, "");
    undo::save(&repairs, &mut file).unwrap();
    repairs.write().unwrap();
    let repaired = disk.copy();
    let restore = |file: &[u8], disk: &Disk| undo::restore(Cursor::new(file), disk, false);

    let mut flipped = file.clone();
    flipped[file.len() / 2] ^= 1;
    for bad in [&flipped[..], &file[..file.len() - 1], &[&file[..], b"more"].concat()] {
        assert!(matches!(restore(bad, &disk), Err(UndoError::Damaged)));
    }
    assert!(disk.has_content_of(&repaired));

    let fs = FileSystem::open(Box::new(repaired.clone()), &Options::default()).unwrap();
    fs.request()
        .create(fs.root().unwrap(), b"new", &NewInode { mode: FileType::Fifo as u32, ..NewInode::default() })
        .unwrap();
    fs.journal().sync().unwrap();
    assert!(matches!(restore(&file, &repaired.copy()), Err(UndoError::Changed(_))));

    let other = disk.copy();
    other.write_at(b"other", SUPERBLOCK_OFFSET + std::mem::offset_of!(Superblock, uuid) as u64).unwrap();
    assert!(matches!(undo::restore(Cursor::new(&file), &other, true), Err(UndoError::OtherFileSystem)));

    let whole = disk.copy();
    let cut = disk.copy();
    let writes = whole.record(|| _ = restore(&file, &whole).unwrap()).concat();
    writes[..writes.len() / 2].iter().for_each(|(offset, bytes)| cut.write_at(bytes, *offset).unwrap());
    let mounted = FileSystem::open(Box::new(cut.copy()), &Options::default());
    assert!(matches!(mounted.err(), Some(OpenError::UnderRepair)));
    restore(&file, &cut).unwrap();
    assert!(cut.has_content_of(&damaged));

    for _ in 0..2 {
        restore(&file, &disk).unwrap();
        assert!(disk.has_content_of(&damaged));
    }
}
