//! A GlusterFS server or client in a container, and the faults that hit one machine.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use fixtures::container::Container;
use fixtures::subprocess::{Finished, output};

use super::programs::Programs;
use super::safeguards::{SSH_SCRIPT, Safeguard};
use super::{Side, Trial};
use crate::uml::Segment;

/// The limit for a script, and for repeating one until it succeeds. A survey may wait for a dead client's locks.
const SCRIPT_TIME_MAX: Duration = Duration::from_secs(300);

/// Disks are sparse. They are large because a client may be more trusting while a brick has much free space.
const DISK_BYTES: u64 = 20 << 30;

/// `$1` is the host name, `$2` the directory that outlives a power cut, `$3` the text of /etc/hosts, and `$4` the `lockstep`
/// executable if it replaces GlusterFS's programs.
const SETUP: &str = r#"hostname "$1"
mount -t tmpfs -o mode=755 run /run
mkdir -p /run/bin /run/lock /run/gluster /run/etc/upper /run/etc/work "$2/glusterd" "$2/log/glusterfs"
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work etc /etc
echo "$3" >/etc/hosts
mount --bind "$2/glusterd" /var/lib/glusterd
mount --bind "$2/log" /var/log
mount -t tmpfs -o mode=755 mnt /mnt
if [ -n "$4" ]; then
    test -x "$4"
    for name in gluster glusterd glusterfsd mount.glusterfs; do ln -s "$4" /run/bin/$name; done
