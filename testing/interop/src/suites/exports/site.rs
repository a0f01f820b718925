//! The machines of one scenario, on the network of the examples: lab servers, and guests with their own kernel.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use fixtures::TestLab;
use fixtures::subprocess::{self, output};
use tempfile::TempDir;

use super::packages;
use crate::uml::{Emulator, INIT_SCRIPT, Machine, Segment};

const STEPS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/suites/exports/steps.sh");
const STEP_TIME_MAX: Duration = Duration::from_secs(600);

pub const CLIENT: &str = "client";
const MACHINES: [&str; 4] = ["alpha", "bravo", "charlie", CLIENT];
const GUEST_DISK_BYTES: u64 = 1 << 30;

/// Makes the bridge of the guests, and joins it to the only network of the lab `$0`.
const BRIDGE: &str = r#"set -e
ip link add br0 up type bridge
ip link add lab up master br0 type veth peer name guests netns "lockstep-$0"
bridge=$(ip -n "lockstep-$0" -brief link show type bridge | awk '/^br/ { print $1 }')
ip -n "lockstep-$0" link set guests master "$bridge" up"#;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Storage {
    /// On a DRBD resource with two primaries.
    Gfs2,
    /// With three replicas.
    Volume,
}

impl Storage {
    pub fn servers(self) -> &'static [&'static str] {
        match self {
            Self::Gfs2 => &MACHINES[..2],
            Self::Volume => &MACHINES[..3],
        }
    }

    /// The name of the disk in the examples.
    fn disk(self) -> &'static str {
        match self {
            Self::Gfs2 => "/dev/xvdb",
            Self::Volume => "/dev/xvdd",
        }
    }
}

/// It must be used by a thread that has a network namespace of its own.
pub struct Site {
    guests: BTreeMap<&'static str, Machine>,
    lab: TestLab,
    storage: Storage,
    directory: TempDir,
}

fn address(name: &str) -> anyhow::Result<String> {
    let index = MACHINES.iter().position(|machine| *machine == name).context("there is no such machine")?;
    Ok(format!("10.0.0.{}", index + 2))
}

impl Site {
    pub fn new(name: &str, storage: Storage) -> anyhow::Result<Self> {
        let lab = TestLab::new(name);
        lab.nova(&["network-create", "net", "10.0.0.0/24"]);
        Ok(Self { guests: BTreeMap::new(), lab, storage, directory: tempfile::tempdir()? })
    }

    pub fn lab(&self) -> &TestLab {
        &self.lab
    }

    /// Boots lab servers with systemd and a blank disk.
    pub fn boot_servers(&self, image: &str, names: &[&str]) -> anyhow::Result<()> {
        for name in names {
            let interface = format!("--nic=net-id=net,v4-fixed-ip={}", address(name)?);
            self.lab.nova(&[
                "boot",
                "--image",
                image,
                "--flavor=4",
                "--no-public",
                "--no-service-net",
                &interface,
                name,
            ]);
            self.lab.nova(&["volume-create", "--display-name", name, "2"]);
            self.lab.nova(&["volume-attach", name, name, self.storage.disk()]);
        }
        Ok(())
    }

    /// Boots guests with a blank disk. All but the client run systemd.
    pub fn boot_guests(&mut self, emulator: Emulator, names: &[&'static str]) -> anyhow::Result<()> {
        output(Command::new("sh").args(["-c", BRIDGE, self.lab.name()]))?;
        let guests = concurrently(names, |name| {
            let directory = self.directory.path().join(name);
            fs::create_dir(&directory)?;
            let disk = directory.join("disk");
            File::create(&disk)?.set_len(GUEST_DISK_BYTES)?;
            if name != CLIENT {
                fs::write(directory.join(INIT_SCRIPT), format!("exec {}", self.command("boot_guest")?))?;
            }
            Machine::boot(emulator, &Segment, name, &address(name)?, &directory, &disk)
        })?;
        self.guests.extend(names.iter().copied().zip(guests));
        Ok(())
    }

    fn command(&self, step: &str) -> anyhow::Result<String> {
        Ok(format!(
            "env PROGRAM={} PACKAGES={} DISK={} SERVERS='{}' bash {STEPS} {step}",
            std::path::absolute(fixtures::program())?.display(),
            packages::directory()?.display(),
            self.storage.disk(),
            self.storage.servers().join(" "),
        ))
    }

    /// Calls a function of steps.sh, and returns its output.
    pub fn run(&self, name: &str, step: &str) -> anyhow::Result<String> {
        let command = self.command(step)?;
        let finished = match self.guests.get(name) {
            Some(guest) => guest.finish(&command, STEP_TIME_MAX),
            None => {
                subprocess::finish(&mut self.lab.command("nova", &["ssh", name, &command]), STEP_TIME_MAX)
            }
        }?;
        ensure!(finished.status == Some(0), "{name}: {step}:\n{}{}", finished.stdout, finished.stderr);
        Ok(finished.stdout.trim_end().to_owned())
    }

    /// Calls a function of steps.sh on several machines at once.
    pub fn run_on(&self, names: &[&'static str], step: &str) -> anyhow::Result<Vec<String>> {
        concurrently(names, |name| self.run(name, step))
    }

    /// Creates the storage of an example on the servers, which have been booted. Nothing mounts it yet.
    pub fn create_storage(&self, example: &str) -> anyhow::Result<()> {
        let servers = self.storage.servers();
        self.run_on(servers, &format!("configure_storage {example}"))?;
        match self.storage {
            Storage::Gfs2 => {
                self.run_on(servers, "start_mirror").and_then(|_| self.run("alpha", "create_gfs2"))
            }
            Storage::Volume => {
                self.run_on(servers, "start_pool").and_then(|_| self.run("alpha", "create_volume"))
            }
        }
        .map(drop)
    }

    /// Creates storage that alpha and bravo mount by their fstab, with locks that hold on all nodes.
    pub fn mount_storage(&self) -> anyhow::Result<()> {
        match self.storage {
            Storage::Gfs2 => {
                self.create_storage("gfs2").and_then(|()| self.run("alpha", "load crm.conf").map(drop))
            }
            Storage::Volume => self.create_storage("smb"),
        }?;
        self.run_on(&["alpha", "bravo"], "mount_storage").map(drop)
    }

    /// Turns a server off without closing its connections.
    pub fn cut_power(&self, name: &str) -> anyhow::Result<()> {
        let Some(victim) = self.guests.get(name) else {
            self.lab.fault(&["link-down", name]);
            self.lab.fault(&["power-cut", name]);
            return Ok(());
        };
        victim.cut_power()?;
        // The guests' fence agent reports success only after it has seen this file.
        let tell = |directory: &Path| fs::write(directory.join(format!("{name}-is-off")), "");
        Ok(self.guests.values().map(Machine::shared_dir).try_for_each(tell)?)
    }
}

fn concurrently<T: Send>(
    names: &[&'static str],
    work: impl Fn(&'static str) -> anyhow::Result<T> + Sync,
) -> anyhow::Result<Vec<T>> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(names.iter().map(|name| scope.spawn(|| work(name))));
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}
