//! Checks the disk itself, while it is frozen and after the last unmount.

use std::collections::BTreeMap;

use gfs2_fs::QuotaMode;
use gfs2_reader::{Inode, Reader};

use super::cells::{self, CELLS};
use super::fsck::{self, Damage};
use super::history::{CallId, History, Object, Tag};
use super::image::ImageDevice;
use super::plan::Plan;
use super::site::Site;

/// Checks that a snapshot of the frozen disk would need no recovery.
pub fn check_frozen(site: &Site) -> Result<(), Damage> {
    let device = ImageDevice::new(site.disk.with(|disk| disk.image().clone()));
    fsck::check_journals(&device)
}

/// Checks the structure of the unmounted disk, and has the oracle check its names and data.
pub fn check(site: &Site) -> Result<(), Damage> {
    let device = ImageDevice::new(site.disk.with(|disk| disk.image().clone()));
    let reader = Reader::new(&device)?;
    fsck::check(&device, site.progress().interrupted_grows)?;
    if site.plan.options.quota != QuotaMode::Off {
        fsck::check_quotas(&reader)?;
    }
    site.history.with(|history| {
        // No mount is healthy any more, so it does not matter to which one the call belongs.
        let call = history.begin(0);
        Audit { reader: &reader, plan: &site.plan, history, call }.check_directory(&reader.path("/")?)
    })
}

struct Audit<'a> {
    reader: &'a Reader<'a>,
    plan: &'a Plan,
    history: &'a mut History,
    call: CallId,
}

fn tag_of(inode: &Inode) -> Tag {
    inode.dinode.major.get()
}

impl Audit<'_> {
    fn check_directory(&mut self, directory: &Inode) -> Result<(), Damage> {
        let mut tags: BTreeMap<u32, Tag> = BTreeMap::new();
        for (name, inum) in
            self.reader.names(directory)?.iter().filter(|(name, _)| name != "." && name != "..")
        {
            let number = self.plan.number_of(name.as_bytes());
            let inode = self.reader.inode(inum.addr.get())?;
            tags.insert(
                number.ok_or_else(|| Damage(format!("no call made the name {name}")))?,
                tag_of(&inode),
            );
            if inode.dinode.is_directory() { self.check_directory(&inode)? } else { self.check_file(&inode)? }
        }
        for name in 0..self.plan.names {
            let tag = tags.get(&name).copied().unwrap_or(0);
            self.history
                .read(self.call, Object::Entries(tag_of(directory)), name..name + 1, tag)
                .map_err(Damage)?;
        }
        Ok(())
    }

    fn check_file(&mut self, file: &Inode) -> Result<(), Damage> {
        let size = file.dinode.size.get();
        let mode = file.dinode.mode.get();
        let bytes = self.reader.read_prefix(file, cells::offset_of(CELLS))?;
        cells::read_attributes(self.history, self.call, tag_of(file), size, mode).map_err(Damage)?;
        cells::read_data(self.history, self.call, tag_of(file), 0, &bytes).map_err(Damage)
    }
}
