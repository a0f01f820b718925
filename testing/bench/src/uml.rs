//! `bench uml` and `bench qemu`: compare the kernel's DRBD with Lockstep's, alternating on the same two nodes and
//! disks.

use std::fs::File;
use std::path::PathBuf;

use anyhow::Context;
use interop::drbd_node::DrbdNode;
use interop::tutorial::{Host, ResourceConfig};
use interop::uml::{Emulator, Node, Segment};
use tempfile::TempDir;

use crate::Effort;
use crate::fio::{self, REGION_MIB, Target, WRITE_16};
use crate::report::{Ratio, Report, Row};

const RAW: &str = "raw disk";
const KERNEL_C: &str = "kernel, C";
const OURS_C: &str = "ours, C";
const OURS_NBD_C: &str = "ours NBD, C";
const KERNEL_A: &str = "kernel, A";
const OURS_A: &str = "ours, A";
const OURS_NBD_A: &str = "ours NBD, A";
const OURS_UBLK_C: &str = "ours ublk, C";
const OURS_UBLK_A: &str = "ours ublk, A";

const RATIOS: &[Ratio] = &[
    Ratio { of: KERNEL_C, to: RAW, goals: &[] },
    Ratio { of: OURS_C, to: KERNEL_C, goals: &[(WRITE_16, 1.0)] },
    Ratio { of: OURS_UBLK_C, to: KERNEL_C, goals: &[(WRITE_16, 1.0)] },
    Ratio { of: OURS_NBD_C, to: KERNEL_C, goals: &[] },
    Ratio { of: KERNEL_A, to: RAW, goals: &[] },
    Ratio { of: OURS_A, to: KERNEL_A, goals: &[] },
    Ratio { of: OURS_UBLK_A, to: KERNEL_A, goals: &[] },
    Ratio { of: OURS_NBD_A, to: KERNEL_A, goals: &[] },
];

/// The disk size: fio's region plus room for the meta-data.
const DISK_MIB: u64 = REGION_MIB as u64 + 32;

