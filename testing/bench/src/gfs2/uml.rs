//! Compares the kernel's GFS2 with Lockstep's, alternating on one emulated node and disk.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use interop::drbd_node::DrbdNode;
use interop::tutorial::Host;
use interop::uml::{Emulator, Node, Segment};

use super::contender::FLOOR;
use super::files::{self, STEPS, Scale};
use crate::race::Race;

const DISK_BYTES: u64 = 2 << 30;

/// The timeout for running all benchmark workloads once on one GFS2 implementation in User Mode Linux, where
/// system calls are ten times slower than on the host.
const TURN_TIME_MAX: Duration = Duration::from_secs(600);

const KERNEL: &str = "the kernel's";

/// The report label of each file system that is benchmarked, and the shell command that mounts it on `$top`.
pub const IMPLEMENTATIONS: [(&str, &str); 3] = [
    ("ours", "lockstep mount.gfs2 /dev/ubda $top"),
    (KERNEL, "mount -i -t gfs2 /dev/ubda $top"),
    (FLOOR, "bench floor $top >&2 & until mountpoint -q $top; do sleep 0.1; done"),
];

/// Benchmarks the kernel's GFS2 and Lockstep's for `rounds` rounds, with the workloads that need no cold cache.
pub fn race(
    emulator: Emulator,
    segment: &Segment,
    rounds: usize,
    directory: &Path,
    amount: &Scale,
) -> anyhow::Result<Vec<Race>> {
    let disk = directory.join("guest.img");
    let shelf = directory.join(format!("{emulator:?}"));
    File::create(&disk)?.set_len(DISK_BYTES)?;
    let mut node = Node::boot_in(emulator, segment, Host::First, &shelf, &disk)?;
    node.install_lockstep()?;
    prepare_guest(&mut node)?;
    fs::copy(&amount.tree, shelf.join("tree.tar"))?;
    node.run("cp /mailbox/tree.tar /tmp")?;

    let makers = IMPLEMENTATIONS.map(|(maker, _)| maker);
    let place = if emulator == Emulator::Qemu { "in QEMU: " } else { "in User Mode Linux: " };
    let mut races = super::warm_races(place, &makers);
    for round in 0..rounds {
        for turn in 0..IMPLEMENTATIONS.len() {
            let index = (turn + round) % IMPLEMENTATIONS.len();
            // The large file does not fit into the node's memory.
            let large_mib: usize = if makers[index] == FLOOR { 0 } else { amount.large_mib };
            let command = format!("bench files $top /tmp/tree.tar {} {large_mib}", amount.directories);
            super::take_values(&mut races, index, &run_mounted(&mut node, index, &command)?)?;
        }
    }
    for race in &mut races {
        if race.is_rate {
            race.entrants.retain(|(name, _)| *name != FLOOR);
        }
        race.goals = if race.is_rate { &[(KERNEL, 0.9)] } else { &[(KERNEL, 0.5)] };
    }
    Ok(races)
}

/// Prepares a guest that has Lockstep for [`run_mounted`].
pub fn prepare_guest(node: &mut Node) -> anyhow::Result<()> {
    node.install(&std::env::current_exe()?, "bench")?;
    node.run("modprobe gfs2 && mkdir -p /run/top").map(drop)
}

/// Returns the output of `command`, with a new file system of the implementation `index` on `$top`.
pub fn run_mounted(node: &mut Node, index: usize, command: &str) -> anyhow::Result<String> {
    let (name, mount) = IMPLEMENTATIONS[index];
    let script = format!(
        "set -e; PATH=$PATH:/run/ours; top=/run/top\n\
         mkfs.gfs2 -O -q -p lock_nolock -J 32 /dev/ubda >&2; {mount}\n\
         {command}; umount $top"
    );
    let finished = node.finish(&script, TURN_TIME_MAX)?;
    ensure!(finished.status == Some(0), "{name}: {}{}", finished.stdout, finished.stderr);
    Ok(finished.stdout)
}

/// Runs each benchmark workload that needs no cold cache in `directory`, and prints one result per line.
pub fn measure(directory: &Path, amount: &Scale) -> anyhow::Result<()> {
    for step in STEPS.iter().filter(|step| !step.is_cold) {
        println!("{}", files::run_step(step, directory, amount).context(step.what)?);
    }
    Ok(())
}
