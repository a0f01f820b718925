//! A volume without `glusterd`: up to three bricks on loop devices, started from hand-written volfiles, and a
//! mount.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use fixtures::container_pool::Implementation;
use fixtures::subprocess::output;
use tempfile::TempDir;

use super::shell;
use crate::lockstep;

const VOLUME_ID: &str = "d17bae8d-561f-42aa-97f2-219796e5cbde";

/// The index of the arbiter brick.
const ARBITER: usize = 2;

/// The next free brick port. The range lies below the ephemeral ports, which stay in TIME_WAIT for a minute.
static NEXT_PORT: AtomicU16 = AtomicU16::new(25_000);

/// How long a process may take to start or exit on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The file system of a brick's disk.
#[derive(Clone, Copy, Debug, Default)]
pub enum Disk {
    #[default]
    Ext4,
    Xfs,
    Btrfs,
}

impl Disk {
    const fn mkfs(self) -> &'static str {
        match self {
            Self::Ext4 => "mkfs.ext4 -q -F",
            Self::Xfs => "mkfs.xfs -q -f",
            Self::Btrfs => "mkfs.btrfs -q -f",
        }
    }
}

/// The configuration of a test volume.
#[derive(Clone, Copy, Debug, Default)]
pub struct Setup {
    pub disk: Disk,
    /// The third brick is an arbiter.
    pub has_arbiter: bool,
    /// Whether one Lockstep process serves all bricks of the test volume, as with brick multiplexing.
    pub is_shared: bool,
    /// Translator options for bricks and clients: type, name and value.
    pub options: &'static [(&'static str, &'static str, &'static str)],
    /// Additional arguments for the GlusterFS client.
    pub mount: &'static [&'static str],
    /// Whether the test volume is mounted with Lockstep's client or GlusterFS's.
    pub client: Implementation,
    /// Whether the test volume's self-heal daemon is Lockstep's or GlusterFS's.
    pub healer: Implementation,
    /// Omit the client's performance translators, so that every result comes from the bricks.
    pub is_bare: bool,
}

/// A running test volume. Its disks, volfiles, logs and mount point lie in one temporary directory.
pub struct Volume {
    setup: Setup,
    directory: TempDir,
    /// The TCP port of the test volume's first brick.
    port: u16,
    bricks: Vec<Child>,
    client: Option<Child>,
}

impl Volume {
    /// Starts a GlusterFS test volume and mounts it. It has one brick for each element of `implementations`
    /// (Lockstep or GlusterFS), each on its own disk.
    pub fn start(implementations: &[Implementation]) -> anyhow::Result<Self> {
        Self::start_with(implementations, Setup::default())
    }

