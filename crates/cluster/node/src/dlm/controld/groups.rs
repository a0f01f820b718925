//! The connections to the daemon group and the lockspaces' groups.

use std::collections::{BTreeMap, VecDeque};
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use cluster_bindings::corosync::{CorosyncError, GroupEvent, Process, ProcessGroup};
use cluster_engine::dlm::controld::{ConfigChange, Event, Group};
use cluster_format::controld::{Body, DAEMON_GROUP, Message, lockspace_group};

use super::BUSY_INTERVAL;

/// How long Corosync may be too busy to let this node leave the daemon group.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Invariant: a group's requests reach Corosync in order, however often it is too busy for one.
pub(super) struct Groups {
    /// The daemon group comes first, so a node's failure is seen there no later than in a lockspace.
    all: BTreeMap<Group, Link>,
    logs_plocks: bool,
}

struct Link {
    connection: Option<ProcessGroup>,
    queue: VecDeque<Request>,
}

enum Request {
    Join,
    Multicast(Vec<u8>),
    Leave,
}

impl Link {
    fn new() -> Self {
        Self { connection: None, queue: VecDeque::from([Request::Join]) }
    }

    /// Returns whether all requests were accepted.
    fn flush(&mut self, group: &Group) -> Result<bool, CorosyncError> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            unconnected => match ProcessGroup::connect(name(group).as_bytes()) {
                Err(why) if why.is_temporary() => return Ok(false),
                connected => unconnected.insert(connected?),
            },
        };
        while let Some(request) = self.queue.front() {
            let is_accepted = match request {
                Request::Join => connection.join()?,
                Request::Multicast(bytes) => connection.multicast(bytes)?,
                Request::Leave => connection.leave()?,
            };
            if !is_accepted {
                return Ok(false);
            }
            self.queue.pop_front();
        }
        Ok(true)
    }
}

/// `dlm_controld` counts the terminating NUL as part of a group's name.
fn name(group: &Group) -> String {
    match group {
        Group::Daemon => format!("{DAEMON_GROUP}\0"),
        Group::Lockspace(name) => format!("{}\0", lockspace_group(name)),
    }
}

impl Groups {
    /// The first [`flush`](Self::flush) joins the daemon group.
    pub(super) fn new(logs_plocks: bool) -> Self {
        Self { all: BTreeMap::from([(Group::Daemon, Link::new())]), logs_plocks }
    }

    pub(super) fn has_lockspaces(&self) -> bool {
        self.all.len() > 1
    }

    pub(super) fn sockets(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.all.values().filter_map(|link| link.connection.as_ref()).map(ProcessGroup::socket)
    }

    pub(super) fn join(&mut self, lockspace: String) {
        self.all.insert(Group::Lockspace(lockspace), Link::new());
    }

    pub(super) fn leave_lockspace(&mut self, lockspace: String) {
        self.push(&Group::Lockspace(lockspace), Request::Leave);
    }

    pub(super) fn close(&mut self, lockspace: String) {
        self.all.remove(&Group::Lockspace(lockspace));
    }

    pub(super) fn multicast(&mut self, group: &Group, message: Message) {
        self.push(group, Request::Multicast(message.encode()));
    }

    fn push(&mut self, group: &Group, request: Request) {
        if let Some(link) = self.all.get_mut(group) {
            link.queue.push_back(request);
        }
    }

    /// Passes the queued requests to Corosync. Returns `false` if it is too busy for some.
    pub(super) fn flush(&mut self) -> Result<bool, CorosyncError> {
        self.all.iter_mut().try_fold(true, |is_done, (group, link)| Ok(link.flush(group)? && is_done))
    }

    pub(super) fn collect_events(&self, events: &mut Vec<Event>) -> Result<(), CorosyncError> {
        let nodes = |processes: Vec<Process>| processes.into_iter().map(|(node, _)| node).collect();
        for (group, link) in &self.all {
            let Some(connection) = &link.connection else { continue };
            for event in connection.events()? {
                self.log(group, &event);
                events.push(match event {
                    GroupEvent::Ring(ring) => Event::Ring(group.clone(), ring),
                    GroupEvent::Message(from, bytes) => Event::Message { group: group.clone(), from, bytes },
                    GroupEvent::ConfigChange { members, left, joined } => {
                        let left = left.into_iter().map(|((node, _), reason)| (node, reason)).collect();
                        let change = ConfigChange { members: nodes(members), left, joined: nodes(joined) };
                        Event::ConfigChange(group.clone(), change)
                    }
                });
            }
        }
        Ok(())
    }

    fn log(&self, group: &Group, event: &GroupEvent) {
        match event {
            _ if !tracing::enabled!(tracing::Level::DEBUG) => {}
            GroupEvent::Message(_, bytes) => match Message::decode(bytes) {
                Ok(Message { body: Body::Plock(_), .. }) if !self.logs_plocks => {}
                message => tracing::debug!(?group, ?message),
            },
            _ => tracing::debug!(?group, ?event),
        }
    }

    /// Leaves the daemon group, unless a lockspace is left: then the others must see a failure, and fence
    /// this node.
    pub(super) fn leave(mut self) -> Result<(), CorosyncError> {
        if !self.has_lockspaces() {
            self.push(&Group::Daemon, Request::Leave);
            let began = Instant::now();
            while !self.flush()? && began.elapsed() < LEAVE_TIMEOUT {
                std::thread::sleep(BUSY_INTERVAL);
            }
        }
        Ok(())
    }
}
