//! Creates links and special files, and files with unusual owners, modes and times.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown, lchown, symlink};

use anyhow::Context;
use rustix::fs::{AtFlags, CWD, FileType, Mode, RenameFlags, Timespec, Timestamps, makedev};

use super::Filler;

pub fn fill(filler: &mut Filler) -> anyhow::Result<()> {
    links(filler)?;
    special(filler)?;
    modes(filler)?;
    times(filler)
}

fn links(filler: &mut Filler) -> anyhow::Result<()> {
    let directory = filler.directory("links")?;
    let long = "x".repeat(filler.stuffed_bytes_max().min(4096) - 1);
    for (name, target) in [("relative", "../small/f1"), ("absolute", "/etc/hosts"), ("dangling", "nowhere")] {
        symlink(target, directory.join(name))?;
    }
    symlink(long, directory.join("longest")).context("links/longest")?;
    lchown(directory.join("dangling"), Some(12), Some(34))?;
    filler.file("links/hard", 30)?;
    for index in 0..100 {
        fs::hard_link(directory.join("hard"), directory.join(format!("hard-{index}")))?;
    }
    fs::hard_link(directory.join("hard"), filler.path("small/hard"))?;
    fs::hard_link(directory.join("dangling"), directory.join("dangling-too"))?;
    for name in ["over", "gone", "one", "other"] {
        filler.file(&format!("links/{name}"), 20_000)?;
    }
    fs::rename(directory.join("over"), directory.join("gone"))?;
    rustix::fs::renameat_with(
        CWD,
        directory.join("one"),
        CWD,
        directory.join("other"),
        RenameFlags::EXCHANGE,
    )?;
    Ok(())
}

fn special(filler: &mut Filler) -> anyhow::Result<()> {
    let directory = filler.directory("special")?;
    for (name, kind, device) in [
        ("fifo", FileType::Fifo, 0),
        ("socket", FileType::Socket, 0),
        ("character", FileType::CharacterDevice, makedev(1, 3)),
        ("block", FileType::BlockDevice, makedev(7, 0)),
        ("large-numbers", FileType::BlockDevice, makedev(259, 0xf_fff0)),
    ] {
        rustix::fs::mknodat(CWD, directory.join(name), kind, Mode::from_raw_mode(0o640), device)
            .with_context(|| format!("special/{name}"))?;
    }
    Ok(())
}

fn modes(filler: &mut Filler) -> anyhow::Result<()> {
    filler.directory("modes")?;
    for mode in [0, 0o400, 0o777, 0o1644, 0o2755, 0o4755, 0o7777] {
        let path = format!("modes/{mode:04o}");
        filler.file(&path, 10)?;
        fs::set_permissions(filler.path(&path), fs::Permissions::from_mode(mode))?;
    }
    for (name, user, group) in [("low", 1, 2), ("high", 0xffff_fff0, 0xffff_fff1), ("word", 65534, 65536)] {
        let path = format!("modes/owner-{name}");
        filler.file(&path, 10)?;
        chown(filler.path(&path), Some(user), Some(group))?;
    }
    let sticky = filler.directory("modes/sticky")?;
    fs::set_permissions(sticky, fs::Permissions::from_mode(0o1777))?;
    // Files created in a setgid directory inherit its group.
    let group = filler.directory("modes/group")?;
    chown(&group, Some(100), Some(200))?;
    fs::set_permissions(group, fs::Permissions::from_mode(0o2775))?;
    filler.directory("modes/group/inner")?;
    filler.file("modes/group/file", 10)?;
    Ok(())
}

fn times(filler: &mut Filler) -> anyhow::Result<()> {
    filler.directory("times")?;
    for (name, s, ns) in [
        ("1901", -2_177_452_800, 1),
        ("1970", 0, 0),
        ("2001", 981_173_106, 789_000_000),
        ("2100", 4_102_444_800, 999_999_999),
        ("2500", 16_725_225_600, 5),
    ] {
        let path = format!("times/{name}");
        filler.file(&path, 10)?;
        let [access, modification] = [s + 1, s].map(|s| Timespec { tv_sec: s, tv_nsec: ns });
        let times = Timestamps { last_access: access, last_modification: modification };
        rustix::fs::utimensat(CWD, filler.path(&path), &times, AtFlags::empty())?;
    }
    Ok(())
}
