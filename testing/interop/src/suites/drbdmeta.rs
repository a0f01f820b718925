//! Tests that drbdmeta and Lockstep write the same metadata and can read each other's.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail, ensure};
use fixtures::subprocess::output;
use tempfile::TempDir;

use crate::lockstep;
use crate::loop_device::LoopDevice;
use crate::scenario::{self, Need, Scenario, Selection};

/// The disk sizes to test: small ones, whole MiB and GiB, one that does not fill a bitmap word, and some just
/// off a 4 KiB boundary.
const DISK_BYTES: &[u64] = &[
    1 << 20,
    16 << 20,
    64 << 20,
    1 << 30,
    100_000 * 512,
    (64 << 20) + 512,
    (64 << 20) + 4096,
    (1 << 30) - 512,
    33 << 30,
];

const NEEDS: &[Need] = &[Need::Root, Need::Program("drbdmeta"), Need::Personality("drbdadm")];

const SCENARIOS: &[Scenario<TempDir>] = &[
    Scenario { name: "same-bytes", quick: true, needs: NEEDS, run: same_bytes },
    Scenario { name: "drbdmeta-reads-ours", quick: true, needs: NEEDS, run: drbdmeta_reads_ours },
    Scenario { name: "we-read-drbdmetas", quick: true, needs: NEEDS, run: we_read_drbdmetas },
];

pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    scenario::run(SCENARIOS, selection, || Ok(tempfile::tempdir()?))
}

/// A sparse file on a loop device, because drbdmeta expects a block device.
struct Disk {
    device: LoopDevice,
    file: PathBuf,
}

impl Disk {
    fn new(directory: &Path, name: &str, bytes: u64) -> anyhow::Result<Self> {
        let file = directory.join(name);
        File::create(&file)?.set_len(bytes)?;
        Ok(Self { device: LoopDevice::bind(&file)?, file })
    }

    fn drbdmeta(&self, args: &[&str]) -> anyhow::Result<String> {
        let disk = ["--force", "0", "v08", self.device.path(), "internal"];
        output(Command::new("drbdmeta").args(disk).args(args))
    }

    /// Runs Lockstep's drbdadm with a configuration that uses this disk.
    fn drbdadm(&self, verb: &str) -> anyhow::Result<String> {
        let host = rustix::system::uname().nodename().to_str()?.to_owned();
        let conf = self.file.with_extension("conf");
        let on = |host: &str, address: &str| {
            format!(
                "  on {host} {{ device /dev/drbd0; disk {}; address {address}:7788; meta-disk internal; }}\n",
                self.device.path()
            )
        };
        let text = format!(
            "resource r0 {{\n  protocol C;\n{}{}}}\n",
            on(&host, "127.0.0.1"),
            on("peer", "127.0.0.2")
        );
        fs::write(&conf, text)?;
        output(lockstep::personality("drbdadm").arg("-c").arg(conf).args(["--force", verb, "r0"]))
    }

    /// Returns the disk's content from `offset` to the end.
    fn tail(&self, offset: u64) -> anyhow::Result<Vec<u8>> {
        use std::os::unix::fs::FileExt;
        let file = File::open(&self.file)?;
        let length = file.metadata()?.len().checked_sub(offset).context("an offset on the disk")?;
        let mut bytes = vec![0; usize::try_from(length)?];
        file.read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }
}

/// Parses the number from the line `# NAME number` of a metadata dump.
fn comment(dump: &str, name: &str) -> anyhow::Result<u64> {
    let value = dump.lines().find_map(|line| line.strip_prefix("# ")?.strip_prefix(name)?.strip_prefix(' '));
    value.with_context(|| format!("no `# {name}` in the dump"))?.trim().parse().context("a number")
}

/// Removes the lines of a dump that vary between runs: the date, the program's path and the device name.
fn comparable(dump: &str) -> String {
    dump.lines()
        .filter(|line| !line.starts_with('#') || line.contains('_'))
        .map(|line| format!("{line}\n"))
        .collect()
}

/// Checks that Lockstep and drbdmeta create identical metadata, apart from the random device UUID.
fn same_bytes(directory: &mut TempDir) -> anyhow::Result<()> {
    for &bytes in DISK_BYTES {
        let theirs = Disk::new(directory.path(), "theirs", bytes)?;
        let ours = Disk::new(directory.path(), "ours", bytes)?;
        theirs.drbdmeta(&["create-md"])?;
        ours.drbdadm("create-md")?;
        let dump = theirs.drbdmeta(&["dump-md"])?;
        let from = comment(&dump, "bm_offset")?;
        let super_block = usize::try_from(comment(&dump, "md_offset")? - from)?;
        let mut theirs = theirs.tail(from)?;
        let mut ours = ours.tail(from)?;
        for side in [&mut theirs, &mut ours] {
            side[super_block + 40..super_block + 48].fill(0);
        }
        if let Some(at) = (0..theirs.len()).find(|&at| theirs[at] != ours[at]) {
            bail!(
                "disk of {bytes} bytes: byte {at} of {} from the bitmap on (superblock at {super_block}): drbdmeta \
                 {:#04x}, ours {:#04x}",
                theirs.len(),
                theirs[at],
                ours[at]
            );
        }
    }
    Ok(())
}

fn drbdmeta_reads_ours(directory: &mut TempDir) -> anyhow::Result<()> {
    for &bytes in DISK_BYTES {
        let disk = Disk::new(directory.path(), "ours", bytes)?;
        disk.drbdadm("create-md")?;
        let theirs = disk.drbdmeta(&["dump-md"]).with_context(|| format!("disk of {bytes} bytes"))?;
        let ours = disk.drbdadm("dump-md")?;
        ensure!(
            comparable(&theirs) == comparable(&ours),
            "disk of {bytes} bytes: drbdmeta's dump\n{theirs}\nand ours\n{ours}"
        );
    }
    Ok(())
}

fn we_read_drbdmetas(directory: &mut TempDir) -> anyhow::Result<()> {
    for &bytes in DISK_BYTES {
        let disk = Disk::new(directory.path(), "theirs", bytes)?;
        disk.drbdmeta(&["create-md"])?;
        let theirs = disk.drbdmeta(&["dump-md"])?;
        let ours = disk.drbdadm("dump-md").with_context(|| format!("disk of {bytes} bytes"))?;
        ensure!(
            comparable(&theirs) == comparable(&ours),
            "disk of {bytes} bytes: drbdmeta's dump\n{theirs}\nand ours\n{ours}"
        );
    }
    Ok(())
}
