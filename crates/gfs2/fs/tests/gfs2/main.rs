//! Tests of the file system on in-memory disks and on images made by the kernel's GFS2.

mod block_reuse;
mod crash;
mod disk;
mod disk_errors;
mod freed_space;
mod grow;
mod images;
mod labels;
mod manifest;
mod memory;
mod model;
mod operations;
mod parallel_io;
mod shared;
mod zeroes;

use std::path::Path;
use std::process::Command;

/// Asserts that `fsck.gfs2 -n` finds no errors in the image. Skipped if fsck.gfs2 is not installed.
#[track_caller]
fn fsck(image: &Path) {
    match Command::new("fsck.gfs2").arg("-n").arg(image).output() {
        Err(why) => eprintln!("skip fsck.gfs2: {why}"),
        Ok(output) => {
            let text = String::from_utf8_lossy(&output.stdout).into_owned()
                + &String::from_utf8_lossy(&output.stderr);
            assert_eq!(
                output.status.code(),
                Some(0),
                "{}",
                text.lines().take(60).collect::<Vec<_>>().join("\n")
            );
        }
    }
}
