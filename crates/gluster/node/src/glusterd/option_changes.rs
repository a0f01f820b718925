//! `volume set` and `volume reset`. An unsupported setting cannot be added, and a stored one can always be
//! removed.

mod sharding;
mod trash;

use std::path::Path;
use std::sync::Arc;

use gluster_api::quota::{DEEM_STATFS, INODE_QUOTA, QUOTA};
use gluster_api::{Refusal, Response, outcome};
use gluster_conf::findings::{self, Component, Finding};
use gluster_conf::options::{self, OP_VERSION};
use gluster_engine::pool::{Change, Pool, check_disperse_option};
use gluster_engine::store;
use support::Support;

use super::consensus::{Consensus, RaftStorage};
use super::local_server::LocalServer;
use super::proposer::Proposer;
use super::servers::Servers;
use super::store_writer::StoreWriter;
use super::{holding, raft_log_path, store_files};

/// The options that GlusterFS rejects in `volume set`, because it changes them with dedicated commands.
/// Lockstep accepts switching one off, as earlier releases did for a volume that they held.
const SWITCHED_ELSEWHERE: [&str; 3] = [QUOTA, INODE_QUOTA, "features.bitrot"];

/// Whether `typed` names an option that is unsupported with some value.
fn is_unsupported(typed: &str) -> bool {
    let is_it = |key: &str| {
        options::all().any(|option| option.key == key && matches!(option.support, Support::Unsupported(..)))
    };
    options::key(typed).is_ok_and(is_it)
}

/// The op-version that introduced the option `typed`, or `None` if the key is unknown.
fn op_version_of(typed: &str) -> Option<u32> {
    let key = options::key(typed).ok()?;
    Some(options::all().find(|option| option.key == key).map_or(1, options::VolumeOption::op_version))
}

/// The unsupported settings of the named volume, or the pool-wide ones if the name is `all`.
fn findings_of(pool: &Pool, name: &str) -> Vec<Finding> {
    pool.volume(name).map_or_else(|_| pool.findings(), |volume| volume.findings())
}

/// Checks and commits changes to the options of a volume or of the pool.
pub struct OptionChanges {
    local: Arc<LocalServer>,
    consensus: Arc<Consensus>,
    store: Arc<StoreWriter>,
    servers: Arc<Servers>,
    proposer: Arc<Proposer>,
}

impl OptionChanges {
    pub fn new(
        local: Arc<LocalServer>,
        consensus: Arc<Consensus>,
        store: Arc<StoreWriter>,
        servers: Arc<Servers>,
        proposer: Arc<Proposer>,
    ) -> Self {
        Self { local, consensus, store, servers, proposer }
    }

    /// `volume set`: applies all of the options or none.
    pub fn set(&self, pool: &Pool, name: String, typed: Vec<(String, String)>) -> Result<Response, Refusal> {
        let volume = if name == "all" { None } else { Some(pool.volume(&name)?) };
        for (key, value) in &typed {
            let key = options::key_in(key, pool.release())?;
            volume.map_or(Ok(()), |volume| check_disperse_option(volume, key, value))?;
            volume.map_or(Ok(()), |volume| self.check_trash_option(volume, key, value))?;
            if key == "server.statedump-path" && value.starts_with('/') && !Path::new(value).is_dir() {
                return Refusal::new(format!("{value}: Not a directory"));
            }
            if key == DEEM_STATFS && volume.is_some_and(|volume| !volume.has_quota()) {
                return Refusal::new(format!("Cannot set {key}. Enable quota first."));
            }
        }
        findings::check_set(&typed)?;
        if let (None, [(key, value)]) = (volume, &typed[..])
            && options::key(key) == Ok(OP_VERSION)
        {
            let invalid = || Refusal(format!("invalid number format \"{value}\" in option \"{OP_VERSION}\""));
            let change = Change::RaiseOpVersion(value.parse().map_err(|_| invalid())?);
            return self.proposer.propose(pool, change).map(|()| Response::Done { remark: None });
        }
        if let (Some(volume), [(key, value)]) = (volume, &typed[..])
            && let Ok(key) = options::key(key)
            && SWITCHED_ELSEWHERE.contains(&key)
            && options::is_on(&volume.options, key)
            && (volume.quota.is_none() || ![QUOTA, INODE_QUOTA].contains(&key))
            && options::boolean(value) == Some(false)
        {
            return self.reset(pool, name, Some(key.to_owned()));
        }
        // A held brick does not reload its volfile, so any other option would be accepted without effect.
        if let Some(volume) = volume
            && !typed.iter().all(|(key, _)| is_unsupported(key))
        {
            holding::check_volume(volume, Component::Clients)?;
        }
        let keys: Vec<String> = typed.iter().map(|(key, _)| key.clone()).collect();
        self.change_options(pool, &name, &keys, Change::Set { volume: name.clone(), options: typed })
    }

