//! Geo-replication: the real journals and replicator, and a second volume whose bricks suffer the same faults.

mod comparison;

use std::io;
use std::ops::Range;

use gluster_client::{Errno, FileSystem, Graph};
use gluster_format::journal::{DIRECTORY, segment_name, segment_number};
use gluster_geo::{Cursor, Extras, Options, Page, Replicator, Round, Segments, Volumes};

use super::MS;
use super::disk::{Disk, ROOT};
use super::mount::Mount;
use super::shape::{Shape, VOLUME_ID};
use super::world::World;
use crate::rng::Rng;

/// `GF_CLIENT_PID_GSYNCD`.
pub const PID: i32 = -1;

/// The simulated disks keep no ctime. At this time a comparison takes every file for recently changed, as it would.
const NOW_S: u64 = 0;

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
        let replicas = self.secondary.expect("the volume has a session").replicas;
        let (mut text, mut names) = (String::new(), Vec::new());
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
        Graph::read(&text).expect("a volfile")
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

impl World {
    /// Stands in for the brick's timer, which would rarely expire within a workload.
    pub fn maybe_flush_journal(&mut self, brick: usize) {
        if self.shape.secondary.is_some() && self.rng.chance(15) {
            self.flush_journal(brick);
        }
    }

    fn flush_journal(&self, brick: usize) {
        self.servers[brick].brick.iter().for_each(|served| served.flush_journal());
    }
}

/// One process of a session. A successor has only the places that are stored on the bricks.
struct Session<'a> {
    mount: &'a Mount,
    secondary: FileSystem,
    replicator: Replicator,
    places: Vec<Option<Cursor>>,
}

impl<'a> Session<'a> {
    fn new(mount: &'a Mount) -> Self {
        let shape = mount.world().shape.clone();
        let (secondary, _) = mount.open_volume(&shape.secondary_graph());
        Self { mount, secondary, replicator: Replicator::default(), places: vec![None; shape.bricks()] }
    }

    /// Each page comes with its brick, and whether that runs. The server of a stopped brick may not answer.
    fn read_pages(&self) -> Vec<(usize, Page, bool)> {
        let world = &mut *self.mount.world();
        let mut pages = Vec::new();
        for (brick, place) in self.places.iter().enumerate() {
            let server = &mut world.servers[brick];
            if server.brick.is_some() || world.rng.chance(50) {
                if place.is_some() && (server.cursor.is_none() || world.rng.chance(70)) {
                    server.cursor.clone_from(place);
                }
                let page =
                    Page::of_journal(&server.disk, place.clone().or_else(|| server.cursor.clone()), NOW_S);
                pages.push((brick, page.expect("a working disk"), server.brick.is_some()));
            }
        }
        pages
    }

    /// Returns whether nothing was left to do.
    async fn round(&mut self) -> Result<bool, Errno> {
        let (pages, primary, shape) =
            (self.read_pages(), self.mount.volume(), self.mount.world().shape.clone());
        let data_bricks = shape.is_dispersed().then(|| (shape.replicas() - shape.redundancy()) as u64);
        let all = || pages.iter().map(|(brick, page, _)| (*brick, page));
        let batch = self.replicator.take_in(all(), data_bricks);
        let first_places = self.replicator.first_places(all());
        if !first_places.is_empty() {
            first_places.into_iter().for_each(|(brick, cursor)| self.places[brick] = Some(cursor));
            return Ok(false);
        }
        let round = Round {
            volumes: Volumes { primary: &primary, secondary: &self.secondary },
            options: Options {
                jobs: 3,
                ignores_deletes: false,
                copies_xattrs: true,
                copies_acls: true,
                durable_bytes: (2 * shape.block_bytes).into(),
                has_shards: shape.shard_bytes.is_some(),
            },
            extras: Extras::Removed,
            is_cancelled: &|| false,
        };
        self.mount.world().note(|| format!("== a round of geo-replication: {batch:?}"));
        self.replicator.retry(round).await?;
        let has_backlog = pages.iter().any(|(_, page, _)| page.backlog_bytes > 0);
        let applied = self.replicator.apply(round, batch, (!has_backlog).then_some(NOW_S)).await?;
        for (brick, page, is_running) in pages {
            self.places[brick] = Some(self.replicator.place_after(page, is_running));
        }
        applied.cleared.and(applied.compared).map(|_| applied.is_idle)
    }
}

pub async fn replicate_meanwhile(mount: &Mount) {
    let mut session = Session::new(mount);
    while mount.world().steps_left > 0 {
        if session.round().await.is_err() {
            session.replicator.rewind();
        }
        mount.pause_for_rebalance(12 * MS).await;
    }
    // Or the final rounds would repeat records, and so cover up what these rounds have missed.
    for (server, place) in mount.world().servers.iter_mut().zip(session.places) {
        server.cursor = place.or(server.cursor.take());
    }
}
