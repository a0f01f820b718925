//! One node from boot to power-off: a User Mode Linux machine with the kernel's GFS2, or a container with
//! Lockstep's. Both run Corosync, and the same scripts. A machine can also switch to Lockstep while it runs.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use fixtures::container::Container;
use fixtures::subprocess::Finished;
use parking_lot::Mutex;

use super::configuration::{self, CLUSTER, FILE_SYSTEM};
use super::transcript::Transcript;
use crate::loop_device::LoopDevice;
use crate::uml::{Emulator, MAILBOX, Machine, Segment};

/// The time limit for a script, and for anything else that a scenario waits for.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// Where every node mounts the file system. Scripts know it as `$top`.
pub const TOP: &str = "/run/data";

/// Prepares a container. `$1` is the host name, `$2` the `lockstep` executable, and `$3` the node's directory.
const CONTAINER_SETUP: &str = r#"hostname "$1"
mount -t tmpfs -o mode=755 run /run
mount -t tmpfs shm /dev/shm
mkdir -p /run/bin /run/sbin /run/lock /run/etc/upper /run/etc/work
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work etc /etc
mount --bind "$3/log" /var/log
for name in lockstep mkfs.gfs2 gfs2_grow gfs2_jadd; do ln -s "$2" /run/bin/$name; done
for type in gfs2 fuse.gfs2 fuseblk.gfs2; do ln -s "$2" /run/sbin/mount.$type; done
mount -t overlay -o lowerdir=/run/sbin:/usr/sbin sbin /usr/sbin
ip link set lo up
# Hide the shell's reports about killed processes.
exec 2>/dev/null"#;

/// Prepares a User Mode Linux machine, which has no udev. It also hides a mount helper that the host may have.
const KERNEL_SETUP: &str = r#"dmesg -n 8
rm -f /usr/sbin/mount.gfs2
mkdir -p /dev/shm /dev/misc
mount -t tmpfs shm /dev/shm
mount --bind $shelf/log /var/log
modprobe gfs2
mount -t configfs configfs /sys/kernel/config
while read -r minor device; do
    case $device in dlm*) mknod /dev/misc/$device c 10 $minor;; esac
done </proc/misc"#;

/// Prints what helps to explain a failure. A blocked daemon must not keep the rest from being printed.
const KERNEL_STATE: &str = r#"for what in status 'ls -n' "plocks $name" dump; do echo "== dlm_tool $what"; timeout 5 dlm_tool $what; done
for file in status lock_module/jid lock_module/block lock_module/recover_status; do
    echo "== $file"; timeout 5 cat /sys/fs/gfs2/$table/$file
done
echo w >/proc/sysrq-trigger"#;

const LOCKSTEP_STATE: &str = r#"for what in status ls "plocks $name" "lockdebug $name" dump; do
    echo "== dlm_tool $what"; timeout 5 lockstep dlm_tool $what
done
echo '== lockstep status'; timeout 5 lockstep status
# gdb would take minutes in User Mode Linux, which has the mailbox.
if [ ! -d /mailbox ] && command -v gdb; then
    for pid in $(ps -eo pid=); do
        [ /proc/$pid/exe -ef $(command -v lockstep) ] && timeout 15 gdb -batch -p $pid -ex 'thread apply all backtrace 25'
    done
fi"#;

/// Which GFS2 and lock manager a node runs.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Implementation {
    /// The kernel's modules and `dlm_controld`
    Kernel,
    /// Lockstep's mount and lock manager
    Lockstep,
}

impl fmt::Display for Implementation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Kernel { "kernel" } else { "lockstep" })
    }
}

enum Hardware {
    Machine(Machine),
    /// The loop device is the node's own, so that the node has its own cache of the disk.
    Container(Container, LoopDevice),
}

/// A booted node. Dropping it cuts its power.
pub struct Node {
    id: usize,
    hardware: Hardware,
    implementation: Mutex<Implementation>,
    /// Holds the node's logs, and is `$shelf` in its scripts.
    directory: PathBuf,
    is_on: AtomicBool,
    /// Held during a power cut, so that a second caller also waits for its end.
    cutting: Mutex<()>,
    transcript: Arc<Transcript>,
}

/// Counters of a block device.
pub struct DiskStatistics {
    pub sectors_read: u64,
    pub sectors_written: u64,
}

/// What all nodes of a cluster are booted with.
pub struct Site<'a> {
    pub segment: &'a Segment,
    /// The number of nodes in corosync.conf.
    pub nodes: usize,
    pub disk: &'a Path,
    pub transcript: &'a Arc<Transcript>,
}