    /// `volume reset`: resets one option, or all if `key` is `None`.
    pub fn reset(&self, pool: &Pool, name: String, key: Option<String>) -> Result<Response, Refusal> {
        if let (Ok(volume), Some(Ok(key @ (QUOTA | INODE_QUOTA)))) =
            (pool.volume(&name), key.as_deref().map(options::key))
            && (volume.quota.is_some() || !options::is_on(&volume.options, key))
        {
            return Refusal::new(format!(
                "'gluster volume reset <VOLNAME> {key}' is deprecated. Use 'gluster volume quota <VOLNAME> disable' instead."
            ));
        }
        self.change_options(
            pool,
            &name,
            key.as_slice(),
            Change::Reset { volume: name.clone(), key: key.clone() },
        )
    }

    fn change_options(
        &self,
        pool: &Pool,
        name: &str,
        keys: &[String],
        change: Change,
    ) -> Result<Response, Refusal> {
        let mut changed = pool.clone();
        changed.apply(&change)?;
        if !self.consensus.is_member() && findings_of(&changed, name).len() < findings_of(pool, name).len() {
            return self.repair_before_adoption(changed, name);
        }
        if let (Ok(volume), Ok(changed)) = (pool.volume(name), changed.volume(name)) {
            self.check_sharding(volume, changed)?;
        }
        // As in GlusterFS, setting an option raises the op-version to the one that introduced it.
        let needed = keys.iter().filter_map(|key| op_version_of(key)).max();
        if let (Change::Set { .. }, Some(needed)) =
            (&change, needed.filter(|needed| *needed > pool.op_version()))
        {
            self.proposer.check_readable_by_all(pool, &change)?;
            self.proposer.propose(pool, Change::RaiseOpVersion(needed))?;
            let done = format!("the pool's op-version is {needed} now");
            self.proposer.commit(change).map_err(|failure| outcome::partial(done, &failure))?;
            return Ok(Response::Done { remark: None });
        }
        self.proposer.propose(pool, change).map(|()| Response::Done { remark: None })
    }

    /// Removes an unsupported setting from this server's store files before the pool is taken over from
    /// GlusterFS. No Raft log exists yet to replicate the change, so `gluster adopt` checks that every server
    /// has made it.
    fn repair_before_adoption(&self, changed: Pool, name: &str) -> Result<Response, Refusal> {
        let written = match changed.volume(name) {
            Ok(volume) if volume.has_foreign_layout() => {
                return Refusal::new(format!(
                    "Only GlusterFS's glusterd can change volume {name}:\n{}",
                    findings::lines(&volume.findings())
                ));
            }
            Ok(volume) => self.store.write_files(volume, changed.release()),
            Err(_) => store_files::replace(
                &self.local.settings.directory.join("options"),
                &store::options(&changed),
            ),
        };
        written.map_err(|error| Refusal(format!("{}: {error}", self.local.settings.directory.display())))?;
        let remark: Option<String> = (changed.peers.len() > 1)
            .then(|| "The pool is not adopted yet, so only this server changed. Run the same command on each of the others.".into());
        self.consensus.replace_log(RaftStorage::non_voter(
            &raft_log_path(&self.local.settings),
            self.local.id,
            changed,
        ));
        self.local.configuration.wait_until_reconciled();
        Ok(Response::Done { remark })
    }
}
