//! The commands of `gluster volume heal VOLNAME split-brain`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use futures_executor::block_on;
use gluster_api::outcome::HEAL_UNDECIDED;
use gluster_client::{Errno, Volume};
use gluster_repair::{FileName, HealStatus, Resolution, ResolveError, SelfHeal, SplitBrainAdmin};
use uuid::Uuid;

use super::{Brick, Failure, print_line, strerror};

fn lookup_failed(shown: &str, errno: Errno) -> Failure {
    // Upstream exits with EINVAL whatever was wrong with a path.
    let status = if shown.starts_with('/') { Errno::INVAL } else { errno };
    Failure(status, format!("Lookup failed on {shown}:{}.", strerror(errno)))
}

/// Resolves the split-brain of one file, given as a path or as `gfid:UUID`.
pub fn file(volume: &Volume, typed: &[u8], by: Resolution<'_>) -> Result<(), Failure> {
    let shown = String::from_utf8_lossy(typed);
    if let Some(gfid) = typed.strip_prefix(b"gfid:") {
        let gfid = Uuid::try_parse_ascii(gfid).map_err(|_| lookup_failed(&shown, Errno::INVAL))?;
        return inode(volume, FileName::Gfid(gfid.into_bytes()), &shown, by);
    }
    let path = Path::new(OsStr::from_bytes(typed));
    if !path.is_absolute() {
        return Err(Failure::plain(
            "<FILE> must be absolute path w.r.t. the volume, starting with '/'".into(),
        ));
    }
    if let Some((directory, name)) = path.parent().zip(path.file_name()) {
        let parent = directory.as_os_str().as_bytes();
        block_on(SplitBrainAdmin::of(volume).names_directory(FileName::Path(parent))).map_err(|errno| {
            Failure::plain(format!("Lookup failed on {}:{}", directory.display(), strerror(errno)))
        })?;
        let report_kept = |kept: &[u8]| {
            let kept = directory.join(OsStr::from_bytes(kept));
            print_line(format!(
                "The other directory is kept as {}. Move what you need out of it, and remove it.",
                kept.display()
            ));
        };
        match block_on(SplitBrainAdmin::of(volume).resolve_name(parent, name.as_bytes(), by, report_kept)) {
            Ok(()) => {
                print_line(format!("GFID split-brain resolved for file {shown}"));
                return Ok(());
            }
            Err(ResolveError::NotSplit) => {}
            Err(ResolveError::Failed(errno)) => {
                if errno == Errno::IO && !matches!(by, Resolution::SourceBrick(_)) {
                    print_line("Only source-brick chooses between files of different types.");
                }
                return Err(lookup_failed(&shown, errno));
            }
            Err(why) => {
                print_line(lookup_failed(&shown, Errno::IO).1);
                return Err(Failure(Errno(HEAL_UNDECIDED.into()), format!("{why} for file {shown}")));
            }
        }
    }
    inode(volume, FileName::Path(typed), &shown, by)
}

fn inode(volume: &Volume, file: FileName<'_>, shown: &str, by: Resolution<'_>) -> Result<(), Failure> {
    let is_directory = block_on(SplitBrainAdmin::of(volume).names_directory(file))
        .map_err(|errno| lookup_failed(shown, errno))?;
    match by {
        Resolution::BiggerFile if is_directory => {
            return Err(Failure::plain("'bigger-file' not a valid option for directories.".into()));
        }
        Resolution::SourceBrick(_) if is_directory => {
            print_line(format!(
                "'source-brick' option used on a directory ({shown}). Performing conservative merge."
            ));
        }
        _ => {}
    }
    block_on(SplitBrainAdmin::of(volume).resolve(file, by)).map_err(|why| match why {
        ResolveError::Failed(errno) if is_directory => unmerged(volume, file, shown, errno),
        ResolveError::Failed(errno) => Failure(errno, format!("Healing {shown} failed:{}.", strerror(errno))),
        why => Failure::plain(format!("Healing {shown} failed: {why}.")),
    })?;
    match block_on(SplitBrainAdmin::of(volume).sharded_gfid(file)).map(Uuid::from_bytes) {
        None => print_line(format!("Healed {shown}.")),
        Some(gfid) => print_line(format!(
            "Healed the first block of {shown}, which is sharded.\n\
             Resolve each /.shard/{gfid}.N that `heal info` shows in split-brain from the same side. A block that only one side \
             has changed comes from that side, so the file can hold writes of both: check its contents."
        )),
    }
    Ok(())
}

/// A directory cannot be merged while names in it belong to different files.
fn unmerged(volume: &Volume, directory: FileName<'_>, shown: &str, errno: Errno) -> Failure {
    let mut message = format!("Healing {shown} failed:{}.", strerror(errno));
    let names = block_on(SplitBrainAdmin::of(volume).disputed_names(directory));
    if !names.is_empty() {
        message +=
            "\nThese names in it belong to different files on the bricks. Resolve each by its own path:";
    }
    for name in names {
        message += &format!("\n  {}", String::from_utf8_lossy(&name));
    }
    Failure(errno, message)
}

/// Resolves the split-brain of every file in `brick`'s heal index, using that brick as the source
/// (`split-brain source-brick` without a file name).
pub fn all(volume: &Volume, brick: &Brick) -> Result<(), Failure> {
    let mut split = Vec::new();
    block_on(SelfHeal::of(volume).heal_info(brick.position, |entry| {
        split.extend((entry.status == HealStatus::SplitBrain).then_some(entry.gfid));
    }))
    .map_err(|errno| Failure(errno, format!("Status: {}\nNumber of healed entries: -\n", strerror(errno))))?;
    let mut healed = 0;
    for &gfid in &split {
        let shown = format!("gfid:{}", Uuid::from_bytes(gfid));
        match inode(volume, FileName::Gfid(gfid), &shown, Resolution::SourceBrick(&brick.child)) {
            Ok(()) => healed += 1,
            Err(Failure(_, message)) => print_line(message),
        }
    }
    let summary = format!("Status: Connected\nNumber of healed entries: {healed}\n");
    if healed < split.len() {
        return Err(Failure::plain(summary));
    }
    print_line(summary);
    Ok(())
}