fi
# GlusterFS's glusterd would spend seconds of processor time on configuring geo-replication at each start.
printf '#!/bin/sh\necho gsyncd\n' >/run/gsyncd; chmod +x /run/gsyncd
for gsyncd in /usr/lib/*/glusterfs/gsyncd /usr/libexec/glusterfs/gsyncd; do
    if [ -e $gsyncd ]; then mount --bind /run/gsyncd $gsyncd; fi
done
ip link set lo up
exec 2>/dev/null"#;

/// A machine's place on the network.
#[derive(Clone)]
pub struct Address {
    pub name: String,
    /// Each side of each scenario has a subnet of its own.
    pub subnet: u16,
    pub number: u8,
}

impl Address {
    pub fn ip(&self) -> String {
        let [high, low] = self.subnet.to_be_bytes();
        format!("10.{high}.{low}.{}", self.number)
    }

    /// It stays the same across a power cut, as the peers' ARP caches expect.
    fn mac(&self) -> String {
        let [high, low] = self.subnet.to_be_bytes();
        format!("02:00:00:{high:02x}:{low:02x}:{:02x}", self.number)
    }

    fn port(&self) -> String {
        format!("n{}-{}", self.subnet, self.number)
    }
}

/// A machine that is on or off. Dropping it kills its processes and deletes its disk; its logs stay.
pub struct Host<'a> {
    trial: &'a Trial<'a>,
    address: Address,
    hosts_file: String,
    container: Option<Container>,
}

impl<'a> Host<'a> {
    /// Creates a machine that is off.
    pub fn new(trial: &'a Trial<'a>, address: Address, hosts_file: &str) -> Self {
        Self { trial, address, hosts_file: hosts_file.to_owned(), container: None }
    }

    pub fn name(&self) -> &str {
        &self.address.name
    }

    fn directory(&self) -> PathBuf {
        self.trial.directory.join(self.name())
    }

    fn disk(&self) -> PathBuf {
        self.directory().join("disk")
    }

    pub fn boot(&mut self) -> anyhow::Result<()> {
        let program = match self.trial.side {
            Side::Original => String::new(),
            Side::Lockstep => fixtures::program().display().to_string(),
        };
        let directory = self.directory().display().to_string();
        let container = Container::start(SETUP, &[self.name(), &directory, &self.hosts_file, &program])?;
        self.trial.segment.plug_namespace(&self.address.port(), container.init())?;
        self.container = Some(container);
        let mac = self.address.mac();
        let ip = self.address.ip();
        self.run(&format!("ip link set eth0 address {mac} up; ip address add {ip}/24 dev eth0")).map(drop)
    }

    /// Boots with a disk at /srv, which is formatted the first time, and starts `glusterd`.
    pub fn boot_as_server(&mut self, safeguard: Option<Safeguard>) -> anyhow::Result<()> {
        self.boot()?;
        let disk = self.disk();
        // Without periodic commits, a power cut takes everything that was not synced, on both sides alike.
        let (mkfs, format, options) = match safeguard {
            Some(Safeguard::Snapshots) => ("mkfs.xfs", "-qK", "loop,nouuid"),
            _ => (
                "mkfs.ext4",
                "-qF -m 0 -N 65536 -J size=32 -E nodiscard,lazy_journal_init",
                "loop,noinit_itable,commit=600",
            ),
        };
        if !disk.exists() {
            File::create(&disk)?.set_len(DISK_BYTES)?;
            output(Command::new(mkfs).args(format.split(' ')).arg(&disk))?;
        }
        if safeguard == Some(Safeguard::GeoReplication) {
            self.run(&format!("shared={}/home\n{SSH_SCRIPT}", self.trial.directory.display()))?;
        }
        self.run(&format!("mount -o {options} {} /srv; glusterd -p /run/glusterd.pid", disk.display()))?;
        self.wait_for("gluster pool list")
    }

    /// Runs a script that stops at its first failing command. `$top` is the volume's mount point.
    fn finish(&self, script: &str) -> anyhow::Result<Finished> {
        let container = self.container.as_ref().with_context(|| format!("{} is off", self.name()))?;
        let shelf = Programs::shelf_of(self.trial).display().to_string();
        let environment = [("top", "/mnt/v".to_owned()), ("shelf", shelf)];
        container.finish(&format!("set -e\n{script}"), SCRIPT_TIME_MAX, &environment)
    }

    /// Runs a script and returns its standard output. A nonzero status is an error.
    pub fn run(&self, script: &str) -> anyhow::Result<String> {
        let Finished { status, stdout, stderr } = self.finish(script)?;
        ensure!(status == Some(0), "{}: status {status:?} of: {script}\n{stdout}{stderr}", self.name());
        Ok(stdout)
    }

    /// Repeats a script until it succeeds.
    pub fn wait_for(&self, script: &str) -> anyhow::Result<()> {
        let started = Instant::now();
        loop {
            match self.run(script) {
                Err(_) if started.elapsed() < SCRIPT_TIME_MAX => std::thread::sleep(Duration::from_secs(1)),
                result => return result.map(drop),
            }
        }
    }

    /// Drops all of the machine's frames silently.
    pub fn isolate(&self) -> anyhow::Result<()> {
        self.trial.segment.isolate(&self.address.port())
    }

    pub fn reconnect(&self) -> anyhow::Result<()> {
        self.trial.segment.reconnect(&self.address.port())
    }

    /// Drops the frames that this machine sends to `peer`, by addressing them to an interface that does not exist.
    pub fn lose_route_to(&self, peer: &Self) -> anyhow::Result<()> {
        let ip = peer.address.ip();
        self.run(&format!("ip neighbour replace {ip} lladdr 02:ff:ff:ff:ff:ff dev eth0 nud permanent"))
            .map(drop)
    }

    pub fn restore_route_to(&self, peer: &Self) -> anyhow::Result<()> {
        self.run(&format!("ip neighbour delete {} dev eth0", peer.address.ip())).map(drop)
    }

    /// Cuts the power silently. The disk keeps only what has left the page cache.
    pub fn cut_power(&mut self) -> anyhow::Result<()> {
        self.isolate()?;
        // The kernel writes its cache back when the container ends, so a copy from before that replaces the disk.
        let (disk, copy) = (self.disk(), self.directory().join("disk.cut"));
        if disk.exists() {
            self.run("kill -STOP -1; sleep 1")?;
            output(Command::new("cp").arg("--sparse=always").arg(&disk).arg(&copy))?;
            fs::rename(&copy, &disk)?;
        }
        self.switch_off()
    }

    fn switch_off(&mut self) -> anyhow::Result<()> {
        let Some(container) = self.container.take() else { return Ok(()) };
        // Sockets outlive their processes, and would otherwise deliver what they still hold.
        Segment::unplug(&self.address.port());
        container.kill()
    }
}

impl Drop for Host<'_> {
    fn drop(&mut self) {
        let _ = self.switch_off();
        let _ = fs::remove_file(self.disk());
    }
}
