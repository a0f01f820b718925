//! Tests the DRBD daemon's NBD socket with third-party clients. The resource is Primary without a peer.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use fixtures::subprocess::output;
use tempfile::TempDir;

use crate::drbd_node::DrbdNode;
use crate::lockstep_node::LockstepNode;
use crate::scenario::{self, Need, Scenario, Selection};
use crate::tutorial::{DISK_BYTES, Host, ResourceConfig, USABLE_BYTES};
use crate::uml::Segment;

/// Lists the prerequisites that all NBD test scenarios share, plus the given NBD client program.
macro_rules! needs {
    ($program:literal) => {
        &[
            Need::Root,
            Need::Path("/dev/fuse"),
            Need::Personality("drbdadm"),
            Need::Personality("drbd"),
            Need::Program("losetup"),
            Need::Program("unshare"),
            Need::Program("ip"),
            Need::Program($program),
        ]
    };
}

const SCENARIOS: &[Scenario<NbdExport>] = &[
    Scenario { name: "nbdinfo", quick: true, needs: needs!("nbdinfo"), run: nbdinfo },
    Scenario { name: "nbdcopy-in-and-out", quick: true, needs: needs!("nbdcopy"), run: nbdcopy_in_and_out },
    Scenario { name: "qemu-img-convert", quick: true, needs: needs!("qemu-img"), run: qemu_img_convert },
    Scenario { name: "fio-verify", quick: true, needs: needs!("fio"), run: fio_verify },
    Scenario { name: "same-as-the-device", quick: true, needs: needs!("nbdcopy"), run: same_as_the_device },
];

/// The setup that the NBD tests share: a DRBD node that exports a Primary resource on an NBD socket, and a
/// temporary directory for files.
struct NbdExport {
    node: LockstepNode,
    socket: String,
    directory: TempDir,
    _segment: Segment,
}

/// Runs the selected tests of the DRBD daemon's NBD socket, and returns true if none failed.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    if selection.list || !rustix::process::geteuid().is_root() {
        return scenario::run(SCENARIOS, selection, || anyhow::bail!("not root"));
    }
    let segment = Segment::enter()?;
    scenario::run(SCENARIOS, selection, || NbdExport::start(segment))
}

impl NbdExport {
    fn start(segment: Segment) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let disk = directory.path().join("disk.img");
        File::create(&disk)?.set_len(DISK_BYTES)?;
        let mut node = LockstepNode::start(&segment, Host::Second, directory.path(), &disk)?;
        node.configure(&ResourceConfig::TUTORIAL)?;
        node.run("drbdadm create-md --force r0 && drbdadm up r0 && drbdadm primary --force r0")?;
        let socket = node.nbd_socket()?;
        Ok(Self { node, socket, directory, _segment: segment })
    }

    fn uri(&self) -> String {
        format!("nbd+unix:///drbd0?socket={}", self.socket)
    }

    /// Creates a file that is as large as the NBD export under test, with non-repeating pseudo-random
    /// content.
    fn random_file(&self, name: &str) -> anyhow::Result<PathBuf> {
        let path = self.directory.path().join(name);
        let mut file = File::create(&path)?;
        let mut random = fastrand::Rng::with_seed(1);
        let mut block = [0; 4096];
        for _ in 0..USABLE_BYTES / 4096 {
            random.fill(&mut block);
            file.write_all(&block)?;
        }
        Ok(path)
    }

    fn fetch(&self, name: &str) -> anyhow::Result<Vec<u8>> {
        let path = self.directory.path().join(name);
        let _ = fs::remove_file(&path);
        output(Command::new("nbdcopy").arg(self.uri()).arg(&path))?;
        fs::read(&path).context("what nbdcopy wrote")
    }
}

fn nbdinfo(export: &mut NbdExport) -> anyhow::Result<()> {
    let text = output(Command::new("nbdinfo").arg(export.uri()))?;
    let wanted = [
        format!("export-size: {USABLE_BYTES}"),
        "newstyle-fixed".to_owned(),
        "using structured packets".to_owned(),
        "is_read_only: false".to_owned(),
        "can_flush: true".to_owned(),
        "can_fua: true".to_owned(),
        "can_trim: true".to_owned(),
        "can_zero: true".to_owned(),
    ];
    for word in &wanted {
        ensure!(text.contains(word), "`{word}` is not in nbdinfo's\n{text}");
    }
    Ok(())
}

fn nbdcopy_in_and_out(export: &mut NbdExport) -> anyhow::Result<()> {
    let source = export.random_file("source")?;
    output(Command::new("nbdcopy").arg("--flush").arg(&source).arg(export.uri()))?;
    ensure!(fs::read(&source)? == export.fetch("back")?, "what came back differs from what went in");
    Ok(())
}

fn qemu_img_convert(export: &mut NbdExport) -> anyhow::Result<()> {
    let source = export.random_file("source")?;
    let target = format!("nbd+unix:///drbd0?socket={}", export.socket);
    output(
        Command::new("qemu-img").args(["convert", "-n", "-f", "raw", "-O", "raw"]).arg(&source).arg(&target),
    )?;
    output(Command::new("qemu-img").args(["compare", "-f", "raw", "-F", "raw"]).arg(&source).arg(&target))?;
    Ok(())
}

/// Random writes with flushes, each block verified by its checksum and offset.
fn fio_verify(export: &mut NbdExport) -> anyhow::Result<()> {
    output(
        Command::new("fio")
            .args(["--name=verify", "--ioengine=nbd", "--rw=randwrite", "--bsrange=512-64k", "--iodepth=16"])
            .args(["--size=32m", "--verify=crc32c", "--do_verify=1", "--verify_state_save=0", "--fsync=64"])
            .arg(format!("--uri={}", export.uri())),
    )?;
    Ok(())
}

/// Data written through the socket must be readable from /dev/drbd0, and the reverse.
fn same_as_the_device(export: &mut NbdExport) -> anyhow::Result<()> {
    let source = export.random_file("source")?;
    output(Command::new("nbdcopy").arg("--flush").arg(&source).arg(export.uri()))?;
    let device = export.directory.path().join("device");
    export.node.run(&format!("dd if=/dev/drbd0 of={} bs=1M iflag=direct 2>&1", device.display()))?;
    ensure!(fs::read(&source)? == fs::read(&device)?, "/dev/drbd0 differs from what went in over NBD");
    export.node.run("dd if=/dev/zero of=/dev/drbd0 bs=64k seek=5 count=1 oflag=direct 2>&1")?;
    let mut expected = fs::read(&source)?;
    expected[5 << 16..6 << 16].fill(0);
    ensure!(export.fetch("back")? == expected, "what NBD reads differs from what was written to /dev/drbd0");
    Ok(())
}
