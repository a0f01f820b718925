//! SBD against Debian's sbd: the on-disk format on loop devices, and resets in a QEMU guest with softdog.
//!
//! The package is unpacked, not installed: it would enable sbd.service for this machine and for every lab server.
//! `sbd watch` resets the machine that it runs on, so it runs only in the guest.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use fixtures::subprocess::{self, output};
use tempfile::TempDir;

use crate::loop_device::LoopDevice;
use crate::qemu;
use crate::scenario::{self, Need, Scenario, Selection};
use crate::uml::{Emulator, Machine, Segment};

const UNPACK: &str = "apt-get -q -o APT::Sandbox::User=root download sbd && dpkg-deb --extract sbd_*.deb .";
const SCRIPT: &str = include_str!("sbd/scenarios.sh");
const SCRIPT_TIME_MAX: Duration = Duration::from_secs(300);

const ON_HOST: &[Need] = &[Need::Root, Need::Program("crm_mon"), Need::Program("fence_sbd")];
const IN_GUEST: &[Need] = &[Need::All(ON_HOST), Need::Path("/dev/net/tun")];

const SCENARIOS: &[Scenario<Stage>] = &[
    Scenario {
        name: "format",
        quick: true,
        needs: ON_HOST,
        run: |stage| stage.on_host("format 512; format 4096"),
    },
    Scenario { name: "fence-sbd", quick: true, needs: ON_HOST, run: |stage| stage.on_host("agent") },
    Scenario {
        name: "guest-message-to-ours",
        quick: false,
        needs: IN_GUEST,
        run: |stage| stage.message("$OURS", "$THEIRS"),
    },
    Scenario {
        name: "guest-message-to-theirs",
        quick: false,
        needs: IN_GUEST,
        run: |stage| stage.message("$THEIRS", "$OURS"),
    },
    Scenario { name: "guest-softdog", quick: false, needs: IN_GUEST, run: Stage::softdog },
];

struct Stage {
    directory: TempDir,
    /// The network that this thread has entered for the first guest.
    segment: Option<Segment>,
}

/// Holds the unpacked package, and a link to the program under test. The guest sees it too.
fn programs() -> anyhow::Result<PathBuf> {
    Ok(std::env::current_exe()?.ancestors().nth(2).context("the build directory")?.join("sbd"))
}

fn script(call: &str) -> anyhow::Result<String> {
    Ok(format!("PROGRAMS={}\n{SCRIPT}\n{call}", programs()?.display()))
}

fn in_guest(guest: &Machine, call: &str) -> anyhow::Result<()> {
    let finished = guest.finish(&script(call)?, SCRIPT_TIME_MAX)?;
    ensure!(finished.status == Some(0), "{call}:\n{}{}", finished.stderr, finished.stdout);
    Ok(())
}

/// The guest must go down within `limit`, with `cause` on its console.
fn expect_reset(guest: &Machine, limit: Duration, cause: &str) -> anyhow::Result<()> {
    let error = format!("{:#}", guest.finish("sleep 1000", limit).err().context("the guest is running")?);
    ensure!(error.contains("the node has powered off") || error.contains("the node is off"), "{error}");
    let console = fs::read(guest.shared_dir().join("console"))?;
    ensure!(String::from_utf8_lossy(&console).contains(cause), "the console lacks `{cause}`: {error}");
    Ok(())
}

impl Stage {
    fn on_host(&self, call: &str) -> anyhow::Result<()> {
        let mut shell = Command::new("sh");
        shell.args(["-c", &script(call)?]).current_dir(self.directory.path());
        let finished = subprocess::finish(&mut shell, SCRIPT_TIME_MAX)?;
        ensure!(finished.status == Some(0), "{call}:\n{}{}", finished.stderr, finished.stdout);
        Ok(())
    }

    fn disk(&self) -> PathBuf {
        self.directory.path().join("disk")
    }

    fn boot(&mut self) -> anyhow::Result<Machine> {
        let disk = self.disk();
        File::create(&disk)?.set_len(1 << 20)?;
        let segment = match &mut self.segment {
            Some(segment) => segment,
            empty => empty.insert(qemu::install().and_then(|()| Segment::enter())?),
        };
        let shared_dir = tempfile::tempdir_in(&self.directory)?.keep();
        let guest = Machine::boot(Emulator::Qemu, segment, "guest", "192.168.0.1", &shared_dir, &disk)?;
        in_guest(&guest, "prepare")?;
        Ok(guest)
    }

    /// The guest must be down when the sender reports that its message was delivered.
    fn message(&mut self, recipient: &str, sender: &str) -> anyhow::Result<()> {
        let guest = self.boot()?;
        let disk = LoopDevice::bind(&self.disk())?;
        let sbd = format!("{sender} -d {}", disk.path());
        self.on_host(&format!("{sbd} -1 15 -4 30 create"))?;
        in_guest(&guest, &format!("watch_disk {recipient}"))?;
        self.on_host(&format!("{sbd} ping guest; {sbd} list | grep guest.clear"))?;
        in_guest(&guest, "is_armed active")?;
        self.on_host(&format!("{sbd} message guest reset"))?;
        expect_reset(&guest, Duration::from_secs(1), "sysrq: Resetting")
    }

    fn softdog(&mut self) -> anyhow::Result<()> {
        let guest = self.boot()?;
        in_guest(&guest, "diskless")?;
        expect_reset(&guest, Duration::from_secs(60), "softdog: Initiating system reboot")
    }
}

fn unpack(programs: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(programs)?;
    if !programs.join("usr/sbin/sbd").exists() {
        output(Command::new("sh").args(["-c", UNPACK]).current_dir(programs))?;
    }
    for name in ["sbd", "lockstep"] {
        let _ = fs::remove_file(programs.join(name));
        symlink(fixtures::program(), programs.join(name))?;
    }
    Ok(())
}

pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    scenario::run(SCENARIOS, selection, || {
        unpack(&programs()?)?;
        Ok(Stage { directory: tempfile::tempdir()?, segment: None })
    })
}
