//! Describes the pool and its volumes for `lockstep status`.

use std::collections::HashMap;
use std::sync::Arc;

use gluster_api::rebalance::TaskStatus;
use gluster_api::{Volume, VolumeState};
use gluster_client::Quorum;
use gluster_conf::findings::{Component, Finding};
use gluster_conf::options;
use gluster_engine::pool::{Peer, Pool};
use observe::text::{bytes, count};
use observe::{Kind, Subject, condition, metric};
use support::{Risk, Unsupported};
use tls::{Mode, NodeTls};
use uuid::Uuid;

use super::consensus::Consensus;
use super::definition_watch::DefinitionWatch;
use super::geo::GeoParticipant;
use super::local_server::LocalServer;
use super::original_bricks::OriginalBricks;
use super::peer_monitor::PeerMonitor;
use super::rebalance_processes::RebalanceProcesses;
use super::self_heal_daemon::SelfHealDaemon;
use super::snapshots::SnapshotWatch;
use super::{confirmation, holding};

/// Maps the UUID of each reachable server in the trusted pool to those of its bricks that are down.
type DownBricks = HashMap<Uuid, Vec<String>>;

/// Builds the report from this server's files and the peer monitor's last results.
pub struct Reporter {
    pub(super) local: Arc<LocalServer>,
    pub(super) consensus: Arc<Consensus>,
    pub(super) peer_monitor: Arc<PeerMonitor>,
    pub(super) rebalance: Arc<RebalanceProcesses>,
    pub(super) self_heal: Arc<SelfHealDaemon>,
    pub(super) snapshots: Arc<SnapshotWatch>,
    pub(super) definitions: Arc<DefinitionWatch>,
    pub(super) geo: Arc<GeoParticipant>,
    pub(super) original_bricks: Arc<OriginalBricks>,
}

impl Reporter {
    /// Describes each volume and the pool. Uses the results of the last polls, so it never waits for another server.
    pub fn report(&self) -> Vec<Subject> {
        let pool = self.local.pool();
        let mut servers: DownBricks = pool
            .peers
            .iter()
            .filter_map(|peer| Some((peer.id, self.peer_monitor.down_bricks(peer.id)?)))
            .collect();
        servers.insert(self.local.id, self.peer_monitor.local_down_bricks(&pool));
        let volumes = pool.volumes.iter().map(|volume| self.describe_volume(volume, &servers));
        volumes.chain([self.describe_pool(&pool, &servers)]).collect()
    }

    fn describe_pool(&self, pool: &Pool, servers: &DownBricks) -> Subject {
        let mut subject = Subject::new(Kind::Pool, "gluster", "not adopted");
        let findings = pool.findings().into_iter().chain(holding::server_findings(&self.local));
        raise_unsupported_settings(&mut subject, findings, pool.unknown_keys());
        self.local.settings.tls.raise(&mut subject);
        let links = pool.peers.iter().filter(|peer| servers.contains_key(&peer.id)).filter_map(|peer| {
            self.peer_monitor.is_encrypted(peer.id).map(|is_encrypted| (peer.name().to_owned(), is_encrypted))
        });
        NodeTls::system().report(&mut subject, links);
        if !self.consensus.is_member() {
            subject.raise(&condition::POOL_NOT_ADOPTED, "bricks on other servers are not checked");
            return subject;
        }
        let up = servers.len();
        let all = pool.peers.len().max(servers.len());
        subject.state = format!("{up} of {} connected", count(all as u64, "server"));
        // While a majority is reachable, a missing leader means only that an election is in progress.
        let is_quorate = self.consensus.has_leader() || 2 * up > all;
        if !is_quorate {
            subject.raise(&condition::POOL_NO_QUORUM, "without a majority, volumes cannot be changed");
        }
        subject.measure(&metric::POOL_QUORATE, is_quorate);
        if pool.is_handed_back {
            subject.raise(&condition::POOL_HANDED_BACK, "it has been handed back, and waits for GlusterFS");
        }
        if let Some(successor) = self.local.successor() {
            subject.raise(&condition::POOL_REPLACED, successor.describe(pool));
        }
        for peer in pool.peers.iter().filter(|peer| peer.id != self.local.id) {
            let name = peer.name();
            let is_up = servers.contains_key(&peer.id);
            subject.measure_with(&metric::POOL_PEER_UP, &[("peer", name)], is_up);
            if !is_up {
                self.raise_peer_down(&mut subject, peer);
            } else if pool.unreturned.contains(&peer.id) {
                let reason = format!("{name} has not been probed since --force-new-pool");
                subject.raise_for(&condition::POOL_PEER_UNRETURNED, name, reason);
            }
        }
        subject
    }

