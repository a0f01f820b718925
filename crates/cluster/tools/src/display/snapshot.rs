//! A cluster at one moment, from the daemon or from a file.

use std::borrow::Cow;
use std::io::Read;
use std::path::{Path, PathBuf};

use cluster_api::fencing::Event;
use cluster_cib::{Element, Reading, StatusError};
use cluster_manager_api::as_scheduled;
use cluster_model::{Configuration, Node, OnFail, Status};
use cluster_scheduler::{ClusterState, ResourceState, observe};
use jiff::ZonedDateTime;

use super::options::Options;
use super::view::{View, descendants};
use crate::daemon::RequestError;
use crate::tool::{Failure, exit};
use crate::unconfirmed::{self, Unconfirmed};
use crate::{fencing, manager};

/// The largest CIB that is read from a file or a pipe.
const CIB_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("cannot read {}: {why}", path.display())]
    Unreadable { path: PathBuf, why: std::io::Error },
    #[error("{} is not a CIB: {why}", path.display())]
    Malformed { path: PathBuf, why: String },
    #[error(transparent)]
    Status(#[from] StatusError),
}

impl From<LoadError> for Failure {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Request(why) => why.into(),
            LoadError::Unreadable { .. } => Self::new(exit::NO_INPUT, error.to_string()),
            LoadError::Malformed { .. } | LoadError::Status(_) => Self::new(exit::CONFIG, error.to_string()),
        }
    }
}

/// A CIB that has not been interpreted yet.
pub struct Source {
    cib: Element,
    daemon: Option<cluster_manager_api::Status>,
}

impl Source {
    /// The file that `$CIB_file` names, or else the running cluster.
    pub fn live() -> Result<Self, LoadError> {
        match manager::file() {
            Some(path) => Self::file(&path),
            None => Ok(Self::from_daemon(manager::status()?)),
        }
    }

    /// While the cluster forms it has no CIB, but its nodes can be shown.
    pub fn from_daemon(status: cluster_manager_api::Status) -> Self {
        Self {
            cib: manager::cib_with_status(&status).unwrap_or_else(|_| cluster_cib::empty()),
            daemon: Some(status),
        }
    }

    pub fn from_cib(cib: Element) -> Self {
        Self { cib, daemon: None }
    }

    /// The path `-` stands for standard input.
    pub fn file(path: &Path) -> Result<Self, LoadError> {
        let unreadable = |why: std::io::Error| LoadError::Unreadable { path: path.to_owned(), why };
        let malformed = |why: String| LoadError::Malformed { path: path.to_owned(), why };
        let input: Box<dyn Read> = match path == Path::new("-") {
            true => Box::new(std::io::stdin()),
            false => Box::new(std::fs::File::open(path).map_err(unreadable)?),
        };
        let mut bytes: Vec<u8> = Vec::new();
        if input.take(CIB_BYTES_MAX).read_to_end(&mut bytes).map_err(unreadable)? as u64 == CIB_BYTES_MAX {
            return Err(malformed(format!("it has {} MiB or more", CIB_BYTES_MAX >> 20)));
        }
        match Element::from_bytes(&bytes).map_err(|why| malformed(why.to_string()))? {
            cib if cib.name == "cib" => Ok(Self::from_cib(cib)),
            other => Err(malformed(format!("its root element is <{}>", other.name))),
        }
    }

    pub fn cib(&self) -> &Element {
        &self.cib
    }

    /// Interprets the CIB as of a time.
    pub fn read(self, now: &ZonedDateTime) -> Result<Snapshot, LoadError> {
        let Self { cib, daemon } = self;
        // Only the daemon holds resources. A file is shown as Pacemaker would treat it.
        let read = if daemon.is_some() { cluster_cib::read } else { cluster_cib::read_without_holds };
        let mut reading = read(&cib, now);
        let now_s = now.timestamp().as_second();
        let is_fencing_enabled = reading.configuration.options.is_fencing_enabled;
        let status = match &daemon {
            Some(daemon) => {
                adapt_to_daemon(&mut reading.configuration, daemon);
                daemon.section(&reading.configuration)
            }
            None => cluster_cib::read_status(&cib)?,
        };
        let state = match &daemon {
            Some(daemon) => observe_daemon(&reading.configuration, &status, daemon, now_s),
            None => observe(&reading.configuration, &status, now_s),
        };
        Ok(Snapshot {
            cib,
            reading,
            status,
            state,
            now_s,
            is_fencing_enabled,
            daemon,
            fencing_history: Vec::new(),
        })
    }
}

/// Makes a configuration the one that the daemon acts on.
fn adapt_to_daemon(configuration: &mut Configuration, daemon: &cluster_manager_api::Status) {
    for name in &daemon.nodes {
        if configuration.node(name).is_none() {
            configuration.nodes.push(Node { id: name.clone(), name: name.clone(), ..Node::default() });
        }
    }
    *configuration = as_scheduled(configuration);
}

