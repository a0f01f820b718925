//! Recreates the volume of `captures/gluster` and compares its files, byte for byte, with those that
//! GlusterFS 10.3 wrote.

use crate::capture;

use gluster_api::Volume;
use gluster_api::rebalance::{NodeState, RebalanceMode, TaskStatus};
use gluster_conf::options::Release::V10;
use gluster_engine::pool::{Change, NewBrick, NewVolume, Peer, Pool};
use gluster_engine::store::{self, LocalBrickInfo};
use gluster_engine::volgen::{self, BrickContext, Trust};
use gluster_format::store::StoreFile;
use uuid::Uuid;

use capture::{PATH, SERVERS, host, id};

macro_rules! captured {
    ($file:literal) => {
        include_str!(concat!("../../../format/tests/volfiles/", $file))
    };
}

fn pool() -> Pool {
    let mut pool = Pool::default();
    for (number, server) in SERVERS.iter().enumerate() {
        let peer = Peer { id: id(server), names: vec![host(number)] };
        pool.apply(&Change::AddPeer(peer)).expect("the peer is added");
    }
    pool
}

fn bricks(numbers: std::ops::Range<usize>, path: &str) -> Vec<NewBrick> {
    numbers
        .map(|number| NewBrick { server: id(SERVERS[number]), host: host(number), path: path.to_owned() })
        .collect()
}

fn new(name: &str, replicas: u32, bricks: Vec<NewBrick>) -> Change {
    Change::Create(Box::new(NewVolume {
        name: name.into(),
        id: id("d17bae8d-561f-42aa-97f2-219796e5cbde"),
        geometry: gluster_api::Geometry::replicated(replicas),
        bricks,
        user: "4ad60478-10ad-4482-9670-1c7d2637126f".into(),
        password: "f885b44e-75f7-44d9-82e2-4413dbb4d2a1".into(),
        force: false,
        thin_arbiter: None,
        brick_numbers: None,
        former_quota_version: None,
    }))
}

fn set(key: &str, value: &str) -> Change {
    Change::Set { volume: "webData".into(), options: vec![(key.into(), value.into())] }
}

fn web_data() -> (Pool, Volume) {
    let mut pool = pool();
    pool.apply(&new("webData", 2, bricks(0..4, PATH))).expect("created");
    pool.apply(&set("auth.allow", "192.168.50.*")).expect("set");
    pool.apply(&Change::Start { volume: "webData".into(), force: false }).expect("started");
    let volume = pool.volume("webData").expect("the volume exists").clone();
    (pool, volume)
}

#[track_caller]
fn refused(pool: &mut Pool, change: &Change, reason: &str) {
    let before = pool.clone();
    assert_eq!(pool.apply(change).expect_err("the change should be refused").0, reason);
    assert_eq!(*pool, before, "a refused change must leave the pool unchanged");
}

#[test]
fn volfiles_of_clients() {
    let (_, volume) = web_data();
    assert_eq!(volgen::client(&volume, Trust::Untrusted, V10), captured!("webData.tcp-fuse.vol"));
    assert_eq!(volgen::client(&volume, Trust::Trusted, V10), captured!("trusted-webData.tcp-fuse.vol"));
    assert_eq!(volgen::self_heal(&volume), captured!("webData-shd.vol"));
}

#[test]
fn volfile_of_a_brick() {
    let (_, volume) = web_data();
    let place = BrickContext {
        directory: "/var/lib/glusterd",
        shared_bricks: 1,
        bind_address: None,
        has_simple_quota: false,
    };
    assert_eq!(
        volgen::brick(&volume, &volume.bricks[0], &place),
        captured!("webData.gluster-00-servers.exports-glusterlv00.vol")
    );
}

#[test]
fn store_files_round_trip() {
    let (_, volume) = web_data();
    let info = store::volume(&volume, V10);
    assert_eq!(info.to_string(), captured!("info"));
    assert_eq!(
        gluster_api::rebalance::NodeState::default().store().to_string(),
        captured!("node_state.info")
    );
    assert_eq!(store::identity(id(SERVERS[0])).to_string(), captured!("glusterd.info"));
    let facts = LocalBrickInfo {
        port: 57723,
        real_path: PATH.into(),
        mount_directory: "/".into(),
        file_system: 3_373_047_791_485_158_857,
    };
    let first = store::brick(&volume, &volume.bricks[0], &facts);
    assert_eq!(first.to_string(), captured!("brick-gluster-00-servers_-exports-glusterlv00"));
    let files: Vec<StoreFile> =
        volume.bricks.iter().map(|brick| store::brick(&volume, brick, &facts)).collect();
    assert_eq!(store::read_volume("webData", &info, &files), Ok(volume));
    assert!(store::read_volume("webData", &info, &files[1..]).is_err());
}