    fn raise_peer_down(&self, subject: &mut Subject, peer: &Peer) {
        let name = peer.name();
        let mut reason = match self.peer_monitor.refusal(peer.id) {
            Some(why) => format!("glusterd on {name} follows no change: {why}"),
            None => format!("glusterd on {name} does not answer"),
        };
        if let Some(why) = self.peer_monitor.tls_error(peer.id) {
            // The advice of `tls-failed` is about node certificates, which `secure-access` does not use.
            if self.local.settings.tls.config().is_none() && NodeTls::system().mode() != Mode::Off {
                subject.raise_for(
                    &condition::TLS_FAILED,
                    name,
                    format!("no TLS connection with {name}: {why}"),
                );
            } else {
                reason += &format!(": {why}");
            }
        }
        subject.raise_for(&condition::POOL_PEER_DOWN, name, reason);
    }

    fn describe_volume(&self, volume: &Volume, servers: &DownBricks) -> Subject {
        let mut subject =
            Subject::new(Kind::Volume, &volume.name, format!("{}, {}", volume.state, volume.type_name()));
        subject.set("status", volume.state);
        subject.set("type", volume.type_name());
        subject.set("bricks", Vec::from_iter(volume.bricks.iter().map(ToString::to_string)).join(" "));
        subject.measure(&metric::VOLUME_STARTED, volume.state == VolumeState::Started);
        raise_unsupported_settings(&mut subject, volume.findings(), volume.unknown_keys());
        self.check_snapshot_bricks(&mut subject, volume);
        // The other conditions would advise starting bricks that must stay down.
        if let Some(why) = self.definitions.why_outdated(volume) {
            subject.raise(&condition::VOLUME_OUTDATED, why.0);
            return subject;
        }
        if volume.state != VolumeState::Started {
            let doubt = confirmation::doubt_about_stop(volume, |server| servers.contains_key(&server));
            let doubt = doubt.map(|doubt| format!(", but {doubt}")).unwrap_or_default();
            subject.raise(&condition::VOLUME_STOPPED, format!("it is not started{doubt}"));
            return subject;
        }
        let checked_server = if self.consensus.is_member() { None } else { Some(self.local.id) };
        check_bricks(&mut subject, volume, servers, checked_server);
        for brick in self.local.bricks(volume) {
            if let pending @ 1.. = self.original_bricks.pending_heals(brick) {
                let reason = format!("{} to be healed from {brick}", count(pending as u64, "file"));
                subject.raise_for(&condition::VOLUME_HEAL_PENDING, &brick.to_string(), reason);
            }
        }
        check_data_path(&mut subject, volume);
        check_snapshots(&mut subject, volume, &self.local.pool());
        self.geo.describe(&mut subject, &self.local.pool(), &volume.name);
        let needs_healer = |volume: &Volume| {
            volume.wants_self_heal()
                && !volume.is_held(Component::Clients)
                && self.local.bricks(volume).next().is_some()
        };
        if self.peer_monitor.is_due(volume, needs_healer) && self.self_heal.pid(volume).is_none() {
            subject.raise(&condition::VOLUME_SELF_HEAL_DOWN, "glustershd is not running on this server");
        }
        if volume.task.is_some() {
            self.check_rebalance(&mut subject, volume);
        }
        subject
    }

    fn check_snapshot_bricks(&self, subject: &mut Subject, volume: &Volume) {
        let pool = self.local.pool();
        for snapshot in pool.snapshots_of(&volume.name) {
            if let Some((brick, why)) = self.snapshots.faults(&pool, snapshot).first() {
                let reason = format!("snapshot {} is not whole. Brick {brick}: {why}", snapshot.name);
                subject.raise_for(&condition::VOLUME_SNAPSHOT_DAMAGED, &snapshot.name, reason);
            }
        }
    }

    fn check_rebalance(&self, subject: &mut Subject, volume: &Volume) {
        let state = self.rebalance.node_state(volume);
        let moved = format!("{} ({}) moved", count(state.files, "file"), bytes(state.bytes));
        if state.status == TaskStatus::InProgress {
            subject.raise(&condition::VOLUME_REBALANCING, format!("{moved} so far"));
        } else if state.status == TaskStatus::Failed || state.failures > 0 {
            let reason = format!("{}: {moved}, {}", state.describe().1, count(state.failures, "failure"));
            subject.raise(&condition::VOLUME_REBALANCE_FAILED, reason);
        }
        subject.measure(&metric::REBALANCE_FILES, state.files);
        subject.measure(&metric::REBALANCE_MOVED_BYTES, state.bytes);
        subject.measure(&metric::REBALANCE_FAILURES, state.failures);
    }
}

/// Adds a condition to the `lockstep status` report for each unsupported setting and unknown key.
fn raise_unsupported_settings(
    subject: &mut Subject,
    findings: impl IntoIterator<Item = Finding>,
    unknown: Vec<Unsupported>,
) {
    for Finding { setting, component } in findings {
        let held = match component {
            Component::Management => "volfiles are not sent to other hosts",
            Component::Clients => "Lockstep does not mount, heal or rebalance the volume",
            Component::Bricks => "Lockstep starts no process for the volume",
        };
        let (condition, reason) = match setting.risk {
            Risk::Unsafe => (&condition::SETTING_HELD, format!("{setting}; {held}")),
            Risk::Degraded => (&condition::SETTING_UNSUPPORTED, setting.to_string()),
        };
        subject.raise_for(condition, &setting.setting, reason);
    }
    for setting in unknown {
        subject.raise_for(&condition::SETTING_UNSUPPORTED, &setting.setting, setting.to_string());
    }
}

