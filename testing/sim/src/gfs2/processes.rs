//! Starts, pauses and ends the mounts' processes, and runs their tasks between the cluster's events.

use std::rc::Rc;
use std::sync::Arc;

use cluster_engine::dlm::{ClientEvent, ClientRequest};
use threads::simulation::{Process, Scheduler};
use units::Instant;

use super::disk::Initiator;
use super::link::Link;
use super::mount::supervisor::Supervisor;
use super::site::{Notice, Site};
use super::stack::{Event, Stack};
use super::{World, mount};
use crate::cluster::world::WorldEvent;
use crate::rng::Rng;
use crate::world::{MS, S, US};

/// The latency of a socket within one machine.
pub const SOCKET_NS: u64 = 20 * US;

/// The processes of one mount.
#[derive(Debug)]
pub struct Mount {
    pub link: Arc<Link>,
    supervisor: Rc<Supervisor>,
    applications: Process,
    /// `None` until the supervisor has replaced a killed server.
    server: Option<Process>,
}

impl Mount {
    /// Ends both processes.
    pub fn kill(self, scheduler: &Scheduler) {
        self.link.kill();
        drop(self.supervisor.detach());
        self.server.into_iter().chain([self.applications]).for_each(|process| scheduler.kill(process));
    }
}

impl World {
    /// Processes events and runs tasks for `ns` nanoseconds, or until a check fails or `is_done` returns true.
    pub fn run_until(&mut self, ns: u64, mut is_done: impl FnMut(&Self) -> bool) {
        let end: u64 = self.time() + ns;
        while self.fault.is_none() && !is_done(self) {
            let task: u64 = self.workload.scheduler.next_due().unwrap_or(u64::MAX);
            let event: u64 = self.next_event_time().unwrap_or(u64::MAX);
            self.workload.scheduler.advance_to(task.min(event).min(end));
            if task.min(event) > end {
                return self.advance_to(end);
            }
            if event <= task {
                self.run_next_event();
            } else {
                self.advance_to(task);
                self.fault = self.workload.scheduler.run_next().err();
            }
            self.handle_notices();
        }
    }

    fn handle_notices(&mut self) {
        for notice in self.workload.site.take_notices() {
            match notice {
                Notice::Sent(link) | Notice::Closed(link) => self.make_readable(link),
                Notice::Exits(link, is_clean) if !link.is_killed() => {
                    self.end_mount(link.initiator.node, is_clean);
                }
                Notice::Exits(..) => {}
                Notice::Fault(why) => self.fault = self.fault.take().or(Some(why)),
            }
        }
    }

    /// Makes the lock manager read a request, or the end of the stream, from a mount's socket.
    fn make_readable(&mut self, link: Arc<Link>) {
        self.schedule(SOCKET_NS, WorldEvent::Workload(Event::Readable(link)));
    }

    pub fn begin_mount(&mut self, at: usize) {
        let Some(daemon) = self.workload.daemons[at].as_ref().map(|daemon| daemon.incarnation) else {
            return;
        };
        if self.workload.mounts[at].is_some() || self.workload.is_unmounting {
            return;
        }
        let link: Arc<Link> =
            Arc::new(Link::new(Initiator { node: at, mount: self.workload.started_mounts }, daemon));
        self.workload.started_mounts += 1;
        let site: Arc<Site> = Arc::clone(&self.workload.site);
        site.history.with(|history| history.add_mount(Arc::clone(&link)));
        site.trace(&link, || "starts".to_owned());
        let (own, rng): (Arc<Link>, Rng) = (Arc::clone(&link), Rng::new(self.workload.rng.next(), 31));
        let name: String = format!("mount {} on {at}", link.initiator.mount);
        let permille: u64 = self.machines[at].clock.permille();
        let supervisor: Rc<Supervisor> = Rc::default();
        let shared: Rc<Supervisor> = Rc::clone(&supervisor);
        let applications: Process =
            self.workload.scheduler.start(&name, permille, move || mount::main(&site, &own, &shared, rng));
        self.workload.mounts[at] = Some(Mount { link, supervisor, applications, server: None });
        self.start_server(at);
    }

    pub fn start_server(&mut self, at: usize) {
        let Stack { mounts, scheduler, site, rng, .. } = &mut self.workload;
        let Some(Mount { link, supervisor, server, .. }) = &mut mounts[at] else { return };
        let name: String = format!("server of mount {} on {at}", link.initiator.mount);
        let (site, link, supervisor): (Arc<Site>, Arc<Link>, Rc<Supervisor>) =
            (Arc::clone(site), Arc::clone(link), Rc::clone(supervisor));
        let rng: Rng = Rng::new(rng.next(), 32);
        let main = move || mount::server::main(&site, &link, &supervisor, rng);
        *server = Some(scheduler.start(&name, self.machines[at].clock.permille(), main));
    }

