//! `gluster get-state`: writes this server's view of the pool in upstream's format, which scripts parse.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gluster_api::geo::rows::{COLUMNS, rows};
use gluster_api::geo::{Progress, Session};
use gluster_api::{BrickSpec, ProcessRole, ProcessStatus, Refusal, Volume, VolumeState};
use gluster_conf::options;
use gluster_engine::pool::Pool;
use jiff::{Timestamp, ZonedDateTime};

use super::disks;
use super::local_server::LocalServer;
use super::processes::Processes;
use super::quota_processes::QuotaProcesses;
use super::rebalance_processes::RebalanceProcesses;
use super::self_heal_daemon::SelfHealDaemon;
use super::servers::Servers;

/// What other processes have reported.
pub struct Activity {
    pub sessions: Vec<(Session, Option<Progress>)>,
    /// The bricks whose clients are to be listed.
    pub processes: Vec<ProcessStatus>,
}

type Rows = Vec<(String, String)>;

fn time(seconds: u64) -> String {
    Timestamp::from_second(seconds.cast_signed()).unwrap_or_default().strftime("%F %T").to_string()
}

fn snapshot_state(pool: &Pool, volume: &Volume) -> Rows {
    let mut all = Rows::new();
    for (number, snapshot) in (1..).zip(pool.snapshots_of(&volume.name)) {
        let known = [
            ("name", snapshot.name.clone()),
            ("id", snapshot.id.to_string()),
            ("time", time(snapshot.created_s.cast_unsigned())),
        ];
        let description = snapshot.description.clone().map(|text| ("description", text));
        let own = known.into_iter().chain(description).chain([("status", "in_use".into())]);
        all.extend(own.map(|(key, value)| (format!("snapshot{number}.{key}"), value)));
    }
    all
}

fn session_state(activity: &Activity, volume: &Volume) -> Rows {
    let own = activity.sessions.iter().filter(|(session, _)| session.primary == volume.name);
    let pairs: Vec<_> =
        own.flat_map(|(session, progress)| rows(session, progress.as_ref(), volume, time)).collect();
    let mut all = vec![("gsync_count".to_owned(), pairs.len().to_string())];
    for (number, row) in (1..).zip(pairs) {
        let keys = COLUMNS.map(|(_, key)| if key.is_empty() { "primary_volume" } else { key });
        all.extend(keys.into_iter().zip(row).map(|(key, value)| (format!("pair{number}.{key}"), value)));
    }
    all
}

/// All options of all volumes, with the defaults of those that are not set.
pub fn volume_options(pool: &Pool) -> Result<String, Refusal> {
    let mut text = "[Volume Options]\n".to_owned();
    for (number, volume) in (1..).zip(&pool.volumes) {
        let _ = writeln!(text, "Volume{number}.name: {}", volume.name);
        for (key, value) in options::list(&volume.options, "all", pool.release())? {
            let _ = writeln!(text, "Volume{number}.options.{key}: {value}");
        }
    }
    Ok(text)
}

pub struct StateFile {
    local: Arc<LocalServer>,
    processes: Arc<Processes>,
    rebalance: Arc<RebalanceProcesses>,
    self_heal: Arc<SelfHealDaemon>,
    quota: Arc<QuotaProcesses>,
    servers: Arc<Servers>,
}

impl StateFile {
    pub fn new(
        local: Arc<LocalServer>,
        processes: Arc<Processes>,
        rebalance: Arc<RebalanceProcesses>,
        self_heal: Arc<SelfHealDaemon>,
        quota: Arc<QuotaProcesses>,
        servers: Arc<Servers>,
    ) -> Self {
        Self { local, processes, rebalance, self_heal, quota, servers }
    }

    /// Writes `text` to the file that `gluster get-state` has named, and returns the file's path.
    pub fn write(
        &self,
        directory: Option<String>,
        file: Option<String>,
        text: &str,
    ) -> Result<PathBuf, Refusal> {
        let directory = directory.map_or_else(|| self.local.settings.run.clone(), PathBuf::from);
        let name = file
            .unwrap_or_else(|| format!("glusterd_state_{}", ZonedDateTime::now().strftime("%Y%m%d_%H%M%S")));
        if !directory.is_dir() {
            return Refusal::new(format!("Output directory {} does not exist.", directory.display()));
        }
        let path = directory.join(name);
        std::fs::write(&path, text).or_else(|error| Refusal::new(format!("{}: {error}", path.display())))?;
        Ok(path)
    }