#[test]
fn peer_and_option_files_round_trip() {
    let (mut pool, _) = web_data();
    let peer = &pool.peers[1];
    assert_eq!(store::read_peer(&store::peer(peer)), Ok((peer.clone(), gluster_api::PEER_IN_CLUSTER)));
    let mut unknown = store::peer(peer);
    unknown.0[1].1 = "4".into();
    assert_eq!(store::read_peer(&unknown), Ok((peer.clone(), 4)));
    // The `options` file of a server with `cluster.server-quorum-ratio` set.
    let text = "global-option-version=1\ncluster.server-quorum-ratio=60\n";
    let set = |value: &str| Change::Set {
        volume: "all".into(),
        options: vec![("cluster.server-quorum-ratio".into(), value.into())],
    };
    pool.apply(&set("60")).expect("set");
    assert_eq!(store::options(&pool).to_string(), text);
    let read = store::read_options(&StoreFile::parse(text).expect("pairs"));
    assert_eq!(read, (pool.options.clone(), 1));
    pool.apply(&Change::HandBack).expect("handed back");
    assert!(pool.clone().apply(&set("70")).is_err(), "a pool that was handed back must refuse changes");
    pool.apply(&Change::Adopt)
        .and_then(|()| pool.apply(&set("70")))
        .expect("an adopted pool accepts changes");
}

#[test]
fn refusals() {
    let (mut pool, _) = web_data();
    let pool = &mut pool;
    refused(pool, &new("webData", 2, bricks(0..2, "/x")), "Volume webData already exists");
    refused(
        pool,
        &new("v2", 1, bricks(0..1, "/exports/glusterlv00/below")),
        "Brick: gluster-00-servers:/exports/glusterlv00/below not available. Brick may be containing or be contained by an existing brick.",
    );
    refused(
        pool,
        &Change::Start { volume: "webData".into(), force: false },
        "Volume webData already started",
    );
    refused(pool, &Change::Stop { volume: "nosuch".into(), force: false }, "Volume nosuch does not exist");
    refused(
        pool,
        &Change::Delete { volume: "webData".into() },
        "Volume webData has been started.Volume needs to be stopped before deletion.",
    );
    refused(
        pool,
        &set("nosuch.option", "on"),
        "option : nosuch.option does not exist\nDid you mean auth.allow?",
    );
    refused(pool, &set("cluster.quorum-count", "3"), "3 in cluster.quorum-count 3 is out of range [1 - 2]");
    refused(pool, &set("cluster.op-version", "100000"), "Not a valid option for single volume");
    let stranger = NewBrick { server: Uuid::from_u128(7), host: "elsewhere".into(), path: "/b".into() };
    refused(pool, &new("v2", 1, vec![stranger]), "Host elsewhere is not in 'Peer in Cluster' state");
    let both = [bricks(0..1, "/a"), bricks(0..1, "/b")].concat();
    assert!(pool.apply(&new("v2", 2, both)).is_err_and(|refusal| refusal.0.starts_with("Multiple bricks")));
}

#[test]
fn add_brick_and_replace_brick_keep_brick_ids() {
    let (mut pool, _) = web_data();
    let add = |replicas, bricks| Change::AddBricks {
        volume: "webData".into(),
        replicas,
        has_arbiter: false,
        bricks,
        force: false,
    };
    refused(&mut pool, &add(None, bricks(0..1, "/b")), "Incorrect number of bricks supplied 1 with count 2");
    pool.apply(&add(None, bricks(0..2, "/b"))).expect("a replica set is added");
    pool.apply(&add(Some(3), bricks(1..4, "/c"))).expect("each replica set gains a brick");
    let ids = |pool: &Pool| -> Vec<String> {
        pool.volumes[0].bricks.iter().map(|brick| brick.id["webData-client-".len()..].to_owned()).collect()
    };
    assert_eq!(ids(&pool), ["0", "1", "6", "2", "3", "7", "4", "5", "8"]);
    let replace = Change::ReplaceBrick {
        volume: "webData".into(),
        old: "gluster-01-servers:/exports/glusterlv00".into(),
        new: bricks(3..4, "/new").remove(0),
        keeps_logical_volume: false,
    };
    let rebalance =
        Change::StartRebalance { volume: "webData".into(), id: Uuid::max(), mode: RebalanceMode::Migrate };
    pool.apply(&rebalance).expect("a rebalance");
    let status = |pool: &Pool| {
        let done = NodeState { id: Uuid::max(), status: TaskStatus::Completed, ..NodeState::default() };
        NodeState::current(&pool.volumes[0], id(SERVERS[0]), done).describe().1
    };
    assert_eq!(status(&pool), "completed");
    pool.apply(&replace).expect("replaced");
    assert_eq!(status(&pool), "reset due to replace-brick");
    assert_eq!(pool.volumes[0].bricks[1].to_string(), "gluster-03-servers:/new");
    assert_eq!(
        ids(&pool),
        ["0", "1", "6", "2", "3", "7", "4", "5", "8"],
        "the replacement keeps the brick id"
    );
}

