//! The test fixture: one disk image, and a kernel and a Lockstep environment that run the same shell scripts
//! on it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use fixtures::container::Container;
use fixtures::subprocess::{Finished, output};
use tempfile::TempDir;
use tree::manifest::Manifest;

use crate::drbd_node::DrbdNode;
use crate::gfs2_fsck::{self, UNLINKED, UNWRITTEN};
use crate::tutorial::Host;
use crate::uml::{MAILBOX, Node, Segment};

/// The timeout of one script, longer than any should take.
const SCRIPT_TIME_MAX: Duration = Duration::from_secs(300);

/// Shell code that is prepended to every GFS2 test script. It defines `$disk` and the functions `tree`,
/// `attach`, `detach` and `released`. `$internal` is `-i` in User Mode Linux, which keeps mount(8) from
/// running helpers.
const PROLOGUE: &str = r#"disk=$shelf/disk.img
mkdir -p $top
tree() { $interop tree "$@"; }
attach() { mount $internal -t gfs2 -o loop,${1:-rw} $disk $top; }
detach() { umount $top && released; }
released() { while losetup --noheadings --associated $disk | grep -q .; do sleep 0.02; done; }
"#;

/// A script that prints size and usage as statfs(2), `df` and `df -i` report them.
pub const STATFS_SCRIPT: &str = "stat -f -c '%b %f %a %c %d %s %S %l' $top
df -B1 --output=size,used,avail,pcent,itotal,iused,iavail,ipcent $top | tail -n 1";

/// Sets up Lockstep's container, installing the program `$1` as the mount helper in the one directory where
/// mount(8) looks.
const SETUP: &str = r#"mount -t tmpfs -o mode=755 run /run
mkdir -p /run/sbin /run/lock
for type in gfs2 fuse.gfs2 fuseblk.gfs2; do ln -s "$1" /run/sbin/mount.$type; done
mount -t overlay -o lowerdir=/run/sbin:/usr/sbin sbin /usr/sbin
ip link set lo up
# Hide the shell's reports about the processes that are killed at the end.
exec 2>/dev/null"#;

/// One of the two GFS2 implementations under comparison.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Implementation {
    /// The kernel's GFS2, running in User Mode Linux.
    Kernel,
    /// Lockstep's GFS2, running in a container.
    Ours,
}

impl Implementation {
    pub const ALL: [Self; 2] = [Self::Kernel, Self::Ours];

    /// The implementation's name in failure messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kernel => "the kernel",
            Self::Ours => "ours",
        }
    }
}

/// Lockstep's container. Dropping it kills the daemons before unmounting: if a daemon is the last process of
/// its namespace, the kernel waits forever for its reply, which also hangs every sync(2) on the machine.
struct OurSide(Container);

impl Drop for OurSide {
    fn drop(&mut self) {
        let script = "kill -KILL -1; umount --lazy /run/top";
        let _ = self.0.finish(script, SCRIPT_TIME_MAX, &[]);
    }
}

/// The test fixture that all `gfs2` scenarios share: a disk image, and one environment each for the kernel's
/// GFS2 and for Lockstep. Each environment boots on first use and is then reused.
pub struct Stage {
    kernel: Option<Node>,
    ours: Option<OurSide>,
    segment: Segment,
    directory: TempDir,
}

