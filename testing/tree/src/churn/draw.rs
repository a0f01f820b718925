//! Generates random operations: mostly valid ones, and occasionally one that must fail.

use fastrand::Rng;
use rustix::fs::IFlags;

use super::model::{Id, Model, TOP};
use super::operation::{NewKind, Operation, RenameMode, Target, WriteMode};

/// The limit on the data in all files of the random test workload. Above it, only truncations and unlinks are
/// generated.
const WRITTEN_BYTES_MAX: u64 = 24 << 20;

/// The maximum number of files that the random test workload holds open at once.
const HELD_MAX: u32 = 8;

/// The largest block size of any file system under test.
const BLOCK_BYTES_MAX: u64 = 4096;

/// The random test workload creates no entries below a path that is longer than this.
const PATH_BYTES_MAX: usize = 1_000;

/// Generates a random test operation for the model's current tree. `stamp` is the seed of any data that the
/// operation writes.
pub fn draw(random: &mut Rng, model: &Model, stamp: u64) -> Operation {
    if model.written_bytes() > WRITTEN_BYTES_MAX {
        return match file(random, model) {
            Some(path) if random.bool() => {
                Operation::Resize { file: Target::Path(path), size: random.u64(..5_000) }
            }
            Some(path) => Operation::Unlink { path },
            None => Operation::Sync,
        };
    }
    match random.u32(..100) {
        0..48 => draw_naming(random, model),
        48..82 => draw_content(random, model, stamp),
        82..98 => draw_attributes(random, model, stamp),
        _ => Operation::Sync,
    }
}

/// Generates a namespace operation: create, link, unlink, rmdir, rename, or holding a file open.
fn draw_naming(random: &mut Rng, model: &Model) -> Operation {
    let mode = random.u32(..0o1000);
    match random.u32(..48) {
        0..15 => Operation::Make { path: new_path(random, model), new: NewKind::File, mode },
        15..20 => Operation::Make { path: new_path(random, model), new: NewKind::Directory, mode },
        20..24 => {
            let new = match random.u32(..4) {
                0 => NewKind::Fifo,
                1 => NewKind::Device,
                _ => NewKind::Symlink("t".repeat(random.usize(1..200))),
            };
            Operation::Make { path: new_path(random, model), new, mode }
        }
        24..28 => Operation::Link { from: path(random, model), to: new_path(random, model) },
        28..35 => Operation::Unlink { path: path(random, model) },
        35..38 => Operation::RemoveDirectory { path: path(random, model) },
        38..40 => hold(random, model),
        _ => {
            let how = match random.u32(..4) {
                0 => RenameMode::NoReplace,
                1 => RenameMode::Exchange,
                _ => RenameMode::Replace,
            };
            // Rename onto an existing name or to a new one.
            let to = if random.bool() { path(random, model) } else { new_path(random, model) };
            Operation::Rename { from: path(random, model), to, how }
        }
    }
}

fn hold(random: &mut Rng, model: &Model) -> Operation {
    match file(random, model) {
        Some(path) if model.held() < HELD_MAX && !is_protected(model, &path) => Operation::Hold { path },
        _ => Operation::Sync,
    }
}

fn draw_content(random: &mut Rng, model: &Model, stamp: u64) -> Operation {
    let target = if model.held() > 0 && random.u32(..4) == 0 {
        Some(Target::Held(random.u32(..model.held())))
    } else {
        file(random, model).map(Target::Path)
    };
    let Some(file) = target else {
        return Operation::Make { path: new_path(random, model), new: NewKind::File, mode: 0o644 };
    };
    // Small offsets keep files stuffed; an occasional huge one makes the block map grow.
    let offset = match random.u32(..20) {
        0 => random.u64(..1 << 40),
        1..8 => random.u64(..4_500),
        _ => random.u64(..400_000),
    };
    let bytes = if random.bool() { random.u64(1..3_000) } else { random.u64(1..120_000) };
    // The kernel's GFS2 supports neither fallocate nor hole punching on files with journaled data.
    let is_journaled = model.target(&file).is_ok_and(|id| model.node(id).has(IFlags::JOURNALING));
    match random.u32(..if is_journaled { 28 } else { 34 }) {
        0..14 => {
            let way =
                [WriteMode::Plain, WriteMode::Plain, WriteMode::Append, WriteMode::Synced][random.usize(..4)];
            Operation::Write { file, offset, bytes, stamp, way }
        }
        14..22 => Operation::Read { file, offset, bytes },
        22..28 => Operation::Resize { file, size: offset },
        28..31 => Operation::Allocate { file, offset: offset % 1_000_000, bytes, keeps_size: random.bool() },
        _ => {
            // In Linux 6.1, GFS2 extends a file when a hole covers a partial block beyond its end, so avoid
            // that case.
            let size = model.target(&file).map_or(0, |id| model.node(id).size());
            if offset < size {
                return Operation::Punch { file, offset, bytes: bytes.min(size - offset) };
            }
            let whole = |bytes: u64| bytes.next_multiple_of(BLOCK_BYTES_MAX);
            Operation::Punch { file, offset: whole(offset), bytes: whole(bytes) }
        }
    }
}

