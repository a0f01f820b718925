use std::cell::RefCell;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use cluster_api::fencing::Action;
use cluster_cib::{crm, empty};
use conf::Sources;

use super::{Means, Members, Operation, Step, StepResult};
use crate::node::fencing::runner::Runner;
use crate::node::fencing::watchdog::WatchdogDevice;
use crate::node::fencing::{Devices, FencingError};

/// Logs its options in one line, lists the ports in `ports`, sleeps for `wait` seconds, and exits with `rc`.
/// Its metadata is the file next to it.
const AGENT: &str = r#"#!/bin/sh
told=$(grep -v ^nodename=)
[ "$told" = action=metadata ] && exec cat "$0.xml"
echo $told >> "$0.log"
echo "$told" | sed -n s/^ports=//p
sleep "0$(echo "$told" | sed -n s/^wait=//p)"
exit "0$(echo "$told" | sed -n s/^rc=//p)"
"#;

/// The members `a` and `c`, of the nodes `a`, `b` and `c`.
struct Cluster {
    devices: Devices,
    runner: Runner,
    directory: tempfile::TempDir,
    executors: RefCell<String>,
    waited: RefCell<Duration>,
}

impl Members for Cluster {
    fn names(&self) -> Vec<String> {
        vec!["a".to_owned(), "c".to_owned()]
    }

    fn execute(&self, member: &str, step: &Step) -> StepResult {
        let Means::Device(id) = &step.means else { return StepResult::Declined };
        self.executors.borrow_mut().push_str(member);
        self.runner.run(self.devices.get(id, member).unwrap(), step)
    }

    fn await_reset(&self, _: &WatchdogDevice) -> Result<String, FencingError> {
        self.executors.borrow_mut().push('w');
        Ok("a".to_owned())
    }

    fn proceeds_after(&self, delay: Duration) -> bool {
        *self.waited.borrow_mut() += delay;
        true
    }
}

impl Cluster {
    fn new(text: &str) -> Self {
        let mut sources = Sources::new();
        let text = format!("node a\nnode b attributes rack=1\nnode c\n{text}");
        let file = sources.add("test".as_ref(), text).unwrap();
        let mut cib = empty();
        crm::update(&mut cib, crm::read(&sources, file).unwrap()).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let agent = directory.path().join("agent");
        std::fs::write(&agent, AGENT).unwrap();
        std::fs::set_permissions(&agent, std::fs::Permissions::from_mode(0o755)).unwrap();
        let configuration = cluster_cib::read(&cib, &jiff::ZonedDateTime::now()).configuration;
        let system = std::sync::Arc::new(crate::host::System::default());
        let devices = Devices::with_programs(&configuration, system.clone(), |_| Some(agent.clone()));
        let runner = Runner::new(system);
        let (executors, waited) = Default::default();
        Self { devices, runner, directory, executors, waited }
    }

    fn with_metadata(self, inner: &str) -> Self {
        let xml = format!("<resource-agent>{inner}</resource-agent>");
        std::fs::write(self.directory.path().join("agent.xml"), xml).unwrap();
        self
    }

    /// Whether the attempt succeeds, and what the agents were told.
    fn attempt(&self, action: Action, target: &str, attempt: usize) -> (bool, Vec<String>) {
        let operation = Operation {
            members: self,
            devices: &self.devices,
            method_count: 0,
            target,
            target_id: None,
            action,
            timeout: Duration::from_secs(60),
            has_delays: true,
            attempt,
        };
        let is_done = operation.run().is_ok();
        let log = self.directory.path().join("agent.log");
        let lines = std::fs::read_to_string(&log).unwrap_or_default().lines().map(str::to_owned).collect();
        let _ = std::fs::remove_file(log);
        (is_done, lines)
    }

    fn reboot(&self) -> (bool, Vec<String>) {
        self.attempt(Action::Reboot, "b", 0)
    }
}

fn device(rest: &str) -> Cluster {
    Cluster::new(&format!("primitive x stonith:fence_x {rest}"))
}