impl Stage {
    /// Creates the temporary directory that the kernel's and Lockstep's test environments share. Neither
    /// environment is booted yet.
    pub fn new(segment: Segment) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        // User Mode Linux needs a disk to boot. The disks under test are attached later as loop devices.
        File::create(directory.path().join("none.img"))?.set_len(1 << 20)?;
        Ok(Self { kernel: None, ours: None, segment, directory })
    }

    /// The network segment to which kernel nodes are attached.
    pub fn segment(&self) -> &Segment {
        &self.segment
    }

    /// The directory that test scripts see as `$shelf`, in both the kernel's and Lockstep's environment.
    pub fn shelf(&self) -> &Path {
        self.directory.path()
    }

    /// The path of the disk image under test.
    pub fn disk(&self) -> PathBuf {
        self.shelf().join("disk.img")
    }

    /// Creates a new disk image of `mib` MiB and formats it with the mkfs.gfs2 of gfs2-utils.
    pub fn make(&self, mib: u64, options: &str) -> anyhow::Result<()> {
        let disk = self.disk();
        let _ = fs::remove_file(&disk);
        File::create(&disk)?.set_len(mib << 20)?;
        let lock = if options.contains("-p") { "" } else { "-p lock_nolock" };
        let mut mkfs = Command::new("mkfs.gfs2");
        mkfs.args(["-O", "-q"]).args(lock.split_whitespace()).args(options.split_whitespace()).arg(&disk);
        output(&mut mkfs)?;
        Ok(())
    }

    /// Runs a shell script in the test environment of `implementation`, and returns its status and output
    /// whether or not it succeeds.
    pub fn finish(&mut self, implementation: Implementation, script: &str) -> anyhow::Result<Finished> {
        let interop = std::env::current_exe()?;
        let (shelf, top, internal) = match implementation {
            Implementation::Kernel => (MAILBOX.to_owned(), "/run/top".to_owned(), "-i"),
            Implementation::Ours => (self.shelf().display().to_string(), "/run/top".to_owned(), ""),
        };
        let script = format!(
            "shelf={shelf} top={top} internal={internal} interop={} lockstep={}\n{PROLOGUE}{script}",
            interop.display(),
            fixtures::program().display()
        );
        match implementation {
            Implementation::Kernel => self.kernel()?.finish(&script, SCRIPT_TIME_MAX),
            Implementation::Ours => self.ours()?.finish(&script, SCRIPT_TIME_MAX, &[]),
        }
    }

    /// Runs a shell script in the test environment of `implementation` and returns its standard output. A
    /// nonzero status is an error that includes all output.
    pub fn run(&mut self, implementation: Implementation, script: &str) -> anyhow::Result<String> {
        let finished = self.finish(implementation, script)?;
        ensure!(
            finished.status == Some(0),
            "{}: status {:?} of: {script}\n{}{}",
            implementation.name(),
            finished.status,
            finished.stdout,
            finished.stderr
        );
        Ok(finished.stdout)
    }

    /// Mounts the test disk with `implementation` and `options`, runs a shell script, and unmounts.
    pub fn mounted(
        &mut self,
        implementation: Implementation,
        options: &str,
        script: &str,
    ) -> anyhow::Result<String> {
        let output = self.run(implementation, &format!("set -e\nattach {options}\n{script}\ndetach"));
        if output.is_err() {
            // Unmount, so that the next scenario starts clean.
            let _ = self.finish(implementation, "umount $top");
        }
        output
    }

    /// Mounts the test disk read-only with `implementation`, and returns the manifest (listing of all paths
    /// and their attributes) of its tree.
    pub fn manifest(&mut self, implementation: Implementation) -> anyhow::Result<Manifest> {
        self.mounted(implementation, "ro,acl,lockproto=lock_nolock", "tree manifest $top >$shelf/manifest")?;
        Manifest::parse(&fs::read_to_string(self.shelf().join("manifest"))?)
    }

    fn kernel(&mut self) -> anyhow::Result<&mut Node> {
        if self.kernel.is_none() {
            let disk = self.shelf().join("none.img");
            self.kernel = Some(Node::boot(&self.segment, Host::First, self.directory.path(), &disk)?);
        }
        let kernel = self.kernel.as_mut().context("it was just booted")?;
        Ok(kernel)
    }

    fn ours(&mut self) -> anyhow::Result<&Container> {
        if self.ours.is_none() {
            let container = Container::start(SETUP, &[&fixtures::program().display().to_string()])?;
            self.ours = Some(OurSide(container));
        }
        self.ours.as_ref().map(|ours| &ours.0).context("it was just started")
    }

    /// Simulates a power cut by killing the test environment of `implementation`, so that anything it has not
    /// flushed may be lost.
    pub fn cut_power(&mut self, implementation: Implementation) -> anyhow::Result<()> {
        match implementation {
            Implementation::Kernel => drop(self.kernel.take()),
            Implementation::Ours => {
                drop(self.ours.take());
                self.run(implementation, "released")?;
            }
        }
        Ok(())
    }

    /// Checks that `fsck.gfs2 -n` finds no errors on the disk.
    pub fn check(&self) -> anyhow::Result<()> {
        self.check_allowing(&[])
    }

    /// Runs `fsck.gfs2 -n`, but tolerates unlinked inodes that still have blocks, which a later mount frees.
    pub fn check_allowing_unlinked(&self) -> anyhow::Result<()> {
        self.check_allowing(UNLINKED)
    }

    /// Runs `fsck.gfs2 -n`, tolerating only the leftovers that a power cut of `user` is known to cause.
    pub fn check_after_cut(&self, user: Implementation) -> anyhow::Result<()> {
        match user {
            Implementation::Kernel => self.check_allowing(&[UNLINKED, UNWRITTEN].concat()),
            Implementation::Ours => self.check_allowing_unlinked(),
        }
    }

    fn check_allowing(&self, allowed: &[&str]) -> anyhow::Result<()> {
        gfs2_fsck::check(&self.disk(), allowed)
    }
}
