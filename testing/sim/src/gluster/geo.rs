//! Geo-replication: the real journals and replicator, and a second volume whose bricks suffer the same faults.

mod comparison;
mod disasters;
mod kept;
mod overwriting;

use std::io;
use std::ops::Range;
use std::rc::Rc;

use gluster_client::{FileSystem, Graph};
use gluster_format::journal::{DIRECTORY, segment_name, segment_number};
use gluster_geo::{
    BrickPage, Contents, Cursor, Fault, Layout, Options, Pace, Page, Place, Primary, Protection, Replicator,
    Round, Segments, Volumes,
};
use uuid::Uuid;

use super::MS;
use super::disk::{Disk, ROOT};
use super::mount::Mount;
use super::shape::{Shape, VOLUME_ID};
use super::world::World;
use crate::rng::Rng;

/// `GF_CLIENT_PID_GSYNCD`.
const PID: i32 = -1;

/// The session's client also plays the applications that write after a failover, and gives their calls this pid.
const APPLICATION_PID: i32 = 4242;

/// The pid with which a call of the session's client arrives.
pub const fn sent_pid(pid: i32) -> i32 {
    if pid == APPLICATION_PID { pid } else { PID }
}

#[derive(Clone, Copy, Debug)]
pub struct Secondary {
    subvolumes: usize,
    replicas: usize,
}

impl Secondary {
    pub fn pick(rng: &mut Rng) -> Self {
        let (subvolumes, replicas) = rng.pick(&[(1, 1), (1, 1), (2, 1), (1, 3)]);
        Self { subvolumes, replicas }
    }
}

impl Shape {
    /// They are numbered after all others.
    pub fn secondary_bricks(&self) -> Range<usize> {
        self.servers()..self.servers() + self.secondary.map_or(0, |it| it.subvolumes * it.replicas)
    }

    fn secondary_graph(&self) -> Graph {
        Graph::read(&self.secondary_volfile()).expect("a volfile")
    }

    fn secondary_volfile(&self) -> String {
        let replicas = self.secondary.expect("the volume has a session").replicas;
        let mut text = String::new();
        let mut names = Vec::new();
        for brick in self.secondary_bricks() {
            text += &format!(
                "volume s-client-{brick}\n type protocol/client\n option remote-subvolume {brick}\nend-volume\n"
            );
            names.push(format!("s-client-{brick}"));
        }
        if replicas > 1 {
            text += &format!(
                "volume s-replicate\n type cluster/replicate\n option afr-pending-xattr {}\n option volume-id {VOLUME_ID}\n \
                 option quorum-type auto\n subvolumes {}\nend-volume\n",
                names.join(","),
                names.join(" ")
            );
            names = vec!["s-replicate".to_owned()];
        }
        text +=
            &format!("volume s-dht\n type cluster/distribute\n subvolumes {}\nend-volume\n", names.join(" "));
        text
    }
}

impl Segments for Disk {
    fn list(&self) -> io::Result<Vec<(u64, u64)>> {
        let mut all: Vec<(u64, u64)> = self.inspect(|image| {
            let entries =
                image.find(ROOT, DIRECTORY.as_bytes()).map_or(&[][..], |it| &image.nodes[it].entries);
            entries
                .iter()
                .filter_map(|entry| {
                    Some((segment_number(&entry.name)?, image.nodes[entry.inode].data.len() as u64))
                })
                .collect()
        });
        all.sort_unstable();
        Ok(all)
    }

    fn read(&self, (number, offset): (u64, u64), size: u64) -> io::Result<Vec<u8>> {
        self.inspect(|image| {
            let file = image.find(ROOT, format!("{DIRECTORY}/{}", segment_name(number)).as_bytes())?;
            Ok(image.nodes[file].data.iter().copied().skip(offset as usize).take(size as usize).collect())
        })
    }
}

/// What a brick's server knows about its journal.
#[derive(Default)]
pub struct Records {
    /// The session's stored cursor.
    cursor: Option<Cursor>,
    flushed_s: u64,
}