#[test]
fn an_agent_gets_the_ports_of_the_node() {
    for (parameters, inputs) in [
        ("pcmk_action_limit=2", "action=reboot port=b"),
        ("pcmk_host_map=a:1,2;B:3,4", "action=reboot port=3,4"),
        ("pcmk_host_map=a:1,b:2", "action=reboot port=2"),
        ("pcmk_host_map=a:1 pcmk_host_list=b", "action=reboot port=b"),
        ("pcmk_host_list=b plug=7", "action=reboot plug=7"),
        ("pcmk_host_argument=none pcmk_reboot_action=off", "action=off"),
        ("pcmk_host_argument=uuid", "action=reboot uuid=b"),
    ] {
        assert_eq!(
            device(&format!("params {parameters}")).reboot(),
            (true, vec![inputs.to_owned()]),
            "{parameters}"
        );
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
        "params pcmk_off_action=on",
        "params plug=1",
        "params plug=1 pcmk_host_check=status",
        "meta target-role=Stopped",
        "\nlocation l x -inf: a\nlocation m x -1: b\nlocation n x -inf: c",
        "\nproperty symmetric-cluster=false",
        "\nfencing_topology b: x,missing",
    ] {
        let cluster = device(rest);
        assert_eq!(
            (cluster.devices.can_fence("b"), cluster.reboot()),
            (false, (false, Vec::new())),
            "{rest}"
        );
    }
    assert!(!device("\nproperty stonith-enabled=false").devices.can_fence("b"));
}

#[test]
fn the_members_that_may_use_a_device_take_turns() {
    for (rest, target, executors) in [
        ("", "b", "aca"),
        ("\nlocation l x -inf: a", "b", "ccc"),
        ("", "a", "ccc"),
        ("\nlocation l x -inf: c", "a", "aaa"),
        ("\nlocation l x -inf: a\nlocation m x -inf: c", "b", ""),
    ] {
        let cluster = device(rest);
        (0..3).for_each(|attempt| drop(cluster.attempt(Action::Off, target, attempt)));
        assert_eq!(*cluster.executors.borrow(), executors, "{rest}");
    }
}

fn feeds(second: &str, topology: &str) -> Cluster {
    Cluster::new(&format!(
        "primitive x stonith:fence_x params pcmk_host_list=b plug=1\n\
         primitive y stonith:fence_x params pcmk_host_list=b plug=2 pcmk_off_retries=1 {second}\n\
         primitive z stonith:fence_x params pcmk_host_list=b plug=3 pcmk_reboot_retries=1 rc=1\n\
         fencing_topology {topology}"
    ))
}

#[test]
fn all_devices_of_a_level_are_off_before_any_is_on() {
    for topology in ["b: x,y z", "pattern:^b x,y z", "attr:rack=1 x,y z", "pattern:.* z b: x,y"] {
        let (is_fenced, inputs) = feeds("", topology).reboot();
        assert!(is_fenced, "{topology}");
        assert_eq!(
            inputs,
            ["action=off plug=1", "action=off plug=2", "action=on plug=1", "action=on plug=2"]
        );
    }
    let (is_fenced, inputs) = feeds("rc=1", "b: x,y z").reboot();
    assert!(!is_fenced);
    assert_eq!(inputs, ["action=off plug=1", "action=off plug=2 rc=1", "action=reboot plug=3 rc=1"]);
    assert_eq!(feeds("", "attr:rack=2 z").reboot().1, ["action=reboot plug=1"]);
}

#[test]
fn access_to_storage_comes_back_only_by_unfencing() {
    let cluster = feeds("meta provides=unfencing", "b: x,y");
    assert_eq!(cluster.reboot().1, ["action=off plug=1", "action=off plug=2", "action=on plug=1"]);
    assert_eq!(cluster.attempt(Action::On, "b", 0).1, ["action=on plug=2"]);
    let scsi =
        r#"<parameter name="plug"/><action name="off"/><action name="on" automatic="1" on_target="1"/>"#;
    let cluster = device("").with_metadata(scsi);
    assert_eq!(cluster.attempt(Action::On, "b", 0), (false, Vec::new()));
    assert_eq!(cluster.attempt(Action::On, "c", 0), (true, vec!["action=on plug=c".to_owned()]));
    assert_eq!(*cluster.executors.borrow(), "c");
    assert_eq!(cluster.reboot().1, ["action=off plug=b"]);
}

