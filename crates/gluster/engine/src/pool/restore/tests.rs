use std::collections::BTreeSet;

use fastrand::Rng;
use gluster_api::rebalance::RemovalStep;
use gluster_api::snapshot::{LogicalVolume, SnapshotSetting};
use gluster_conf::options;

use super::BrickCondition::{Damaged, Detached, Lost, Unfilled, Unknown, Whole};
use super::*;
use crate::pool::{Change, Making, NewBrick, NewVolume, Peer, QuotaChange, SnapshotChange, UnusedBricks};

const WHOLE: BrickCondition = Whole { has_pending_heals: false };
const SOURCE: BrickCondition = Whole { has_pending_heals: true };

fn lost() -> BrickCondition {
    Lost("gone".into())
}

fn server(number: u128) -> Uuid {
    Uuid::from_u128(number)
}

/// A pool of six servers with the volume `v`.
struct Site {
    pool: Pool,
    last_id: u128,
}

impl Site {
    fn new(geometry: Geometry, servers: &[u128]) -> Self {
        let peers = (1..=6).map(|id| Peer { id: server(id), names: vec![format!("s{id}")] }).collect();
        let mut site = Self { pool: Pool { peers, ..Pool::default() }, last_id: 100 };
        let volume = NewVolume {
            name: "v".into(),
            id: site.id(),
            geometry,
            bricks: site.bricks(servers),
            user: String::new(),
            password: String::new(),
            force: true,
            thin_arbiter: None,
            brick_numbers: None,
            former_quota_version: None,
        };
        site.apply(Change::Create(Box::new(volume)));
        site.start();
        site
    }

    fn id(&mut self) -> Uuid {
        self.last_id += 1;
        Uuid::from_u128(self.last_id)
    }

    fn bricks(&mut self, servers: &[u128]) -> Vec<NewBrick> {
        let brick = |id: &u128| NewBrick {
            server: server(*id),
            host: format!("s{id}"),
            path: format!("/{}", self.id()),
        };
        servers.iter().map(brick).collect()
    }

    #[track_caller]
    fn apply(&mut self, change: Change) {
        self.pool.apply(&change).unwrap();
    }

    fn volume(&self) -> &Volume {
        self.pool.volume("v").unwrap()
    }

    fn hosts(&self) -> String {
        Vec::from_iter(self.volume().bricks.iter().map(|brick| brick.host.as_str())).join(" ")
    }

    fn start(&mut self) {
        self.apply(Change::Start { volume: "v".into(), force: true });
    }

    fn stop(&mut self) {
        self.apply(Change::Stop { volume: "v".into(), force: true });
    }

    fn set(&mut self, key: &str, value: &str) {
        self.apply(Change::Set { volume: "v".into(), options: vec![(key.into(), value.into())] });
    }

    fn replace(&mut self, position: usize, server: u128) {
        let old = self.volume().bricks[position].to_string();
        let new = self.bricks(&[server]).remove(0);
        self.apply(Change::ReplaceBrick { volume: "v".into(), old, new, keeps_logical_volume: false });
    }

    fn add(&mut self, replicas: Option<u32>, servers: &[u128]) {
        let bricks = self.bricks(servers);
        self.apply(Change::AddBricks {
            volume: "v".into(),
            replicas,
            has_arbiter: false,
            bricks,
            force: true,
        });
    }

    fn remove_set(&mut self, number: usize) {
        let bricks = self.volume().sets().nth(number).unwrap().iter().map(ToString::to_string).collect();
        let id = self.id();
        self.apply(Change::RemoveBricks {
            volume: "v".into(),
            bricks,
            replicas: None,
            step: RemovalStep::Force,
            id,
        });
    }

    fn take(&mut self, name: &str) {
        let id = self.id();
        let copy = |(at, brick): (usize, &Brick)| Brick {
            path: format!("/.lockstep-snapshots/{id}_{at}"),
            ..brick.clone()
        };
        let bricks: Vec<Brick> = self.volume().bricks.iter().enumerate().map(copy).collect();
        let making = Some(Making { source: self.volume().id, coordinator: server(1) });
        self.apply(Change::Snapshot(SnapshotChange::Begin(UnusedBricks {
            id,
            making,
            bricks: bricks.clone(),
        })));
        let snapshot = Snapshot {
            name: name.into(),
            id: self.id(),
            description: None,
            created_s: 0,
            origin: "v".into(),
            volume: store::snapshot_volume(self.volume(), id, bricks, self.pool.release()),
            former_volume_id: None,
        };
        self.apply(Change::Snapshot(SnapshotChange::Create(Box::new(snapshot))));
    }

