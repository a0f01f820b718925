//! `lockstep mount-health`: whether a mount can serve its volume, for monitoring and load balancers.

use std::ffi::OsString;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::{Duration, Instant};

use clap::{CommandFactory, Parser};
use gluster_connections::health::{HEALTHY, degradation};
use rustix::io::Errno;

/// A mount that takes longer than this to reply counts as hung.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);

/// The pause after a failed accept(2), for example when descriptors have run out.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Check whether a GlusterFS mount can serve its volume
///
/// Prints `healthy`, or `degraded:` and the reason: the mount is gone, does not answer within a second, has a
/// subvolume whose reachable bricks lack quorum, or has a volfile that it cannot serve. A mount that has lost
/// a replica but still has quorum is healthy. No brick is called.
#[derive(Debug, Parser)]
#[command(
    name = "lockstep mount-health",
    after_help = "Exit status: 0 if healthy, 1 if degraded, 2 on any other error."
)]
struct Arguments {
    /// The mount point of the GlusterFS volume to check
    directory: PathBuf,
    /// Keep running, and send the health status line to every TCP client (for HAProxy's tcp-check)
    #[arg(long, value_name = "ADDRESS:PORT")]
    listen: Option<SocketAddr>,
}

/// The command line of `lockstep mount-health`, for its manual page.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

pub fn mount_health(args: Vec<OsString>) -> ExitCode {
    capabilities::restrict(capabilities::Daemon::MountHealth);
    let arguments = Arguments::parse_from([OsString::from("lockstep mount-health")].into_iter().chain(args));
    let mut probe = Probe::start(arguments.directory);
    let Some(address) = arguments.listen else {
        let verdict = probe.verdict();
        println!("{verdict}");
        return ExitCode::from(u8::from(verdict != HEALTHY));
    };
    let listener = match listen(address) {
        Ok(listener) => listener,
        Err(why) => {
            eprintln!("lockstep mount-health: cannot listen on {address}: {why}");
            return ExitCode::from(2);
        }
    };
    loop {
        match listener.accept() {
            // Ignore write errors: the health checker may have given up.
            Ok((mut client, _)) => drop(client.write_all((probe.verdict() + "\n").as_bytes())),
            Err(_) => std::thread::sleep(ACCEPT_RETRY),
        }
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    rustix::net::listen(&listener, gluster_rpc::LISTEN_BACKLOG)?;
    Ok(listener)
}

/// Queries the mount from a single thread, so that a hung mount blocks only that thread, however often it is
/// checked.
struct Probe {
    queries: SyncSender<()>,
    answers: Receiver<String>,
    /// When the health query that the mount has not answered yet was sent.
    pending: Option<Instant>,
}

impl Probe {
    fn start(directory: PathBuf) -> Self {
        let (queries, pending_queries) = mpsc::sync_channel(1);
        let (answer, answers) = mpsc::sync_channel(1);
        std::thread::spawn(move || pending_queries.iter().try_for_each(|()| answer.send(query(&directory))));
        Self { queries, answers, pending: None }
    }

    fn verdict(&mut self) -> String {
        // The late answer to an earlier check may be out of date.
        if self.answers.try_recv().is_ok() {
            self.pending = None;
        }
        let sent_at = *self.pending.get_or_insert_with(|| {
            let _ = self.queries.send(());
            Instant::now()
        });
        let answer = self.answers.recv_timeout(ANSWER_TIME_MAX.saturating_sub(sent_at.elapsed()));
        answer
            .inspect(|_| self.pending = None)
            .unwrap_or_else(|_| "degraded: the mount does not answer".to_owned())
    }
}

fn query(directory: &Path) -> String {
    match degradation(directory) {
        Ok(verdict) => verdict.unwrap_or_else(|| HEALTHY.to_owned()),
        Err(Errno::NODATA | Errno::OPNOTSUPP) => {
            format!("degraded: Lockstep has no volume mounted on {}", directory.display())
        }
        Err(why) => format!("degraded: {}: {}", directory.display(), io::Error::from(why)),
    }
}
