//! The cluster daemon, apart from its process: the one owner of its services and threads.
//!
//! Each service guards its own state. A service calls only those after it in this list, so the mutexes are
//! taken in this order: resources, lock manager, fencer, node. They stay apart because a heartbeat must never wait for a large
//! CIB or a burst of lock requests.

use std::io;
use std::path::Path;
use std::sync::Arc;

use cluster_api::{dlm, membership};
use cluster_conf::{DLM_CONF, DlmConfError, DlmSettings};
use cluster_manager_api as manager;
use observe::{Subject, condition};
use threads::Mutex;

use crate::channel::Channels;
use crate::configured::{ConfigurationError, Configured};
use crate::dlm::{DlmService, Protocol};
use crate::drbd_lease;
use crate::host::Host;
use crate::links::StartError;
use crate::listeners::{ListenError, Listeners};
use crate::node::{self, Fencer, Node};
use crate::resources::{Coordinator, ResourceService, ServiceError};
use crate::shutdown::Shutdown;
use crate::token_store::{TokenStore, TokenStoreError};
use crate::upgrade::{self, Record, ResumeError, UpgradeError};
use crate::view_store::{ViewStore, ViewStoreError};
use crate::witness_disk::{self, WitnessDisk, WitnessDiskError};

/// Where membership and the members of lockspaces come from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mode {
    Builtin,
    Corosync,
    /// The lock manager speaks `dlm_controld`'s protocol.
    CorosyncWithControld,
}

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Configuration(#[from] ConfigurationError),
    #[error(transparent)]
    DlmConf(#[from] DlmConfError),
    #[error(transparent)]
    WitnessDisk(#[from] WitnessDiskError),
    #[error(transparent)]
    TokenStore(#[from] TokenStoreError),
    #[error(transparent)]
    ViewStore(#[from] ViewStoreError),
    #[error(transparent)]
    Links(#[from] StartError),
    #[error(transparent)]
    ResourceService(#[from] ServiceError),
    #[error(transparent)]
    Resume(#[from] ResumeError),
    #[error(transparent)]
    Listen(#[from] ListenError),
}

pub struct Daemon {
    host: Arc<dyn Host>,
    mode: Mode,
    resources: Arc<ResourceService>,
    dlm: Arc<DlmService>,
    fencer: Arc<Fencer>,
    node: Arc<Node>,
    channels: Arc<Channels>,
    listeners: Listeners,
    shutdown: Shutdown,
    upgrading: Mutex<()>,
}

type Work = fn(&Daemon);

/// The threads that pass the write lease on. They end soon after the shutdown flag is set.
const LEASE_THREADS: [(&str, Work); 2] = [
    ("sbd", |it| it.node.report_to_sbd(|| it.resources.is_stopping(), &it.shutdown)),
    ("drbd-lease", |it| drbd_lease::renew(&it.node, &it.shutdown)),
];

/// The other threads that end then, which may take longer than a watchdog waits.
const THREADS: [(&str, Work); 10] = [
    ("fencer", |it| it.fencer.fence_lost(&it.shutdown)),
    ("views", |it| it.node.persist_views(it.view_store(), &it.shutdown)),
    ("connections", |it| {
        it.node.watch_connections(|| it.dlm.stuck_peers(), |name| it.fencer.fence_now(name), &it.shutdown)
    }),
    ("listeners", |it| it.listeners.serve(&it.node, &it.resources, &it.dlm, &it.shutdown)),
    ("tls-mode", |it| it.channels.follow_mode(&it.shutdown)),
    ("guard", |it| it.resources.guard(&it.shutdown)),
    ("timers", |it| it.resources.keep_time(&it.shutdown)),
    ("alerts", |it| it.resources.alert_of_nodes(&it.shutdown)),
    ("lockspaces", |it| it.resources.report_lockspaces(&it.shutdown)),
    ("coordinator", |it| {
        let node = Arc::clone(&it.node);
        let fencer = Arc::clone(&it.fencer);
        Coordinator::new(node, fencer, Arc::clone(&it.channels), Arc::clone(&it.resources)).run(&it.shutdown)
    }),
];

/// The threads that a hung disk, coordinator or peer can block, and that are therefore never awaited.
const DETACHED_THREADS: [(&str, Work); 3] = [
    ("witness-disk", |it| {
        if it.mode == Mode::Builtin {
            witness_disk::poll(&it.node, &*it.host);
        }
    }),
    ("status-poll", |it| it.resources.poll_status()),
    ("tls-probe", |it| it.channels.probe_tls(|| it.node.addresses_of_peers())),
];

impl Daemon {
    /// Reads the configuration and the saved state, and binds the ports. `record` is that of the previous daemon, after an
    /// upgrade.
    ///
    /// # Errors
    /// If one of those is unusable.
    pub fn open(host: Arc<dyn Host>, mode: Mode, record: Option<Record>) -> Result<Arc<Self>, OpenError> {
        let root = Path::new("/");
        let files = Configured::read(&*host, root)?;
        let codec = Arc::new(files.codec());
        let settings = files.settings;
        let protocol = match mode {
            Mode::Builtin => Protocol::Coordinated,
            Mode::Corosync => Protocol::CoordinatedOnCorosync,
            // As under `ocf:pacemaker:controld`, startup fencing is the cluster manager's job. The lock manager's own would
            // wait for every member that does not run it, such as one in standby.
            Mode::CorosyncWithControld => Protocol::Controld(DlmSettings::read(
                &*host,
                Path::new(DLM_CONF),
                &[("enable_startup_fencing", "0")],
            )?),
        };
        // A running node does not need the disk, and must not end for want of it.
        if let Some(device) = witness_disk::device(&settings)
            && mode == Mode::Builtin
            && record.is_none()
        {
            WitnessDisk::check(&*host, device)?;
        }
        let tokens = TokenStore::open(host.clone(), root, "node", settings.token)?;
        let [last_write_view] = ViewStore::new(host.clone(), root, "node").read()?;
        let channels = Arc::new(Channels::new(host.clone(), codec, host.tls()));
        let node =
            Node::open(Arc::clone(&host), settings, Arc::clone(&channels), mode, last_write_view, tokens)?;
        let writer = Arc::clone(&node);
        let write_lease = move || writer.lease_and_evictions();
        let dlm = DlmService::new(Arc::clone(&host), node.id(), protocol, node.all_addresses(), write_lease);
        let fencer = Arc::new(Fencer::new(Arc::clone(&node)));
        let resources = ResourceService::new(
            Arc::clone(&node),
            Arc::clone(&fencer),
            Arc::clone(&channels),
            Arc::clone(&dlm),
        )?;
        record.map(|record| record.resume(&node, &resources, &dlm)).transpose()?;
        let listeners = Listeners::open(&node)?;
        let shutdown = Shutdown::default();
        let upgrading = Mutex::default();
        Ok(Arc::new(Self {
            host,
            mode,
            resources,
            dlm,
            fencer,
            node,
            channels,
            listeners,
            shutdown,
            upgrading,
        }))
    }

    /// Takes part in the cluster until [`leave`](Self::leave) or [`abort`](Self::abort).
    ///
    /// # Errors
    /// If a heartbeat socket fails.
    pub fn run(self: &Arc<Self>) -> io::Result<()> {
        let start = |(name, work): (&str, Work)| {
            let daemon = Arc::clone(self);
            threads::spawn_joinable(name, move || work(&daemon))
        };
        DETACHED_THREADS.into_iter().for_each(|thread| drop(start(thread)));
        let leasing = LEASE_THREADS.map(start);
        let running = THREADS.map(start);
        if self.node.settings().is_real_time {
            self.host.raise_priority();
        }
        let ran = self.node.run(self.mode, &self.shutdown);

        self.shutdown.set();
        leasing.into_iter().for_each(threads::JoinHandle::join);
        if let Ok(Some(farewell)) = &ran {
            self.node.release(farewell, self.resources.has_active_resources());
        }
        running.into_iter().for_each(threads::JoinHandle::join);
        ran.map(drop)
    }

    /// Moves the resources away, and then makes [`run`](Self::run) leave the cluster.
    pub fn leave(&self) {
        self.resources.leave();
        self.shutdown.set();
    }

    /// Skips the rest of [`leave`](Self::leave), so that the node counts as lost. Returns false, and does nothing, while a
    /// lockspace is in use: that would get the node fenced.
    pub fn abort(&self) -> bool {
        let may_abort = self.dlm.used_lockspaces().is_empty();
        if may_abort && !self.shutdown.is_set() {
            self.node.suppress_leave();
            self.shutdown.set();
        }
        may_abort
    }

    pub fn handle_membership_request(&self, request: membership::Request) -> membership::Reply {
        node::handle_request(&self.node, &self.fencer, request, |format| self.hand_over(format))
    }

    pub fn handle_resource_request(&self, request: manager::Request) -> manager::Reply {
        self.resources.handle_request(request)
    }

    pub fn handle_lock_request(&self, request: dlm::admin::Request) -> dlm::admin::Reply {
        self.dlm.handle_request(request)
    }

    /// What `lockstep status` shows.
    pub fn report(&self) -> Vec<Subject> {
        let mut cluster = self.node.report();
        let name = |address| self.node.name_at(address);
        self.channels.report(&mut cluster, name);
        self.resources.report_stop(&mut cluster);
        if let Some(why) = self.resources.unsaved_cib() {
            cluster.raise_for(&condition::CLUSTER_STATE_UNSAVED, "configuration", why);
        }
        for file in self.resources.discarded_cibs() {
            let file = file.display().to_string();
            let why = format!("changes that only this node had accepted are not in effect; {file} has them");
            cluster.raise_for(&condition::CLUSTER_CHANGES_DISCARDED, &file, why);
        }
        [vec![cluster], self.resources.report(), self.dlm.report(name)].concat()
    }

    /// Whether the lock manager has no locks, and awaits no acknowledgement.
    pub fn has_idle_lock_manager(&self) -> bool {
        self.dlm.is_idle()
    }

    pub(crate) fn watchdog_device(&self) -> Option<std::path::PathBuf> {
        self.node.settings().watchdog.clone()
    }

    /// Whether this node runs something that has to be stopped.
    pub(crate) fn is_halting(&self) -> bool {
        self.resources.is_halting()
    }

    fn view_store(&self) -> ViewStore {
        ViewStore::new(self.host.clone(), Path::new("/"), "node")
    }

    fn hand_over(&self, reads_format: u32) -> UpgradeError {
        let Some(_only) = self.upgrading.try_lock() else { return UpgradeError::Busy };
        upgrade::hand_over(reads_format, &self.node, &self.resources, &self.dlm)
    }
}