    /// The bricks beyond `conditions` are whole.
    fn survey(&self, name: &str, conditions: &[BrickCondition]) -> Survey<'_> {
        let snapshot = self.pool.snapshot(name).unwrap();
        let mut conditions = conditions.to_vec();
        conditions.resize(snapshot.volume.bricks.len(), WHOLE);
        let place = |at| Some(format!("/empty-{}-{at}", self.last_id));
        let places = (0..self.volume().bricks.len()).map(place).collect();
        Survey { snapshot, volume: self.volume(), conditions, places }
    }

    fn plan(&mut self, name: &str, layout: &Layout) -> Change {
        Change::Snapshot(SnapshotChange::Exchange(Box::new(Restoration {
            name: name.into(),
            snapshot_id: self.pool.snapshot(name).unwrap().id,
            volume_version: self.volume().version,
            geometry: layout.geometry,
            bricks: layout.bricks.clone(),
            undo_name: self.pool.next_undo_name("v"),
            undo_id: self.id(),
            undo_volume_id: self.id(),
            time_s: 0,
        })))
    }

    fn restore(&mut self, name: &str, conditions: &[BrickCondition]) -> Layout {
        self.stop();
        let layout = self.survey(name, conditions).layout_for_restore().unwrap();
        let change = self.plan(name, &layout);
        self.apply(change);
        layout
    }

    fn names(&self) -> Vec<&str> {
        self.pool.snapshots.iter().map(|snapshot| snapshot.name.as_str()).collect()
    }
}

fn with_snapshot(geometry: Geometry, servers: &[u128]) -> Site {
    let mut site = Site::new(geometry, servers);
    site.take("monday");
    site
}

#[test]
fn a_restore_keeps_the_protections_of_today() {
    let mut site = Site::new(Geometry::replicated(2), &[1, 2]);
    site.set("auth.reject", "s9");
    site.take("monday");
    site.apply(Change::Reset { volume: "v".into(), key: Some("auth.reject".into()) });
    for key in ["server.ssl", "client.ssl", "server.root-squash", "features.worm", "features.shard"] {
        site.set(key, "on");
    }
    site.set("auth.allow", "s1");
    site.apply(Change::Snapshot(SnapshotChange::Configure(SnapshotSetting::VolumeLimit {
        volume: "v".into(),
        hard: 5,
    })));
    let today = site.volume().clone();

    let served = site.pool.with_current_access(site.pool.snapshot("monday").unwrap()).volume.options;
    let stored = |key: &str| served.iter().find(|(own, _)| own == key).map(|(_, value)| value.as_str());
    let keys = ["auth.allow", "auth.reject", "server.ssl", "server.root-squash", "features.shard"];
    assert_eq!(keys.map(stored), [Some("s1"), None, Some("on"), Some("on"), None]);

    site.restore("monday", &[]);
    assert_eq!(site.volume().options, today.options);
    assert_eq!(site.volume().preserved_field("snap-max-hard-limit"), Some("5"));
}

#[test]
fn options_that_describe_the_contents_follow_the_bricks_there_and_back() {
    let mut site = Site::new(Geometry::replicated(1), &[1]);
    site.set("features.shard", "on");
    site.take("monday");
    site.set("features.shard", "off");
    site.apply(Change::Quota { volume: "v".into(), change: QuotaChange::Enable });
    let today = site.volume().clone();
    site.restore("monday", &[]);
    assert!(options::is_on(&site.volume().options, "features.shard"));
    assert!(!site.volume().has_quota() && site.volume().quota.is_none());
    site.restore("before-restore-v-1", &[]);
    assert!(site.volume().has_quota());
    assert_eq!(site.volume().quota, today.quota);
    assert_eq!(site.volume().bricks, today.bricks);
    assert_eq!(site.names(), ["before-restore-v-2"]);
}

#[test]
fn a_restore_in_an_old_log_takes_everything_from_the_snapshot() {
    let mut site = with_snapshot(Geometry::replicated(1), &[1]);
    let taken = site.pool.snapshots[0].volume.clone();
    site.set("auth.allow", "s1");
    site.stop();
    site.apply(Change::Snapshot(SnapshotChange::Restore { name: "monday".into() }));
    assert_eq!((&site.volume().options, &site.volume().bricks), (&taken.options, &taken.bricks));
    assert!(site.pool.snapshots.is_empty());
}

