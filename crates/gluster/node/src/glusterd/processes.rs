//! The processes of volumes on this server: one for each brick, and one for each volume that heals it. They outlive `glusterd`: what it knows of
//! them is in pid files, where 10.3 has them.

use std::fs::{self, File};
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use gluster_engine::admin::Maker;
use gluster_engine::pool::{Brick, Volume};
use rustix::event::{PollFd, PollFlags};
use rustix::process::{Pid, PidfdFlags, Signal};
use uuid::Uuid;

use super::settings::{Settings, brick_volfile_id};

/// How long a brick may take until it listens.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a process may take to end before it is killed.
const END_TIMEOUT: Duration = Duration::from_secs(10);

/// Between two looks at a process that starts or ends.
const POLL: Duration = Duration::from_millis(20);

/// Where Debian and Red Hat have it.
const UPSTREAMS_BRICK: &str = "/usr/sbin/glusterfsd";

/// Ports that are tried before a brick is given up.
const PORTS_TRIED: usize = 16;

/// A brick's process.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Running {
    /// Its number.
    pub pid: u32,
    /// Where it listens.
    pub port: u16,
}

/// The processes of this server.
#[derive(Debug)]
pub struct Processes {
    settings: Settings,
    /// This program: it is `glusterfsd`, too.
    pub(super) program: PathBuf,
}

/// The process of a pid file, if it runs and names the word among its arguments, and these: numbers are used again.
pub(super) fn process(pid_file: &Path, word: &str) -> Option<(u32, Vec<String>)> {
    let pid = fs::read_to_string(pid_file).ok()?.trim().parse().ok()?;
    let arguments = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let arguments: Vec<String> = String::from_utf8_lossy(&arguments).split('\0').map(str::to_owned).collect();
    arguments.iter().any(|argument| argument.contains(word)).then_some((pid, arguments))
}

/// Where a brick's process was told to listen: `--listen` of ours, `--brick-port` of upstream's.
fn port(arguments: &[String]) -> Option<u16> {
    let at = arguments.iter().position(|word| word == "--listen" || word == "--brick-port")?;
    arguments.get(at + 1)?.rsplit(':').next()?.parse().ok()
}

/// Ends a process and waits until it has, and until its ports are free.
pub(super) fn end(pid: u32) {
    let Some(process) = Pid::from_raw(pid as i32) else { return };
    // A process that has no arguments any more may still have its files.
    let Ok(known) = rustix::process::pidfd_open(process, PidfdFlags::empty()) else { return };
    for signal in [Signal::TERM, Signal::KILL] {
        if rustix::process::pidfd_send_signal(&known, signal).is_err() {
            return;
        }
        let mut ended = [PollFd::new(&known, PollFlags::IN)];
        let patience = END_TIMEOUT.try_into().expect("seconds");
        if rustix::event::poll(&mut ended, Some(&patience)).is_ok_and(|count| count > 0) {
            return;
        }
        tracing::warn!("process {pid} does not end at {signal:?}");
    }
}

/// Starts a process that outlives this one.
pub(super) fn spawn_apart(command: &mut Command) -> io::Result<Child> {
    // SAFETY: setsid(2) is safe to call between fork and exec, and touches no memory.
    unsafe {
        command.pre_exec(|| rustix::process::setsid().map(drop).map_err(io::Error::from));
    }
    command.spawn()
}

/// Waits for a process in a thread of its own, so that it leaves no zombie, and says how it ended.
pub(super) fn watch(mut child: Child, what: String) {
    std::thread::spawn(move || {
        if let Ok(status) = child.wait() {
            tracing::info!("{what}: process {} has ended: {status}", child.id());
            observe::refresh();
        }
    });
}

impl Processes {
    /// Those of the server with these settings.
    ///
    /// # Errors
    /// If this program cannot be found.
    pub fn new(settings: Settings) -> io::Result<Self> {
        Ok(Self { settings, program: std::env::current_exe()? })
    }

    /// The process of a brick, of ours or of upstream's make.
    pub fn brick(&self, volume: &str, brick: &Brick) -> Option<Running> {
        let pid_file = self.settings.brick_pid(volume, brick);
        let (pid, arguments) = process(&pid_file, &brick_volfile_id(volume, brick))?;
        Some(Running { pid, port: port(&arguments)? })
    }

    /// Starts a brick, whose volfile is written, and waits until it listens: at `port`, or at one that is free.
    ///
    /// # Errors
    /// If it does not; its log says more.
    pub fn start_brick(
        &self,
        volume: &str,
        brick: &Brick,
        maker: Maker,
        port: Option<u16>,
    ) -> io::Result<Running> {
        let log_path = self.settings.brick_log(brick);
        let pid_file = self.settings.brick_pid(volume, brick);
        for path in [&log_path, &pid_file] {
            fs::create_dir_all(path.parent().unwrap_or(Path::new("/")))?;
        }
        let port = port.map_or_else(|| self.free_port(), Ok)?;
        let address = self.settings.listen_at(port);
        let log = File::options().create(true).append(true).mode(0o600).open(&log_path)?;
        let mut command = match maker {
            Maker::Lockstep => self.own_brick(volume, brick, address),
            Maker::GlusterFs => self.upstreams_brick(volume, brick, port)?,
        };
        command.arg("-l").arg(&log_path).arg("-S").arg(self.settings.brick_socket(volume, brick));
        command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let mut child = spawn_apart(&mut command)?;
        let pid = child.id();
        let until = Instant::now() + START_TIMEOUT;
        while !listens(address) {
            if let Some(status) = child.try_wait()? {
                return Err(io::Error::other(format!("it ended with {status}: see {}", log_path.display())));
            }
            if Instant::now() > until {
                end(pid);
                let _ = child.wait();
                return Err(io::Error::other(format!("it does not listen at {address}")));
            }
            std::thread::sleep(POLL);
        }
        fs::write(&pid_file, format!("{pid}\n"))?;
        watch(child, format!("brick {brick}"));
        Ok(Running { pid, port })
    }

