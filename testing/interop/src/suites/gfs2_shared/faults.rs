//! The faults and administrative actions that are injected during a workload.

use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use fixtures::subprocess::output;

use super::stage::Stage;

/// A fault or administrative action that a test injects while several servers run a workload on a shared
/// GFS2.
pub struct Fault {
    /// The fault's name. A test scenario uses this fault if its own name starts with this one.
    pub name: &'static str,
    /// The indexes of the servers whose test workers may fail or be killed as a result of this fault.
    pub victims: &'static [usize],
    /// Injects the fault into the test cluster. It need not undo the fault, because the test repairs the
    /// cluster after the workload.
    pub inject: fn(&Stage),
    /// The shell script of a fence agent. If it is set, two nodes use fencing instead of a witness.
    pub fence_agent: Option<&'static str>,
}

/// A [`Fault`] that does nothing. The other faults take their default field values from it.
pub const NOTHING: Fault = Fault { name: "nothing", victims: &[], inject: |_| {}, fence_agent: None };

/// The duration of a long injected fault. It exceeds the membership timeout and the time for which a quorum
/// vote stays valid.
const LONG: Duration = Duration::from_secs(3);

/// A shell script that pauses a node's GFS2 mount daemon and cluster daemon with SIGSTOP, too briefly for the
/// other nodes to notice.
const PAUSE_SHORTLY: &str =
    "daemons=$(pgrep -f '[m]ount.gfs2 --worker'; pgrep -f '[l]ockstep cluster daemon')
    kill -STOP $daemons; sleep 0.1; kill -CONT $daemons; sleep 0.1";

const KILL_MOUNT: &str = "kill -9 $(pgrep -f '[m]ount.gfs2 --holder') $(pgrep -f '[m]ount.gfs2 --worker')";

/// Kills the mount's worker, and waits until its successor answers.
const KILL_WORKER: &str = "kill -9 $(pgrep -f '[m]ount.gfs2 --worker') && stat -f /clustered";

/// A shell script that adds a journal to a mounted GFS2, grows it, and checks the new size.
const GROW: &str = "blocks() { stat -f -c %b /clustered; }
    before=$(blocks) && gfs2_jadd -J 32 /clustered && gfs2_grow /clustered && test $(blocks) -gt $((before + 40000))";