#[derive(Clone, Copy, Eq, PartialEq)]
enum Implementation {
    Kernel,
    /// With this value of `LOCKSTEP_DRBD_FRONTEND`.
    Ours(&'static str),
}

/// The benchmark's two nodes, which run one DRBD implementation at a time.
struct Pair {
    nodes: [Node; 2],
    /// The network that the nodes share. Declared after `nodes`, so that it is dropped after them.
    _segment: Segment,
    _directory: TempDir,
}

/// Measures random writes on the raw disk and on both implementations, with protocols C and A.
pub fn run(effort: Effort, emulator: Emulator) -> anyhow::Result<Report> {
    Ok(Report { ratios: RATIOS, rows: rows(effort, emulator)?, ..Report::new(effort.seconds) })
}

fn rows(effort: Effort, emulator: Emulator) -> anyhow::Result<Vec<Row>> {
    let mut pair = Pair::boot(emulator)?;
    let mut rows = Vec::new();
    let device = Target::Path("/dev/drbd0".to_owned());
    let nbd = Target::Nbd { socket: "/run/lockstep/drbd/drbd0.nbd".to_owned(), export: "drbd0".to_owned() };
    for round in 0..effort.rounds {
        let mut measure = |pair: &mut Pair, contender, subject: &Target| -> anyhow::Result<()> {
            let words = fio::run_arguments(subject, WRITE_16, effort.seconds).join(" ");
            let text = pair.nodes[0].run(&format!("fio {words}"))?;
            let measured = fio::parse_report(&text, WRITE_16)?;
            eprintln!("round {} {}: {contender} {:.0} /s", round + 1, WRITE_16.name, measured.iops);
            rows.push(Row { contender, work: WRITE_16.name, round, measured });
            Ok(())
        };
        measure(&mut pair, RAW, &Target::Path("/dev/ubda".to_owned()))?;
        for (protocol, kernel, ours, ours_nbd, ours_ublk) in [
            ('C', KERNEL_C, OURS_C, OURS_NBD_C, OURS_UBLK_C),
            ('A', KERNEL_A, OURS_A, OURS_NBD_A, OURS_UBLK_A),
        ] {
            pair.up(Implementation::Kernel, protocol)?;
            measure(&mut pair, kernel, &device)?;
            pair.down(Implementation::Kernel)?;
            pair.up(Implementation::Ours("loop"), protocol)?;
            measure(&mut pair, ours, &device)?;
            measure(&mut pair, ours_nbd, &nbd)?;
            pair.down(Implementation::Ours("loop"))?;
            if emulator == Emulator::Qemu {
                pair.nodes[0].run("modprobe ublk_drv")?;
                pair.up(Implementation::Ours("ublk"), protocol)?;
                pair.nodes[0].run("ls -d /sys/block/ublkb*").context("the daemon did not use ublk")?;
                measure(&mut pair, ours_ublk, &device)?;
                pair.down(Implementation::Ours("ublk"))?;
            }
        }
    }
    Ok(rows)
}

impl Pair {
    /// Boots the benchmark's two nodes, with DRBD disks that are fully written and in sync.
    fn boot(emulator: Emulator) -> anyhow::Result<Self> {
        if emulator == Emulator::Qemu {
            interop::qemu::install()?;
        }
        let segment = Segment::enter()?;
        let directory = tempfile::Builder::new().prefix("lockstep-bench").tempdir_in("/var/tmp")?;
        let node = |seat: Host| {
            let disk: PathBuf = directory.path().join(format!("{}.img", seat.name()));
            File::create(&disk)?.set_len(DISK_MIB << 20)?;
            Node::boot_in(emulator, &segment, seat, &directory.path().join(seat.name()), &disk)
        };
        let nodes = [node(Host::First)?, node(Host::Second)?];
        let mut pair = Self { nodes, _segment: segment, _directory: directory };
        for node in &mut pair.nodes {
            node.install_lockstep()?;
            node.configure(&ResourceConfig::TUTORIAL)?;
            node.run("drbdadm create-md --force r0")?;
        }
        for node in &mut pair.nodes {
            node.run("drbdadm up r0")?;
        }
        let [first, second] = &mut pair.nodes;
        first.await_state("Connected Secondary/Secondary Inconsistent/Inconsistent")?;
        first.run("drbdadm new-current-uuid --clear-bitmap r0/0")?;
        second.await_in_sync()?;
        first.run("drbdadm primary r0")?;
        let words = fio::fill_arguments(&Target::Path("/dev/drbd0".to_owned())).join(" ");
        first.run(&format!("fio {words}")).context("filling the disks")?;
        pair.down(Implementation::Kernel)?;
        Ok(pair)
    }

    fn up(&mut self, implementation: Implementation, protocol: char) -> anyhow::Result<()> {
        for node in &mut self.nodes {
            node.configure(&ResourceConfig {
                protocol,
                net: "ping-timeout 50;",
                ..ResourceConfig::TUTORIAL
            })?;
            node.run(&format!("{}; drbdadm up r0", stage(implementation)))?;
        }
        let state = "for i in $(seq 300); do [ \"$(drbdadm dstate r0)\" = UpToDate/UpToDate ] && exit 0; sleep 0.1; done; exit 1";
        self.nodes[0].run(&format!("{}; {state}", stage(implementation)))?;
        self.nodes[0].run(&format!("{}; drbdadm primary r0", stage(implementation))).map(drop)
    }

    fn down(&mut self, implementation: Implementation) -> anyhow::Result<()> {
        for node in &mut self.nodes {
            node.run(&format!("{}; drbdadm down r0", stage(implementation)))?;
        }
        if implementation != Implementation::Kernel {
            // The Primary's next daemon may have another frontend.
            self.nodes[0]
                .run("/run/ours/lockstep drbd stop && while pgrep -f '[d]rbd daemon'; do sleep 0.1; done")?;
        }
        Ok(())
    }
}

/// Returns shell commands to run before a script, so that its `drbdadm` and /dev/drbd0 are those of
/// `implementation`: the kernel's DRBD or Lockstep's.
fn stage(implementation: Implementation) -> String {
    match implementation {
        Implementation::Kernel => "[ -b /dev/drbd0 ] || mknod /dev/drbd0 b 147 0".to_owned(),
        Implementation::Ours(frontend) => format!(
            "export PATH=/run/ours:$PATH LOCKSTEP_DRBD_FRONTEND={frontend}\n\
             [ \"$(stat -c %t /dev/drbd0)\" != 93 ] || rm /dev/drbd0"
        ),
    }
}
