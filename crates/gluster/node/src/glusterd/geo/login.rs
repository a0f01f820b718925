//! One SSH login to a server of the secondary's site, which carries all of a session's connections.
//!
//! ssh(1) runs as a control master. So sshd sees one login however many bricks there are (`MaxStartups`), and
//! forwarded connections do not count as sessions (`MaxSessions`).

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use anyhow::{Context, bail};
use gluster_api::geo::Session;
use gluster_connections::tunnel::PortForwarder;
use tempfile::TempDir;

use super::relay::protocol::socket_path;
use super::{keys, shell};
use crate::glusterd::settings::Settings;

/// A session's own options come first, and ssh(1) takes the first value of each.
const OPTIONS: [&str; 5] = [
    "-oBatchMode=yes",
    "-oConnectTimeout=8",
    "-oServerAliveInterval=5",
    "-oServerAliveCountMax=3",
    "-oLogLevel=ERROR",
];

/// A master without connections exits after this time, so none is left for long if `glusterd` is killed.
const PERSISTENCE: &str = "-oControlPersist=30";

const LOGIN_TIMEOUT_S: u32 = 40;
const SCRIPT_TIMEOUT_S: u32 = 50;
const LOGOUT_TIMEOUT_S: u32 = 5;
const NO_TIMEOUT: u32 = 0;

/// The exit status of timeout(1) after the time has passed.
const TIMED_OUT: i32 = 124;

/// How often a login is tried that sshd drops because too many others are in progress.
const ATTEMPTS_MAX: u64 = 6;
const RETRY_DELAY_MS: u64 = 300;

const MESSAGE_BYTES_MAX: u64 = 1024;

/// The sockets in a login's directory: the master's, and the one that leads to the relay.
const CONTROL_SOCKET: &str = "control";
const RELAY_SOCKET: &str = "relay";

/// Whose key logs in.
#[derive(Clone, Copy)]
pub enum Identity {
    /// The key of `gsec_create`, or whatever the session's `ssh-options` name.
    Session,
    /// Root's own, for `push-pem`.
    Administrator,
}

pub struct Login {
    pub gateway: String,
    program: Vec<String>,
    options: Vec<String>,
    directory: TempDir,
    /// sshd has refused the latest forwarding of a port, or could not connect to it.
    has_forwarding_failed: Arc<AtomicBool>,
}

/// Two connected sockets. The client's code needs TCP.
pub fn socket_pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let own = TcpStream::connect(listener.local_addr()?)?;
    let (other, from) = listener.accept()?;
    other.set_nodelay(true)?;
    if from == own.local_addr()? {
        Ok((own, other))
    } else {
        Err(io::Error::other("another process has connected to the tunnel"))
    }
}

