//! Fails the processes, power, network and disks of a volume's servers while a client writes, and checks
//! every fsynced file.

use std::time::Duration;

use fastrand::Rng;
use fixtures::writer::Attached;

use crate::volume::{BRICKS, CLIENT, MOUNT, TIMEOUT, Volume};

/// The pgrep(1) pattern for a brick process.
const BRICK: &str = "'^[^ ]*glusterfsd '";

/// A fault that the GlusterFS volume test injects into the brick servers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// The brick process gets SIGKILL, and `volume start force` restarts it.
    BrickKilled,
    /// `glusterd` gets SIGKILL and systemd restarts it. The brick keeps running.
    GlusterdKilled,
    /// One brick server loses power for a while.
    PowerCut,
    /// Both brick servers lose power.
    AllPowerCut,
    /// One brick server is disconnected from the network while the volume's configuration changes.
    LinkDown,
    /// The server's disk fails, and is then repaired and remounted.
    DiskFails,
    /// The server's clock jumps an hour ahead, and its brick and `glusterd` are restarted to see it.
    ClockJumps,
}

/// Every kind of fault that the GlusterFS volume test injects.
pub const FAULTS: [Fault; 7] = [
    Fault::BrickKilled,
    Fault::GlusterdKilled,
    Fault::PowerCut,
    Fault::AllPowerCut,
    Fault::LinkDown,
    Fault::DiskFails,
    Fault::ClockJumps,
];

/// Injects a fault into a brick server, calls `meanwhile`, and repairs the fault. `meanwhile` lets the
/// GlusterFS client make progress and returns a number that increases with each call.
fn inject(volume: &Volume, fault: Fault, server: &str, meanwhile: impl FnOnce() -> usize) {
    let lab = &volume.lab;
    match fault {
        Fault::BrickKilled => {
            lab.inside(server, &format!("pkill -9 -f {BRICK}"));
            meanwhile();
            lab.inside(CLIENT, "gluster volume start v force");
        }
        Fault::GlusterdKilled => {
            let brick = lab.inside(server, &format!("pgrep -f {BRICK}"));
            lab.inside(server, "kill -9 $(cat /run/glusterd.pid)");
            meanwhile();
            lab.wait_until(TIMEOUT, server, "gluster volume status v");
            assert_eq!(
                lab.inside(server, &format!("pgrep -f {BRICK}")),
                brick,
                "{server}: the brick was restarted"
            );
        }
        Fault::PowerCut => {
            lab.fault(&["power-cut", server]);
            meanwhile();
            lab.fault(&["power-on", server]);
        }
        Fault::AllPowerCut => BRICKS.iter().for_each(|server| lab.fault(&["power-cut", server])),
        Fault::LinkDown => {
            lab.fault(&["link-down", server]);
            // Use a different value each time.
            let option = format!("cluster.heal-timeout {}", 600 + meanwhile());
            lab.wait_until(TIMEOUT, CLIENT, &format!("gluster volume set v {option}"));
            let refused = lab.expect_status(server, "gluster volume set v performance.readdir-ahead on", 1);
            assert!(refused.contains("no majority of them can be reached from here"), "{refused}");
            lab.fault(&["link-up", server]);
            let knows = format!("gluster volume info v | grep -x '{}'", option.replace(' ', ": "));
            lab.wait_until(TIMEOUT, server, &knows);
        }
        Fault::DiskFails => {
            lab.fault(&["volume", server, "error"]);
            meanwhile();
            // Unmount before healing the disk, so that the kernel cannot write its failed blocks later. The
            // journal then holds exactly what was flushed.
            lab.inside(server, &format!("pkill -9 -f {BRICK}"));
            lab.wait_until(TIMEOUT, server, "umount /bricks");
            lab.fault(&["volume", server, "heal"]);
            // The disk stays busy until the brick's last thread has exited.
            lab.wait_until(TIMEOUT, server, "e2fsck -fy /dev/xvdb; test $? -lt 4");
            lab.inside(server, "mount /bricks");
            lab.inside(CLIENT, "gluster volume start v force");
        }
        Fault::ClockJumps => {
            lab.fault(&["clock", server, "+1h"]);
            lab.inside(server, &format!("service glusterd restart; pkill -9 -f {BRICK}"));
            lab.wait_until(TIMEOUT, CLIENT, "gluster volume start v force");
            meanwhile();
            lab.fault(&["clock", server, "true"]);
        }
    }
}

/// Tests a GlusterFS volume while a client writes files: injects `faults` one after the other, each into a
/// randomly chosen brick server.
///
/// # Panics
/// If an fsynced file is missing anywhere, the bricks differ, or the client gets an error while a brick is
/// up.
pub fn run(name: &str, image: &str, faults: &[Fault], random: &mut Rng) {
    let volume = Volume::mounted(name, image);
    let mut acknowledged: Vec<String> = Vec::new();
    for (round, &fault) in (1_u32..).zip(faults) {
        let server = BRICKS[random.usize(..2)];
        let mut load =
            Attached::start(volume.lab.server(CLIENT), &format!("records {MOUNT}/log-{round} --files"));
        let before = acknowledged.len();
        acknowledged.extend(load.next_lines(TIMEOUT));
        acknowledged.extend(load.lines_during(Duration::from_millis(random.u64(..1000))));
        let pause = Duration::from_millis(random.u64(..1500));
        inject(&volume, fault, server, || {
            acknowledged.extend(load.lines_during(Duration::from_millis(100)));
            acknowledged.extend(load.next_lines(TIMEOUT));
            acknowledged.extend(load.lines_during(pause));
            acknowledged.len()
        });
        if fault == Fault::AllPowerCut {
            acknowledged.extend(load.lines_after_power_cut());
            // Do not write until both are back: the first may lack what the other accepted alone, and two
            // replicas have no quorum to detect that.
            BRICKS.iter().for_each(|server| volume.lab.fault(&["power-on", server]));
        } else {
            acknowledged.extend(load.stop());
        }
        eprintln!("round {round}: {fault:?} on {server}; {} files more", acknowledged.len() - before);
        let loses_names = matches!(fault, Fault::PowerCut | Fault::AllPowerCut | Fault::DiskFails);
        volume.check(&acknowledged, loses_names);
    }
}