    fn own_brick(&self, volume: &str, brick: &Brick, address: SocketAddr) -> Command {
        let mut command = Command::new(&self.program);
        // Its host name stays the system's: self-heal daemons know by it which bricks are theirs.
        command.arg0("glusterfsd").args(["--listen", &address.to_string()]).arg("--volfile");
        command.arg(self.settings.brick_volfile(volume, brick));
        command.args(["--server-id", &brick.server.to_string()]);
        command
    }

    /// As upstream's `glusterd` starts it (`glusterd_volume_start_glusterfs`), but in the foreground. It asks this one for its volfile.
    fn upstreams_brick(&self, volume: &str, brick: &Brick, port: u16) -> io::Result<Command> {
        let program = fs::canonicalize(UPSTREAMS_BRICK)
            .ok()
            .filter(|program| *program != self.program)
            .ok_or_else(|| io::Error::other("GlusterFS's own glusterfsd is not installed here"))?;
        let mut command = Command::new(program);
        command.arg("-N").args(["-s", &brick.host, "--volfile-id", &brick_volfile_id(volume, brick)]);
        command.args(["--brick-name", &brick.path, "--process-name", "brick", "--brick-port"]);
        command.arg(port.to_string()).arg("--xlator-option");
        command.arg(format!("{volume}-server.listen-port={port}"));
        command.arg("--xlator-option").arg(format!("*-posix.glusterd-uuid={}", brick.server));
        Ok(command)
    }

    /// A port that nobody listens at, by chance, as upstream chooses it.
    fn free_port(&self) -> io::Result<u16> {
        let (from, to) = self.settings.brick_ports;
        let mut last = io::Error::other("no port is free");
        for _ in 0..PORTS_TRIED {
            let chance = Uuid::new_v4().as_u64_pair().1;
            let port = from + (chance % u64::from(to - from + 1)) as u16;
            match TcpListener::bind(self.settings.listen_at(port)) {
                Ok(_) => return Ok(port),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Has a brick's process read its volfile again; upstream's fetches it, also at this signal.
    pub fn reload(running: Running) {
        if let Some(process) = Pid::from_raw(running.pid as i32) {
            let _ = rustix::process::kill_process(process, Signal::HUP);
        }
    }

    /// Ends a brick's process, if it runs.
    pub fn stop_brick(&self, volume: &str, brick: &Brick) {
        if let Some(running) = self.brick(volume, brick) {
            end(running.pid);
        }
        let _ = fs::remove_file(self.settings.brick_pid(volume, brick));
        let _ = fs::remove_file(self.settings.brick_socket(volume, brick));
    }

    /// This program as one of its personalities that have no link of their own.
    pub fn personality(&self, name: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.arg0("lockstep").arg(name);
        command
    }

    /// The process that heals a volume.
    pub fn self_heal(&self, volume: &Volume) -> Option<u32> {
        process(&self.settings.self_heal(volume).0, &format!("shd/{}", volume.name)).map(|(pid, _)| pid)
    }

    /// Starts the process that heals a volume, if it does not run.
    pub fn start_self_heal(&self, volume: &Volume, own: Uuid) {
        if self.self_heal(volume).is_some() {
            return;
        }
        let (pid_file, socket) = self.settings.self_heal(volume);
        let _ = fs::create_dir_all(pid_file.parent().unwrap_or(Path::new("/")));
        let mut command = self.personality("glustershd");
        command
            .args(["--server-id", &own.to_string()])
            .args(["-s", &self.settings.own_host(), "--volfile-server-port", &self.settings.port.to_string()])
            .args(["--volfile-id", &format!("shd/{}", volume.name), "--process-name", "glustershd", "-l"])
            .arg(self.settings.logs.join("glustershd.log"))
            .arg("-S")
            .arg(socket)
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        match spawn_apart(&mut command) {
            Ok(child) => {
                // Known from now on, so that there is never a second one.
                if let Err(error) = fs::write(&pid_file, format!("{}\n", child.id())) {
                    tracing::warn!("{}: {error}", pid_file.display());
                }
                watch(child, format!("self-heal daemon of {}", volume.name));
            }
            Err(error) => tracing::warn!("volume {}: self-heal daemon: {error}", volume.name),
        }
    }

    /// Ends the process that heals a volume, if it runs.
    pub fn stop_self_heal(&self, volume: &Volume) {
        if let Some(pid) = self.self_heal(volume) {
            end(pid);
        }
    }
}

fn listens(address: SocketAddr) -> bool {
    let mut to = address;
    if address.ip().is_unspecified() {
        to.set_ip(std::net::Ipv4Addr::LOCALHOST.into());
    }
    TcpStream::connect_timeout(&to, Duration::from_secs(1)).is_ok()
}