#[test]
fn a_device_is_asked_whether_it_has_the_port() {
    let actions = |cluster: &Cluster| {
        let (is_fenced, inputs) = cluster.reboot();
        let names: Vec<&str> = inputs.iter().filter_map(|line| line.split(['=', ' ']).nth(1)).collect();
        (is_fenced, names.join(" "))
    };
    let cluster = device("params pcmk_host_check=dynamic-list ports=1,B");
    assert_eq!(
        [actions(&cluster), actions(&cluster)],
        [(true, "list reboot".into()), (true, "reboot".into())]
    );
    assert_eq!(actions(&device("params pcmk_host_check=dynamic-list ports=bb")), (false, "list".into()));
    assert_eq!(actions(&device("params pcmk_host_check=status")), (true, "status reboot".into()));
    assert_eq!(actions(&device("params pcmk_host_check=status rc=1")), (false, "status status".into()));
    let cluster = device("params ports=a").with_metadata(r#"<action name="list"/>"#);
    cluster.runner.prepare(cluster.devices.get("x", "a").unwrap(), Duration::from_secs(60));
    assert_eq!(actions(&cluster), (false, "list list".into()));
}

#[test]
fn timeouts_and_delays_apply() {
    assert!(!device("params wait=30 pcmk_reboot_timeout=200ms").reboot().0);
    for (parameters, waits_ms) in
        [("pcmk_delay_base=a:1h;b:500ms", 500..=500), ("pcmk_delay_base=2s pcmk_delay_max=3s", 2000..=3000)]
    {
        let cluster = device(&format!("params {parameters}"));
        assert!(cluster.reboot().0 && cluster.devices.has_delays());
        assert!(waits_ms.contains(&cluster.waited.borrow().as_millis()), "{parameters}");
    }
}

#[test]
fn actions_beyond_the_limit_wait() {
    let cluster = device("params wait=.2");
    let runner = &cluster.runner;
    let device = cluster.devices.get("x", "a").unwrap();
    let timeout = Duration::from_secs(60);
    let step =
        Step { means: Means::Method(0), action: Action::Off, target: "b".into(), target_id: None, timeout };
    let began = std::time::Instant::now();
    std::thread::scope(|scope| [(); 3].map(|()| drop(scope.spawn(|| runner.run(device, &step)))));
    assert!(began.elapsed() >= Duration::from_millis(600));
}

#[test]
fn the_watchdog_is_the_last_resort_unless_a_topology_places_it() {
    let used = |text: &str| {
        let cluster = Cluster::new(&format!("property stonith-watchdog-timeout=-1\n{text}"));
        let can_fence = [false, true].map(|is_armed| cluster.devices.can_fence_if("b", is_armed));
        (cluster.reboot().0, cluster.executors.take(), can_fence)
    };
    let works = "primitive x stonith:fence_x";
    let fails = "primitive x stonith:fence_x params rc=1 pcmk_reboot_retries=1";
    for (text, is_fenced, executors, can_fence) in [
        (String::new(), true, "w", [false, true]),
        (works.to_owned(), true, "a", [true, true]),
        (fails.to_owned(), true, "aw", [true, true]),
        (format!("{fails}\nfencing_topology b: x"), false, "a", [true, true]),
        (format!("{works}\nfencing_topology b: watchdog x"), true, "w", [true, true]),
        ("primitive dog stonith:fence_watchdog params pcmk_host_list=B".to_owned(), true, "w", [false, true]),
        (
            "primitive dog stonith:fence_watchdog params pcmk_host_list=a".to_owned(),
            false,
            "",
            [false, false],
        ),
        (
            "primitive dog stonith:fence_watchdog meta target-role=Stopped".to_owned(),
            false,
            "",
            [false, false],
        ),
        ("property stonith-watchdog-timeout=0s".to_owned(), false, "", [false, false]),
    ] {
        assert_eq!(used(&text), (is_fenced, executors.to_owned(), can_fence), "{text}");
    }
    assert!(!Cluster::new("property stonith-watchdog-timeout=9").attempt(Action::On, "b", 0).0);
}
