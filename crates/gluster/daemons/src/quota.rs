//! `gluster-quota`: the client through which `glusterd` reads and sets limits, and crawls its bricks.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Args, CommandFactory, Parser, Subcommand};
use futures_executor::block_on;
use futures_util::{StreamExt, stream};
use gluster_api::path_text;
use gluster_api::quota::{LimitKind, QuotaFigures, QuotaQuery, QuotaRow};
use gluster_client::{DirectoryQuota, Errno, Volume};
use gluster_connections::connections::BrickConnections;
use gluster_connections::error::DaemonError;
use gluster_connections::volfile::{self, Overrides, Volfile};
use gluster_format::quota::Limit;
use gluster_repair::QuotaCrawl;
use uuid::Uuid;

/// How long a query waits for bricks that are still loading a volfile with quota.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);
const RELOAD_POLL: Duration = Duration::from_millis(50);

/// The first and the longest pause before a failed crawl is repeated.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(600));

/// How many directories are read at once for a listing.
const PARALLELISM: usize = 32;

/// Read and set the limits of a GlusterFS volume, or crawl a brick, on behalf of glusterd
#[derive(Parser)]
#[command(name = "gluster-quota", version)]
struct Arguments {
    /// The volume's trusted client volfile
    #[arg(short = 'f', long, value_name = "FILE")]
    volfile: PathBuf,
    /// Log to this file, not to standard error
    #[arg(short = 'l', long, value_name = "FILE")]
    log_file: Option<PathBuf>,
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Answer one query in JSON from standard input
    Query,
    /// Make a brick count its files, after quota has been enabled
    Count(Crawl),
    /// Make a brick remove its quota attributes, after quota has been disabled
    Clean(Crawl),
}

#[derive(Args)]
struct Crawl {
    /// The brick's name in the volfile, such as web-client-0
    brick: String,
    /// Remove this file when the crawl has finished
    #[arg(long, value_name = "FILE")]
    task_file: Option<PathBuf>,
}

/// The command-line definition of `gluster-quota`, for the manual page.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

pub fn quota(args: Vec<OsString>) -> ExitCode {
    capabilities::restrict(capabilities::Daemon::GlusterClient);
    let arguments = Arguments::parse_from(std::iter::once("gluster-quota".into()).chain(args));
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            tracing::error!("{why}");
            eprintln!("gluster-quota: {why}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> Result<(), DaemonError> {
    logging::Log::new("gluster-quota")
        .file(arguments.log_file.as_deref())
        .start()
        .map_err(DaemonError::Log)?;
    let text = volfile::load(&arguments.volfile).map_err(DaemonError::at(&arguments.volfile))?;
    let connections = BrickConnections::new("quota").map_err(DaemonError::Threads)?;
    let volfile = Volfile::read(&text, &Overrides::default())?;
    let (volume, numbers) = volfile.build(&connections)?;
    let (Crawl { brick, task_file }, purpose) = match &arguments.task {
        Task::Count(crawl) => (crawl, QuotaCrawl::Count),
        Task::Clean(crawl) => (crawl, QuotaCrawl::Clean),
        Task::Query => {
            let query: QuotaQuery =
                serde_json::from_reader(std::io::stdin().lock()).map_err(DaemonError::Query)?;
            let rows = answer(&volume, query).map_err(|errno| errno.0);
            serde_json::to_writer(std::io::stdout(), &rows).map_err(DaemonError::Query)?;
            println!();
            return Ok(());
        }
    };
    let position = volfile.graph().bricks.iter().position(|own| own.name == *brick);
    crawl(&volume, numbers[position.ok_or_else(|| DaemonError::NoBrick(brick.clone()))?], brick, purpose);
    task_file
        .as_deref()
        .map_or(Ok(()), |path: &Path| std::fs::remove_file(path).map_err(DaemonError::at(path)))
}

/// Repeats the crawl of one brick until it succeeds.
fn crawl(volume: &Volume, number: usize, brick: &str, purpose: QuotaCrawl) {
    let mut pause = RETRY_PAUSES.0;
    loop {
        match block_on(purpose.run(volume, number)) {
            Ok(inodes) => return tracing::info!(brick, ?purpose, inodes, "quota crawl finished"),
            Err(errno) => tracing::warn!(brick, ?purpose, ?errno, "quota crawl failed, and is repeated"),
        }
        std::thread::sleep(pause);
        pause = RETRY_PAUSES.1.min(pause * 2);
    }
}

fn figures(found: &DirectoryQuota, kind: LimitKind) -> QuotaFigures {
    QuotaFigures {
        gfid: Uuid::from_bytes(found.attributes.gfid),
        limit: found.limit(kind.xattr()).map(|limit| (limit.hard, limit.soft_percent)),
        usage: found.usage.map(|usage| (usage.bytes, usage.files, usage.directories)),
    }
}

fn answer(volume: &Volume, query: QuotaQuery) -> Result<Vec<QuotaRow>, Errno> {
    let until = Instant::now() + RELOAD_TIMEOUT;
    while !block_on(volume.is_counted()) {
        if Instant::now() > until {
            return Err(Errno::AGAIN);
        }
        std::thread::sleep(RELOAD_POLL);
    }
    match query {
        QuotaQuery::SetLimit(kind, gfid, limit) => {
            let limit = limit.map(|(hard, soft_percent)| Limit { hard, soft_percent });
            block_on(volume.set_quota_limit(gfid.into_bytes(), kind.xattr(), limit)).map(|()| Vec::new())
        }
        QuotaQuery::ByPath(kind, paths) => {
            let find = async |path: &str| {
                volume.directory_quota(volume.directory_quota_at(&path_text::decode(path)).await?).await
            };
            let row = |path: String| {
                let found = block_on(find(&path));
                (path, found.map(|found| figures(&found, kind)).map_err(|errno| errno.0))
            };
            Ok(paths.into_iter().map(row).collect())
        }
        QuotaQuery::ByGfid(kind, gfids) => {
            let row = async |gfid: Uuid| match volume.directory_quota(gfid.into_bytes()).await {
                Ok(found) if found.limit(kind.xattr()).is_some() => {
                    let path = path_text::encode(&volume.quota_path(&found).await);
                    Some((path, Ok(figures(&found, kind))))
                }
                // A directory stays recorded after it has been deleted.
                Ok(_) | Err(Errno::NOENT | Errno::STALE) => None,
                Err(errno) => Some((format!("<gfid:{gfid}>"), Err(errno.0))),
            };
            let rows: Vec<Option<QuotaRow>> =
                block_on(stream::iter(gfids).map(&row).buffered(PARALLELISM).collect());
            let mut rows: Vec<QuotaRow> = rows.into_iter().flatten().collect();
            rows.sort_by(|one, other| one.0.cmp(&other.0));
            Ok(rows)
        }
    }
}