#[test]
fn a_plan_for_an_earlier_state_is_refused() {
    let mut site = with_snapshot(Geometry::replicated(1), &[1]);
    site.stop();
    let layout = site.survey("monday", &[]).layout_for_restore().unwrap();
    let change = site.plan("monday", &layout);
    assert_eq!(change.protocol(), 1);
    site.add(None, &[2]);
    assert!(site.pool.apply(&change).unwrap_err().0.contains("changed meanwhile"));
}

#[test]
fn a_set_needs_enough_bricks_and_any_fault_needs_force() {
    let arbiter = Geometry::Replicated { replicas: 3, has_arbiter: true };
    let dispersed = Geometry::Dispersed { disperse_count: 3, redundancy_count: 1 };
    // The last column has the positions of the empty bricks, unless the restore is refused.
    type Row<'a> = (Geometry, [BrickCondition; 3], Option<&'a [usize]>);
    let rows: [Row<'_>; 10] = [
        (Geometry::replicated(1), [WHOLE, lost(), WHOLE], None),
        (Geometry::replicated(1), [WHOLE, Unknown, WHOLE], None),
        (Geometry::replicated(1), [WHOLE, Damaged("a file".into()), WHOLE], Some(&[])),
        (Geometry::replicated(3), [lost(), lost(), Unknown], None),
        (Geometry::replicated(3), [lost(), lost(), Unfilled], None),
        (Geometry::replicated(3), [lost(), WHOLE, Unknown], Some(&[0])),
        (Geometry::replicated(3), [WHOLE, WHOLE, Damaged("a file".into())], Some(&[2])),
        (arbiter, [lost(), lost(), WHOLE], None),
        (dispersed, [lost(), lost(), WHOLE], None),
        (dispersed, [WHOLE, lost(), WHOLE], Some(&[1])),
    ];
    for (geometry, conditions, empty) in rows {
        let site = with_snapshot(geometry, &[1, 2, 3]);
        let layout = site.survey("monday", &conditions).layout_for_restore().ok();
        assert_eq!(layout.as_ref().map(|it| &it.empty[..]), empty, "{geometry:?} {conditions:?}");
        assert!(layout.is_none_or(|it| !it.objections.is_empty()), "{geometry:?} {conditions:?}");
    }
}

#[test]
fn a_replaced_server_does_not_return() {
    for condition in [WHOLE, Unknown, Detached] {
        let mut site = with_snapshot(Geometry::replicated(3), &[1, 2, 3]);
        site.replace(1, 4);
        let clone = site.survey("monday", &[WHOLE, Unknown]).layout_for_clone().unwrap();
        assert_eq!((&clone.empty[..], clone.bricks[1].host.as_str()), (&[1][..], "s4"));
        let layout = site.restore("monday", &[WHOLE, condition]);
        assert_eq!(site.hosts(), "s1 s4 s3");
        assert_eq!(layout.empty, [1]);
        assert!(layout.objections.is_empty());
    }
}

#[test]
fn a_server_returns_if_only_it_has_the_latest_files() {
    let mut site = with_snapshot(Geometry::replicated(2), &[1, 2]);
    site.replace(1, 3);
    site.restore("monday", &[WHOLE, SOURCE]);
    assert_eq!(site.hosts(), "s1 s2");

    let mut site = with_snapshot(Geometry::replicated(1), &[1, 2]);
    site.remove_set(0);
    site.restore("monday", &[]);
    assert_eq!(site.hosts(), "s1 s2");
}

#[test]
fn replicas_and_sets_that_are_younger_than_the_snapshot_stay() {
    let mut site = with_snapshot(Geometry::replicated(2), &[1, 2]);
    site.add(Some(3), &[3]);
    site.add(None, &[4, 5, 6]);
    let today = site.volume().bricks.clone();
    assert_eq!(site.restore("monday", &[]).empty, [2, 3, 4, 5]);
    assert_eq!(site.hosts(), "s1 s2 s3 s4 s5 s6");
    let restored = site.volume().bricks.clone();
    site.restore("before-restore-v-1", &[]);
    assert_eq!(site.volume().bricks, today);
    let redone = site.restore("before-restore-v-2", &[WHOLE, WHOLE, Unfilled, Unfilled, Unfilled, Unfilled]);
    assert_eq!((redone.bricks, redone.objections), (restored, Vec::new()));
}

