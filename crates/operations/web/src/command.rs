//! The command line, and the start of the threads.

use std::ffi::OsString;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};

use clap::{CommandFactory, Parser};
use http_server::TlsSource;
use tls::NodeTls;

use crate::access::{self, Gate, PasswordFile};
use crate::board::Board;
use crate::collect::{self, Collector, SHARE_PORT, TARGETS_MAX, Target};
use crate::error::Error;
use crate::site;

const PASSWORD_FILE: &str = "/etc/lockstep/web-password";

/// Serve a read-only web console for the whole cluster
///
/// Needs root or membership in the group lockstep-view. On loopback it admits the local users who have that role. On
/// any other address it needs TLS and a password.
///
/// To see other nodes, install certificates with `lockstep tls`, and run `lockstep web --share` on each. Cluster nodes,
/// DRBD peers and GlusterFS servers are found automatically.
///
/// Exit status: 1 if an address, a certificate or the password cannot be used; 2 for a usage error.
#[derive(Parser)]
#[command(name = "lockstep web")]
struct Arguments {
    /// The address for browsers
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:9955", value_parser = parse_address)]
    listen: SocketAddr,
    /// Give this node's state to the other nodes' consoles, with mutual TLS; on 0.0.0.0:9956 if no address is given
    #[arg(long, value_name = "ADDRESS:PORT", num_args = 0..=1, default_missing_value = "0.0.0.0:9956", value_parser = parse_address)]
    share: Option<SocketAddr>,
    /// Also show this node, or reach the node NAME at another address; can be repeated
    #[arg(long = "node", value_name = "[NAME=]HOST[:PORT]")]
    nodes: Vec<Target>,
    /// Serve HTTPS with this PEM certificate chain; the default beyond loopback is the node's console certificate
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// The certificate's PEM key, if it is in another file
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    /// Ask for the password whose hash is in this file; the default beyond loopback is /etc/lockstep/web-password
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Read a new password from the terminal or standard input, store its hash, and exit
    #[arg(long, conflicts_with_all = ["listen", "share", "nodes", "certificate", "key"])]
    set_password: bool,
}

fn parse_address(text: &str) -> Result<SocketAddr, &'static str> {
    text.parse().map_err(|_| "expected an IP address and a port, such as 127.0.0.1:9955 or [::]:9955")
}

impl Arguments {
    fn is_loopback(&self) -> bool {
        self.listen.ip().is_loopback()
    }

    fn password_file(&self) -> PasswordFile {
        PasswordFile::new(self.password_file.clone().unwrap_or(PASSWORD_FILE.into()))
    }

    fn required_password(&self) -> Result<Option<PasswordFile>, Error> {
        if self.is_loopback() && self.password_file.is_none() {
            return Ok(None);
        }
        self.password_file().read().map_err(|why| Error::NoPassword(why.into()))?;
        Ok(Some(self.password_file()))
    }

    fn tls(&self) -> Result<Option<TlsSource>, Error> {
        let chain = match &self.certificate {
            Some(path) => path.clone(),
            None if self.is_loopback() => return Ok(None),
            None => NodeTls::system().console_settings().certificate,
        };
        let key = self.key.clone().unwrap_or_else(|| chain.clone());
        access::certificate_source(chain, key).map(Some).map_err(|why| Error::NoCertificate(why.into()))
    }

    fn check_nodes(&self) -> Result<(), Error> {
        if self.nodes.len() > TARGETS_MAX {
            return Err(Error::Nodes(format!("at most {TARGETS_MAX} nodes can be given")));
        }
        for node in &self.nodes {
            if self.nodes.iter().any(|other| other.name() == node.name() && other != node) {
                return Err(Error::Nodes(format!("{} has two addresses; give one", node.name())));
            }
        }
        if self.share.is_some() || !self.nodes.is_empty() {
            NodeTls::system().console_context()?;
        }
        Ok(())
    }
}

/// The clap definition of `lockstep web`, from which the manual page and shell completions are generated.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

pub fn web(args: Vec<OsString>) -> ExitCode {
    let arguments: Arguments = cli::parse(args, 2);
    let outcome =
        if arguments.set_password { arguments.password_file().set_from_input() } else { serve(arguments) };
    outcome
        .inspect_err(|error| eprintln!("lockstep web: {error}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn bind(address: SocketAddr) -> Result<(SocketAddr, TcpListener), Error> {
    TcpListener::bind(address)
        .and_then(|listener| Ok((listener.local_addr()?, listener)))
        .map_err(|source| Error::Serve { address, source })
}

fn serve(arguments: Arguments) -> Result<(), Error> {
    let password = arguments.required_password()?;
    let tls = arguments.tls()?;
    arguments.check_nodes()?;
    let (address, listener) = bind(arguments.listen)?;
    let shared = arguments.share.map(bind).transpose()?;
    if let Err(error) = logging::Log::new("lockstep-web").start() {
        eprintln!("lockstep web: {error}");
    }
    raise_descriptor_limit();
    let port: u16 = shared.as_ref().map_or(SHARE_PORT, |(address, _)| address.port());
    let collector = Collector::start(arguments.nodes, port).map_err(Error::Events)?;
    let board = Board::start(Arc::clone(&collector));
    let mut banner = format!("The console is at http{}://{address}/\n", if tls.is_some() { "s" } else { "" });
    let (ended, first_end) = mpsc::channel::<Result<(), Error>>();
    if let Some((address, listener)) = shared {
        banner += &format!("Other nodes collect from {address}\n");
        spawn_server(address, ended.clone(), move || collect::share(&listener, &collector));
    }
    spawn_server(address, ended, move || site::serve(&listener, tls, Gate::new(address, password), &board));
    // A closed standard output is no reason to stop.
    let _ = io::stdout().write_all(banner.as_bytes());
    control::readiness::notify("READY=1");
    first_end.recv().expect("the servers do not panic")
}

fn spawn_server(
    address: SocketAddr,
    ended: Sender<Result<(), Error>>,
    serve: impl FnOnce() -> io::Result<()> + Send + 'static,
) {
    std::thread::spawn(move || _ = ended.send(serve().map_err(|source| Error::Serve { address, source })));
}

/// Two full ports, and two sockets to each of hundreds of bricks, exceed the usual soft limit.
fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}
