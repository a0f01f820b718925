//! Serves a brick from the tutorial's logical volumes. LVM needs a separate kernel, so the server runs in
//! User Mode Linux.

use std::fs::File;
use std::process::Command;

use anyhow::{Context, ensure};
use fixtures::subprocess::output;
use fixtures::tutorial::{Row, parts};

use super::shell;
use crate::drbd_node::DrbdNode;
use crate::tutorial::Host;
use crate::uml::{Node, Segment};

/// The size of the disk that docs/dev/tutorial.md divides into logical volumes.
const DISK_BYTES: u64 = 100 << 30;

/// udev creates the device nodes of logical volumes.
pub const UDEVD: &str = "/lib/systemd/systemd-udevd";

/// A script that gives the User Mode Linux node the device names of docs/dev/tutorial.md and an empty glusterd
/// directory.
const SETUP_SCRIPT: &str = "modprobe dm-mod
    ln -s ubda /dev/xvdg; ln -s ubda1 /dev/xvdg1
    mkdir -p /var/lib/glusterd; mount -t tmpfs tmpfs /var/lib/glusterd";

/// The commands of docs/dev/tutorial.md from partitioning to mounting, with the answers to their prompts.
fn tutorial_commands() -> Vec<String> {
    let rows = parts().concat();
    let is = |row: &Row, line: &str| row.original.as_deref() == Some(line);
    let rows = rows.iter().skip_while(|row| !is(row, "fdisk /dev/xvdg"));
    let mut lines: Vec<String> = Vec::new();
    for row in rows.take_while(|row| !is(row, "service glusterd start")) {
        match (&row.original, &row.command, lines.last_mut()) {
            (_, Some(answer), Some(fdisk)) if row.place == "fdisk" => *fdisk += &format!("{answer}\n"),
            (Some(line), ..) if row.place != "fdisk" => lines.push(format!("{line} <<'END'\n")),
            _ => {}
        }
    }
    lines.iter().map(|line| format!("{line}END\n")).collect()
}

/// Tests a brick on an LVM logical volume: a GlusterFS client writes to it, and must see the new size at once
/// when the logical volume grows.
pub fn run(segment: &Segment) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let disk = directory.path().join("disk");
    File::create(&disk)?.set_len(DISK_BYTES)?;
    let seat = Host::First;
    let mut node = Node::boot(segment, seat, &directory.path().join("node"), &disk)?;
    node.run(&format!("{SETUP_SCRIPT}; {UDEVD} --daemon"))?;
    for line in tutorial_commands() {
        node.run(&line)?;
    }
    let lockstep = fixtures::program();
    let address = seat.address();
    let gluster = format!("{} gluster --mode=script volume", lockstep.display());
    node.run(&format!(
        "{} glusterd; {gluster} create webData {address}:/exports/glusterlv00 force; {gluster} start webData",
        lockstep.display()
    ))?;

    segment.add_address("172.16.16.1")?;
    let mount = directory.path().join("webData");
    std::fs::create_dir(&mount)?;
    output(Command::new("mount").args(["-t", "glusterfs", &format!("{address}:/webData")]).arg(&mount))?;
    let used =
        shell(&mount, "head -c 3000000 /dev/urandom >file; sync file; sha256sum file; stat -f -c %b .")
            .and_then(|before| {
                let there = node
                    .run("mountpoint -q /exports/glusterlv00 && cd /exports/glusterlv00 && sha256sum file")?;
                ensure!(before.starts_with(&there), "the client wrote {before}, on the brick is {there}");
                let volume = "/dev/glusterpool/glusterlv00";
                node.run(&format!("lvextend --size +10G {volume} && resize2fs {volume}"))?;
                let after = shell(&mount, "sha256sum file; stat -f -c %b .")?;
                let blocks = |text: &str| {
                    text.lines().last().and_then(|line| line.parse::<u64>().ok()).context("blocks")
                };
                ensure!(blocks(&after)? > blocks(&before)? * 11 / 10, "before:\n{before}after:\n{after}");
                Ok(())
            });
    output(Command::new("umount").arg(&mount))?;
    used
}
