//! Tests that every GlusterFS key has a support class, and that the classes decide what is refused, held and
//! preserved.

use gluster_api::{Volume, VolumeState};
use gluster_conf::findings::{self, Component, Finding};
use gluster_conf::options;
use gluster_conf::options::Release::V10;
use gluster_conf::store::FileKind;
use gluster_engine::pool::{Change, Peer, Pool, QuotaChange};
use gluster_engine::store;
use gluster_engine::volgen::{self, BrickContext, Trust};
use gluster_format::store::StoreFile;
use gluster_format::volfile;
use support::{Risk, Support};

const INFO: &str = include_str!("../../../format/tests/volfiles/info");

/// Parses a test volume from the `info` file captured from GlusterFS, after replacing the text `old` with
/// `new` in it.
fn volume(old: &str, new: &str) -> Volume {
    assert!(INFO.contains(old), "{old}");
    let brick = |number: usize| {
        let text = format!(
            "uuid={}\nhostname=gluster-0{number}-servers\npath=/exports/glusterlv00\nbrick-id=webData-client-{number}",
            uuid::Uuid::nil()
        );
        StoreFile::parse(&text).expect("pairs")
    };
    let info = StoreFile::parse(&INFO.replacen(old, new, 1)).expect("pairs");
    store::read_volume("webData", &info, &[0, 1, 2, 3].map(brick)).expect("a volume")
}

fn with(line: &str) -> Volume {
    volume("brick-0=", &format!("{line}\nbrick-0="))
}

fn brick_volfile(volume: &Volume, has_simple_quota: bool) -> String {
    let place = BrickContext { directory: "/d", shared_bricks: 1, bind_address: None, has_simple_quota };
    volgen::brick(volume, &volume.bricks[0], &place)
}

fn check_set(pairs: &[(&str, &str)]) -> Result<(), String> {
    let typed: Vec<_> = pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    findings::check_set(&typed).map_err(|refusal| refusal.0)
}

#[test]
fn every_upstream_option_has_a_class() {
    for list in [include_str!("../keys/options-10.3.txt"), include_str!("../keys/options-11.1.txt")] {
        assert!(list.lines().count() > 300);
        let unclassified: Vec<&str> =
            list.lines().filter(|key| options::support(key, "").is_none()).collect();
        assert_eq!(unclassified, [""; 0]);
    }
}

#[test]
fn every_key_in_upstream_files_has_a_class() {
    for line in
        include_str!("../keys/files-10.3.txt").lines().chain(include_str!("../keys/files-11.1.txt").lines())
    {
        let (place, key) = line.split_once(' ').expect("two words");
        let file = match place {
            "info" => FileKind::Info,
            "brick" => FileKind::Brick,
            "node_state.info" => FileKind::NodeState,
            "glusterd.info" => FileKind::Identity,
            "options" => FileKind::Options,
            translator => {
                let found = options::unsupported_in(&volfile::Volume::new("v", translator).option(key, "x"));
                assert!(found.iter().all(|found| !found.reason.contains("not know")), "{found:?}");
                continue;
            }
        };
        assert!(file.support(key, "").is_some(), "{line}");
    }
}

#[test]
fn rows_of_one_key_agree() {
    for option in options::all() {
        assert!(
            options::all().all(|other| other.key != option.key || other.support == option.support),
            "{option:?}"
        );
    }
}

#[test]
fn a_plain_volume_and_its_volfiles_use_nothing_unsupported() {
    let volume = with("performance.parallel-readdir=on");
    assert_eq!((volume.findings(), volume.unknown_keys(), &volume.preserved[..]), (vec![], vec![], &[][..]));
    for text in [
        brick_volfile(&volume, true),
        volgen::client(&volume, Trust::Trusted, V10),
        volgen::self_heal(&volume),
    ] {
        for node in volfile::parse(&text).expect("a volfile") {
            assert_eq!(options::unsupported_in(&node), []);
        }
    }
}

#[test]
fn what_holds_a_brick_also_shows_in_its_volfile() {
    let is_unsafe =
        |option: &&options::VolumeOption| matches!(option.support, Support::Unsupported(Risk::Unsafe, _));
    for option in options::all().filter(is_unsafe) {
        let value = if option.neutral_value() == Some("true") { "false" } else { "on" };
        let volume = with(&format!("{}={value}", option.key));
        assert!(volume.is_held(Component::Clients), "{}", option.key);
        let text = brick_volfile(&volume, true) + "\n" + &volgen::client(&volume, Trust::Untrusted, V10);
        let nodes = volfile::parse(&text).expect("volfiles");
        assert!(
            nodes.iter().flat_map(options::unsupported_in).any(|found| found.risk == Risk::Unsafe),
            "{}",
            option.key
        );
    }
}

