//! Carries each connection to the secondary's site through an ssh(1) of its own, which forwards one port.

use std::io::{self, Read};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use gluster_api::geo::Session;
use gluster_mount::sites::Tunnel;
use parking_lot::Mutex;

/// A session's own options come first, and ssh(1) takes the first value of each.
const OPTIONS: [&str; 6] = [
    "-oBatchMode=yes",
    "-oConnectTimeout=8",
    "-oServerAliveInterval=5",
    "-oServerAliveCountMax=3",
    "-oLogLevel=ERROR",
    "-oControlPath=none",
];

const MESSAGE_BYTES_MAX: u64 = 1024;

pub struct SshTunnel {
    /// Without the forwarded port and the gateway.
    words: Vec<String>,
    gateway: String,
    /// What the last ssh(1) that failed has printed.
    message: Arc<Mutex<String>>,
}

/// Two connected sockets. The client's code needs TCP.
fn socket_pair() -> io::Result<(TcpStream, TcpStream)> {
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

impl SshTunnel {
    pub fn new(session: &Session, working_directory: &Path, gateway: &str) -> Self {
        let own = [session.setting("ssh-command"), session.setting("ssh-options")].join(" ");
        let expand = |word: &str| word.replace("${glusterd_workdir}", &working_directory.to_string_lossy());
        let rest = ["-p", session.setting("ssh-port"), "-l", &session.secondary.user];
        let words = own.split_whitespace().chain(OPTIONS).chain(rest).map(expand).collect();
        Self { words, gateway: gateway.to_owned(), message: Arc::default() }
    }

    pub fn message(&self) -> String {
        self.message.lock().clone()
    }
}

impl Tunnel for SshTunnel {
    fn open(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let (own, other) = socket_pair()?;
        let mut ssh = Command::new(&self.words[0]);
        ssh.args(&self.words[1..])
            .args(["-W", &format!("[{host}]:{port}"), "--", &self.gateway])
            .stderr(Stdio::piped());
        let spawned =
            ssh.stdin(OwnedFd::from(other.try_clone()?)).stdout(OwnedFd::from(other.try_clone()?)).spawn();
        let mut child =
            spawned.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", self.words[0])))?;
        let message = Arc::clone(&self.message);
        // The socket closes only after the message has been stored. ssh(1) exits when the other end closes.
        std::thread::Builder::new().name("ssh".into()).spawn(move || {
            let mut text = String::new();
            let _ =
                child.stderr.take().map(|stderr| stderr.take(MESSAGE_BYTES_MAX).read_to_string(&mut text));
            if !child.wait().is_ok_and(|status| status.success()) {
                *message.lock() = text.split_whitespace().collect::<Vec<_>>().join(" ");
            }
            drop(other);
        })?;
        Ok(own)
    }
}
