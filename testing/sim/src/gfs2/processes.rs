//! Starts, pauses and ends the mounts' processes, and passes on what their lock managers say.

use std::rc::Rc;
use std::sync::Arc;

use cluster_api::dlm::admin::Request;
use cluster_engine::dlm::{ClientEvent, ClientRequest};
use threads::simulation::{Process, Scheduler};

use super::disk::Initiator;
use super::link::{Lifeline, Link};
use super::lock_socket::LockSocket;
use super::mount::supervisor::Supervisor;
use super::site::Notice;
use super::stack::{Event, Stack};
use super::{World, mount};
use crate::hosts::WorldEvent;
use crate::rng::Rng;
use crate::world::{MS, S, US};

/// How often a node looks whether its daemon is ready for a mount.
const MOUNT_POLL_NS: u64 = 100 * MS;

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
    pub fn handle_notices(&mut self) {
        for notice in self.workload.site.take_notices() {
            match notice {
                Notice::Sent(link, request) => self.note_request(&link, &request),
                Notice::Answered(lifeline, event) if !lifeline.link.is_killed() => {
                    self.pass_event(&lifeline, event)
                }
                Notice::HungUp(lifeline) if !lifeline.is_superseded() => lifeline.link.hang_up(),
                Notice::Exits(link, is_clean) if !link.is_killed() => {
                    self.end_mount(link.initiator.node, is_clean);
                }
                // Packet loss can defeat every TCP handshake within the time limit, while enough heartbeats arrive.
                Notice::Unreachable(link, why) if !self.rack.loses_packets() => {
                    self.workload.site.fail(&link, &why)
                }
                Notice::Answered(..) | Notice::HungUp(_) | Notice::Exits(..) | Notice::Unreachable(..) => {}
                Notice::Fault(why) => self.fault = self.fault.take().or(Some(why)),
            }
        }
    }

    pub fn mount_after(&mut self, in_ns: u64, at: usize) {
        if !self.workload.mounting.contains(&at) {
            self.workload.mounting.push(at);
            self.schedule(in_ns, WorldEvent::Workload(Event::Mounts { at }));
        }
    }

    pub fn begin_mount(&mut self, at: usize) {
        self.workload.mounting.retain(|node| *node != at);
        if self.workload.mounts[at].is_some() || self.workload.is_unmounting {
            return;
        }
        if !self.rack.has_lock_manager(at) {
            self.rack.spawn_in_daemon(at, |daemon| drop(daemon.handle_lock_request(Request::Start)));
            return self.mount_after(MOUNT_POLL_NS, at);
        }
        let link = Arc::new(Link::new(Initiator { node: at, mount: self.workload.started_mounts }));
        self.workload.started_mounts += 1;
        let site = Arc::clone(&self.workload.site);
        site.history.with(|history| history.add_mount(Arc::clone(&link)));
        site.trace(&link, || "starts".to_owned());
        let own = Arc::clone(&link);
        let rng = Rng::new(self.workload.rng.next(), 31);
        let name = format!("mount {} on {at}", link.initiator.mount);
        let permille = self.rack.machine(at, |machine| machine.clock_permille);
        let supervisor: Rc<Supervisor> = Rc::default();
        let shared = Rc::clone(&supervisor);
        let applications =
            self.scheduler.start(&name, permille, move || mount::main(&site, &own, &shared, rng));
        self.workload.mounts[at] = Some(Mount { link, supervisor, applications, server: None });
        self.start_server(at);
    }

    pub fn start_server(&mut self, at: usize) {
        let Stack { mounts, site, rng, .. } = &mut self.workload;
        let Some(Mount { link, supervisor, server, .. }) = &mut mounts[at] else { return };
        if !link.is_hung_up() {
            self.rack.add_lock_client(at, Arc::new(LockSocket::new(Arc::clone(site), link.lifeline())));
        }
        let name = format!("server of mount {} on {at}", link.initiator.mount);
        let site = Arc::clone(site);
        let link = Arc::clone(link);
        let supervisor = Rc::clone(supervisor);
        let rng = Rng::new(rng.next(), 32);
        let main = move || mount::server::main(&site, &link, &supervisor, rng);
        *server =
            Some(self.scheduler.start(&name, self.rack.machine(at, |machine| machine.clock_permille), main));
    }

    /// Kills a node's FUSE server. Its supervisor starts another if it can; otherwise the mount ends.
    pub fn kill_server(&mut self, at: usize) {
        let Stack { mounts, locks, site, rng, .. } = &mut self.workload;
        let Some(Mount { link, supervisor, server, .. }) = &mut mounts[at] else { return };
        if !supervisor.is_restartable() || link.is_disconnected() {
            return self.end_mount(at, false);
        }
        let Some(server) = server.take() else { return };
        site.trace(link, || "loses its server".to_owned());
        link.kill_server();
        locks.forget_values_of(link);
        site.disk.with(|disk| disk.complete_all(at));
        drop(supervisor.detach());
        self.scheduler.kill(server);
        let delay: u64 = rng.pick(&[100 * US, 5 * MS, 5 * MS, 300 * MS, 3 * S]);
        let link: Arc<Link> = Arc::clone(link);
        self.schedule(delay, WorldEvent::Workload(Event::Restarts(link)));
    }

    /// Ends a node's mount, if it has one, and schedules the next.
    pub fn end_mount(&mut self, at: usize, is_clean: bool) {
        let Some(mount) = self.workload.mounts[at].take() else { return };
        let link = Arc::clone(&mount.link);
        self.workload.site.trace(&link, || "has ended".to_owned());
        self.workload.failed_mounts += u64::from(!is_clean);
        // A process ends only after its disk requests.
        self.workload.site.disk.with(|disk| disk.complete_all(at));
        self.workload.site.history.with(|history| history.end_mount(link.initiator.mount));
        mount.kill(&self.scheduler);
        link.close();
        let delay = self.workload.rng.pick(&[MS, 100 * MS, S]);
        self.mount_after(delay, at);
    }

    /// Stops the tasks of each mount for as long as its machine is paused.
    pub fn apply_pauses(&mut self) {
        for &at in &self.layout.nodes {
            let Some((mount, left)) = self.workload.mounts[at].as_ref().zip(self.pause_left(at)) else {
                continue;
            };
            for process in mount.server.into_iter().chain([mount.applications]) {
                self.scheduler.pause(process, self.time() + left);
            }
            self.workload.site.disk.with(|disk| disk.complete_all(at));
        }
    }

    fn note_request(&mut self, link: &Arc<Link>, request: &ClientRequest) {
        let Initiator { node: at, mount } = link.initiator;
        self.workload.locks.note_request(link, request);
        self.trace(|| {
            let name = |lock: &u64| self.workload.locks.name(mount, *lock);
            let what = match request {
                ClientRequest::Lock { lock, mode, flags, .. } => {
                    format!("lock {} {mode:?} {flags:x?}", name(lock))
                }
                ClientRequest::Convert { lock, mode, flags, .. } => {
                    format!("convert {} {mode:?} {flags:x?}", name(lock))
                }
                ClientRequest::Unlock { lock, .. } => format!("unlock {}", name(lock)),
                other => format!("{other:?}"),
            };
            format!("mount {mount} to {at}: {what}")
        });
    }

    fn pass_event(&mut self, lifeline: &Lifeline, mut event: ClientEvent) {
        let link = &lifeline.link;
        let Initiator { node: at, mount: client } = link.initiator;
        if let ClientEvent::Joined { has_kernel_peers, .. } = &mut event {
            // Only a lock manager on Corosync says so, but the events that follow are the same.
            *has_kernel_peers = self.workload.site.plan.has_kernel_peers;
        }
        if let ClientEvent::WriteLease(until_ns) = event {
            link.set_lease(self.rack.machine(at, |machine| machine.world_time_of(until_ns)));
        } else {
            self.trace(|| {
                let name = |lock: &u64| self.workload.locks.name(client, *lock);
                let what = match &event {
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
        lifeline.deliver(event);
    }
}
