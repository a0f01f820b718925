//! The logs of the mounts' daemons. A node has no package that would rotate them.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use crate::errors::about;

pub const DIRECTORY: &str = "/var/log/glusterfs";
const PREFIX: &str = "csi-";
const SUFFIX: &str = ".log";

const BYTES_MAX: u64 = 16 << 20;

pub fn path(mount: &str) -> String {
    format!("{DIRECTORY}/{PREFIX}{mount}{SUFFIX}")
}

/// Moves the text of each large log to a second file, in place of that file's.
pub fn rotate() -> io::Result<()> {
    rotate_in(Path::new(DIRECTORY)).map_err(about(format_args!("cannot rotate the logs in {DIRECTORY}")))
}

fn rotate_in(directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with(PREFIX) && name.ends_with(SUFFIX) && entry.metadata()?.len() > BYTES_MAX {
            // The log is emptied even if a full disk takes no copy.
            let copied = fs::copy(entry.path(), directory.join(name + ".old"));
            File::options().write(true).truncate(true).open(entry.path()).and(copied)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_drivers_large_logs_are_rotated() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        let large = BYTES_MAX + 1;
        for (name, bytes) in [("csi-a.log", large), ("csi-b.log", 1), ("glusterd.log", large)] {
            File::create(path(name)).unwrap().set_len(bytes).unwrap();
        }
        rotate_in(directory.path()).unwrap();
        let sizes = ["csi-a.log", "csi-a.log.old", "csi-b.log", "glusterd.log"]
            .map(|name| path(name).metadata().unwrap().len());
        assert_eq!(sizes, [0, large, 1, large]);
    }
}
