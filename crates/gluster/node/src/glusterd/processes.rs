//! Starts and stops this server's brick processes. They outlive `glusterd`, which
//! tracks them only through pid files at the paths that GlusterFS 10.3 uses.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use gluster_api::{Brick, Implementation, Volume};
use rustix::process::Signal;
use threads::Instant;

use super::brick_ops;
use super::host::{Host, Launch};
use super::multiplexing::{self, Attached};
use super::settings::{Settings, brick_volfile_id};

/// How long a brick may take to leave a shared process.
const DETACH_TIMEOUT: Duration = Duration::from_secs(15);

/// The interval at which a leaving brick is checked.
const POLL: Duration = Duration::from_millis(20);

/// The path of GlusterFS's `glusterfsd` on Debian and Red Hat.
const UPSTREAM_GLUSTERFSD: &str = "/usr/sbin/glusterfsd";

/// How many random ports are tried before a brick's start fails.
const PORTS_TRIED: usize = 16;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BrickProcess {
    pub pid: u32,
    /// The TCP port on which the brick listens.
    pub port: u16,
    pub implementation: Implementation,
    /// The process can serve other bricks too (`cluster.brick-multiplex`).
    pub is_shared: bool,
}

/// Manages this server's brick processes. All its state is in pid files.
#[derive(Clone)]
pub struct Processes {
    settings: Settings,
    host: Arc<dyn Host>,
    /// This executable, which also runs as `glusterfsd` and the other daemons.
    program: PathBuf,
}

/// Extracts a brick's port from its command line: `--listen` for Lockstep, `--brick-port` for GlusterFS.
pub fn port(arguments: &[String]) -> Option<u16> {
    let at = arguments.iter().position(|word| word == "--listen" || word == "--brick-port")?;
    arguments.get(at + 1)?.rsplit(':').next()?.parse().ok()
}

impl Processes {
    pub fn new(settings: Settings, host: Arc<dyn Host>) -> io::Result<Self> {
        Ok(Self { settings, host, program: std::env::current_exe()? })
    }

    /// Manages the processes whose files are where `settings` has them.
    pub fn with_settings(&self, settings: Settings) -> Self {
        Self { settings, host: Arc::clone(&self.host), program: self.program.clone() }
    }

    /// Finds a brick's running process, whether Lockstep's or GlusterFS's.
    pub fn brick(&self, volume: &str, brick: &Brick) -> Option<BrickProcess> {
        let (pid, arguments) = self.find_brick(volume, brick)?;
        let has = |word: &str| arguments.iter().any(|argument| argument == word);
        let implementation =
            if has("--listen") { Implementation::Lockstep } else { Implementation::GlusterFs };
        Some(BrickProcess {
            pid,
            port: port(&arguments)?,
            implementation,
            is_shared: has(multiplexing::FLAG),
        })
    }

    fn find_brick(&self, volume: &str, brick: &Brick) -> Option<(u32, Vec<String>)> {
        let pid_file = self.settings.brick_pid(volume, brick);
        match self.host.find_process(&pid_file, multiplexing::FLAG) {
            Some(shared) if shared.1.iter().any(|word| word == "--listen") => {
                multiplexing::is_locked(&pid_file).then_some(shared)
            }
            Some(shared) => multiplexing::has_open(shared.0, &brick.path).then_some(shared),
            None => self.host.find_process(&pid_file, &brick_volfile_id(volume, brick)),
        }
    }

    /// The socket at which a brick takes management requests. All bricks of a shared process have the same.
    pub fn brick_socket(&self, volume: &str, brick: &Brick) -> PathBuf {
        let arguments = self.find_brick(volume, brick).unwrap_or_default().1;
        let named = arguments.iter().skip_while(|word| *word != "-S").nth(1);
        named.map_or_else(|| self.settings.brick_socket(volume, brick), PathBuf::from)
    }