impl Node {
    /// Boots and configures a node, without starting Corosync.
    pub fn boot(
        site: &Site<'_>,
        id: usize,
        implementation: Implementation,
        directory: PathBuf,
    ) -> anyhow::Result<Self> {
        fs::create_dir_all(directory.join("log"))?;
        let name = configuration::name(id);
        let address = configuration::address(id);
        let (hardware, setup) = match implementation {
            Implementation::Kernel => {
                let machine = Machine::boot(
                    Emulator::UserModeLinux,
                    site.segment,
                    &name,
                    &address,
                    &directory,
                    site.disk,
                )?;
                (Hardware::Machine(machine), KERNEL_SETUP.to_owned())
            }
            Implementation::Lockstep => {
                let paths = [&fixtures::program(), &directory].map(|path| path.display().to_string());
                let container = Container::start(CONTAINER_SETUP, &[&name, &paths[0], &paths[1]])?;
                site.segment.plug_namespace(&veth(id), container.init())?;
                // Both kinds have the same MAC address, so that neighbours need not learn a new one.
                let setup = format!(
                    "ip link set eth0 address 52:54:00:10:10:{id:02x} up; ip addr add {address}/24 dev eth0"
                );
                (Hardware::Container(container, LoopDevice::bind(site.disk)?), setup)
            }
        };
        let transcript = Arc::clone(site.transcript);
        let node = Self {
            id,
            hardware,
            implementation: Mutex::new(implementation),
            directory,
            is_on: AtomicBool::new(true),
            cutting: Mutex::default(),
            transcript,
        };
        node.transcript.note(&format!("{node} has booted; its logs are in {}", node.directory.display()));
        let script = format!("{setup}\nmkdir $top\n{}", configuration::script(site.nodes));
        let Finished { status, stderr, .. } = node.finish_unrecorded(&script, PATIENCE)?;
        ensure!(status == Some(0), "{node} cannot be configured: {stderr}");
        Ok(node)
    }

    /// The node's id in corosync.conf, counted from 1.
    pub fn id(&self) -> usize {
        self.id
    }

    pub fn implementation(&self) -> Implementation {
        *self.implementation.lock()
    }

    /// Makes a User Mode Linux machine use `implementation` from now on, as `lockstep links` would.
    pub fn switch_to(&self, implementation: Implementation) -> anyhow::Result<()> {
        ensure!(matches!(self.hardware, Hardware::Machine(_)), "{self} has no kernel of its own");
        self.run(&match implementation {
            Implementation::Kernel => "rm -f /usr/sbin/mount.gfs2".to_owned(),
            Implementation::Lockstep => format!(
                "modprobe fuse; for name in lockstep mount.gfs2; do ln -sf {} /usr/sbin/$name; done",
                fixtures::program().display()
            ),
        })?;
        self.record_switch(implementation);
        Ok(())
    }

    /// Records that the node's programs are those of `implementation` from now on.
    pub fn record_switch(&self, implementation: Implementation) {
        *self.implementation.lock() = implementation;
    }

