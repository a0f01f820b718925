//! The options `--undo-file` and `--undo`.

use std::fs::File;
use std::io::{self, BufReader, BufWriter};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use block::FileDevice;
use gfs2_check::{Plan, undo};

use super::printer::Printer;
use super::{Failure, Status};
use crate::{device_file, strerror};

/// It is created before the check, so that a bad path costs no time, and removed unless it is kept.
pub struct UndoFile<'a> {
    path: &'a Path,
    file: File,
    is_kept: bool,
}

impl<'a> UndoFile<'a> {
    pub fn create(path: &'a Path) -> Result<Self, Failure> {
        // A check that was killed leaves an empty one.
        if path.symlink_metadata().is_ok_and(|found| found.is_file() && found.len() == 0) {
            let _ = std::fs::remove_file(path);
        }
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        let failed = |why: io::Error| {
            let exists = why.kind() == io::ErrorKind::AlreadyExists;
            let advice = if exists { ". Keep that of an earlier repair, and give another name" } else { "" };
            (
                Status::Usage,
                format!("cannot create the undo file {}: {}{advice}", path.display(), strerror(&why)),
            )
        };
        file.map(|file| Self { path, file, is_kept: false }).map_err(failed)
    }

    pub fn save(&self, plan: &Plan<'_>) -> Result<(), Failure> {
        let save = || {
            undo::save(plan, BufWriter::new(&self.file))?;
            self.file.sync_all()?;
            File::open(std::path::absolute(self.path)?.parent().unwrap_or(self.path))?.sync_all()
        };
        save().map_err(|why: io::Error| {
            (
                Status::Failed,
                format!("cannot write {}: {}. Nothing was changed", self.path.display(), strerror(&why)),
            )
        })
    }

    pub fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for UndoFile<'_> {
    fn drop(&mut self) {
        if !self.is_kept {
            let _ = std::fs::remove_file(self.path);
        }
    }
}

pub fn restore(
    path: &Path,
    device: &FileDevice,
    is_forced: bool,
    printer: &Printer,
) -> Result<Status, Failure> {
    let file = device_file::check_kind(path)
        .and_then(|()| File::open(path))
        .map_err(|why| (Status::Usage, format!("cannot open {}: {}", path.display(), strerror(&why))))?;
    let blocks = undo::restore(BufReader::new(file), device, is_forced)
        .map_err(|why| (Status::Failed, why.to_string()))?;
    printer.say(format_args!("{blocks} blocks are as before the repair. The damage is back too."));
    Ok(Status::Clean)
}