    /// Starts a brick whose volfile exists, and waits until it listens on `port` or on a free port. With
    /// `is_shared`, Lockstep's process accepts more bricks later.
    ///
    /// # Errors
    /// If the process exits or does not listen in time. Its log has the details.
    pub fn start_brick(
        &self,
        volume: &str,
        brick: &Brick,
        implementation: Implementation,
        port: Option<u16>,
        is_shared: bool,
    ) -> io::Result<BrickProcess> {
        for _ in 0..PORTS_TRIED {
            let chosen = port.map_or_else(|| self.free_port(), Ok)?;
            match self.start_brick_at(volume, brick, implementation, chosen, is_shared) {
                // Brick ports are also ephemeral ports, so an outgoing connection can take one before the brick does.
                Err(_)
                    if port.is_none() && self.host.check_free(self.settings.listen_at(chosen)).is_err() => {}
                started => return started,
            }
        }
        Err(io::ErrorKind::AddrInUse.into())
    }

    fn start_brick_at(
        &self,
        volume: &str,
        brick: &Brick,
        implementation: Implementation,
        port: u16,
        is_shared: bool,
    ) -> io::Result<BrickProcess> {
        let log_path = self.settings.brick_log(brick);
        let pid_file = self.settings.brick_pid(volume, brick);
        for path in [&log_path, &pid_file] {
            fs::create_dir_all(path.parent().unwrap_or(Path::new("/")))?;
        }
        let address = self.settings.listen_at(port);
        let log = File::options().create(true).append(true).mode(0o600).open(&log_path)?;
        let mut command = match implementation {
            Implementation::Lockstep => self.lockstep_brick_command(volume, brick, address),
            Implementation::GlusterFs => self.glusterfs_brick_command(volume, brick, port)?,
        };
        command.arg("-l").arg(&log_path).arg("-S");
        if is_shared {
            command.arg(self.settings.run.join(format!("bricks-{port}.socket")));
            command.args([multiplexing::FLAG, "-p"]).arg(&pid_file);
        } else {
            command.arg(self.own_socket(volume, brick));
        }
        command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let is_ready = || self.is_listening(address) && (!is_shared || multiplexing::is_locked(&pid_file));
        let launch =
            Launch { command, what: format!("brick {brick}"), record: &|_| Ok(()), is_ready: &is_ready };
        let pid = self.host.start(launch).map_err(|error| {
            io::Error::new(error.kind(), format!("glusterfsd {error}: see {}", log_path.display()))
        })?;
        if !is_shared {
            fs::write(&pid_file, format!("{pid}\n"))?;
        }
        Ok(BrickProcess { pid, port, implementation, is_shared })
    }

    /// The socket for a new process of a brick. If a shared process was started for that brick, it still needs
    /// the usual one.
    fn own_socket(&self, volume: &str, brick: &Brick) -> PathBuf {
        let usual = self.settings.brick_socket(volume, brick);
        if self.host.has_listener(&usual) { usual.with_extension("own.socket") } else { usual }
    }

    fn lockstep_brick_command(&self, volume: &str, brick: &Brick, address: SocketAddr) -> Command {
        let mut command = Command::new(&self.program);
        // The brick keeps the system's host name, by which self-heal daemons recognize their local bricks.
        command.arg0("glusterfsd").args(["--listen", &address.to_string()]).arg("--volfile");
        command.arg(self.settings.brick_volfile(volume, brick));
        command.args(["--server-id", &brick.server.to_string()]);
        command
    }

    pub fn original_glusterfsd(&self) -> io::Result<Command> {
        let program = fs::canonicalize(UPSTREAM_GLUSTERFSD).ok().filter(|program| *program != self.program);
        program
            .map(Command::new)
            .ok_or_else(|| io::Error::other("GlusterFS's own glusterfsd is not installed here"))
    }

    /// Builds the command line of GlusterFS's brick as `glusterd_volume_start_glusterfs` does, but in the
    /// foreground. The brick fetches its volfile from this glusterd.
    fn glusterfs_brick_command(&self, volume: &str, brick: &Brick, port: u16) -> io::Result<Command> {
        let mut command = self.original_glusterfsd()?;
        command.arg("-N").args(["-s", &brick.host, "--volfile-id", &brick_volfile_id(volume, brick)]);
        command.args(["--brick-name", &brick.path, "--process-name", "brick", "--brick-port"]);
        command.arg(port.to_string()).arg("--xlator-option");
        command.arg(format!("{volume}-server.listen-port={port}"));
        command.arg("--xlator-option").arg(format!("*-posix.glusterd-uuid={}", brick.server));
        Ok(command)
    }