/// The state in which the daemon has the cluster. Its nodes can be unclean although the scheduler does not fence.
fn observe_daemon(
    configuration: &Configuration,
    status: &Status,
    daemon: &cluster_manager_api::Status,
    now_s: i64,
) -> ClusterState {
    let mut configuration = Cow::Borrowed(configuration);
    if !daemon.unclean.is_empty() && !configuration.options.is_fencing_enabled {
        // Resources count as active on a lost node only while fencing is enabled. A failed stop still only blocks.
        let Configuration { options, resources, .. } = configuration.to_mut();
        options.is_fencing_enabled = true;
        options.has_external_fencing = true;
        let primitives = resources.iter_mut().flat_map(|resource| resource.primitives_mut());
        for stop in
            primitives.flat_map(|primitive| &mut primitive.operations).filter(|own| own.name == "stop")
        {
            stop.on_fail = stop.on_fail.filter(|on_fail| *on_fail != OnFail::Fence).or(Some(OnFail::Block));
        }
    }
    let mut state = observe(&configuration, status, now_s);
    for node in state.nodes.iter_mut().filter(|node| !node.is_online) {
        // Without quorum, the state of an absent node is unknown.
        node.is_unclean = daemon.unclean.contains_key(&node.name) || !daemon.has_quorum && !node.is_standby;
    }
    state
}

/// A cluster's configuration and status, and the state that they imply.
pub struct Snapshot {
    cib: Element,
    reading: Reading,
    status: Status,
    state: ClusterState,
    now_s: i64,
    is_fencing_enabled: bool,
    fencing_history: Vec<Event>,
    daemon: Option<cluster_manager_api::Status>,
}

impl Snapshot {
    /// The present state of [`Source::live`].
    pub fn load() -> Result<Self, LoadError> {
        Source::live()?.read(&ZonedDateTime::now())
    }

    /// The same with the fencing history. A file has none.
    pub fn load_with_history() -> Result<Self, LoadError> {
        let snapshot = Self::load()?;
        let history = snapshot.daemon().and_then(|_| fencing::history(false).ok());
        Ok(Self { fencing_history: history.unwrap_or_default(), ..snapshot })
    }

    pub fn fencing_history(&self) -> &[Event] {
        &self.fencing_history
    }

    pub fn cib(&self) -> &Element {
        &self.cib
    }

    pub fn reading(&self) -> &Reading {
        &self.reading
    }

    pub fn configuration(&self) -> &Configuration {
        &self.reading.configuration
    }

    pub fn status(&self) -> &Status {
        &self.status
    }

    pub fn state(&self) -> &ClusterState {
        &self.state
    }

    pub fn now_s(&self) -> i64 {
        self.now_s
    }

    /// `stonith-enabled` as configured, whether or not there is a fence device.
    pub fn is_fencing_enabled(&self) -> bool {
        self.is_fencing_enabled
    }

    /// The daemon's reply; `None` for a file.
    pub fn daemon(&self) -> Option<&cluster_manager_api::Status> {
        self.daemon.as_ref()
    }

    pub fn view<'a>(&'a self, options: &'a Options) -> View<'a> {
        View::new(self.configuration(), &self.status, &self.state, options)
    }

    /// The resource with this id, or all its instances if it is in a clone.
    pub fn instances(&self, id: &str) -> Vec<&ResourceState> {
        let all = self.state.resources.iter().flat_map(descendants);
        all.filter(|resource| resource.id == id || resource.name == id).collect()
    }

    /// Warns on standard error of each primitive that an absent node has left running. Pacemaker's formats, which programs
    /// parse, can only show it as stopped.
    pub fn warn_of_detached(&self) {
        self.daemon.iter().flat_map(unconfirmed::left_running).for_each(|it| eprintln!("WARNING: {it}"));
    }

    /// Whether a member runs an instance of the primitive `id`.
    pub fn is_running(&self, id: &str) -> bool {
        self.instances(id).iter().any(|instance| !instance.running_on.is_empty())
    }

    /// The primitives of the resource `id` that may be active on an absent node.
    pub fn unconfirmed(&self, id: &str) -> Vec<Unconfirmed<'_>> {
        let primitives = self.configuration().primitives_of(id);
        let all = self.daemon.iter().flat_map(unconfirmed::held);
        all.filter(|it| primitives.iter().any(|primitive| primitive.id == it.primitive)).collect()
    }

    /// Warns on standard error wherever the resource `id` may be active although no member says so.
    pub fn warn_of_unconfirmed(&self, id: &str) {
        let primitives = self.configuration().primitives_of(id);
        let superseded = self.daemon.iter().flat_map(unconfirmed::superseded);
        let own = superseded.filter(|it| primitives.iter().any(|primitive| primitive.id == it.primitive));
        self.unconfirmed(id).into_iter().chain(own).for_each(|it| eprintln!("WARNING: {it}"));
    }

    /// What the cluster's own scheduler is given.
    pub fn scheduler_input(&self) -> (Configuration, Status) {
        match &self.daemon {
            Some(daemon) => daemon.scheduler_input(self.configuration()),
            None => (self.configuration().clone(), self.status.clone()),
        }
    }

    /// A cluster property as it is written.
    pub fn property(&self, name: &str) -> Option<&str> {
        self.cib.child("configuration")?.child("crm_config")?.pair("cluster_property_set", name)
    }

    /// The ids that a tag stands for.
    pub fn tagged(&self, tag: &str) -> Option<Vec<&str>> {
        let tag = self.cib.child("configuration")?.child("tags")?.all("tag").find(|own| own.id() == tag)?;
        Some(tag.all("obj_ref").map(Element::id).collect())
    }

    /// The name of the cluster software, and the coordinator's version.
    pub fn software(&self) -> (&str, Option<&str>) {
        match self.daemon {
            Some(_) => ("lockstep", Some(env!("CARGO_PKG_VERSION"))),
            None => {
                (self.property("cluster-infrastructure").unwrap_or("unknown"), self.property("dc-version"))
            }
        }
    }
}