impl World {
    /// A session's second is ten simulated milliseconds, so that its timers expire within a workload.
    const fn session_time_s(&self) -> u64 {
        self.now / (10 * MS)
    }

    /// Stands in for the brick's timer, which would rarely expire within a workload.
    pub fn maybe_flush_journal(&mut self, brick: usize) {
        if self.shape.secondary.is_some() && self.rng.chance(15) {
            self.flush_journal(brick);
        }
    }

    fn flush_journal(&mut self, brick: usize) {
        let now_s = self.session_time_s();
        let server = &mut self.servers[brick];
        if let Some(served) = &server.brick {
            served.flush_journal();
            server.records.flushed_s = now_s;
        }
    }

    /// Does what `glusterd` does for a brick. The server of a stopped brick may not answer, and a cursor may not be stored.
    fn read_page(&mut self, brick: usize, place: Place) -> Result<BrickPage, String> {
        let now_s = self.session_time_s();
        let server = &mut self.servers[brick];
        if server.brick.is_none() && self.rng.chance(50) {
            return Err("its server does not answer".into());
        }
        let stored = &mut server.records.cursor;
        let cursor = place.cursor.filter(|cursor| cursor.fits(stored.is_some()));
        let may_fail = self.injects_faults && !self.shape.faults.is_empty() && stored.is_some();
        if cursor.is_some() && place.is_to_be_stored && !(may_fail && self.rng.chance(30)) {
            stored.clone_from(&cursor);
        }
        let mut page = Page::of_journal(
            &server.disk,
            cursor.or_else(|| stored.clone()),
            gluster_geo::page_bytes(1),
            now_s,
        )
        .expect("a working disk");
        page.next.note_stored(stored.is_some());
        page.read_until_s = server.records.flushed_s;
        let has_pending_heals = server.disk.inspect(|image| {
            let index = image.find(ROOT, b".glusterfs/indices/xattrop");
            index.is_ok_and(|it| {
                image.nodes[it].entries.iter().any(|entry| Uuid::try_parse_ascii(&entry.name).is_ok())
            })
        });
        Ok(BrickPage { page, is_running: server.brick.is_some(), has_pending_heals })
    }
}

/// One of the two volumes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Site {
    Near,
    Far,
}

impl Site {
    const fn other(self) -> Self {
        match self {
            Self::Near => Self::Far,
            Self::Far => Self::Near,
        }
    }

    fn bricks(self, shape: &Shape) -> Range<usize> {
        match self {
            Self::Near => 0..shape.bricks(),
            Self::Far => shape.secondary_bricks(),
        }
    }

    fn layout(self, shape: &Shape) -> Layout {
        let bricks = self.bricks(shape);
        let is_near = self == Self::Near;
        Layout {
            version: 0,
            bricks: bricks.len(),
            set_size: if is_near { shape.replicas() } else { shape.secondary.map_or(1, |it| it.replicas) },
            arbiters: bricks.filter(|brick| is_near && shape.is_arbiter(*brick)).collect(),
            data_bricks: (is_near && shape.is_dispersed())
                .then(|| (shape.replicas() - shape.redundancy()) as u64),
        }
    }

    fn identity(self) -> Primary {
        Primary::new(Uuid::from_u128(self as u128 + 1), &format!("{self:?}"))
    }

    fn open(self, mount: &Mount) -> Rc<FileSystem> {
        match self {
            Self::Near => mount.volume(),
            Self::Far => {
                let graph = mount.world().shape.secondary_graph();
                Rc::new(mount.open_volume(&graph).0)
            }
        }
    }
}

/// One process of a session. A successor has only the cursors and the stamps.
struct Session<'a> {
    mount: &'a Mount,
    from: Site,
    primary: Rc<FileSystem>,
    secondary: Rc<FileSystem>,
    replicator: Replicator,
    durable_bytes: u64,
    checkpoint_s: Option<u64>,
}