    /// Starts the bricks and the mount with a custom [`Setup`].
    pub fn start_with(implementations: &[Implementation], setup: Setup) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let mkfs = setup.disk.mkfs();
        for number in 0..implementations.len() {
            let disk = format!("disk{number}");
            let script = format!(
                "truncate -s 1G {disk}.img; {mkfs} {disk}.img; mkdir {disk}; mount -o loop {disk}.img {disk}"
            );
            shell(directory.path(), &script)?;
        }
        fs::create_dir(directory.path().join("mnt"))?;
        let port = NEXT_PORT.fetch_add(implementations.len() as u16, Ordering::Relaxed);
        let mut volume = Self { setup, directory, port, bricks: Vec::new(), client: None };
        for number in 0..implementations.len() {
            let brick = volume.brick(number);
            // glusterd would do this at `volume create`.
            fs::create_dir_all(brick.join(".glusterfs/indices"))?;
            let id = format!("0x{}", VOLUME_ID.replace('-', ""));
            output(
                Command::new("setfattr").args(["-n", "trusted.glusterfs.volume-id", "-v", &id]).arg(&brick),
            )?;
        }
        volume.serve(implementations)?;
        Ok(volume)
    }

    /// The directory on which the test volume is mounted.
    pub fn mount(&self) -> PathBuf {
        self.directory.path().join("mnt")
    }

    fn brick(&self, number: usize) -> PathBuf {
        self.directory.path().join(format!("disk{number}/b"))
    }

    /// Restarts the test volume's bricks and its mount with new translator options, each given as translator
    /// type, name and value.
    pub fn set(
        &mut self,
        implementations: &[Implementation],
        options: &'static [(&'static str, &'static str, &'static str)],
    ) -> anyhow::Result<()> {
        self.setup.options = options;
        self.restart(implementations)
    }

    /// The distinct sizes of the files on the arbiter, one per line.
    pub fn arbiter_bytes(&self) -> anyhow::Result<String> {
        shell(&self.brick(ARBITER), "find . -path ./.glusterfs -prune -o -type f -printf '%s\\n' | sort -u")
    }

    /// Shuts down a brick's file system, so that all further disk I/O fails.
    pub fn break_disk(&self, number: usize) -> anyhow::Result<()> {
        // EXT4_IOC_SHUTDOWN without a flush of the journal.
        let script =
            "import fcntl, os, sys; fcntl.ioctl(os.open(sys.argv[1], 0), 0x8004587d, b'\\2\\0\\0\\0')";
        output(Command::new("python3").args(["-c", script]).arg(self.brick(number))).map(drop)
    }

    /// Waits until a brick's process exits by itself.
    pub fn wait_for_exit(&mut self, number: usize) -> anyhow::Result<()> {
        let process = &mut self.bricks[number];
        wait_for("the exit of a brick", || process.try_wait().is_ok_and(|status| status.is_some()))
    }

    /// Detaches one brick of the test volume from the process that serves all bricks (brick multiplexing),
    /// and unmounts the brick's disk as soon as it is released.
    pub fn detach(&self, number: usize) -> anyhow::Result<()> {
        let brick = self.brick(number);
        output(Command::new("gf_attach").arg("-d").arg(self.socket()).arg(&brick))?;
        let disk = brick.parent().context("a brick is on a disk")?;
        wait_for("the release of the disk", || output(Command::new("umount").arg(disk)).is_ok())
    }

    fn socket(&self) -> PathBuf {
        self.directory.path().join("bricks.socket")
    }

    fn port(&self, number: usize) -> u16 {
        if self.setup.is_shared { self.port } else { self.port + number as u16 }
    }

    /// Restarts the bricks with the given implementations, and remounts.
    pub fn restart(&mut self, implementations: &[Implementation]) -> anyhow::Result<()> {
        self.stop()?;
        self.serve(implementations)
    }

    /// The last lines of the client's log.
    pub fn client_log(&self) -> String {
        let log = fs::read_to_string(self.directory.path().join("client.log")).unwrap_or_default();
        // The GlusterFS client logs its volfile as indented lines.
        let lines: Vec<&str> = log.lines().filter(|line| !line.starts_with([' ', '+'])).collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }

    /// Kills a brick's process.
    pub fn kill_brick(&mut self, number: usize) -> anyhow::Result<()> {
        self.bricks[number].kill()?;
        self.bricks[number].wait().map(drop).context("the exit of a brick")
    }

    /// Restarts one brick with the given implementation and waits until the client has reconnected.
    pub fn switch_brick(&mut self, number: usize, implementation: Implementation) -> anyhow::Result<()> {
        let before = self.connections();
        let old = self.bricks.remove(number);
        terminate(old)?;
        let new = self.serve_brick(number, implementation)?;
        self.bricks.insert(number, new);
        let mount = self.mount();
        wait_for("the client's reconnection", || {
            if self.setup.client == Implementation::Lockstep {
                return self.connections() > before;
            }
            // `pathinfo` lists the bricks that the client is connected to.
            let place = shell(&mount, "getfattr --only-values -n trusted.glusterfs.pathinfo .");
            place.is_ok_and(|place| place.matches("<POSIX(").count() == self.bricks.len())
        })
    }

    /// How many connections to bricks Lockstep's client has logged.
    fn connections(&self) -> usize {
        let log = fs::read_to_string(self.directory.path().join("client.log")).unwrap_or_default();
        log.matches(" connected to v-client-").count()
    }

    /// Waits until the client is connected to all bricks.
    pub fn wait_until_connected(&self) -> anyhow::Result<()> {
        // Lockstep's client tries all bricks before it mounts.
        if self.setup.client == Implementation::Lockstep {
            Ok(())
        } else {
            self.wait_for_bricks(&self.mount())
        }
    }

    /// Waits until a mount by the GlusterFS client is connected to all bricks.
    fn wait_for_bricks(&self, mount: &Path) -> anyhow::Result<()> {
        let connected = "clients=$(grep -l protocol/client .meta/graphs/active/*/type); test -n \"$clients\"
            for client in $clients; do
                until grep -q 'connected = 1' $(dirname $client)/private; do sleep 0.1; done
            done";
        shell(mount, connected).map(drop).with_context(|| self.client_log())
    }

    /// Mounts the test volume a second time with the GlusterFS client, calls `run` with both mount points,
    /// and removes the second mount.
    pub fn with_second_mount(
        &self,
        run: impl FnOnce(&Path, &Path) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let place = self.directory.path().join("second");
        fs::create_dir_all(&place)?;
        let client = self.mount_at(&place, Implementation::GlusterFs)?;
        self.wait_for_bricks(&place)?;
        let outcome = run(&self.mount(), &place);
        output(Command::new("umount").arg("-l").arg(&place))?;
        terminate(client)?;
        outcome
    }

    /// Runs a self-heal daemon until the replicas are equal, without any client access.
    pub fn heal_by_daemon(&self) -> anyhow::Result<()> {
        let volfile = self.directory.path().join("heal.vol");
        let replicate = self.replicate_volfile(
            self.bricks.len(),
            " option iam-self-heal-daemon yes\n option self-heal-daemon on\n option heal-timeout 5\n",
        );
        fs::write(
            &volfile,
            replicate + "volume v\n type debug/io-stats\n subvolumes v-replicate-0\nend-volume\n",
        )?;
        let mut command = match self.setup.healer {
            Implementation::GlusterFs => {
                let mut command = Command::new("glusterfs");
                command.args(["-N", "--process-name", "glustershd", "--client-pid=-6"]);
                command.args(["--xlator-option", &format!("*replicate*.node-uuid={VOLUME_ID}")]);
                command
            }
            Implementation::Lockstep => lockstep::personality("glustershd"),
        };
        command.arg("-f").arg(&volfile).arg("-l").arg(self.directory.path().join("heal.log"));
        let daemon = command.stdin(Stdio::null()).spawn().context("the self-heal daemon")?;
        let outcome = self.settle(|| Ok(()));
        terminate(daemon)?;
        outcome.with_context(|| {
            let log = fs::read_to_string(self.directory.path().join("heal.log")).unwrap_or_default();
            format!("the daemon's log ends with:\n{}", &log[log.len().saturating_sub(4000)..])
        })
    }

    /// Triggers client-side heals by reading all files of the test volume through a second mount, and repeats
    /// that until the replicas are equal.
    pub fn heal(&self) -> anyhow::Result<()> {
        let place = self.directory.path().join("look");
        fs::create_dir_all(&place)?;
        self.settle(|| {
            let client = self.mount_at(&place, Implementation::GlusterFs)?;
            let looked = shell(&place, "find . -exec stat {} + ; find . -type f -exec cat {} +");
            output(Command::new("umount").arg(&place))?;
            terminate(client)?;
            looked.map(drop)
        })
    }

    /// Waits until both data bricks of the test volume have the same contents, attributes and gfid handles.
    /// Before each comparison it calls `help`, which can trigger heals.
    fn settle(&self, help: impl Fn() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let until = Instant::now() + TIMEOUT;
        loop {
            help()?;
            match self.difference() {
                Ok(None) => return Ok(()),
                Ok(Some(difference)) if Instant::now() > until => bail!("{difference}"),
                // Files can disappear during a comparison while a heal is running.
                Err(error) if Instant::now() > until => return Err(error),
                _ => std::thread::sleep(Duration::from_millis(200)),
            }
        }
    }

    fn serve_brick(&self, number: usize, implementation: Implementation) -> anyhow::Result<Child> {
        let brick = self.brick(number);
        let port = self.port(number);
        let volfile = self.write_brick_volfile(number)?;
        let mut command = match implementation {
            Implementation::Lockstep => {
                let mut command = lockstep::personality("glusterfsd");
                command.args(["--listen", &format!("0.0.0.0:{port}")]);
                if self.setup.is_shared {
                    command.arg("-f").arg(self.write_brick_volfile(1 - number)?).arg("-S").arg(self.socket());
                }
                command
            }
            Implementation::GlusterFs => {
                let mut command = Command::new("glusterfsd");
                command.arg("-N").arg("--brick-name").arg(&brick);
                command.arg("--log-file").arg(self.directory.path().join("original.log"));
                command
            }
        };
        let log = fs::File::create(self.directory.path().join(format!("b{number}.log")))?;
        command.arg("-f").arg(&volfile).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let process = command.spawn()?;
        wait_for("a brick that listens", || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok())?;
        Ok(process)
    }

    fn write_brick_volfile(&self, number: usize) -> anyhow::Result<PathBuf> {
        let path = self.directory.path().join(format!("b{number}.vol"));
        let brick = self.brick(number).display().to_string();
        let is_arbiter = self.setup.has_arbiter && number == ARBITER;
        fs::write(&path, brick_volfile(&brick, self.port(number), is_arbiter, self.setup.options))?;
        Ok(path)
    }

    fn serve(&mut self, implementations: &[Implementation]) -> anyhow::Result<()> {
        let processes = if self.setup.is_shared { 1 } else { implementations.len() };
        for (number, implementation) in implementations.iter().enumerate().take(processes) {
            let process = self.serve_brick(number, *implementation)?;
            self.bricks.push(process);
        }
        let volfile = self.directory.path().join("client.vol");
        fs::write(&volfile, self.client_volfile(implementations.len()))?;
        self.client = Some(self.mount_at(&self.mount(), self.setup.client)?);
        Ok(())
    }

    /// Mounts the volume with a client that stays in the foreground.
    fn mount_at(&self, place: &Path, implementation: Implementation) -> anyhow::Result<Child> {
        let volfile = self.directory.path().join("client.vol");
        let log = self.directory.path().join("client.log");
        let mut command = match implementation {
            Implementation::Lockstep => {
                let mut command = lockstep::personality("mount.glusterfs");
                command.arg("--daemon").arg(&volfile).arg(place);
                command.arg("-o").arg(format!("log-file={}", log.display()));
                command.stdout(Stdio::null());
                command
            }
            Implementation::GlusterFs => {
                let mut command = Command::new("glusterfs");
                command.arg("-N").arg("-f").arg(&volfile).arg("--log-file").arg(&log);
                command.args(self.setup.mount).arg(place);
                command
            }
        };
        let client = command.stdin(Stdio::null()).spawn().context("the client")?;
        wait_for("the mount", || {
            output(Command::new("mountpoint").arg("-q").arg(place)).is_ok() && fs::read_dir(place).is_ok()
        })?;
        Ok(client)
    }

    /// The volfile text for the protocol clients and `cluster/replicate`, which also gets the lines in
    /// `extra_options`.
    fn replicate_volfile(&self, bricks: usize, extra_options: &str) -> String {
        let client = |number: usize| {
            format!(
                "volume v-client-{number}\n type protocol/client\n option transport-type tcp\n \
                 option remote-host 127.0.0.1\n option remote-port {}\n option remote-subvolume {}\n \
                 option send-gids true\nend-volume\n",
                self.port(number),
                self.brick(number).display()
            )
        };
        let clients: String = (0..bricks).map(client).collect();
        if bricks == 1 {
            return clients;
        }
        let names: Vec<String> = (0..bricks).map(|number| format!("v-client-{number}")).collect();
        let pending = names.join(",");
        let below = names.join(" ");
        let arbiter = if self.setup.has_arbiter { " option arbiter-count 1\n" } else { "" };
        clients
            + &format!(
                "volume v-replicate-0\n type cluster/replicate\n option afr-pending-xattr {pending}\n \
                 option granular-entry-heal on\n option metadata-self-heal on\n option data-self-heal on\n \
                 option entry-self-heal on\n{arbiter}{extra_options} subvolumes {below}\nend-volume\n"
            )
    }

    fn client_volfile(&self, bricks: usize) -> String {
        let mut text = self.replicate_volfile(bricks, "");
        let mut below = if bricks == 1 { "v-client-0" } else { "v-replicate-0" };
        for (name, kind) in [
            ("v-dht", "cluster/distribute"),
            ("v-shard", "features/shard"),
            ("v-utime", "features/utime"),
            ("v-write-behind", "performance/write-behind"),
            ("v-open-behind", "performance/open-behind"),
            ("v-quick-read", "performance/quick-read"),
            ("v-md-cache", "performance/md-cache"),
            ("v", "debug/io-stats"),
        ] {
            if self.setup.is_bare && kind.starts_with("performance/") {
                continue;
            }
            if kind != "features/shard" || self.setup.options.iter().any(|option| option.0 == kind) {
                text += &translator(name, kind, "", below, self.setup.options);
                below = name;
            }
        }
        text
    }

    /// Lists the names, attributes and checksums of all files in the test volume, as read through its mount.
    pub fn contents(&self) -> anyhow::Result<String> {
        shell(
            &self.mount(),
            "find . ! -type d -printf '%p %m %u %g %s %T@ ' -type f -exec md5sum {} \\; -o -printf '\\n' | sort",
        )
    }

    /// Waits until both replicas of the test volume are equal. Waiting is necessary because the client delays
    /// its AFR post-op for a second, and dirty marks remain until then.
    pub fn compare(&self) -> anyhow::Result<()> {
        self.settle(|| Ok(()))
    }

    /// Describes the first difference between the replicas. An all-zero changelog equals a missing one.
    fn difference(&self) -> anyhow::Result<Option<String>> {
        let describe = |number: usize| -> anyhow::Result<String> {
            let script = "find . -path ./.glusterfs -prune -o -type f -print0 | sort -z | xargs -0 md5sum
                find . -path ./.glusterfs -prune -o -printf '%p %m %u %g\\n' | sort
                find . -path ./.glusterfs -prune -o -print0 | sort -z | xargs -0 getfattr -h -d -m 'trusted|user' -e hex |
                    grep -vE '^trusted.afr.*=0x0+$'
                find .glusterfs/[0-9a-f][0-9a-f] ! -type d -printf '%p %l\\n' | sort";
            shell(&self.brick(number), script)
        };
        let first = describe(0)?;
        let second = describe(1)?;
        if first == second {
            return Ok(None);
        }
        let same = first.lines().zip(second.lines()).take_while(|(a, b)| a == b).count();
        let file = first.lines().take(same).filter(|line| line.starts_with("# file: ")).last();
        let differing = (first.lines().nth(same), second.lines().nth(same));
        Ok(Some(format!("the replicas differ after `{}`: {differing:?}", file.unwrap_or_default())))
    }

    fn stop(&mut self) -> anyhow::Result<()> {
        output(Command::new("umount").arg(self.mount()))?;
        self.client.take().into_iter().chain(self.bricks.drain(..)).try_for_each(terminate)
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if let Err(error) = self.stop() {
            eprintln!("{error:#}");
        }
        for number in 0..=ARBITER {
            let disk = self.directory.path().join(format!("disk{number}"));
            if disk.exists() {
                let _ = output(Command::new("umount").arg("-l").arg(disk));
            }
        }
    }
}

