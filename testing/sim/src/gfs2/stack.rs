//! The GFS2 simulation's workload: the mounts above the cluster daemons, and the shared disk.

use std::sync::Arc;

use super::World;
use super::link::Link;
use super::locks::LockWatch;
use super::plan::Plan;
use super::processes::Mount;
use super::site::Site;
use crate::hosts::{WITNESS_AT, Workload, WorldEvent};
use crate::rng::Rng;

pub enum Event {
    /// The node starts its lock manager, or else mounts the file system.
    Mounts { at: usize },
    /// The supervisor of this mount starts a new server.
    Restarts(Arc<Link>),
}

pub struct Stack {
    pub mounts: Vec<Option<Mount>>,
    pub site: Arc<Site>,
    pub locks: LockWatch,
    pub started_mounts: u64,
    /// The number of mounts that have ended without a clean unmount.
    pub failed_mounts: u64,
    /// How often a mount was told to recover journals.
    pub recoveries: u64,
    /// The run is about to end, so nodes do not mount again.
    pub is_unmounting: bool,
    /// The nodes with an [`Event::Mounts`] in the queue.
    pub mounting: Vec<usize>,
    pub rng: Rng,
}

impl Stack {
    /// Each node gets a journal.
    pub fn new(nodes: usize, mut rng: Rng, is_tracing: bool) -> Self {
        Self {
            mounts: (0..=nodes).map(|_| None).collect(),
            site: Arc::new(Site::new(Plan::new(nodes as u64, &mut rng), is_tracing)),
            locks: LockWatch::default(),
            started_mounts: 0,
            failed_mounts: 0,
            recoveries: 0,
            is_unmounting: false,
            mounting: Vec::new(),
            rng,
        }
    }

    /// The links of the running mounts.
    pub fn links(&self) -> impl Iterator<Item = &Link> {
        self.mounts.iter().flatten().map(|mount| &*mount.link)
    }
}

impl Workload for Stack {
    type Event = Event;

    fn handle(world: &mut World, event: Event) {
        let at = match &event {
            Event::Restarts(link) => link.initiator.node,
            Event::Mounts { at } => *at,
        };
        match (world.pause_left(at), event) {
            (Some(pause), event) => world.schedule(pause, WorldEvent::Workload(event)),
            (None, Event::Restarts(link)) if link.is_killed() => {}
            (None, Event::Restarts(_)) => world.start_server(at),
            (None, Event::Mounts { .. }) => world.begin_mount(at),
        }
    }

    fn after_step(world: &mut World) {
        world.handle_notices();
    }

    fn daemon_stopped(world: &mut World, at: usize, is_off: bool) {
        if is_off && at != WITNESS_AT {
            world.end_mount(at, false);
            let Stack { site, rng, .. } = &mut world.workload;
            let lost = site.disk.with(|disk| disk.cut_power(at, rng));
            world.trace(|| format!("{at} loses writes to the blocks {lost:?}"));
        } else if let Some(mount) = &world.workload.mounts[at] {
            mount.link.hang_up();
        }
    }

    fn fenced(_: &mut World, _: usize, _: Option<usize>) {}
}
