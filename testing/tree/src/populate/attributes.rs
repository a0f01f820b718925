//! Creates extended attributes in every on-disk form, ACLs, and chattr(1) flags.

use std::fs::File;
use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::Context;
use rustix::fs::{IFlags, XattrFlags, ioctl_setflags, lsetxattr};

use super::Filler;
use crate::acl::{ACCESS, DEFAULT, Tag, encode};
use crate::pattern;

pub fn fill(filler: &mut Filler) -> anyhow::Result<()> {
    extended(filler)?;
    access_lists(filler)?;
    flags(filler)
}

fn set(path: &Path, name: &str, value: &[u8]) -> anyhow::Result<()> {
    lsetxattr(path, name, value, XattrFlags::empty()).with_context(|| format!("{name} of {}", path.display()))
}

fn extended(filler: &mut Filler) -> anyhow::Result<()> {
    let directory = filler.directory("attributes")?;
    // In GFS2, the pointers to a value's blocks must fit into one block.
    let largest = (filler.block_bytes * 40).min(65_536);
    // A stuffed value, values in their own blocks, and more records than fit into one block.
    for (name, count, bytes) in
        [("one", 1, 5), ("large", 1, 9_000), ("largest", 1, largest), ("many", 60, 150)]
    {
        filler.file(&format!("attributes/{name}"), 10)?;
        for index in 0..count {
            set(&directory.join(name), &format!("user.{name}{index}"), &pattern::bytes(index, bytes))?;
        }
    }
    let many = directory.join("many");
    for index in (0..60).step_by(3) {
        rustix::fs::lremovexattr(&many, format!("user.many{index}"))?;
    }
    set(&many, "user.many1", b"shorter")?;
    set(&many, "user.many2", &[b'l'; 9_000])?;
    let all = directory.join("all-namespaces");
    filler.file("attributes/all-namespaces", 10)?;
    for name in ["user.color", "trusted.lockstep", "security.lockstep"] {
        set(&all, name, b"green")?;
    }
    set(&all, "user.empty", b"")?;
    set(&all, &format!("user.{}", "n".repeat(250)), b"long name")?;
    set(&directory, "user.of-a-directory", b"yes")?;
    symlink("nowhere", directory.join("link"))?;
    set(&directory.join("link"), "trusted.of-a-link", b"yes")
}

fn access_lists(filler: &mut Filler) -> anyhow::Result<()> {
    let directory = filler.directory("access-lists")?;
    let list = |user: u32, bits: u16| {
        encode(&[
            (Tag::Owner, 0, 7),
            (Tag::User, user, bits),
            (Tag::OwningGroup, 0, 5),
            (Tag::Group, 4321, 4),
            (Tag::Mask, 0, 7),
            (Tag::Others, 0, 0),
        ])
    };
    filler.file("access-lists/file", 10)?;
    set(&directory.join("file"), ACCESS, &list(1234, 6))?;
    // An ACL that the mode expresses fully is stored as the mode.
    filler.file("access-lists/as-a-mode", 10)?;
    let mode = encode(&[(Tag::Owner, 0, 6), (Tag::OwningGroup, 0, 4), (Tag::Others, 0, 1)]);
    set(&directory.join("as-a-mode"), ACCESS, &mode)?;
    filler.directory("access-lists/passed-on")?;
    set(&directory.join("passed-on"), DEFAULT, &list(5678, 7))?;
    filler.directory("access-lists/passed-on/inner")?;
    filler.file("access-lists/passed-on/inner/file", 10)?;
    Ok(())
}

fn flags(filler: &mut Filler) -> anyhow::Result<()> {
    filler.directory("flags")?;
    for (name, flags) in [
        ("append", IFlags::APPEND),
        ("immutable", IFlags::IMMUTABLE),
        ("no-access-time", IFlags::NOATIME),
        ("sync", IFlags::SYNC),
    ] {
        let file = filler.file(&format!("flags/{name}"), 10)?;
        ioctl_setflags(&file, flags).with_context(|| format!("flags/{name}"))?;
    }
    let top = filler.directory("flags/top")?;
    ioctl_setflags(File::open(top)?, IFlags::TOPDIR).context("flags/top")
}
