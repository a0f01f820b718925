use crate::model::{Config, Sections};
use crate::{dump, load};

fn read(text: &str) -> Result<Config, String> {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("drbd.conf"), text).unwrap();
    load(&directory.path().join("drbd.conf")).map_err(|invalid| invalid.render(false))
}

fn resource(minor: u8, [first, second]: [&str; 2], second_disk: &str, rest: &str) -> String {
    format!(
        "resource r{minor} {{ device minor {minor};\n\
         on {first} {{ node-id 0; disk /dev/vg/lv{minor}; address 192.0.2.1:700{minor}; }}\n\
         on {second} {{ node-id 1; disk {second_disk}; address 192.0.2.2:700{minor}; }}\n\
         {rest} }}\n"
    )
}

fn pair(names: [&str; 2], rest: &str) -> Result<Config, String> {
    read(&resource(0, names, "/dev/sdb", rest))
}

#[test]
fn only_linstors_placeholder_may_be_the_disk_of_two_volumes() {
    let sharing = |disk: &str| read(&[0, 1].map(|minor| resource(minor, ["a", "b"], disk, "")).concat());
    sharing("/dev/drbd/this/is/not/used").unwrap();
    assert!(sharing("/dev/sdb").unwrap_err().contains("conflicting use of disk"));
}

#[test]
fn connections_name_hosts_in_any_case_and_without_their_domain() {
    let names = ["east.lan", "west"];
    pair(names, "connection-mesh { hosts east WEST.lan; }").unwrap();
    let config = pair(names, "connection { host west.lan port 2; host East port 1; }").unwrap();
    assert_eq!(config.resources[0].hosts[0].address.as_ref().unwrap().port, 1);
    for wrong in ["east.example", "eastern"] {
        let mesh = format!("connection-mesh {{ hosts {wrong} west; }}");
        assert!(pair(names, &mesh).unwrap_err().contains("no host section"));
    }
}

#[test]
fn hosts_that_differ_only_in_their_domain_need_exact_names() {
    pair(["db.east", "db"], "connection-mesh { hosts db db.east; }").unwrap();
    let refusal = pair(["db.east", "db.west"], "connection-mesh { hosts db db.west; }").unwrap_err();
    assert!(refusal.contains("no host section for `db`"));
}

/// The resource agent compares `on` names with the cluster's members, and would take a live peer for absent.
#[test]
fn a_node_needs_its_exact_name_in_a_host_section() {
    assert!(pair(["a.lan", "b.lan"], "").unwrap().resources[0].host("a").is_none());
}

#[test]
fn any_flag_can_be_negated_with_a_prefix() {
    let config = pair(["a", "b"], "net { no-use-rle; } options { no-auto-promote; }").unwrap();
    let Sections { net, options, .. } = &config.resources[0].sections;
    assert_eq!((net[0].option.name, &*net[0].value), ("use-rle", "no"));
    assert_eq!((options[0].option.name, &*options[0].value), ("auto-promote", "no"));
    assert!(pair(["a", "b"], "disk { no-bitmap; }").unwrap_err().contains("`bitmap no` is not supported"));
    assert!(pair(["a", "b"], "net { no-timeout; }").unwrap_err().contains("unknown option"));
}

#[test]
fn the_disconnected_handler_is_refused_as_part_of_version_9() {
    assert!(pair(["a", "b"], "handlers { disconnected /bin/true; }").unwrap_err().contains("DRBD 9"));
}

#[test]
fn a_dump_names_the_template_by_its_canonical_path() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path().canonicalize().unwrap();
    let text = resource(0, ["a", "b"], "/dev/sdb", "template-file shared;");
    std::fs::create_dir(directory.join("below")).unwrap();
    std::fs::write(directory.join("drbd.conf"), text).unwrap();
    std::fs::write(directory.join("shared"), "common { }").unwrap();
    let config = load(&directory.join("below/../drbd.conf")).unwrap();
    let dumped = dump::resource(&config, &config.resources[0], "a");
    assert!(dumped.contains(directory.join("shared").to_str().unwrap()), "{dumped}");
}
