//! The file system over disks in memory and images of the originals.

mod crash;
mod disk;
mod grow;
mod images;
mod manifest;
mod model;
mod operations;
mod shared;

use std::path::Path;
use std::process::Command;

/// `fsck.gfs2 -n` has nothing to say.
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
