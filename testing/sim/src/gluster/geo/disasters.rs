//! A session's bad days: the link breaks while new versions are on their way, and then a disk is lost, a volume is restored,
//! or the secondary takes over.
//!
//! This follows all other checks, because the history of operations does not survive the loss of a disk.

use std::ops::Range;

use gluster_client::{FileSystem, Payload};
use gluster_format::open_flags::O_RDWR;
use gluster_format::rpc::Caller;
use gluster_geo::{Claim, Fault, Volumes};
use rustix::fs::FileType;
use uuid::Uuid;

use super::comparison::{Tree, check_arrival, tree};
use super::{APPLICATION_PID, Records, Session, Site, kept, overwriting};
use crate::gluster::MS;
use crate::gluster::disk::Disk;
use crate::gluster::mount::Mount;
use crate::gluster::runner::Runner;

const NAMES: [&str; 3] = ["x", "y", "z"];

/// All versions are smaller, so each may get a stand-in.
const DURABLE_BYTES: u64 = 1 << 10;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Disaster {
    LostDisk(Site),
    Restore(Site),
    Failover,
}

/// The simulated disks keep no times, so all versions of a file differ in length, and later ones are longer.
fn version(name: &str, number: usize) -> Vec<u8> {
    format!("{name}{number}").repeat(8 + number).into_bytes()
}

/// Writes a version as an application does: into the file itself, or into a new one that then gets the name.
async fn publish(volume: &FileSystem, name: &str, number: usize, is_in_place: bool) {
    let caller = &Caller { pid: APPLICATION_PID, ..Caller::default() };
    let published = async {
        let root = volume.root(caller).await?;
        let (inode, _) = if is_in_place {
            volume.lookup(caller, &root, name.as_bytes()).await?
        } else {
            volume.mknod(caller, &root, b"new", 0, (FileType::RegularFile.as_raw_mode() | 0o644, 0)).await?
        };
        let file = volume.open(caller, inode, O_RDWR).await?;
        volume.write(caller, &file, 0, Payload::within(&version(name, number), None)).await?;
        volume.fsync(caller, &file, false).await?;
        volume.release(&file).await;
        if !is_in_place {
            volume.rename(caller, (&root, b"new"), (&root, name.as_bytes())).await?;
        }
        volume.sync_directory(&root).await
    };
    published.await.expect("no fault is injected");
}

fn contents<'a>(tree: &'a Tree, name: &str) -> Option<&'a [u8]> {
    Some(&tree.get(&format!("/{name}"))?.as_ref().ok()?.contents)
}

fn assert_survives(tree: &Tree, version: &[u8], disaster: Disaster) {
    let is_there = tree.values().flatten().any(|file| file.contents == version);
    assert!(is_there, "after {disaster:?}, no file has {}: {:?}", version.escape_ascii(), tree.keys());
}

fn session(mount: &Mount, from: Site) -> Session<'_> {
    Session { durable_bytes: DURABLE_BYTES, ..Session::new(mount, from) }
}

async fn arrive(mount: &Mount, from: Site) -> Tree {
    check_arrival(&mut session(mount, from)).await.expect("all files can be read")
}

/// Publishes second versions, and breaks the link at some moment of their transfer. Returns what the secondary then has.
async fn interrupt_transfer(mount: &Mount) -> Tree {
    let mut session = session(mount, Site::Near);
    for name in NAMES {
        publish(&session.primary, name, 2, mount.random(2) == 0).await;
    }
    session.break_link_in_a_round().await;
    let secondary = tree(&Site::Far.open(mount)).await.expect("the secondary is at rest");
    for name in NAMES {
        let found = contents(&secondary, name);
        let is_whole = [1, 2].iter().any(|number| found == Some(&version(name, *number)));
        assert!(
            is_whole,
            "the secondary has neither version of {name}, but {found:?}: {:?}",
            secondary.keys()
        );
    }
    secondary
}

/// The secondary gets writes of its own, and then becomes the primary of the old one.
async fn fail_over_and_back(mount: &Mount) {
    let far = Site::Far.open(mount);
    publish(&far, NAMES[0], 3, mount.random(2) == 0).await;
    publish(&far, "own", 3, false).await;
    let before = tree(&far).await;
    assert_eq!(session(mount, Site::Near).round().await, Err(Fault::Written));
    assert_eq!(tree(&far).await, before, "a session that has halted changes the secondary");

    kept::overwrite_part(mount, Site::Far, 0, b"far").await;
    let unsent = kept::overwrite_part(mount, Site::Near, 20, b"an unsent end").await;
    kept::archive(mount, &NAMES[..2]).await;

    let near = Site::Near.open(mount);
    let [of_primary, of_secondary] =
        Volumes { primary: &far, secondary: &near }.stamps().await.expect("both volumes are up");
    let claim = Claim {
        primary: Site::Far.identity(),
        secondary_id: Site::Near.identity().id,
        of_primary,
        of_secondary,
        is_secondary_empty: false,
        is_secondary_read_only: false,
    };
    let stamp = claim.stamp(Uuid::max()).expect("the old primary has no other primary");
    stamp.write_durably(&near).await.expect("the old primary is up");
    let returned = arrive(mount, Site::Far).await;
    for name in NAMES {
        assert_survives(&returned, &version(name, 2), Disaster::Failover);
    }
    kept::assert_kept_whole(mount, Site::Near, &unsent).await;
}