    /// Kills a node's FUSE server. Its supervisor starts another if it can; otherwise the mount ends.
    pub fn kill_server(&mut self, at: usize) {
        let Stack { mounts, scheduler, site, rng, .. } = &mut self.workload;
        let Some(Mount { link, supervisor, server, .. }) = &mut mounts[at] else { return };
        if !supervisor.is_restartable() || link.is_disconnected() {
            return self.end_mount(at, false);
        }
        let Some(server) = server.take() else { return };
        site.trace(link, || "loses its server".to_owned());
        link.kill_server();
        site.disk.with(|disk| disk.complete_all(at));
        drop(supervisor.detach());
        scheduler.kill(server);
        let (delay, link): (u64, Arc<Link>) =
            (rng.pick(&[100 * US, 5 * MS, 5 * MS, 300 * MS, 3 * S]), Arc::clone(link));
        self.schedule(delay, WorldEvent::Workload(Event::Restarts(link)));
    }

    /// Ends a node's mount, if it has one, and schedules the next.
    pub fn end_mount(&mut self, at: usize, is_clean: bool) {
        let Some(mount) = self.workload.mounts[at].take() else { return };
        let link: Arc<Link> = Arc::clone(&mount.link);
        self.workload.site.trace(&link, || "has ended".to_owned());
        self.workload.failed_mounts += u64::from(!is_clean);
        // A process ends only after its disk requests.
        self.workload.site.disk.with(|disk| disk.complete_all(at));
        self.workload.site.history.with(|history| history.end_mount(link.initiator.mount));
        mount.kill(&self.workload.scheduler);
        if link.close() {
            self.make_readable(link);
        }
        let delay: u64 = self.workload.rng.pick(&[MS, 100 * MS, S]);
        self.schedule(delay, WorldEvent::Workload(Event::Mounts { at }));
    }

    /// Stops the tasks of each mount for as long as its machine is paused.
    pub fn apply_pauses(&mut self) {
        for at in self.nodes().filter(|at| self.pause_left(*at).is_some()) {
            let Some(mount) = &self.workload.mounts[at] else { continue };
            for process in mount.server.into_iter().chain([mount.applications]) {
                self.workload.scheduler.pause(process, self.machines[at].paused_until);
            }
            self.workload.site.disk.with(|disk| disk.complete_all(at));
        }
    }

    /// Passes the next request on a mount's socket to its lock manager.
    pub fn read_socket(&mut self, link: &Arc<Link>) {
        let Initiator { node: at, mount } = link.initiator;
        if !self.workload.runs(at, link.daemon) || link.is_hung_up() {
            return;
        }
        let request: Option<ClientRequest> = link.take_request();
        request.iter().for_each(|request| self.workload.locks.note_request(link, request));
        self.trace(|| {
            let name = |lock: &u64| self.workload.locks.name(mount, *lock);
            let what: String = match &request {
                Some(ClientRequest::Lock { lock, mode, flags, .. }) => {
                    format!("lock {} {mode:?} {flags:x?}", name(lock))
                }
                Some(ClientRequest::Convert { lock, mode, flags, .. }) => {
                    format!("convert {} {mode:?} {flags:x?}", name(lock))
                }
                Some(ClientRequest::Unlock { lock, .. }) => format!("unlock {}", name(lock)),
                other => format!("{other:?}"),
            };
            format!("mount {mount} to {at}: {what}")
        });
        self.handle_client_request(at, mount, request);
    }

    /// Passes an event from a lock manager to a mount. `None` closes the socket.
    pub fn send_to_client(&mut self, at: usize, client: u64, event: Option<ClientEvent>) {
        let mount: Option<&Mount> = self.workload.mounts[at].as_ref();
        let Some(link) = mount.map(|mount| &mount.link).filter(|link| link.initiator.mount == client) else {
            return;
        };
        let Some(mut event) = event else { return link.hang_up() };
        if let ClientEvent::Joined { has_kernel_peers, .. } = &mut event {
            // Only a lock manager on Corosync says so, but the events that follow are the same.
            *has_kernel_peers = self.workload.site.plan.has_kernel_peers;
        }
        if let ClientEvent::WriteLease(until_ns) = event {
            link.set_lease(self.machines[at].clock.world_time_of(Instant(until_ns)));
        } else {
            self.trace(|| {
                let name = |lock: &u64| self.workload.locks.name(client, *lock);
                let what: String = match &event {
                    ClientEvent::Completion { lock, result, .. } => format!("{} is {result:?}", name(lock)),
                    ClientEvent::Blocking { lock, mode } => format!("{} blocks {mode:?}", name(lock)),
                    other => format!("{other:?}"),
                };
                format!("{at} to mount {client}: {what}")
            });
        }
        if matches!(event, ClientEvent::NodeFailed | ClientEvent::RecoveryDone { .. }) {
            self.workload.recoveries += 1;
        }
        if let Err(why) = self.workload.locks.check_event(link, &event) {
            self.workload.site.fail(link, &why);
        }
        link.deliver(event);
    }
}