#[test]
fn setting_something_unsupported_is_refused_by_name() {
    for (key, value) in [
        ("network.compression", "enable"),
        ("feature.simple-quota-pass-through", "off"),
        ("debug.trace", "client"),
        ("locks.mandatory-locking", "on"),
        ("nfs.disable", "off"),
        ("config.transport", "tcp,rdma"),
        ("cluster.enable-shared-storage", "enable"),
        ("user.smb", "enable"),
    ] {
        let refusal = check_set(&[("cluster.eager-lock", "on"), (key, value)]).expect_err(key);
        assert!(refusal.starts_with(&format!("{key}={value} is unsupported: ")), "{refusal}");
    }
    assert!(check_set(&[("compression", "on")]).is_err(), "without its domain");
}

#[test]
fn tuning_and_switching_off_are_accepted() {
    let accepted = [
        ("performance.parallel-readdir", "on"),
        ("cluster.rmdir-optimize", "off"),
        ("network.compression", "No"),
        ("nfs.disable", "true"),
        ("cluster.switch", "off"),
        ("debug.trace", "off"),
        ("locks.mandatory-locking", "file"),
        ("config.transport", "tcp"),
        ("user.cifs", "off"),
    ];
    assert_eq!(check_set(&accepted), Ok(()));
}

#[test]
fn a_hold_reaches_only_what_would_ignore_the_setting() {
    let held = |volume: Volume| [Component::Clients, Component::Bricks].map(|part| volume.is_held(part));
    assert_eq!(held(with("nfs.disable=off\nfeatures.leases=on")), [false; 2]);
    assert_eq!(held(with("features.shard=on\nserver.ssl=on\nclient.ssl=on")), [false; 2]);
    assert_eq!(held(with("cluster.dht-xattr-name=trusted.other")), [true, false]);
    assert_eq!(held(with("secondary1=id:ssh://far::copy")), [false; 2]);
    assert_eq!(held(volume("type=2", "type=1")), [true; 2]);
}

#[test]
fn an_older_log_with_an_unsupported_option_replays_and_can_be_repaired() {
    let mut pool = Pool { volumes: vec![with("future.option=1")], ..Pool::default() };
    let options = vec![("network.compression".to_owned(), "on".to_owned())];
    pool.apply(&Change::Set { volume: "webData".into(), options })
        .expect("as the earlier release applied it");
    assert!(pool.volumes[0].is_held(Component::Bricks) && pool.volumes[0].unknown_keys().len() == 1);
    for key in ["network.compression", "future.option"] {
        pool.apply(&Change::Reset { volume: "webData".into(), key: Some(key.into()) }).expect(key);
    }
    assert_eq!((pool.volumes[0].findings(), pool.volumes[0].unknown_keys()), (vec![], vec![]));
}

#[test]
fn a_custom_translator_is_refused_and_a_stored_one_is_reported() {
    let set = |key: &str| gluster_conf::findings::check_set(&[(key.into(), "posix".into())]);
    assert!(set("user.xlator.audit").unwrap_err().0.contains("cannot load translators"));
    assert_eq!(set("user.xlators"), Ok(()));
    let volume = with("user.xlator.audit=posix");
    assert!(volume.findings().len() == 1 && !volume.is_held(Component::Bricks));
}

#[test]
fn fields_that_lockstep_does_not_derive_survive() {
    for (old, new) in [
        ("quota-version=0", "quota-version=3"),
        ("tier-enabled=0\n", ""),
        ("\nop-version=40000", "\nop-version=110000"),
        ("snap-max-hard-limit=256", "snap-max-hard-limit=10\nsnap_plugin=lvm"),
        ("brick-0=", "future.option=a=b\nbrick-0="),
    ] {
        assert_eq!(store::volume(&volume(old, new), V10).to_string(), INFO.replacen(old, new, 1));
    }
    assert!(
        brick_volfile(&volume("quota-version=0", "quota-version=3"), false)
            .contains("option quota-version 3\n")
    );
}