#[test]
fn an_undo_takes_back_the_shape_that_the_restore_has_brought() {
    for removed in [0, 1] {
        let mut site = with_snapshot(Geometry::replicated(2), &[1, 2, 3, 4]);
        site.remove_set(removed);
        site.add(Some(3), &[5]);
        let before = site.volume().clone();
        site.restore("monday", &[]);
        assert_eq!(site.hosts(), "s1 s2 s3 s4");
        site.restore("before-restore-v-1", &[]);
        assert_eq!((&site.volume().bricks, site.volume().geometry), (&before.bricks, before.geometry));
    }
}

#[test]
fn an_undo_keeps_a_server_that_has_replaced_another_since_the_restore() {
    let mut site = with_snapshot(Geometry::replicated(2), &[1, 2]);
    site.restore("monday", &[]);
    site.start();
    site.replace(1, 3);
    site.restore("before-restore-v-1", &[]);
    assert_eq!(site.hosts(), "s1 s3");
}

#[test]
fn a_reset_brick_stays_on_its_logical_volume() {
    let mut site = Site::new(Geometry::replicated(2), &[1, 2]);
    site.pool.volumes[0].bricks[0].logical_volume = Some(Box::new(LogicalVolume {
        device: "/dev/group/copy".into(),
        file_system: "xfs".into(),
        mount_options: String::new(),
        mount_directory: "/".into(),
    }));
    let brick = site.volume().bricks[0].clone();
    let old = brick.to_string();
    let new = NewBrick::from(&brick);
    let reset = Change::ReplaceBrick { volume: "v".into(), old, new, keeps_logical_volume: true };
    assert_eq!(reset.protocol(), 1, "a server of protocol 0 would forget the logical volume");
    site.apply(reset);
    assert_eq!(site.volume().bricks[0], brick);
}

#[test]
fn an_undo_point_is_outside_the_limits_and_holds_its_directories() {
    let mut site = with_snapshot(Geometry::replicated(1), &[1]);
    let former = site.volume().bricks[0].clone();
    site.restore("monday", &[]);
    site.start();
    let limits = SnapshotSetting::Limits { hard: Some(2), soft_percent: Some(50) };
    for setting in [limits, SnapshotSetting::AutoDelete("enable".into())] {
        site.apply(Change::Snapshot(SnapshotChange::Configure(setting)));
    }
    site.take("tuesday");
    site.take("wednesday");
    assert_eq!(site.names(), ["before-restore-v-1", "wednesday"]);

    let undo_point = &site.pool.snapshots[0];
    let read =
        store::read_snapshot(&undo_point.name, &store::snapshot(undo_point), undo_point.volume.clone());
    assert_eq!(read.as_ref(), Ok(undo_point));

    let reused = NewBrick { server: former.server, host: former.host, path: former.path };
    assert!(site.pool.check_bricks(&[reused]).unwrap_err().0.contains("before-restore-v-1"));

    site.apply(Change::Snapshot(SnapshotChange::Delete { name: "wednesday".into() }));
    let removals = site.pool.unused_bricks.clone();
    site.stop();
    site.apply(Change::Delete { volume: "v".into() });
    assert!(site.pool.snapshots.is_empty());
    assert_eq!(site.pool.unused_bricks, removals);
}

#[test]
fn snapshots_outlast_a_detached_server() {
    let mut site = with_snapshot(Geometry::replicated(2), &[1, 2]);
    site.replace(0, 3);
    site.replace(1, 4);
    assert!(site.pool.apply(&Change::RemovePeer { peer: server(1), keeps_snapshots: false }).is_err());
    site.pool.check_snapshots_outlive(server(1)).unwrap();
    site.apply(Change::RemovePeer { peer: server(1), keeps_snapshots: true });
    assert!(site.pool.check_snapshots_outlive(server(2)).unwrap_err().0.contains("monday"));
    site.apply(Change::Snapshot(SnapshotChange::Delete { name: "monday".into() }));
    let id = site.pool.unused_bricks[0].id;
    site.apply(Change::Snapshot(SnapshotChange::Removed { id, server: server(2) }));
    assert!(site.pool.unused_bricks.is_empty());
}

