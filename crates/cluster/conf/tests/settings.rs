//! corosync.conf and cluster.conf as the daemon reads them.

use std::time::Duration;

use conf::{FileSystem, Sources};

use cluster_conf::{IpVersion, Settings};

fn read(corosync: impl AsRef<[u8]>, cluster: Option<&str>) -> Result<Settings, String> {
    let root = tempfile::tempdir().unwrap();
    for (directory, name, text) in [
        ("corosync", "corosync.conf", Some(corosync.as_ref())),
        ("cluster", "cluster.conf", cluster.map(str::as_bytes)),
    ] {
        let directory = root.path().join("etc").join(directory);
        std::fs::create_dir_all(&directory).unwrap();
        text.map_or(Ok(()), |text| std::fs::write(directory.join(name), text)).unwrap();
    }
    let mut sources = Sources::new();
    Settings::read(&mut sources, &FileSystem, root.path()).map_err(|why| why.render(&sources, false))
}

const MODERN: &str = "totem {\n  version: 2\n  cluster_name: web\n  crypto_cipher: aes256\n  crypto_hash: sha256\n}\n\
    # nodes\nnodelist {\n  node {\n    ring0_addr: 10.0.0.1\n    name: a\n    nodeid: 1\n  }\n  node {\n    ring0_addr: 10.0.0.2\n    \
    nodeid: 2\n  }\n}\nquorum {\n  provider: corosync_votequorum\n  two_node: 1\n  device {\n    model: net\n    votes: 1\n    \
    net {\n      host: 10.0.0.9\n      algorithm: ffsplit\n    }\n  }\n}\n";

/// The corosync.conf of the tutorial that Lockstep reproduces, as test input.
const TOTEM: &str = include_str!("corosync.conf");
const CLUSTER: &str = include_str!("cluster.conf");

#[test]
fn a_corosync_3_file_is_read() {
    let settings = read(MODERN, None).unwrap();
    assert_eq!((settings.cluster_name.as_str(), settings.port, settings.is_secured), ("web", 5405, true));
    assert_eq!((settings.token, settings.consensus), (Duration::from_secs(3), Duration::from_millis(3600)));
    assert!(settings.waits_for_all && settings.two_node);
    let config = settings.config();
    assert_eq!((config.rule.quorum(), config.rule.witness_votes), (2, 1));
    assert_eq!(settings.nodes[1].name, "10.0.0.2");
}

#[test]
fn the_tutorials_corosync_1_and_cman_files_are_read() {
    let settings = read(TOTEM, Some(CLUSTER)).unwrap();
    let names: Vec<_> = settings.nodes.iter().map(|node| (node.id, node.addresses[0].as_str())).collect();
    assert_eq!(names, [(1, "drbd0"), (2, "drbd1")]);
    assert_eq!((settings.cluster_name.as_str(), settings.is_secured), ("pacemaker", false));
    let [device] = &settings.nodes[1].fencing[0][..] else { panic!("{:?}", settings.nodes[1].fencing) };
    assert_eq!((device.agent.as_str(), device.options["port"].as_str()), ("fence_pcmk", "drbd1"));
    assert_eq!(settings.token, Duration::from_secs(3));
    assert_eq!(settings.digest(), [153, 1, 161, 241, 44, 36, 5, 84]);
    assert_ne!(
        settings.digest(),
        read(TOTEM, Some(&CLUSTER.replace("pacemaker\"", "other\""))).unwrap().digest()
    );
}

#[test]
fn expected_votes_can_only_raise_the_quorum() {
    for (expected, quorum, is_as_without) in [(2, 2, true), (3, 2, true), (5, 3, false)] {
        let text = MODERN.replace("two_node: 1", &format!("expected_votes: {expected}"));
        let settings = read(&text, None).unwrap();
        assert_eq!(settings.config().rule.quorum(), quorum);
        let without = read(MODERN.replace("  two_node: 1\n", ""), None).unwrap();
        assert_eq!(settings.digest() == without.digest(), is_as_without);
    }
}

#[test]
fn a_node_has_as_many_links_as_addresses() {
    let text = MODERN.replace("    name: a\n", "    name: a\n    ring1_addr: 10.0.1.1\n");
    assert_eq!(read(&text, None).unwrap().nodes[0].addresses, ["10.0.0.1", "10.0.1.1"]);
    let why = read(text.replace("10.0.0.2", "10.0.1.1"), None).unwrap_err();
    assert!(why.contains("two nodes have the address 10.0.1.1"), "{why}");
}

#[test]
fn ignored_settings_cause_warnings() {
    let remarks = |text: &str| -> Vec<String> {
        let settings = read(text, Some(CLUSTER)).unwrap();
        settings.warnings.iter().map(|remark| remark.message().to_owned()).collect()
    };
    assert_eq!(remarks(MODERN), [""; 0]);
    assert_eq!(remarks(TOTEM), [""; 0]);
    let text = MODERN.replace("two_node: 1", "two_nodes: 1\n  allow_downscale: 1");
    let remarks = remarks(&text.replace("nodelist", "nodelists"));
    assert_eq!(remarks[..2], ["corosync.conf has no section `nodelists`", "quorum has no key `two_nodes`"]);
    assert!(remarks[2].contains("corosync.conf:22: quorum.allow_downscale: 1 is unsupported"), "{remarks:?}");
    assert_eq!(remarks.len(), 3);
}

