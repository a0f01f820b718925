//! `volume quota`. Limits are xattrs of directories, which a `gluster-quota` process reads and sets as a client of
//! the volume. The pool records only which directories have them.

use std::io;
use std::process::{Output, Stdio};
use std::sync::Arc;

use gluster_api::quota::{LimitKind, QuotaCommand, QuotaFigures, QuotaListing, QuotaQuery, QuotaRow};
use gluster_api::{Refusal, Response, Volume, outcome, path_text};
use gluster_conf::options;
use gluster_engine::pool::{Change, Pool, QuotaChange};
use rustix::io::Errno;
use uuid::Uuid;

use super::brick_path::reason;
use super::host::Host;
use super::processes::Processes;
use super::proposer::Proposer;

/// The soft percentage that selects `default-soft-limit`.
const DEFAULT_SOFT_LIMIT: i64 = -1;

/// Drops repeated and trailing slashes.
fn canonical(path: &str) -> String {
    let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
    format!("/{}", names.join("/"))
}

fn describe(errno: i32) -> String {
    reason(&io::Error::from_raw_os_error(errno))
}

/// Switches a volume's quota, and sets and lists its limits.
pub struct QuotaAdmin {
    host: Arc<dyn Host>,
    processes: Arc<Processes>,
    proposer: Arc<Proposer>,
}

impl QuotaAdmin {
    pub fn new(host: Arc<dyn Host>, processes: Arc<Processes>, proposer: Arc<Proposer>) -> Self {
        Self { host, processes, proposer }
    }

    pub fn execute(&self, pool: &Pool, name: &str, command: QuotaCommand) -> Result<Response, Refusal> {
        let volume = pool.volume(name)?;
        let propose = |change| self.proposer.propose(pool, Change::Quota { volume: name.to_owned(), change });
        match command {
            QuotaCommand::Enable => propose(QuotaChange::Enable)?,
            QuotaCommand::EnableObjects => propose(QuotaChange::EnableObjects)?,
            QuotaCommand::Disable => propose(QuotaChange::Disable)?,
            QuotaCommand::Set { name, value } => propose(QuotaChange::Set { name, value })?,
            QuotaCommand::List { kind, paths } => {
                return self.list_limits(volume, kind, &paths).map(Response::Quota);
            }
            // A directory is recorded before it gets a limit and after it has lost it, so every limit is listed.
            QuotaCommand::Limit { kind, path, hard, soft_percent } => {
                let found = self.find_directory(volume, kind, &path)?;
                propose(QuotaChange::AddLimit(found.gfid, kind)).map_err(outcome::of_preparation)?;
                let soft = soft_percent.or(found.limit.map(|(_, soft)| soft)).unwrap_or(DEFAULT_SOFT_LIMIT);
                let step = format!("setxattr of {} failed on {}", kind.xattr(), path_text::display(&path));
                self.set_limit(volume, kind, found.gfid, Some((hard, soft)), &step)?;
            }
            QuotaCommand::Remove { kind, path } => {
                let found = self.find_directory(volume, kind, &path)?;
                let step = format!("removexattr failed on {}", path_text::display(&path));
                if found.limit.is_none() {
                    return Refusal::new(format!(
                        "{step}. Reason : {}",
                        describe(Errno::NODATA.raw_os_error())
                    ));
                }
                // This normally changes nothing, but fails in time if the pool cannot be changed.
                propose(QuotaChange::AddLimit(found.gfid, kind)).map_err(outcome::of_preparation)?;
                self.set_limit(volume, kind, found.gfid, None, &step)?;
                // The limit is gone, and a recorded directory without one is not listed.
                if let Err(refusal) = propose(QuotaChange::RemoveLimit(found.gfid, kind)) {
                    tracing::info!("the directory {} stays in quota.conf: {refusal}", found.gfid);
                }
            }
        }
        Ok(Response::Done { remark: None })
    }

    /// Sets or removes a directory's limit on all bricks. `step` begins the message of a failure.
    fn set_limit(
        &self,
        volume: &Volume,
        kind: LimitKind,
        gfid: Uuid,
        limit: Option<(i64, i64)>,
        step: &str,
    ) -> Result<(), Refusal> {
        let reason = match self.query(volume, &QuotaQuery::SetLimit(kind, gfid, limit)) {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(errno)) => format!("{step}. Reason : {}", describe(errno)),
            Err(refusal) => refusal.0,
        };
        // Some bricks may have stored the limit before another one failed.
        let advice = format!(
            "Repeat it when 'gluster volume status {name}' shows all bricks online. 'gluster volume quota {name} list' \
             shows the limits",
            name = volume.name
        );
        Err(outcome::unknown(reason, advice))
    }

    fn list_limits(
        &self,
        volume: &Volume,
        kind: LimitKind,
        paths: &[String],
    ) -> Result<QuotaListing, Refusal> {
        volume.require_quota(kind)?;
        let recorded = volume.quota.iter().flat_map(|record| &record.limits);
        let gfids: Vec<Uuid> = recorded.filter(|(_, own)| *own == kind).map(|(gfid, _)| *gfid).collect();
        let query: Option<QuotaQuery> = match paths {
            [] => (!gfids.is_empty()).then_some(QuotaQuery::ByGfid(kind, gfids)),
            _ => Some(QuotaQuery::ByPath(kind, paths.iter().map(|path| canonical(path)).collect())),
        };
        let rows = query.map_or(Ok(Ok(Vec::new())), |query| self.query(volume, &query))?;
        let default = options::value(&volume.options, "features.default-soft-limit");
        Ok(QuotaListing {
            default_soft_limit: default.unwrap_or("80%").to_owned(),
            rows: rows
                .map_err(|errno| Refusal(format!("Cannot list limits. Reason : {}", describe(errno))))?,
        })
    }

    fn find_directory(&self, volume: &Volume, kind: LimitKind, path: &str) -> Result<QuotaFigures, Refusal> {
        volume.require_quota(kind)?;
        let rows = self.query(volume, &QuotaQuery::ByPath(kind, vec![canonical(path)]))?;
        let found = rows.and_then(|rows| rows.first().map_or(Err(Errno::IO.raw_os_error()), |row| row.1));
        let path = path_text::display(path);
        found.map_err(|errno| match Errno::from_raw_os_error(errno) {
            Errno::NOENT | Errno::NOTDIR => Refusal(format!(
                "Failed to get trusted.gfid attribute on path {path}. Reason : No such file or directory"
            )),
            _ => Refusal(format!("Failed to find the directory {path}. Reason : {}", describe(errno))),
        })
    }

    /// Runs `gluster-quota query`. The inner error is the bricks' errno.
    fn query(&self, volume: &Volume, query: &QuotaQuery) -> Result<Result<Vec<QuotaRow>, i32>, Refusal> {
        let run = || -> io::Result<Result<Vec<QuotaRow>, i32>> {
            let mut command = self.processes.quota_command(volume);
            command.arg("query").stderr(Stdio::piped());
            let Output { status, stdout, stderr } = self.host.run(command, &serde_json::to_vec(query)?)?;
            if !status.success() {
                return Err(io::Error::other(format!(
                    "{status}: {}",
                    String::from_utf8_lossy(&stderr).trim_end()
                )));
            }
            Ok(serde_json::from_slice(&stdout)?)
        };
        run().map_err(|error| Refusal(format!("gluster-quota failed: {error}")))
    }
}