    pub fn state(&self, pool: &Pool, activity: &Activity) -> String {
        let mut to = format!(
            "[Global]\nMYUUID: {}\nop-version: {}\n\n[Global options]\n",
            self.local.id,
            pool.op_version()
        );
        for (key, value) in &pool.options {
            let _ = writeln!(to, "{key}: {value}");
        }
        to += "\n[Peers]\n";
        for (number, peer) in
            (1..).zip(self.servers.peer_status().iter().filter(|peer| peer.id != self.local.id))
        {
            let connected = if peer.is_connected { "Connected" } else { "Disconnected" };
            let [name, others @ ..] = &peer.names[..] else { continue };
            let others: String = others.iter().map(|name| format!("{name},")).collect();
            let _ = write!(
                to,
                "Peer{number}.primary_hostname: {name}\nPeer{number}.uuid: {}\nPeer{number}.state: Peer in Cluster\n\
                 Peer{number}.connected: {connected}\nPeer{number}.othernames: {others}\n",
                peer.id
            );
        }
        to += "\n[Volumes]\n";
        for (number, volume) in (1..).zip(&pool.volumes) {
            for (key, value) in self.volume_state(pool, volume, activity) {
                let _ = writeln!(to, "Volume{number}.{key}: {value}");
            }
            to += "\n";
        }
        to += "\n[Services]\n";
        for (number, service) in (1..).zip(["bitd", "scrub", "quotad"]) {
            let is_scrubbing = |volume: &Volume| {
                volume.has_bitrot()
                    && self.local.bricks(volume).any(|it| self.processes.brick(&volume.name, it).is_some())
            };
            let is_online = if service == "quotad" {
                self.quota.daemon_pid().is_some()
            } else {
                pool.volumes.iter().any(is_scrubbing)
            };
            let status = if is_online { "Online" } else { "Offline" };
            let _ = write!(to, "svc{number}.name: {service}\nsvc{number}.online_status: {status}\n\n");
        }
        let _ = write!(to, "\n[Misc]\nBase port: {}\n", self.local.settings.brick_ports.0);
        to
    }

    fn volume_state(&self, pool: &Pool, volume: &Volume, activity: &Activity) -> Rows {
        let mut rows = Vec::new();
        let mut add = |key: &str, value: &dyn ToString| rows.push((key.to_owned(), value.to_string()));
        add("name", &volume.name);
        add("id", &volume.id);
        add("type", &volume.type_name());
        add("transport_type", &"tcp");
        add("status", &volume.state);
        add("profile_enabled", &u8::from(volume.is_profiled()));
        add("brickcount", &volume.bricks.len());
        for (index, brick) in volume.bricks.iter().enumerate() {
            let mut add = |key: &str, value: &dyn ToString| add(&format!("Brick{}.{key}", index + 1), value);
            add("path", brick);
            add("hostname", &brick.host);
            if brick.server != self.local.id {
                continue;
            }
            let running = self.processes.brick(&volume.name, brick);
            add("port", &running.map_or(0, |running| running.port));
            add("rdma_port", &0);
            add("port_registered", &u8::from(running.is_some()));
            add("status", &if running.is_some() { "Started" } else { "Stopped" });
            let disk = disks::status(Path::new(&brick.path)).unwrap_or_default();
            add("spacefree", &format!("{}Bytes", disk.free_bytes));
            add("spacetotal", &format!("{}Bytes", disk.total_bytes));
            if volume.is_arbiter(index) {
                add("is_arbiter", &1);
            }
            if let Some(process) =
                activity.processes.iter().find(|it| it.role == ProcessRole::Brick(BrickSpec::from(brick)))
            {
                add("client_count", &process.clients.len());
                for (number, client) in (1..).zip(&process.clients) {
                    add(&format!("Client{number}.hostname"), &client.address);
                    add(&format!("Client{number}.bytesread"), &client.bytes_read);
                    add(&format!("Client{number}.byteswrite"), &client.bytes_written);
                    add(&format!("Client{number}.opversion"), &client.op_version);
                }
            }
        }
        add("snap_count", &pool.snapshots_of(&volume.name).count());
        snapshot_state(pool, volume).iter().for_each(|(key, value)| add(key, value));
        add("stripe_count", &1);
        add("replica_count", &volume.geometry.replicas());
        add("subvol_count", &volume.subvolume_count());
        add("arbiter_count", &u8::from(volume.geometry.has_arbiter()));
        let (disperse_count, redundancy_count) = volume.geometry.disperse_counts();
        add("disperse_count", &disperse_count);
        add("redundancy_count", &redundancy_count);
        add("quorum_status", &"not_applicable");
        add("snapd_svc.online_status", &"Offline");
        add("snapd_svc.inited", &"True");
        let task = self.rebalance.node_state(volume);
        add("rebalance.id", &task.id);
        add(
            "rebalance.status",
            &["not_started", "started", "stopped", "completed", "failed"][task.status as usize],
        );
        add("rebalance.failures", &task.failures);
        add("rebalance.skipped", &task.skipped);
        add("rebalance.lookedup", &task.scanned);
        add("rebalance.files", &task.files);
        add("rebalance.data", &format!("{}Bytes", task.bytes));
        add("time_left", &task.time_left_s.unwrap_or(0));
        if volume.is_redundant() {
            let is_online = volume.state == VolumeState::Started && self.self_heal.pid(volume).is_some();
            add("shd_svc.online_status", &if is_online { "Online" } else { "Offline" });
            add("shd_svc.inited", &"True");
        }
        session_state(activity, volume).iter().for_each(|(key, value)| add(key, value));
        for (key, value) in &volume.options {
            add(&format!("options.{key}"), value);
        }
        rows
    }
}