#[test]
fn invalid_files_give_specific_diagnostics() {
    for (from, to, expected) in [
        ("nodeid: 2", "nodeid: 1", "two nodes have the nodeid 1"),
        ("10.0.0.2", "10.0.0.1", "two nodes have the address 10.0.0.1"),
        ("nodeid: 2", "nodeid: two", "a positive number is expected"),
        ("two_node: 1", "two_node: maybe", "yes or no is expected"),
        ("version: 2", "token: 18446744073709551615", "a number of milliseconds is expected"),
        ("version: 2", "ip_version: 4", "ipv4, ipv6, ipv4-6 or ipv6-4 is expected"),
        ("quorum {", "quorum { wait_for_all: 0", "text after a brace"),
        ("    }\n  }\n}\n", "    }\n  } expected_votes: 9\n}\n", "text after a brace"),
        ("nodeid: 2", "nodeid 2", "`name {`, `key: value` or `}` is expected"),
        ("      host: 10.0.0.9\n", "", "a quorum device without a host"),
    ] {
        let why = read(MODERN.replace(from, to), None).unwrap_err();
        assert!(why.contains(expected), "{why}");
    }
    let why = read(MODERN.trim_end().trim_end_matches('}'), None).unwrap_err();
    assert!(why.contains("the section is not closed"), "{why}");
    assert!(read(TOTEM, None).unwrap_err().contains("has no nodelist"));
    assert!(read(TOTEM, Some("<cluster>")).unwrap_err().contains("not XML"));
    let why = read(TOTEM, Some(&CLUSTER.replace("fencedevice name=\"pcmk\"", "fencedevice name=\"ipmi\"")))
        .unwrap_err();
    assert!(why.contains("there is no fence device `pcmk`"), "{why}");
}

fn unsupported(corosync: &str, cluster: Option<&str>) -> Vec<String> {
    read(corosync, cluster).unwrap().unsupported.into_iter().map(|found| found.unsupported.setting).collect()
}

#[test]
fn two_node_lets_wait_for_all_be_turned_off_in_a_pair() {
    let pair = format!("{}wait_for_all: 0\n}}\n", MODERN.split("  device").next().unwrap());
    let waits = |text: &str| read(text, None).unwrap().config().waits_for_all;
    assert_eq!([waits(&pair), waits(&pair.replace("two_node: 1", "two_node: 0"))], [false, true]);
}

#[test]
fn a_tie_breaker_replaces_two_node_and_an_unusable_one_is_named() {
    let pair = MODERN.split("  device").next().unwrap();
    for (node, expected, is_named) in
        [("lowest", Some(1), false), ("highest", Some(2), false), ("2 1", Some(2), true), ("7", None, true)]
    {
        let text = format!("{pair}auto_tie_breaker: 1\nauto_tie_breaker_node: {node}\n}}\n");
        let settings = read(&text, None).unwrap();
        assert_eq!(
            (settings.config().rule.tie_breaking_node(), settings.two_node),
            (expected, expected.is_none())
        );
        assert_eq!(
            unsupported(&text, None),
            Vec::from_iter(is_named.then(|| format!("quorum.auto_tie_breaker_node: {node}")))
        );
    }
}