/// All faults. A scenario's name starts with the name of its fault.
pub const FAULTS: &[Fault] = &[
    Fault {
        name: "grows",
        victims: &[],
        inject: |stage| {
            stage.enlarge(200 << 20);
            stage.lab.inside("b", GROW);
        },
        ..NOTHING
    },
    Fault {
        name: "frozen",
        victims: &[],
        inject: |stage| ["a", "b"].iter().for_each(|server| stage.copy_frozen(server)),
        ..NOTHING
    },
    Fault {
        name: "power-cut",
        victims: &[1],
        inject: |stage| stage.lab.fault(&["power-cut", "b"]),
        ..NOTHING
    },
    Fault {
        name: "killed-server",
        victims: &[1],
        inject: |stage| stage.lab.fault(&["kill", "b"]),
        ..NOTHING
    },
    Fault {
        name: "mount-killed",
        victims: &[1],
        inject: |stage| drop(stage.lab.inside("b", KILL_MOUNT)),
        ..NOTHING
    },
    Fault {
        name: "workers-killed",
        victims: &[],
        inject: |stage| {
            ["b", "c", "a"]
                .iter()
                .cycle()
                .take(9)
                .for_each(|server| drop(stage.lab.inside(server, KILL_WORKER)))
        },
        ..NOTHING
    },
    Fault {
        name: "workers-upgraded",
        victims: &[],
        inject: |stage| {
            let upgrade = "old=$(pgrep -f '[m]ount.gfs2 --worker') && lockstep gfs2 upgrade /clustered
                while kill -0 $old 2>/dev/null; do sleep 0.02; done; stat -f /clustered";
            ["a", "b", "c"].iter().for_each(|server| drop(stage.lab.inside(server, upgrade)));
        },
        ..NOTHING
    },
    Fault {
        name: "restart-during-recovery",
        victims: &[1],
        inject: |stage| {
            // The stopped worker is told of the failure, but never acts on it.
            stage.lab.inside("a", "kill -STOP $(pgrep -f '[m]ount.gfs2 --worker')");
            stage.lab.fault(&["power-cut", "b"]);
            sleep(LONG);
            ["a", "c"].iter().for_each(|server| drop(stage.lab.inside(server, KILL_WORKER)));
        },
        ..NOTHING
    },
    Fault {
        name: "restart-while-frozen",
        victims: &[],
        inject: |stage| {
            let digest = || output(Command::new("cksum").arg(stage.disk())).expect("the disk is readable");
            stage.lab.inside("a", "lockstep gfs2 freeze /clustered");
            let before = digest();
            ["a", "b"].iter().for_each(|server| drop(stage.lab.inside(server, KILL_WORKER)));
            sleep(LONG);
            assert_eq!(digest(), before, "the frozen disk has changed");
            stage.lab.inside("a", "lockstep gfs2 thaw /clustered");
        },
        ..NOTHING
    },
    Fault {
        name: "cluster-daemon-killed",
        victims: &[1],
        inject: |stage| drop(stage.lab.inside("b", "kill -9 $(pgrep -f '[l]ockstep cluster daemon')")),
        ..NOTHING
    },
    Fault {
        name: "hung-server",
        victims: &[1],
        inject: |stage| {
            stage.lab.fault(&["pause", "b"]);
            sleep(LONG);
            stage.lab.fault(&["resume", "b"]);
        },
        ..NOTHING
    },
    Fault {
        name: "short-pause",
        victims: &[],
        inject: |stage| {
            for server in ["b", "c", "a"] {
                stage.lab.inside(server, PAUSE_SHORTLY);
            }
        },
        ..NOTHING
    },
    Fault {
        name: "cables-pulled",
        victims: &[1],
        inject: |stage| {
            stage.lab.fault(&["link-down", "b"]);
            sleep(LONG);
            stage.lab.fault(&["link-up", "b"]);
        },
        ..NOTHING
    },
    Fault {
        name: "partition",
        // Either of the two nodes may be evicted.
        victims: &[0, 1],
        inject: |stage| {
            stage.lab.fault(&["partition", "a", "b"]);
            sleep(LONG);
            stage.lab.fault(&["heal"]);
        },
        ..NOTHING
    },
    Fault {
        name: "one-way-partition",
        victims: &[0, 1],
        inject: |stage| {
            stage.lab.fault(&["partition", "a", "b", "--one-way"]);
            sleep(LONG);
            stage.lab.fault(&["heal"]);
        },
        ..NOTHING
    },
    Fault {
        name: "frames-are-lost",
        victims: &[],
        inject: |stage| stage.lab.fault(&["loss", "b", "5"]),
        ..NOTHING
    },
    Fault {
        name: "late-frames",
        victims: &[],
        inject: |stage| stage.lab.fault(&["delay", "b", "20"]),
        ..NOTHING
    },
    Fault {
        name: "clock-jumps",
        victims: &[],
        inject: |stage| stage.lab.fault(&["clock", "b", "+1h"]),
        ..NOTHING
    },
    Fault {
        name: "comes-back",
        victims: &[1],
        inject: |stage| {
            stage.lab.fault(&["power-cut", "b"]);
            stage.heal();
            stage.mount(1);
        },
        ..NOTHING
    },
    Fault {
        name: "leaves-and-joins",
        victims: &[2],
        inject: |stage| {
            for _ in 0..3 {
                // Kill the workers that keep the mount busy.
                stage.lab.wait_until(LONG, "c", "fuser -km /clustered; umount /clustered");
                stage.mount(2);
            }
        },
        ..NOTHING
    },
    Fault {
        name: "no-quorum",
        victims: &[1, 2],
        inject: |stage| {
            ["b", "c"].iter().for_each(|server| stage.lab.fault(&["power-cut", server]));
            sleep(LONG);
            stage.heal();
        },
        ..NOTHING
    },
    Fault {
        name: "all-lose-power",
        victims: &[0, 1, 2],
        inject: |stage| {
            ["a", "b", "c"].iter().for_each(|server| stage.lab.fault(&["power-cut", server]));
            stage.heal();
            stage.mount(0);
        },
        ..NOTHING
    },
    Fault { name: "disk-fails", victims: &[1], inject: |stage| stage.fail_disk(1), ..NOTHING },
    Fault {
        name: "slow-fencing",
        victims: &[1],
        inject: |stage| stage.lab.fault(&["power-cut", "b"]),
        fence_agent: Some("sleep 3"),
    },
    Fault {
        name: "failing-fencing",
        victims: &[1],
        inject: |stage| stage.lab.fault(&["power-cut", "b"]),
        fence_agent: Some("echo >> /run/asked; test $(wc -l < /run/asked) -gt 3"),
    },
];