#[test]
fn every_restore_keeps_the_former_bricks_and_a_copy_of_each_set() {
    let mut restores = 0;
    for seed in 0..200 {
        let mut rng = Rng::with_seed(seed);
        let mut site = with_snapshot(Geometry::replicated(2), &[1, 2]);
        for step in 0..12 {
            site.start();
            match rng.u8(..6) {
                0 => site.replace(rng.usize(..site.volume().bricks.len()), rng.u128(1..=6)),
                1 => site.add(None, &[rng.u128(1..=6), rng.u128(1..=6)]),
                2 if site.volume().subvolume_count() > 1 => site.remove_set(0),
                2 | 3 => site.take(&format!("s{step}")),
                _ => restores += usize::from(restore_at_random(&mut site, &mut rng)),
            }
            let volumes = site.pool.volumes.iter().chain(site.pool.snapshots.iter().map(|it| &it.volume));
            let bricks: Vec<String> = volumes.flat_map(|it| &it.bricks).map(ToString::to_string).collect();
            assert_eq!(
                BTreeSet::from_iter(&bricks).len(),
                bricks.len(),
                "seed {seed}: a brick has two owners"
            );
        }
    }
    assert!(restores > 200, "only {restores} restores");
}

/// Returns whether the restore was possible.
fn restore_at_random(site: &mut Site, rng: &mut Rng) -> bool {
    let snapshot = rng.choice(&site.pool.snapshots).unwrap().clone();
    let choices = [WHOLE, WHOLE, WHOLE, SOURCE, lost(), Unknown];
    let conditions: Vec<BrickCondition> =
        snapshot.volume.bricks.iter().map(|_| rng.choice(&choices).unwrap().clone()).collect();
    if site.survey(&snapshot.name, &conditions).layout_for_restore().is_err() {
        return false;
    }
    let former = site.volume().bricks.clone();
    site.restore(&snapshot.name, &conditions);
    assert_eq!(site.pool.snapshots.last().unwrap().volume.bricks, former);
    for (number, old_set) in snapshot.volume.sets().enumerate() {
        let new_set = site.volume().sets().nth(number).unwrap();
        let mut old = old_set.iter().zip(&conditions[2 * number..]);
        assert!(old.any(|(brick, condition)| condition.fault().is_none() && new_set.contains(brick)));
    }
    true
}

#[test]
fn glusterfs_gets_no_chance_to_reuse_the_directories_of_an_undo_point() {
    let mut site = with_snapshot(Geometry::replicated(2), &[1, 2]);
    assert_eq!(site.pool.check_proposal(&Change::HandBack), Ok(()));
    site.restore("monday", &[]);
    let refusal = site.pool.check_proposal(&Change::HandBack).unwrap_err().0;
    assert!(refusal.contains("gluster snapshot delete before-restore-v-1"), "{refusal}");
    // After the undo, the next undo point has only copies.
    site.restore("before-restore-v-1", &[]);
    assert_eq!(site.pool.check_proposal(&Change::HandBack), Ok(()));
}

#[test]
fn a_snapshot_whose_directory_a_volume_uses_is_found() {
    let mut site = with_snapshot(Geometry::replicated(2), &[1, 2]);
    let former = site.volume().bricks[1].clone();
    site.restore("monday", &[]);
    assert_eq!(site.pool.snapshots_in_use(), []);
    for path in [former.path.clone(), format!("{}/below", former.path)] {
        let reused = Brick { path, ..former.clone() };
        site.pool.volumes[0].bricks[1] = reused.clone();
        assert_eq!(site.pool.snapshots_in_use(), [(&site.pool.snapshots[0], &reused)]);
    }
    site.pool.volumes[0].bricks[1] = Brick { server: server(3), ..former };
    assert_eq!(site.pool.snapshots_in_use(), []);
}

#[test]
fn a_new_volume_does_not_inherit_the_snapshots_of_its_name() {
    let mut site = with_snapshot(Geometry::replicated(2), &[1, 2]);
    site.restore("monday", &[]);
    site.pool.disown_snapshots_of_deleted_volumes();
    assert_eq!(site.pool.snapshots_of("v").count(), 1);
    site.pool.volumes[0].user = "created again".into();
    site.pool.disown_snapshots_of_deleted_volumes();
    assert_eq!(site.pool.snapshots_of("v").count(), 0);
    assert!(site.pool.check_restorable("before-restore-v-1").is_err());
    // The link files on its bricks still name the subvolumes of `v`.
    assert_eq!(store::former_name(&site.pool.snapshots[0]), "v");
}
