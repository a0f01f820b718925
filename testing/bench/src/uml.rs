//! `bench uml`: compares the kernel's DRBD with Lockstep's, alternating on the same two User Mode Linux nodes
//! and disks.

use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::Context;
use interop::drbd_node::DrbdNode;
use interop::tutorial::{Host, ResourceConfig};
use interop::uml::{Node, Segment};
use tempfile::TempDir;

use crate::Effort;
use crate::fio::{self, REGION_MIB, Target, WRITE_16};
use crate::report::{Ratio, Report, Row};

const RAW: &str = "UML: raw disk";
const KERNEL_C: &str = "UML: kernel, C";
const OURS_C: &str = "UML: ours, C";
const OURS_NBD_C: &str = "UML: ours NBD, C";
const KERNEL_A: &str = "UML: kernel, A";
const OURS_A: &str = "UML: ours, A";
const OURS_NBD_A: &str = "UML: ours NBD, A";

/// The IOPS ratios of replicated disks to the raw disk that the benchmark reports. Lockstep's targets are
/// what the kernel's DRBD reaches on an idle machine: 0.60 with protocol C, 0.79 with A.
const RATIOS: &[Ratio] = &[
    Ratio { of: KERNEL_C, to: RAW, goals: &[] },
    Ratio { of: OURS_C, to: RAW, goals: &[(WRITE_16, 0.6)] },
    Ratio { of: OURS_NBD_C, to: RAW, goals: &[(WRITE_16, 0.6)] },
    Ratio { of: KERNEL_A, to: RAW, goals: &[] },
    Ratio { of: OURS_A, to: RAW, goals: &[(WRITE_16, 0.79)] },
    Ratio { of: OURS_NBD_A, to: RAW, goals: &[(WRITE_16, 0.79)] },
];

/// The disk size: fio's region plus room for the meta-data.
const DISK_MIB: u64 = REGION_MIB as u64 + 32;

#[derive(Clone, Copy, Eq, PartialEq)]
enum Implementation {
    Kernel,
    Ours,
}

/// The benchmark's two User Mode Linux nodes, which run one DRBD implementation at a time.
struct Pair {
    nodes: [Node; 2],
    /// The network that the nodes share. Declared after `nodes`, so that it is dropped after them.
    _segment: Segment,
    _directory: TempDir,
}

/// Measures random writes on the raw disk and on both implementations, with protocols C and A.
pub fn run(effort: Effort) -> anyhow::Result<Report> {
    Ok(Report { ratios: RATIOS, rows: rows(effort)?, ..Report::new(effort.seconds) })
}

fn rows(effort: Effort) -> anyhow::Result<Vec<Row>> {
    let mut pair = Pair::boot()?;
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
        for (protocol, kernel, ours, ours_nbd) in
            [('C', KERNEL_C, OURS_C, OURS_NBD_C), ('A', KERNEL_A, OURS_A, OURS_NBD_A)]
        {
            pair.up(Implementation::Kernel, protocol)?;
            measure(&mut pair, kernel, &device)?;
            pair.down(Implementation::Kernel)?;
            pair.up(Implementation::Ours, protocol)?;
            measure(&mut pair, ours, &device)?;
            measure(&mut pair, ours_nbd, &nbd)?;
            pair.down(Implementation::Ours)?;
        }
    }
    Ok(rows)
}

impl Pair {
    /// Boots the benchmark's two User Mode Linux nodes, with DRBD disks that are fully written and in sync.
    fn boot() -> anyhow::Result<Self> {
        let segment = Segment::enter()?;
        let directory = tempfile::Builder::new().prefix("lockstep-bench").tempdir_in("/var/tmp")?;
        let node = |seat: Host| {
            let disk: PathBuf = directory.path().join(format!("{}.img", seat.name()));
            File::create(&disk)?.set_len(DISK_MIB << 20)?;
            Node::boot(&segment, seat, &directory.path().join(seat.name()), &disk)
        };
        let nodes = [node(Host::First)?, node(Host::Second)?];
        let mut pair = Self { nodes, _segment: segment, _directory: directory };
        for node in &mut pair.nodes {
            // The node cannot see all of the host's paths.
            fs::copy(interop::program_under_test(), node.shared_dir().join("lockstep"))?;
            let place = node.shared_dir_inside();
            node.run(&format!(
                "modprobe fuse; mkdir -p /run/ours\n\
                 for name in drbdadm lockstep; do ln -s {place}/lockstep /run/ours/$name; done"
            ))?;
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
            node.configure(&ResourceConfig { protocol, ..ResourceConfig::TUTORIAL })?;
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
        Ok(())
    }
}

/// Returns shell commands to run before a script, so that its `drbdadm` and /dev/drbd0 are those of
/// `implementation`: the kernel's DRBD or Lockstep's.
fn stage(implementation: Implementation) -> &'static str {
    match implementation {
        Implementation::Kernel => "[ -b /dev/drbd0 ] || mknod /dev/drbd0 b 147 0",
        Implementation::Ours => {
            "PATH=/run/ours:$PATH; [ \"$(stat -c %t /dev/drbd0)\" != 93 ] || rm /dev/drbd0"
        }
    }
}