/// `server.ssl` alone decides, because a brick serves either only TLS or only clear text.
fn check_data_path(subject: &mut Subject, volume: &Volume) {
    let is_encrypted = options::value(&volume.options, "server.ssl").and_then(options::boolean) == Some(true);
    tls::node::set_link(subject, "clients", is_encrypted);
    if !is_encrypted && NodeTls::system().mode() != Mode::Off {
        subject.raise(
            &condition::VOLUME_IN_CLEAR,
            "file data is in the clear: server.ssl is off, and `lockstep tls` does not cover bricks",
        );
    }
}

fn check_snapshots(subject: &mut Subject, volume: &Volume, pool: &Pool) {
    let Some(newest) = pool.counted_snapshots_of(&volume.name).map(|it| it.created_s).max().or(pool
        .schedules
        .iter()
        .any(|it| it.volume == volume.name)
        .then_some(0))
    else {
        return;
    };
    subject.measure(&metric::VOLUME_SNAPSHOTS, pool.counted_snapshots_of(&volume.name).count() as u64);
    subject.measure(&metric::VOLUME_SNAPSHOT_TIME, newest.max(0) as u64);
    let age_s = jiff::Timestamp::now().as_second().saturating_sub(newest);
    let is_taken =
        pool.unused_bricks.iter().flat_map(|it| &it.making).any(|making| making.source == volume.id);
    if !is_taken
        && pool.schedules.iter().any(|it| it.volume == volume.name && age_s > 2 * i64::from(it.interval_s))
    {
        subject.raise(
            &condition::VOLUME_SNAPSHOT_OVERDUE,
            "its schedule has not produced a snapshot for two intervals",
        );
    }
}

/// With `only_server`, the bricks of other servers count neither as up nor as down.
fn check_bricks(subject: &mut Subject, volume: &Volume, servers: &DownBricks, only_server: Option<Uuid>) {
    let mut may_be_up = Vec::new();
    let mut unchecked = 0;
    for brick in &volume.bricks {
        if only_server.is_some_and(|server| server != brick.server) {
            may_be_up.push(true);
            unchecked += 1;
            continue;
        }
        let name = brick.to_string();
        let fault = match servers.get(&brick.server) {
            None => Some(format!("the server of {name} does not answer")),
            Some(down) => down.contains(&name).then(|| format!("{name} is not running")),
        };
        may_be_up.push(fault.is_none());
        subject.measure_with(&metric::BRICK_UP, &[("brick", &name)], fault.is_none());
        if let Some(reason) = fault {
            subject.raise_for(&condition::VOLUME_BRICK_DOWN, &name, reason);
        }
    }
    let count_up = |bricks: &[bool]| bricks.iter().filter(|is_up| **is_up).count();
    let all = count(volume.bricks.len() as u64, "brick");
    subject.state += &format!(", {} of {all} up", count_up(&may_be_up) - unchecked);
    if unchecked > 0 {
        subject.state += &format!(", {unchecked} not checked");
        subject.raise(&condition::POOL_NOT_ADOPTED, "its bricks on other servers may be down");
    }
    if volume.has_foreign_layout() {
        return;
    }
    let option = |key| volume.options.iter().find(|(set, _)| set == key).map(|(_, value)| &**value);
    let size = volume.geometry.set_size();
    let quorum = Quorum::of(option("cluster.quorum-type"), option("cluster.quorum-count"), size);
    subject.set("set_size", size);
    subject.set("arbiter", volume.geometry.has_arbiter());
    subject.set("server_quorum", volume.wants_server_quorum());
    for (key, has_first) in [("quorum", false), ("quorum_with_first", true)] {
        let replicas = (1..=size).find(|up| quorum.is_met(*up, size, has_first));
        subject.set(key, volume.disperse_quorum().or(replicas).unwrap_or(size));
    }
    for (number, set) in may_be_up.chunks_exact(size).enumerate() {
        let has_data = set[..size - usize::from(volume.geometry.has_arbiter())].contains(&true);
        let is_available = match volume.disperse_quorum() {
            Some(needed) => count_up(set) >= needed,
            None => has_data && (size == 1 || quorum.is_met(count_up(set), size, set[0])),
        };
        if !is_available {
            let reason =
                format!("subvolume {number} has {} of {} up", count_up(set), count(size as u64, "brick"));
            subject.raise_for(&condition::VOLUME_UNAVAILABLE, &number.to_string(), reason);
        }
    }
}