#[test]
fn values_are_validated_only_for_translators_in_the_graph() {
    let (mut pool, _) = web_data();
    pool.apply(&set("cluster.heal-timeout", "5")).expect("the disperse translator would want 60 at least");
    pool.apply(&set("performance.nl-cache-timeout", "x")).expect("the translator is not in the graph");
    refused(
        &mut pool,
        &set("performance.nl-cache", "on"),
        "invalid time format \"x\" in \"option nl-cache-timeout\"",
    );
    refused(
        &mut pool,
        &set("cluster.heal-timeout", "4"),
        "'4' in 'option heal-timeout 4' is out of range [5 - 2147483647]",
    );
    pool.apply(&set("features.read-only", "on")).expect("set");
    refused(
        &mut pool,
        &set("features.worm", "on"),
        "Error, Validation Failed\nfeatures.read-only excludes features.worm and features.worm-file-level",
    );
    pool.apply(&new("v2", 1, bricks(0..1, "/a"))).expect("a plain distributed volume is created");
    let options = vec![("cluster.quorum-type".to_owned(), "x".to_owned())];
    pool.apply(&Change::Set { volume: "v2".into(), options }).expect("the translator is not in the graph");
}

#[test]
fn set_and_reset_change_the_volfile() {
    let (mut pool, volume) = web_data();
    pool.apply(&set("eager-lock", "off")).expect_err("the short key is ambiguous");
    pool.apply(&set("network.ping-timeout", "10")).expect("set");
    let text = volgen::client(&pool.volumes[0], Trust::Untrusted, V10);
    assert!(text.contains("option ping-timeout 10\n") && !text.contains("option ping-timeout 42\n"));
    pool.apply(&Change::Reset { volume: "webData".into(), key: Some("ping-timeout".into()) }).expect("reset");
    assert_eq!(pool.volumes[0].options, volume.options);
    pool.apply(&set("performance.quick-read", "off")).expect("set");
    assert!(!volgen::client(&pool.volumes[0], Trust::Untrusted, V10).contains("quick-read"));
    pool.apply(&Change::Reset { volume: "webData".into(), key: None }).expect("reset");
    let keys: Vec<&str> = pool.volumes[0].options.iter().map(|(key, _)| key.as_str()).collect();
    assert_eq!(keys, ["storage.fips-mode-rchecksum", "transport.address-family", "nfs.disable"]);
}

fn dispersed(name: &str, disperse_count: u32, redundancy_count: u32, path: &str) -> Change {
    let Change::Create(volume) = new(name, 1, bricks(0..disperse_count as usize, path)) else {
        unreachable!()
    };
    let geometry = gluster_api::Geometry::Dispersed { disperse_count, redundancy_count };
    Change::Create(Box::new(NewVolume { geometry, ..*volume }))
}

#[test]
fn a_dispersed_volume_is_stored_and_read_again() {
    let mut pool = pool();
    let too_many = "redundancy must be greater than or equal to 1 and less than 2 for a disperse 4 volume";
    refused(&mut pool, &dispersed("e", 4, 2, "/e"), too_many);
    pool.apply(&dispersed("e", 3, 1, "/e")).expect("created");
    let volume = &pool.volumes[0];
    let files: Vec<StoreFile> =
        volume.bricks.iter().map(|brick| store::brick(volume, brick, &LocalBrickInfo::default())).collect();
    let info = store::volume(volume, V10).to_string();
    let read = |text: &str| store::read_volume("e", &StoreFile::parse(text).expect("pairs"), &files);
    assert_eq!(read(&info).as_ref(), Ok(volume));
    for (old, new) in
        [("redundancy_count=1", "redundancy_count=2"), ("type=4", "type=0"), ("\ncount=3", "\ncount=2")]
    {
        read(&info.replacen(old, new, 1)).expect_err(new);
    }
}

#[test]
fn only_a_replicated_volume_has_the_json_of_the_first_release() {
    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct FirstRelease {
        replicas: u32,
        has_arbiter: bool,
    }
    let (mut pool, _) = web_data();
    pool.apply(&dispersed("e", 3, 1, "/e")).expect("created");
    let json = serde_json::to_value(&pool).expect("JSON");
    let read = |index: usize| serde_json::from_value::<FirstRelease>(json["volumes"][index].clone()).ok();
    assert_eq!([read(0), read(1)], [Some(FirstRelease { replicas: 2, has_arbiter: false }), None]);
    assert_eq!(serde_json::from_value::<Pool>(json).expect("a pool"), pool);
}

#[test]
fn the_op_version_only_rises_and_selects_the_files_of_11() {
    let (mut pool, volume) = web_data();
    for version in [0, 90_000, 100_000, 110_001] {
        pool.apply(&Change::RaiseOpVersion(version)).expect_err("out of range");
    }
    pool.apply(&Change::RaiseOpVersion(110_000)).expect("raised");
    assert_eq!(
        store::volume(&volume, pool.release()).to_string(),
        captured!("info").replace("nfs.disable=on\n", "")
    );
    assert_eq!(
        volgen::client(&volume, Trust::Untrusted, pool.release()),
        captured!("webData.tcp-fuse.vol").replace("    option send-gids true\n", "")
    );
}
