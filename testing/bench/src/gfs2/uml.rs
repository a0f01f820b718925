//! Compares the kernel's GFS2 with Lockstep's, alternating on one User Mode Linux node and disk.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use interop::drbd_node::DrbdNode;
use interop::tutorial::Host;
use interop::uml::{Node, Segment};

use super::files::{self, STEPS, Scale};
use crate::race::Race;

const DISK_BYTES: u64 = 2 << 30;

/// The timeout for running all benchmark workloads once on one GFS2 implementation in User Mode Linux, where
/// system calls are ten times slower than on the host.
const TURN_TIME_MAX: Duration = Duration::from_secs(600);

/// The report label of each GFS2 implementation that is benchmarked, and the shell command that mounts it on
/// `$top`.
const IMPLEMENTATIONS: [(&str, &str); 2] = [
    ("ours", "/mailbox/lockstep mount.gfs2 /dev/ubda $top"),
    ("the kernel's", "mount -i -t gfs2 /dev/ubda $top"),
];

/// Benchmarks the kernel's GFS2 and Lockstep's in User Mode Linux for `rounds` rounds, with the workloads
/// that need no cold cache.
pub fn race(segment: &Segment, rounds: usize, directory: &Path, amount: &Scale) -> anyhow::Result<Vec<Race>> {
    let (disk, shelf) = (directory.join("uml.img"), directory.join("uml"));
    File::create(&disk)?.set_len(DISK_BYTES)?;
    let mut node = Node::boot(segment, Host::First, &shelf, &disk)?;
    // The node cannot see all of the host's paths.
    fs::copy(interop::program_under_test(), shelf.join("lockstep"))?;
    fs::copy(std::env::current_exe()?, shelf.join("bench"))?;
    fs::copy(&amount.tree, shelf.join("tree.tar"))?;
    node.run("modprobe fuse && modprobe gfs2 && mkdir -p /run/top")?;

    let makers = IMPLEMENTATIONS.map(|(maker, _)| maker);
    let mut races = super::warm_races("in User Mode Linux: ", &makers);
    for round in 0..rounds {
        for turn in 0..IMPLEMENTATIONS.len() {
            let index = (turn + round) % IMPLEMENTATIONS.len();
            let (maker, mount) = IMPLEMENTATIONS[index];
            let script = format!(
                "set -e; top=/run/top; mkfs.gfs2 -O -q -p lock_nolock -J 32 /dev/ubda >&2; {mount}\n\
                 /mailbox/bench files $top /mailbox/tree.tar {} {}; umount $top",
                amount.directories, amount.large_mib
            );
            let finished = node.finish(&script, TURN_TIME_MAX)?;
            ensure!(finished.status == Some(0), "{maker}: {}{}", finished.stdout, finished.stderr);
            super::take_values(&mut races, index, &finished.stdout)?;
        }
    }
    Ok(races)
}

/// Runs each benchmark workload that needs no cold cache in `directory`, and prints one result per line.
pub fn measure(directory: &Path, amount: &Scale) -> anyhow::Result<()> {
    for step in STEPS.iter().filter(|step| !step.is_cold) {
        println!("{}", files::run_step(step, directory, amount).context(step.what)?);
    }
    Ok(())
}
