//! A model of a brick's part in a snapshot. /dev/shm has no reflinks, so it copies its files, and does that at once.

use std::fs;
use std::io;
use std::path::Path;

use gluster_format::snapshot::{BrickReply, BrickRequest, BrickStep};
use rustix::fs::XattrFlags;
use threads::simulation::now_ns;
use uuid::Uuid;

/// What a brick process knows of the latest snapshot that has held it.
#[derive(Default)]
pub struct Barrier {
    id: Uuid,
    held_until_ns: u64,
    has_captured: bool,
}

impl Barrier {
    pub fn is_holding(&self) -> bool {
        now_ns() < self.held_until_ns
    }

    /// Executes a step for the brick at `root`.
    pub fn execute(&mut self, root: &Path, BrickRequest { id, step }: BrickRequest) -> BrickReply {
        let is_holding = self.id == id && self.is_holding();
        match step {
            BrickStep::Hold { limit } if !self.is_holding() => {
                *self = Self { id, held_until_ns: now_ns() + limit.as_nanos() as u64, has_captured: false };
            }
            BrickStep::Pass { .. } if is_holding => return BrickReply::Waiting(Vec::new()),
            BrickStep::Capture { target } if is_holding => match copy_tree(root, Path::new(&target)) {
                Ok(()) => self.has_captured = true,
                Err(error) => return BrickReply::Failed(error.to_string()),
            },
            BrickStep::Release if is_holding => self.held_until_ns = 0,
            BrickStep::Progress if self.id == id && self.has_captured => {}
            BrickStep::Cancel if self.id == id => *self = Self::default(),
            BrickStep::Cancel => {}
            _ => return BrickReply::Failed("the brick is not held for this snapshot".into()),
        }
        BrickReply::Done
    }
}

/// Fills the directory `to`. Only directories have xattrs.
fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    let mut names = [0_u8; 4096];
    let mut value = [0_u8; 256];
    let length = rustix::fs::listxattr(from, &mut names)?;
    for name in names[..length].split(|byte| *byte == 0).filter(|name| name.starts_with(b"trusted.")) {
        let length = rustix::fs::getxattr(from, name, &mut value)?;
        rustix::fs::setxattr(to, name, &value[..length], XattrFlags::empty())?;
    }
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let copy = to.join(entry.file_name());
        if kind.is_dir() {
            fs::create_dir(&copy)?;
            copy_tree(&entry.path(), &copy)?;
        } else if kind.is_symlink() {
            std::os::unix::fs::symlink(fs::read_link(entry.path())?, copy)?;
        } else {
            fs::copy(entry.path(), copy)?;
        }
    }
    Ok(())
}