/// What ssh(1) has printed, on one line.
fn read_message(from: impl Read) -> String {
    let mut bytes = Vec::new();
    let _ = from.take(MESSAGE_BYTES_MAX).read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Whether sshd has closed the connection before it has said anything.
fn is_dropped(message: &str) -> bool {
    ["exchange_identification", "Connection closed by", "Connection reset by"]
        .iter()
        .any(|sign| message.contains(sign))
}

fn private_directory(parent: &Path) -> io::Result<TempDir> {
    static CLEANED: Once = Once::new();
    // An earlier `glusterd` has left the directories of the logins that were open when it exited.
    CLEANED.call_once(|| _ = fs::remove_dir_all(parent));
    fs::create_dir_all(parent)?;
    tempfile::Builder::new().prefix("ssh-").permissions(Permissions::from_mode(0o700)).tempdir_in(parent)
}

impl Login {
    pub fn open(
        settings: &Settings,
        session: &Session,
        gateway: &str,
        identity: Identity,
    ) -> anyhow::Result<Arc<Self>> {
        let (program, own_options) = match identity {
            Identity::Session => (session.setting("ssh-command"), session.setting("ssh-options")),
            Identity::Administrator => ("ssh", "-oStrictHostKeyChecking=accept-new"),
        };
        let working_directory = settings.directory.to_string_lossy();
        let expand = |word: &str| word.replace("${glusterd_workdir}", &working_directory);
        let user = &session.secondary.user;
        let port = session.setting("ssh-port");
        let options = own_options.split_whitespace().chain(OPTIONS).chain(["-p", port, "-l", user]);
        let parent = settings.run.join("logins");
        let login = Self {
            gateway: gateway.to_owned(),
            program: program.split_whitespace().map(expand).collect(),
            options: options.map(expand).collect(),
            directory: private_directory(&parent).with_context(|| parent.display().to_string())?,
            has_forwarding_failed: Arc::default(),
        };
        let Some(message) = login.start_patiently(&session.secondary.volume)? else {
            return Ok(Arc::new(login));
        };
        let target = format!("{user}@{gateway}, port {port}");
        let key = login.options.iter().skip_while(|word| *word != "-i").nth(1);
        match (identity, key) {
            (Identity::Administrator, _) => {
                bail!("push-pem needs a passwordless SSH login from root to {target}: {message}")
            }
            (Identity::Session, Some(key)) if message.contains("Permission denied") => {
                let remedy = keys::remedy(session, Path::new(key));
                bail!("cannot log in to {target}, with the key {key}: {message} {remedy}")
            }
            (Identity::Session, _) => bail!("cannot log in to {target}: {message}"),
        }
    }

    /// ssh(1) with this login's socket and options. `mode` overrides the session's options.
    fn ssh(&self, timeout_s: u32, mode: &[&str]) -> Command {
        let mut command = Command::new("timeout");
        command.arg(timeout_s.to_string()).args(&self.program);
        command.arg("-S").arg(self.directory.path().join(CONTROL_SOCKET)).args(mode).args(&self.options);
        command
    }

    /// ssh(1) as a client of the master. If the master is gone, it fails instead of logging in.
    fn client(&self, timeout_s: u32, request: &[&str]) -> Command {
        let mut command = self.ssh(timeout_s, &["-oControlMaster=no"]);
        command.arg("-oProxyCommand=false").args(request).args(["--", &self.gateway]);
        command
    }

    /// Like [`Self::start`], but repeats a login that sshd has dropped.
    fn start_patiently(&self, volume: &str) -> anyhow::Result<Option<String>> {
        for attempt in 1..ATTEMPTS_MAX {
            match self.start(volume)? {
                Some(message) if is_dropped(&message) => {
                    let delay_ms = RETRY_DELAY_MS + threads::random() % (attempt * RETRY_DELAY_MS);
                    threads::sleep(Duration::from_millis(delay_ms));
                }
                outcome => return Ok(outcome),
            }
        }
        self.start(volume)
    }

    /// Starts the master, which goes into the background once it has logged in. Returns why it has failed, if so.
    fn start(&self, volume: &str) -> anyhow::Result<Option<String>> {
        let relay = self.directory.path().join(RELAY_SOCKET);
        let forwarding = format!("{}:{}", relay.display(), socket_path(volume).display());
        let mut ssh = self.ssh(LOGIN_TIMEOUT_S, &["-M", "-N", PERSISTENCE, "-L", &forwarding]);
        ssh.args(["--", &self.gateway]);
        // A pipe would stay open as long as a proxy command runs.
        let log = self.directory.path().join("log");
        let stderr = File::create(&log).with_context(|| log.display().to_string())?;
        let status = ssh.stdin(Stdio::null()).stdout(Stdio::null()).stderr(stderr).status();
        Ok(match status.context("cannot run timeout(1)")?.code() {
            Some(0) => None,
            Some(TIMED_OUT) => Some(format!("sshd has not completed the login within {LOGIN_TIMEOUT_S} s")),
            _ => Some(read_message(File::open(&log)?)),
        })
    }

    /// Runs a script in the account's home directory, and returns its output.
    pub fn run(&self, script: &str, input: &str) -> anyhow::Result<String> {
        shell::run(self.client(SCRIPT_TIMEOUT_S, &["-T"]).arg(script), input)
    }

    /// Connects to the relay of the session's volume. If there is none, the connection closes without a reply.
    pub fn connect_relay(&self) -> io::Result<UnixStream> {
        UnixStream::connect(self.directory.path().join(RELAY_SOCKET)).map_err(|error| {
            io::Error::new(error.kind(), format!("the SSH connection to {} has ended", self.gateway))
        })
    }

    pub fn has_forwarding_failed(&self) -> bool {
        self.has_forwarding_failed.load(Ordering::Relaxed)
    }
}

/// Forwards ports through a login.
pub struct Forwarder(pub Arc<Login>);

impl PortForwarder for Forwarder {
    fn forward(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let (own, other) = socket_pair()?;
        let mut ssh = self.0.client(NO_TIMEOUT, &["-W", &format!("[{host}]:{port}")]);
        ssh.stdin(OwnedFd::from(other.try_clone()?)).stdout(OwnedFd::from(other.try_clone()?));
        let mut child = ssh.stderr(Stdio::null()).spawn()?;
        let has_failed = Arc::clone(&self.0.has_forwarding_failed);
        has_failed.store(false, Ordering::Relaxed);
        // The socket closes only after a failure has been recorded. ssh(1) exits when the other end closes.
        threads::spawn_named("ssh", move || {
            if !child.wait().is_ok_and(|status| status.success()) {
                has_failed.store(true, Ordering::Relaxed);
            }
            drop(other);
        })?;
        Ok(own)
    }
}

impl Drop for Login {
    fn drop(&mut self) {
        if self.directory.path().join(CONTROL_SOCKET).exists() {
            // A master that misses this exits by itself later.
            let _ = shell::run(&mut self.client(LOGOUT_TIMEOUT_S, &["-O", "exit"]), "");
        }
    }
}