#[test]
fn unsupported_settings_are_named_unless_they_are_off() {
    for (from, to, expected) in [
        ("two_node: 1", "allow_downscale: 0", None),
        ("two_node: 1", "allow_downscale: 1", Some("quorum.allow_downscale: 1")),
        ("two_node: 1", "auto_tie_breaker: 1", Some("quorum.auto_tie_breaker: 1")),
        ("ffsplit", "lms", Some("quorum.device.net.algorithm: lms")),
        ("votes: 1", "heuristics {\nexec_ping: ping\nmode: off\n}", None),
        ("votes: 1", "heuristics {\nexec_ping: ping\nmode: on\n}", Some("quorum.device.heuristics.mode: on")),
        ("version: 2", "key: c2VjcmV0", Some("totem.key")),
        ("version: 2", "token: 50", Some("a token of 50 ms")),
        ("version: 2", "interface {\n}\ninterface {\n}", Some("a second totem.interface")),
        ("# nodes", "nozzle {\nname: tap0\n}", Some("nozzle.name: tap0")),
    ] {
        assert_eq!(unsupported(&MODERN.replace(from, to), None), Vec::from_iter(expected), "{to}");
    }
    for (to, expected) in [
        (r#"<cman two_node="1" expected_votes="1"/><rm><resources/></rm><dlm plock_ownership="1"/>"#, None),
        (r#"<cman expected_votes="5"/>"#, Some(r#"<cman expected_votes="5">"#)),
        (r#"<cman port="6809"/>"#, Some(r#"<cman port="6809">"#)),
        (r#"<cman two_nodes="1"/>"#, Some("two_nodes of <cman>")),
        (r#"<quorumd label="q"><heuristic program="ping"/></quorumd>"#, Some("<quorumd>")),
        (r#"<rm><service name="web"><ip address="192.0.2.1"/></service></rm>"#, Some("<service>")),
        ("<other/>", Some("<other>")),
    ] {
        assert_eq!(
            unsupported(TOTEM, Some(&CLUSTER.replace("<cman/>", to))),
            Vec::from_iter(expected),
            "{to}"
        );
    }
}

#[test]
fn every_request_for_authentication_is_honoured() {
    let open = MODERN.replace("aes256", "none").replace("sha256", "none");
    assert!(!read(&open, None).unwrap().is_secured);
    assert!(read(MODERN.replace("aes256", "none"), None).unwrap().is_secured);
    assert!(read(open.replace("algorithm: ffsplit", "tls: required"), None).unwrap().is_secured);
    assert!(read(TOTEM, Some(&CLUSTER.replace("<cman/>", r#"<totem secauth="on"/>"#))).unwrap().is_secured);
    let cman = read(TOTEM, Some(&CLUSTER.replace("<cman/>", r#"<cman keyfile="/k"/>"#))).unwrap();
    assert_eq!((cman.is_secured, cman.key_file), (true, "/k".into()));
    assert_eq!(
        read(MODERN.replace("version: 2", "keyfile: /k"), None).unwrap().key_file.to_str(),
        Some("/k")
    );
}

#[test]
fn repeated_sections_and_sparse_links_count() {
    let more = "totem {\n token: 5000\n ip_version: ipv4\n}\nnodelist {\n node {\n nodeid: 3\n ring1_addr: c\n ring3_addr: d\n }\n}\n";
    let settings = read(format!("{MODERN}{more}"), None).unwrap();
    assert_eq!((settings.token, settings.ip_version), (Duration::from_millis(5650), IpVersion::V4));
    assert_eq!(settings.nodes[2].addresses, ["c", "d"]);
}

#[test]
fn a_fence_method_without_devices_is_no_method() {
    let text = CLUSTER.replace(r#"<device name="pcmk" port="drbd0"/>"#, "");
    let methods = read(TOTEM, Some(&text)).unwrap().nodes.into_iter().map(|node| node.fencing.len());
    assert_eq!(Vec::from_iter(methods), [0, 1]);
}

#[test]
fn files_as_people_save_them_read_like_clean_ones() {
    let digest = read(MODERN, None).unwrap().digest();
    let commented = [b"# gr\xfc\xdf \xc5\xe4 {\n", MODERN.as_bytes()].concat();
    let windows = format!("\u{feff}{}", MODERN.trim_end().replace('\n', "\r\n"));
    let inline = MODERN.replace("nodeid: 1", "nodeid: 1 # first {").replace("quorum {", "quorum { # votes");
    for text in [commented, windows.into_bytes(), inline.into_bytes()] {
        assert_eq!(read(text, None).unwrap().digest(), digest);
    }
    let why = read([MODERN.as_bytes(), b"totem {\ncluster_name: gr\xfc\n}"].concat(), None).unwrap_err();
    assert!(why.contains("not UTF-8"), "{why}");
}

/// Every key in Corosync's installed manual pages must be in the support table. The keys are taken from
/// tagged paragraphs, and from the `key: value` lines of votequorum(5).
#[test]
fn every_documented_key_has_a_class() {
    let mut keys = Vec::new();
    for page in ["corosync.conf", "votequorum"].map(|name| format!("/usr/share/man/man5/{name}.5.gz")) {
        if !std::path::Path::new(&page).exists() {
            return println!("skip every_documented_key_has_a_class: {page} is not installed");
        }
        let text = String::from_utf8(std::process::Command::new("zcat").arg(&page).output().unwrap().stdout)
            .unwrap();
        let lines: Vec<&str> = text.lines().collect();
        for pair in lines.windows(2) {
            let tagged = Some(pair[1]).filter(|line| pair[0] == ".TP" && !line.contains('{'));
            let example = pair[1].trim_start_matches(".B ").trim().split_once(": ").map(|(key, _)| key);
            let key =
                tagged.and_then(|line| line.split(' ').next()).or(example.filter(|_| page.contains("vote")));
            let is_key = |key: &&str| {
                key.len() > 2 && key.bytes().all(|c| matches!(c, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'X'))
            };
            keys.extend(key.filter(is_key).map(|key| key.replace('X', "0")));
        }
    }
    assert!(keys.len() > 80, "{keys:?}");
    // logger_subsys is classified as a whole.
    keys.retain(|key| {
        key != "subsys" && !cluster_conf::COROSYNC_KEYS.iter().any(|row| row.names().any(|name| name == key))
    });
    assert_eq!(keys, [""; 0]);
}