/// Makes changes that a restore of the primary takes back. Returns the version of the file that is changed in part.
async fn change_after_snapshot(mount: &Mount) -> Vec<u8> {
    let near = Site::Near.open(mount);
    for name in ["archived", "late"] {
        publish(&near, name, 1, false).await;
    }
    kept::archive(mount, &["archived"]).await;
    kept::overwrite_part(mount, Site::Near, 20, b"a later end").await
}

impl Runner {
    fn on_session<T: 'static>(&mut self, what: &str, job: impl AsyncFnOnce(&Mount) -> T + 'static) -> T {
        self.mount_again();
        self.run_job(self.shape.replicator(), what, job)
    }

    /// Stops some bricks, changes their disks and cursors, and starts them again.
    fn swap_disks(&mut self, bricks: Range<usize>, swap: impl Fn(usize, &mut Disk, &mut Records)) {
        bricks.clone().for_each(|brick| self.world.lock().stop_brick(brick));
        self.wait(2 * self.shape.outage + 20 * MS);
        for brick in bricks {
            let mut world = self.world.lock();
            let server = &mut world.servers[brick];
            swap(brick, &mut server.disk, &mut server.records);
            world.start_brick(brick);
        }
        self.wait(2 * self.shape.outage + 20 * MS);
    }

    /// The primary gets back the inodes that the secondary has kept.
    fn undo_restore(&mut self, former_disks: &[Disk]) {
        let before = self.on_session("what is kept", async |mount| kept::versions(mount, Site::Far).await);
        self.swap_disks(Site::Near.bricks(&self.shape), |brick, disk, records| {
            *disk = former_disks[brick].clone();
            *records = Records::default();
        });
        self.on_session("the undoing of the restore", async move |mount| {
            publish(&Site::Near.open(mount), "late", 2, true).await;
            arrive(mount, Site::Near).await;
            let after = kept::versions(mount, Site::Far).await;
            assert!(before.is_subset(&after), "kept files have changed from {before:?} to {after:?}");
        });
    }

    pub(super) fn survive_disaster(&mut self) {
        use Disaster::{Failover, LostDisk, Restore};
        let all = [
            LostDisk(Site::Near),
            LostDisk(Site::Far),
            Restore(Site::Near),
            Restore(Site::Far),
            Failover,
            Failover,
        ];
        let disaster = self.world.lock().rng.pick(&all);
        self.world.lock().note(|| format!("== the disaster is {disaster:?}"));
        self.world.lock().had_fault = true;
        self.on_session("a file that is overwritten", overwriting::check);
        self.on_session("the first versions", async |mount| {
            for name in NAMES {
                publish(&mount.volume(), name, 1, false).await;
            }
            arrive(mount, Site::Near).await;
        });
        let snapshot: Vec<usize> =
            self.world.lock().servers.iter().map(|server| server.disk.changes()).collect();
        let mut copied = self.on_session("the second versions", interrupt_transfer);
        let mut undone = None;
        match disaster {
            Failover => return self.on_session("the failback", fail_over_and_back),
            LostDisk(site) => {
                let layout = site.layout(&self.shape);
                let set = self.world.lock().rng.below((layout.bricks / layout.set_size) as u64) as usize;
                let first = site.bricks(&self.shape).start + set * layout.set_size;
                self.swap_disks(first..first + layout.set_size, |_, disk, records| {
                    *disk = Disk::default();
                    *records = Records::default();
                });
            }
            Restore(site) => {
                let version = self.on_session("changes after the snapshot", change_after_snapshot);
                copied = self
                    .on_session("the rest of the transfer", async |mount| arrive(mount, Site::Near).await);
                if site == Site::Near {
                    let world = self.world.lock();
                    let disks: Vec<Disk> =
                        world.servers.iter().map(|server| server.disk.duplicate()).collect();
                    undone = Some((version, disks));
                }
                self.swap_disks(site.bricks(&self.shape), |brick, disk, records| {
                    disk.rewind(snapshot[brick]);
                    // A restore gives the session a new id, for which no brick has a cursor.
                    *records = Records::default();
                });
            }
        }
        if disaster == Restore(Site::Near) {
            self.on_session("a write to the restored primary", async |mount| {
                publish(&mount.volume(), NAMES[0], 3, true).await;
            });
        }
        let repaired = self.on_session("the repair", async |mount| arrive(mount, Site::Near).await);
        if disaster == Restore(Site::Far) {
            for name in NAMES {
                assert_survives(&repaired, &version(name, 1), disaster);
            }
        }
        if matches!(disaster, LostDisk(Site::Near) | Restore(Site::Near)) {
            for name in NAMES {
                let had = contents(&copied, name).expect("the secondary had a version");
                // The first version may have been superseded by the second.
                if contents(&repaired, name) != Some(&version(name, 2)) {
                    assert_survives(&repaired, had, disaster);
                }
            }
        }
        if let Some((version, former_disks)) = undone {
            self.on_session("the kept version", async move |mount| {
                kept::assert_kept_whole(mount, Site::Far, &version).await;
            });
            self.undo_restore(&former_disks);
        }
    }
}