    pub fn is_kernel(&self) -> bool {
        self.implementation() == Implementation::Kernel
    }

    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::SeqCst)
    }

    /// The host's path of the directory that scripts know as `$shelf`. It outlives the node.
    pub fn shelf(&self) -> &Path {
        &self.directory
    }

    /// The path of the shared disk on this node. Scripts know it as `$disk`.
    pub fn disk(&self) -> &str {
        match &self.hardware {
            Hardware::Machine(_) => "/dev/ubda",
            Hardware::Container(_, device) => device.path(),
        }
    }

    /// How much a container has read from the disk and written to it. Costs the node nothing.
    pub fn disk_statistics(&self) -> anyhow::Result<DiskStatistics> {
        let path = format!("/sys/block/{}/stat", self.disk().trim_start_matches("/dev/"));
        let text = fs::read_to_string(&path).with_context(|| path.clone())?;
        let field = |index: usize| {
            text.split_whitespace()
                .nth(index)
                .and_then(|field| field.parse().ok())
                .with_context(|| path.clone())
        };
        Ok(DiskStatistics { sectors_read: field(2)?, sectors_written: field(6)? })
    }

    /// The name of the node's port on the bridge.
    pub fn port(&self) -> String {
        match &self.hardware {
            Hardware::Machine(machine) => machine.port(),
            Hardware::Container(..) => veth(self.id),
        }
    }

    fn finish_unrecorded(&self, script: &str, limit: Duration) -> anyhow::Result<Finished> {
        ensure!(self.is_on(), "{self} is off");
        let shelf =
            if matches!(self.hardware, Hardware::Machine(_)) { Path::new(MAILBOX) } else { self.shelf() };
        let script = format!(
            "set -e; top={TOP} disk={} shelf={} name={FILE_SYSTEM} table={CLUSTER}:{FILE_SYSTEM} interop={}\n{script}",
            self.disk(),
            shelf.display(),
            std::env::current_exe()?.display(),
        );
        match &self.hardware {
            Hardware::Machine(machine) => machine.finish(&script, limit),
            Hardware::Container(container, _) => container.finish(&script, limit, &[]),
        }
    }

    /// Runs a script with `set -e`, and returns its status and output.
    pub fn finish(&self, script: &str) -> anyhow::Result<Finished> {
        self.transcript.note(&format!("{self}# {script}"));
        let finished = self.finish_unrecorded(script, PATIENCE).map_err(|why| {
            let state = if self.is_on() { "" } else { ", which has lost power," };
            anyhow::anyhow!("{self}{state} did not finish: {script}\n{}", last_words(&why))
        })?;
        let Finished { status, stdout, stderr } = &finished;
        self.transcript.note(&format!("{self}: status {}\n{stdout}{stderr}", status.unwrap_or(-1)));
        Ok(finished)
    }

    /// Runs a script that must succeed, and returns its trimmed standard output.
    pub fn run(&self, script: &str) -> anyhow::Result<String> {
        let Finished { status, stdout, stderr } = self.finish(script)?;
        ensure!(status == Some(0), "{self}: status {status:?} of: {script}\n{stdout}{stderr}");
        Ok(stdout.trim().to_owned())
    }

    /// Runs a command that an administrator would type, which the demo shows with its output.
    pub fn typed(&self, line: &str) -> anyhow::Result<String> {
        self.transcript.show(&format!("{}# {line}", configuration::name(self.id)));
        self.run(line).inspect(|output| self.transcript.show(output))
    }

    /// Runs a script that must succeed and print `expected`.
    pub fn expect(&self, script: &str, expected: &str) -> anyhow::Result<()> {
        let output = self.run(script)?;
        ensure!(output == expected, "{self}: `{script}` printed `{output}`, not `{expected}`");
        Ok(())
    }

    /// Runs a script that must fail with a message that contains `reason`.
    pub fn refused(&self, script: &str, reason: &str) -> anyhow::Result<()> {
        let Finished { status, stdout, stderr } = self.finish(script)?;
        ensure!(
            status != Some(0) && stderr.contains(reason),
            "{self}: expected `{reason}`, but got status {status:?} of: {script}\n{stdout}{stderr}"
        );
        Ok(())
    }

    /// Like [`Self::refused`], and the node must write nothing to the disk meanwhile.
    pub fn refused_without_writing(&self, script: &str, reason: &str) -> anyhow::Result<()> {
        let before = self.disk_statistics()?.sectors_written;
        self.refused(script, reason)?;
        self.run("blockdev --flushbufs $disk")?;
        ensure!(
            self.disk_statistics()?.sectors_written == before,
            "{self} has written to the disk in: {script}"
        );
        Ok(())
    }

    /// Cuts the power, and returns once the node can no longer write to the disk.
    pub fn cut_power(&self) -> anyhow::Result<()> {
        let _cutting = self.cutting.lock();
        if !self.is_on.swap(false, Ordering::SeqCst) {
            return Ok(());
        }
        self.transcript.note(&format!("{self} loses power"));
        match &self.hardware {
            Hardware::Machine(machine) => machine.cut_power()?,
            Hardware::Container(container, _) => {
                // The link goes down first, because a server without power closes no connections. The forced
                // unmount releases any thread that waits for a reply from the dead daemon.
                let script =
                    format!("kill -STOP -1; ip link set eth0 down; kill -KILL -1; umount -cifl {TOP}");
                container.finish(&script, PATIENCE, &[])?;
                container.kill()?;
                // A lingering socket can keep the namespace, and so the interface, alive.
                Segment::unplug(&self.port());
            }
        }
        Ok(())
    }

    /// Writes the state of the node's lock manager and processes to the file `state` among its logs.
    pub fn save_state(&self) -> anyhow::Result<()> {
        let own = if self.is_kernel() { KERNEL_STATE } else { LOCKSTEP_STATE };
        let script = format!(
            "set +e; exec >$shelf/state 2>&1\nps -eLo pid,tid,stat,wchan:28,comm,args\n\
             timeout 5 corosync-quorumtool\ntimeout 5 corosync-cpgtool\n{own}"
        );
        self.finish_unrecorded(&script, PATIENCE).map(drop).with_context(|| format!("the state of {self}"))
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", configuration::name(self.id), self.implementation())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Err(why) = self.cut_power() {
            println!("    {self}: {why:#}");
        }
    }
}

fn veth(id: usize) -> String {
    format!("o-{}", configuration::name(id))
}

/// The end of an error's root cause, without the command line that precedes it.
fn last_words(error: &anyhow::Error) -> String {
    let cause = error.root_cause().to_string();
    cause.rsplit_once("\" ").map_or(cause.as_str(), |(_, end)| end).to_owned()
}