fn draw_attributes(random: &mut Rng, model: &Model, stamp: u64) -> Operation {
    let path = path(random, model);
    let is_link = model.find(&path).is_ok_and(|id| {
        let node = model.node(id);
        !node.is_directory() && !node.is_file()
    });
    match random.u32(..16) {
        // A symbolic link has no mode to change.
        0..3 if !is_link => Operation::SetMode { path, mode: random.u32(..0o1000) },
        3..5 => Operation::SetOwner { path, user: random.u32(..70_000), group: random.u32(..70_000) },
        5..8 => Operation::SetTimes {
            path,
            s: random.i64(-1_000_000_000..10_000_000_000),
            ns: random.i64(0..1_000_000_000),
        },
        8..10 => match file(random, model) {
            Some(path) => flags(random, model, path),
            None => Operation::Sync,
        },
        choice => {
            // `user.` attributes are allowed only on regular files and directories.
            let namespace = if is_link || random.u32(..4) == 0 { "trusted" } else { "user" };
            let name = format!("{namespace}.{}", "a".repeat(random.usize(1..8)));
            if choice < 12 {
                return Operation::RemoveAttribute { path, name };
            }
            let bytes = if random.u32(..6) == 0 { random.usize(..20_000) } else { random.usize(..300) };
            Operation::SetAttribute { path, name, stamp, bytes }
        }
    }
}

fn flags(random: &mut Rng, model: &Model, path: String) -> Operation {
    let mut flags = IFlags::empty();
    for (flag, one_of) in [(IFlags::SYNC, 8), (IFlags::NOATIME, 4), (IFlags::JOURNALING, 2)] {
        flags.set(flag, random.u32(..one_of) == 0);
    }
    // Linux 6.1 sometimes crashes when data journaling is turned off on a non-empty GFS2 file.
    if let Ok(id) = model.find(&path)
        && model.node(id).size() > 0
    {
        flags.set(IFlags::JOURNALING, model.node(id).has(IFlags::JOURNALING));
    }
    // Do not protect open files, because existing descriptors follow different rules.
    if !model.is_held(&path) {
        flags.set(IFlags::IMMUTABLE, random.u32(..6) == 0);
        flags.set(IFlags::APPEND, random.u32(..6) == 0);
    }
    Operation::SetFlags { path, flags: flags.bits() }
}

fn is_protected(model: &Model, path: &str) -> bool {
    model.find(path).is_ok_and(|id| model.may_write(id, false).is_err())
}

/// Walks randomly down from the root of the modeled test tree, and returns the path and inode ID where it
/// stops.
fn walk(random: &mut Rng, model: &Model) -> (String, Id) {
    let mut path = String::new();
    let mut id = TOP;
    while let Some(names) = model.names(id) {
        if names.is_empty() || (id != TOP && random.u32(..4) == 0) {
            break;
        }
        let (name, next) = names.iter().nth(random.usize(..names.len())).expect("the directory is not empty");
        path = if path.is_empty() { name.clone() } else { format!("{path}/{name}") };
        id = *next;
    }
    (path, id)
}

/// Picks a random path in the model of the test tree, or the nonexistent name `nothing` if the tree is empty.
fn path(random: &mut Rng, model: &Model) -> String {
    match walk(random, model).0 {
        path if path.is_empty() => "nothing".to_owned(),
        path => path,
    }
}

/// Picks the path of a random regular file in the model of the test tree. Returns `None` if ten tries find
/// none.
fn file(random: &mut Rng, model: &Model) -> Option<String> {
    (0..10).find_map(|_| {
        let (path, id) = walk(random, model);
        model.node(id).is_file().then_some(path)
    })
}

/// Picks a path in an existing directory, usually one that does not exist yet.
fn new_path(random: &mut Rng, model: &Model) -> String {
    let (mut path, id) = walk(random, model);
    if !model.node(id).is_directory() || path.len() > PATH_BYTES_MAX {
        path.truncate(path.rfind('/').unwrap_or(0));
    }
    if path.len() > PATH_BYTES_MAX {
        path.clear();
    }
    // Directories whose names start with `w` get many entries.
    let is_wide = path.rsplit('/').next().is_some_and(|name| name.starts_with('w'));
    let name = match random.u32(..12) {
        0 => format!("{}{}", "long".repeat(random.usize(1..60)), random.u32(..9)),
        1 | 2 => format!("w{}", random.u32(..3)),
        _ => format!("n{}", random.u32(..if is_wide { 3_000 } else { 40 })),
    };
    if path.is_empty() { name } else { format!("{path}/{name}") }
}