#[test]
fn quota_that_the_first_release_took_over_is_held_until_it_is_enabled_again() {
    let adopted = Volume { state: VolumeState::Started, ..with("features.quota=on") };
    assert!(adopted.findings().is_empty());
    let mut pool = Pool { volumes: vec![Volume { quota: None, ..adopted }], ..Pool::default() };
    assert!(pool.volumes[0].is_held(Component::Bricks));
    let reset = Change::Reset { volume: "webData".into(), key: None };
    pool.apply(&reset).expect("as the earlier release applied it");
    assert!(!pool.volumes[0].has_quota());

    let quota = |change| Change::Quota { volume: "webData".into(), change };
    for change in [quota(QuotaChange::Enable), quota(QuotaChange::Disable), quota(QuotaChange::Enable), reset]
    {
        pool.apply(&change).expect("accepted");
    }
    assert!(pool.volumes[0].has_quota() && pool.volumes[0].findings().is_empty());
    assert_eq!(store::volume(&pool.volumes[0], V10).get("quota-version"), Some("2"));
}

#[test]
fn a_thin_arbiter_that_the_first_release_dropped_stays_in_the_store_and_is_reported() {
    let volume = with("ta-brick-0=ta:-x");
    assert_eq!((volume.findings().len(), volume.is_held(Component::Clients)), (1, false));
    let info = store::volume(&volume, V10);
    assert_eq!((info.get("ta-brick-0"), info.get("thin_arbiter_count")), (Some("ta:-x"), None));
}

#[test]
fn options_for_glusterfs_reach_its_volfiles() {
    let volume = with("auth.ssl-allow=web\nssl.cipher-list=HIGH\ncluster.rmdir-optimize=off");
    assert!(volgen::client(&volume, Trust::Untrusted, V10).contains("option rmdir-optimize off\n"));
    assert!(brick_volfile(&volume, false).contains("option auth.login./exports/glusterlv00.ssl-allow web\n"));
    assert!(
        volgen::client(&volume, Trust::Untrusted, V10)
            .contains("option transport.socket.ssl-cipher-list HIGH\n")
    );
}

#[test]
fn a_debugging_translator_stands_above_the_one_that_it_names() {
    let volume =
        with("debug.trace=marker\ndebug.error-gen=posix\ndebug.delay-gen=cdc\ndebug.error-fops=read");
    let nodes = volfile::parse(&brick_volfile(&volume, false)).expect("a volfile");
    assert!(nodes.windows(2).all(|pair| pair[1].subvolumes == [pair[0].name.clone()]));
    let debugging =
        nodes.iter().filter(|node| node.name.starts_with("webData") && node.kind.starts_with("debug/"));
    let found: Vec<_> =
        debugging.map(|node| (&*node.name, &*node.subvolumes[0], node.get("enable"))).collect();
    assert_eq!(
        found,
        [
            ("webData-error-gen", "webData-posix", Some("read")),
            ("webData-trace", "webData-marker", None),
            ("webData-delay-gen", "webData-quota", None),
        ]
    );
    assert!(
        volume.findings().is_empty() && nodes.iter().all(|node| options::unsupported_in(node).is_empty())
    );
}

#[test]
fn saved_forms_read_like_the_clean_file() {
    let saved = format!("# gr\u{fffd}\r\n\r\n{}", INFO.trim_end().replace('\n', "\r\n"));
    assert_eq!(StoreFile::parse(&saved), StoreFile::parse(INFO));
    assert!(volfile::parse("# \u{fffd}\r\nvolume a\r\n type b\r\nend-volume").is_ok());
    assert!(volfile::parse("volume a\n type b\n option c \u{fffd}\nend-volume").is_err());
}

#[test]
fn the_options_of_glusterd_vol_have_classes() {
    let risk = |key, value| Finding::of(FileKind::Daemon, key, value).map(|finding| finding.setting.risk);
    assert_eq!([risk("transport-type", "socket,rdma"), risk("rpc-auth-allow-insecure", "yes")], [None; 2]);
    assert_eq!(risk("rpc-auth-allow-insecure", "off"), Some(Risk::Unsafe));
    assert_eq!(risk("no-such-option", "1"), Some(Risk::Degraded));
}

#[test]
fn server_quorum_is_a_majority_or_the_ratio() {
    let needed = |servers: usize, ratio: Option<&str>| {
        let peers = vec![Peer { id: uuid::Uuid::nil(), names: Vec::new() }; servers];
        let options =
            ratio.map(|ratio| ("cluster.server-quorum-ratio".into(), ratio.into())).into_iter().collect();
        Pool { peers, options, ..Pool::default() }.server_quorum()
    };
    assert_eq!(
        [needed(3, None), needed(4, None), needed(4, Some("50%")), needed(3, Some("95"))],
        [2, 3, 2, 3]
    );
}