fn terminate(mut process: Child) -> anyhow::Result<()> {
    let id = rustix::process::Pid::from_child(&process);
    let _ = rustix::process::kill_process(id, rustix::process::Signal::TERM);
    wait_for("the exit of a process", || process.try_wait().is_ok_and(|status| status.is_some()))
}

fn wait_for(what: &str, mut holds: impl FnMut() -> bool) -> anyhow::Result<()> {
    let end = Instant::now() + TIMEOUT;
    while !holds() {
        ensure!(Instant::now() < end, "{what}: not within {} s", TIMEOUT.as_secs());
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

/// Returns the volfile block for the translator `name` of type `kind`, with `below` as its subvolumes. It has
/// the option lines in `own`, and those `options` (type, key, value) that are for this type.
fn translator(name: &str, kind: &str, own: &str, below: &str, options: &[(&str, &str, &str)]) -> String {
    let options: String = options
        .iter()
        .filter(|option| option.0 == kind)
        .map(|(_, key, value)| format!(" option {key} {value}\n"))
        .collect();
    let below = if below.is_empty() { String::new() } else { format!(" subvolumes {below}\n") };
    format!("volume {name}\n type {kind}\n{own}{options}{below}end-volume\n")
}

/// A brick volfile that both implementations accept. Some translators are included only if they have options.
fn brick_volfile(brick: &str, port: u16, is_arbiter: bool, options: &[(&str, &str, &str)]) -> String {
    let posix =
        format!(" option directory {brick}\n option volume-id {VOLUME_ID}\n option fips-mode-rchecksum on\n");
    let index = format!(
        " option index-base {brick}/.glusterfs/indices\n option xattrop-dirty-watchlist trusted.afr.dirty\n \
         option xattrop-pending-watchlist trusted.afr.v-\n"
    );
    let server = format!(
        " option transport-type tcp\n option transport.socket.listen-port {port}\n option auth.addr.{brick}.allow *\n"
    );
    let mut text = String::new();
    let mut below = "";
    for (name, kind, own, is_always_there) in [
        ("v-posix", "storage/posix", posix.as_str(), true),
        ("v-arbiter", "features/arbiter", "", is_arbiter),
        ("v-access-control", "features/access-control", "", true),
        ("v-locks", "features/locks", "", true),
        ("v-worm", "features/worm", "", false),
        ("v-read-only", "features/read-only", "", false),
        ("v-upcall", "features/upcall", "", false),
        ("v-index", "features/index", &index, true),
        (brick, "debug/io-stats", "", true),
        ("v-server", "protocol/server", &server, true),
    ] {
        if is_always_there || options.iter().any(|option| option.0 == kind) {
            text += &translator(name, kind, own, below, options);
            below = name;
        }
    }
    text
}
