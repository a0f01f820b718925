//! `lockstep metrics`: the daemons' reports as OpenMetrics, printed or served over HTTP (docs/metrics.md).
//!
//! Daemons answer only on their Unix sockets. This process needs no privileges, and it alone faces the network.

#![forbid(unsafe_code)]

mod exposition;
mod http;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{CommandFactory, Parser};
use http_server::{Response, Status as HttpStatus};
use observe::{Daemon, Status};
use status::Reports;

use exposition::Format;

/// The timeout for each step of querying a daemon. All steps together stay below Prometheus's default
/// `scrape_timeout` of 10 s.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(2);

/// How long collected reports are reused, so that many clients do not add load on the daemons.
const CACHE_TIME: Duration = Duration::from_secs(1);

/// Print or serve the daemons' metrics in OpenMetrics format
///
/// Needs root or membership in the group lockstep-view.
///
/// Exit status: 0 on success; 1 if a daemon did not answer, there is no such daemon, or the address cannot be used;
/// 2 for a usage error.
#[derive(Parser)]
#[command(name = "lockstep metrics", bin_name = "lockstep metrics", no_binary_name = true)]
struct Arguments {
    /// Only this daemon, such as drbd or glusterfsd, or one instance, such as gfs2-mount/mnt/data
    #[arg(conflicts_with = "listen")]
    daemon: Option<String>,
    /// Serve /metrics and /metrics/DAEMON over HTTP, without authentication; on 127.0.0.1:9954 if no address is given
    #[arg(long, value_name = "ADDRESS:PORT", num_args = 0..=1, default_missing_value = "127.0.0.1:9954", value_parser = parse_address)]
    listen: Option<SocketAddr>,
    /// The output format; over HTTP the Accept header chooses
    #[arg(long, value_enum, default_value_t = Format::Openmetrics, conflicts_with = "listen")]
    format: Format,
}

/// Why `lockstep metrics`, or one HTTP request to it, fails.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("cannot serve on {address}: {source}")]
    Serve { address: SocketAddr, source: io::Error },
    #[error("no report from {}; `lockstep status` says why", .0.join(", "))]
    NoReport(Vec<String>),
    #[error("no daemon {wanted:?} on this host; it has: {available}")]
    UnknownDaemon { wanted: String, available: String },
}

fn parse_address(text: &str) -> Result<SocketAddr, &'static str> {
    text.parse().map_err(|_| "expected an IP address and a port, such as 127.0.0.1:9954 or [::]:9954")
}

/// The clap definition of `lockstep metrics`, from which the manual page and shell completions are generated.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

pub fn metrics(args: Vec<OsString>) -> ExitCode {
    let arguments = Arguments::parse_from(args);
    let outcome = match arguments.listen {
        Some(address) => serve(address).map_err(|source| Error::Serve { address, source }),
        None => print(arguments.daemon.as_deref(), arguments.format),
    };
    outcome
        .inspect_err(|error| eprintln!("lockstep metrics: {error}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn print(daemon: Option<&str>, format: Format) -> Result<(), Error> {
    let status = select(&Reports::collect(DAEMON_TIMEOUT), daemon)?;
    print!("{}", exposition::render(&status, format));
    let silent: Vec<_> =
        status.daemons.iter().filter(|queried| !queried.up).map(|queried| name(&queried.daemon)).collect();
    if silent.is_empty() { Ok(()) } else { Err(Error::NoReport(silent)) }
}

fn serve(address: SocketAddr) -> io::Result<()> {
    let listener = TcpListener::bind(address)?;
    if let Err(error) = logging::Log::new("lockstep-metrics").start() {
        eprintln!("lockstep metrics: {error}");
    }
    tracing::info!("serving http://{}/metrics", listener.local_addr()?);
    control::readiness::notify("READY=1");
    let mut cache: Option<(Reports, Instant)> = None;
    http::serve(&listener, http::CONNECTION_TIMEOUT, |path, accept| {
        let daemon = path.strip_prefix("/metrics/");
        if daemon.is_none() && path != "/metrics" {
            return Response::error(HttpStatus::NotFound, "try /metrics or /metrics/DAEMON");
        }
        cache.take_if(|(_, collected)| collected.elapsed() > CACHE_TIME);
        let (reports, _) = cache.get_or_insert_with(|| (Reports::collect(DAEMON_TIMEOUT), Instant::now()));
        let format = Format::accepted(accept);
        match select(reports, daemon) {
            Ok(status) => {
                Response::new(HttpStatus::Ok, format.content_type(), exposition::render(&status, format))
            }
            Err(error) => Response::error(HttpStatus::NotFound, &error.to_string()),
        }
    })
}

/// A daemon's name in URLs and arguments: `PROGRAM` or `PROGRAM/INSTANCE`.
fn name(daemon: &Daemon) -> String {
    format!("{}/{}", daemon.program, daemon.instance.trim_start_matches('/')).trim_end_matches('/').to_owned()
}

fn select(reports: &Reports, wanted: Option<&str>) -> Result<Status, Error> {
    let Some(wanted) = wanted else { return Ok(reports.host.clone()) };
    let status = reports.of_daemons(|daemon| daemon.program.to_string() == wanted || name(daemon) == wanted);
    if status.daemons.is_empty() {
        let names: Vec<_> = reports.host.daemons.iter().map(|queried| name(&queried.daemon)).collect();
        let available = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        return Err(Error::UnknownDaemon { wanted: wanted.to_owned(), available });
    }
    Ok(status)
}