    /// Picks a free port at random from the configured range, as upstream does.
    pub fn free_port(&self) -> io::Result<u16> {
        let (from, to) = self.settings.brick_ports;
        let mut last = io::Error::other("no port is free");
        for _ in 0..PORTS_TRIED {
            let port = from + (threads::random() % u64::from(to - from + 1)) as u16;
            match self.host.check_free(self.settings.listen_at(port)) {
                Ok(()) => return Ok(port),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Sends SIGHUP, which makes a brick of either implementation reload its volfile.
    pub fn reload(&self, running: BrickProcess) {
        self.host.signal(running.pid, Signal::HUP);
    }

    /// Stops a brick if it is running, and removes its pid file. The other bricks of a shared process stay online.
    pub fn stop_brick(&self, volume: &str, brick: &Brick) {
        let socket = self.brick_socket(volume, brick);
        match self.brick(volume, brick) {
            Some(running) if running.is_shared => {
                if !self.detach_brick(volume, brick, running, &socket) {
                    return;
                }
            }
            running => running.into_iter().for_each(|running| self.host.terminate(running.pid)),
        }
        if !self.host.has_listener(&socket) {
            let _ = fs::remove_file(socket);
        }
        let _ = fs::remove_file(self.settings.brick_pid(volume, brick));
    }

    /// Returns whether the brick has left its shared process.
    fn detach_brick(&self, volume: &str, brick: &Brick, running: BrickProcess, socket: &Path) -> bool {
        let outcome = brick_ops::detach(socket, &brick.path);
        if matches!(outcome, Ok(true)) {
            self.host.terminate(running.pid);
        }
        let until = Instant::now() + DETACH_TIMEOUT;
        while self.brick(volume, brick).is_some() {
            if Instant::now() > until {
                let reason: String =
                    outcome.as_ref().map_or_else(io::Error::to_string, |_| "it timed out".into());
                tracing::error!("cannot detach brick {brick} from process {}: {reason}", running.pid);
                if outcome.is_ok() || running.implementation == Implementation::GlusterFs {
                    return false;
                }
                // The process serves nobody now, but could resume and acknowledge writes to this brick.
                self.host.terminate(running.pid);
                break;
            }
            threads::sleep(POLL);
        }
        true
    }

    /// Makes the process of `host` serve a brick whose volfile exists.
    ///
    /// # Errors
    /// If the process refuses or does not reply.
    pub fn attach_brick(&self, host: &Attached<'_>, volume: &str, brick: &Brick) -> io::Result<()> {
        let pid_file = self.settings.brick_pid(volume, brick);
        fs::create_dir_all(pid_file.parent().unwrap_or(Path::new("/")))?;
        let socket = self.brick_socket(&host.volume.name, host.brick);
        brick_ops::attach(&socket, &self.settings.brick_volfile(volume, brick), &pid_file)
    }

    /// Whether a process runs the executable that is installed now.
    pub fn runs_installed_program(&self, pid: u32) -> bool {
        fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|program| program == self.program)
    }

    /// A command that runs this executable as `lockstep NAME`, for programs that have no symbolic link of
    /// their own.
    pub fn subcommand(&self, name: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.arg0("lockstep").arg(name);
        command
    }

    /// A `gluster-quota` command for the volume, without its subcommand.
    pub fn quota_command(&self, volume: &Volume) -> Command {
        let name = &volume.name;
        let mut command = self.subcommand("gluster-quota");
        command
            .arg("--volfile")
            .arg(self.settings.volume_directory(name).join(format!("trusted-{name}.tcp-fuse.vol")));
        command.arg("--log-file").arg(self.settings.logs.join(format!("quota-{name}.log"))).current_dir("/");
        command
    }

    fn is_listening(&self, mut address: SocketAddr) -> bool {
        if address.ip().is_unspecified() {
            address.set_ip(std::net::Ipv4Addr::LOCALHOST.into());
        }
        self.host.accepts(address, Duration::from_secs(1))
    }
}
