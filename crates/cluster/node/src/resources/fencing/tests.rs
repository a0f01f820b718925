use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use cluster_cib::{crm, empty, unpack};
use conf::Sources;

use super::Devices;

/// Logs its options in one line, sleeps for `wait` seconds, and exits with `rc`.
const AGENT: &str = r#"#!/bin/sh
told=$(grep -v ^nodename=)
echo $told >> "$0.log"
sleep "0$(echo "$told" | sed -n s/^wait=//p)"
exit "0$(echo "$told" | sed -n s/^rc=//p)"
"#;

/// Whether fencing a node succeeds, and what the agents were told.
fn fence(text: &str, node: &str) -> (bool, Vec<String>) {
    let mut sources = Sources::new();
    let file = sources.add("test".as_ref(), format!("node a\nnode b\n{text}")).unwrap();
    let mut cib = empty();
    crm::update(&mut cib, crm::read(&sources, file).unwrap()).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let agent = directory.path().join("agent");
    std::fs::write(&agent, AGENT).unwrap();
    std::fs::set_permissions(&agent, std::fs::Permissions::from_mode(0o755)).unwrap();
    let mut configuration = unpack(&cib).configuration;
    configuration.fencing.devices.iter_mut().for_each(|device| device.agent = agent.display().to_string());
    let is_fenced = Devices::of(&configuration).fence(node).is_ok();
    let log = std::fs::read_to_string(agent.with_extension("log")).unwrap_or_default();
    (is_fenced, log.lines().map(str::to_owned).collect())
}

#[test]
fn an_agent_gets_the_ports_of_the_node() {
    for (parameters, inputs) in [
        ("", "action=reboot port=b"),
        ("pcmk_host_map=a:1,2;B:3,4", "action=reboot port=3,4"),
        ("pcmk_host_map=a:1,b:2", "action=reboot port=2"),
        ("pcmk_host_map=a:1 pcmk_host_list=b", "action=reboot port=b"),
        ("pcmk_host_list=b plug=7", "action=reboot plug=7"),
        ("pcmk_host_argument=none pcmk_reboot_action=off", "action=off"),
        ("pcmk_host_argument=uuid\nproperty fencing-action=off", "action=off uuid=b"),
    ] {
        let text = format!("primitive x stonith:fence_x params {parameters}");
        assert_eq!(fence(&text, "b"), (true, vec![inputs.to_owned()]), "{parameters}");
    }
}

#[test]
fn a_disabled_or_doubtful_device_is_not_used() {
    for rest in [
        "params pcmk_host_list=a",
        "params pcmk_host_check=static-list",
        "params pcmk_host_lst=a",
        "params pcmk_host_map=a",
        "params action=status",
        "params plug=1",
        "meta target-role=Stopped",
        "meta provides=unfencing",
        "\nproperty stonith-enabled=false",
        "\nlocation l x -inf: a\nlocation m x -inf: b",
        "\nfencing_topology b: x,missing",
        "\nfencing_topology pattern:.* x",
    ] {
        assert_eq!(fence(&format!("primitive x stonith:fence_x {rest}"), "b"), (false, Vec::new()), "{rest}");
    }
}

#[test]
fn all_devices_of_a_level_are_off_before_any_is_on() {
    let text = |second: &str| {
        format!(
            "primitive x stonith:fence_x params pcmk_host_list=b plug=1\nprimitive y stonith:fence_x params pcmk_host_list=b plug=2 {second}\n\
             primitive z stonith:fence_x params pcmk_host_list=b plug=3 rc=1\nfencing_topology b: x,y z"
        )
    };
    let (is_fenced, inputs) = fence(&text(""), "b");
    assert!(is_fenced);
    assert_eq!(inputs, ["action=off plug=1", "action=off plug=2", "action=on plug=1", "action=on plug=2"]);
    let (is_fenced, inputs) = fence(&text("rc=1"), "b");
    assert!(!is_fenced);
    assert_eq!(inputs, ["action=off plug=1", "action=off plug=2 rc=1", "action=reboot plug=3 rc=1"]);
}

#[test]
fn timeouts_and_delays_apply() {
    assert!(!fence("primitive x stonith:fence_x params wait=30 pcmk_reboot_timeout=200ms", "b").0);
    assert!(!fence("primitive x stonith:fence_x params wait=30\nproperty stonith-timeout=200ms", "b").0);
    let began = Instant::now();
    assert!(fence("primitive x stonith:fence_x params pcmk_delay_base=a:1h;b:500ms", "b").0);
    assert!(began.elapsed() >= Duration::from_millis(500));
}