impl<'a> Session<'a> {
    fn new(mount: &'a Mount, from: Site) -> Self {
        let durable_bytes = (2 * mount.world().shape.block_bytes).into();
        Self {
            mount,
            from,
            primary: from.open(mount),
            secondary: from.other().open(mount),
            replicator: Replicator::default(),
            durable_bytes,
            checkpoint_s: None,
        }
    }

    fn flush_journals(&self) {
        let mut world = self.mount.world();
        self.from.bricks(&world.shape).for_each(|brick| world.flush_journal(brick));
    }

    async fn round(&mut self) -> Result<Pace, Fault> {
        let mount = self.mount;
        let shape = mount.world().shape.clone();
        let now_s = || mount.world().session_time_s();
        let layout = self.from.layout(&shape);
        let places = self.replicator.places(&layout, now_s());
        let pages =
            self.from.bricks(&shape).zip(places).map(|(brick, place)| mount.world().read_page(brick, place));
        let taken = self.replicator.take_in(&layout, pages.collect());
        let Some(work) = taken.map_err(|unread| Fault::Failed(unread.why))? else { return Ok(Pace::Busy) };
        let round = Round {
            volumes: Volumes { primary: &self.primary, secondary: &self.secondary },
            options: Options {
                jobs: 3,
                ignores_deletes: false,
                copies_xattrs: true,
                copies_acls: true,
                has_shards: shape.shard_bytes.is_some(),
                durable_bytes: self.durable_bytes,
                // The simulated disks keep no times, so every file counts as recently changed.
                clock_skew_s: u64::MAX,
            },
            session: Uuid::nil(),
            primary: &self.from.identity(),
            unstamped: Contents::Empty,
            protection: Protection::Absent,
            checkpoint_s: self.checkpoint_s,
            now_s: &now_s,
            is_cancelled: &|| false,
        };
        mount.world().note(|| format!("== a round of geo-replication: {:?}", work.counts()));
        let outcome = self.replicator.apply(round, work).await;
        mount.world().note(|| format!("== the round ends with {outcome:?}: {:?}", self.replicator.report()));
        if outcome.is_err() {
            self.replicator.rewind();
        }
        outcome
    }

    /// Cuts the link after a random number of calls, and restores it once the round has ended.
    async fn break_link_in_a_round(&mut self) {
        let mount = self.mount;
        self.flush_journals();
        let far = Site::Far.bricks(&mount.world().shape);
        let calls_until_cut = mount.random(400);
        // A rename between subvolumes leaves two files of one name from its LINK on, which is too brief for a random cut.
        let aims_at_link = mount.random(4) == 0;
        let mut calls = 0;
        let client = mount.client();
        mount.world().fault_trigger = Some(Box::new(move |world, line, brick, _| {
            let is_far = far.contains(&brick);
            calls += u64::from(is_far);
            let is_due = calls > calls_until_cut || aims_at_link && is_far && line.contains(" Link #0/");
            if is_due {
                far.clone().for_each(|brick| world.cut(client, brick));
            }
            is_due
        }));
        // The round fails unless it ends before the cut.
        let _ = self.round().await;
        self.store_cursors();
        mount.world().fault_trigger = None;
        let outage = mount.world().shape.outage;
        mount.sleep(outage + 20 * MS).await;
        mount.world().restore_connections();
        comparison::heal_secondary(mount).await;
    }

    /// Or a successor would repeat records, and so cover up what this process has missed.
    fn store_cursors(&mut self) {
        let mut world = self.mount.world();
        let layout = self.from.layout(&world.shape);
        let places = self.replicator.places(&layout, world.session_time_s());
        for (brick, place) in self.from.bricks(&world.shape).zip(places) {
            let stored = &mut world.servers[brick].records.cursor;
            *stored = place.cursor.or(stored.take());
        }
    }
}

pub async fn replicate_meanwhile(mount: &Mount) {
    let mut session = Session::new(mount, Site::Near);
    while mount.world().steps_left > 0 {
        let outcome = session.round().await;
        assert!(matches!(outcome, Ok(_) | Err(Fault::Failed(_))), "the session halts: {outcome:?}");
        mount.pause_for_rebalance(12 * MS).await;
    }
    session.store_cursors();
}
