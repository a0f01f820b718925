//! The table of cases: a configuration in crm shell's words, what there is, and everything that is then done, round by round.

use std::collections::BTreeMap;
use std::path::Path;

use cluster_cib::{Element, crm, empty, unpack};
use cluster_resources::{Condition, Configuration, Instance, OpResult, Operation, Report, Role, decide};
use conf::Sources;

fn cib(text: &str) -> Element {
    let mut sources = Sources::new();
    let file = sources.add(Path::new("case"), text.to_owned()).unwrap();
    let statements =
        crm::read(&sources, file).unwrap_or_else(|why| panic!("{}", why.render(&sources, false)));
    let mut cib = empty();
    crm::update(&mut cib, statements).unwrap();
    cib
}

fn configuration(text: &str) -> Configuration {
    let unpacked = unpack(&cib(text));
    assert!(unpacked.findings.is_empty(), "{:?}", unpacked.findings);
    unpacked.configuration
}

/// `a: ip=Started db=Promoted/10000 web=Failed`; what is not named is stopped, with a score of 100 if it can be promoted.
fn nodes(configuration: &Configuration, text: &str) -> BTreeMap<String, Report> {
    let node = |line: &str| {
        let (node, entries) = line.split_once(':').unwrap();
        let instance = |primitive: &cluster_resources::Primitive| {
            let entry =
                entries.split_whitespace().find_map(|word| word.strip_prefix(&format!("{}=", primitive.id)));
            let (state, score) =
                entry.map_or(("Stopped", "100"), |entry| entry.split_once('/').unwrap_or((entry, "100")));
            let role = match state {
                "Stopped" | "Unknown" | "Absent" => Role::Stopped,
                "Promoted" => Role::Promoted,
                _ => Role::Started,
            };
            let condition = match state {
                "Unknown" => Condition::Unknown,
                "Absent" => Condition::Absent,
                "Failed" => Condition::Failed,
                "Stuck" => Condition::Stuck,
                _ => Condition::Good,
            };
            Instance {
                role,
                condition,
                promotion_score: score.parse().ok(),
                fingerprint: primitive.fingerprint(),
                ..Instance::default()
            }
        };
        let report = configuration.primitives.iter().map(|p| (p.id.clone(), instance(p))).collect();
        (node.trim().to_owned(), report)
    };
    text.lines().map(str::trim).filter(|line| !line.is_empty()).map(node).collect()
}

/// What becomes of an operation that works.
fn done(instance: &mut Instance, operation: Operation) {
    instance.is_recovering = operation == Operation::Stop && instance.condition == Condition::Failed;
    instance.condition = Condition::Good;
    match operation {
        Operation::Monitor => {}
        Operation::Start | Operation::Demote => instance.role = Role::Started,
        Operation::Stop => instance.role = Role::Stopped,
        Operation::Promote => instance.role = Role::Promoted,
    }
}

/// `start ip on a, start db on a | promote db on a`.
fn plays(configuration: &Configuration, nodes: &mut BTreeMap<String, Report>) -> String {
    let mut rounds = Vec::new();
    loop {
        let commands = decide(configuration, nodes).commands;
        if commands.is_empty() {
            return rounds.join(" | ");
        }
        assert!(rounds.len() < 30, "no end: {}", rounds.join(" | "));
        let describe =
            |c: &cluster_resources::Command| format!("{} {} on {}", c.operation.name(), c.resource, c.node);
        rounds.push(commands.iter().map(describe).collect::<Vec<_>>().join(", "));
        for command in commands {
            done(
                nodes.get_mut(&command.node).unwrap().get_mut(&command.resource).unwrap(),
                command.operation,
            );
        }
    }
}

/// The failover stack.
const STACK: &str = "
primitive disk ocf:lockstep:drbd params drbd_resource=r0 op monitor interval=10s
ms disks disk meta notify=true
primitive fs Filesystem params device=/dev/drbd0 directory=/srv fstype=ext4
primitive ip IPaddr2 params ip=10.0.0.9
primitive web nginx
group site fs ip web
colocation site-with-data inf: site disks:Master
order data-before-site inf: disks:promote site:start
";

const CASES: &[(&str, &str, &str, &str)] = &[
    ("one of two", "primitive ip IPaddr2", "a:\nb:", "start ip on a"),
    ("it stays where it is", "primitive ip IPaddr2", "a:\nb: ip=Started", ""),
    ("it is looked for before it is started", "primitive ip IPaddr2", "a:\nb: ip=Unknown", "monitor ip on b | start ip on a"),
    ("it is where it likes to be", "primitive ip IPaddr2\nlocation l ip 10: b", "a: ip=Started\nb:", "stop ip on a | start ip on b"),
    ("it does not go back for less than a move costs",
     "primitive ip IPaddr2 meta resource-stickiness=100\nlocation l ip 10: b", "a: ip=Started\nb:", ""),
    ("nowhere else", "primitive ip IPaddr2\nlocation l ip -inf: a\nlocation m ip -inf: b", "a: ip=Started\nb:", "stop ip on a"),
    ("twice is once too often", "primitive ip IPaddr2", "a: ip=Started\nb: ip=Started", "stop ip on a, stop ip on b | start ip on a"),
    ("broken down", "primitive ip IPaddr2", "a:\nb: ip=Failed", "stop ip on b | start ip on b"),
    ("cannot be stopped: it runs nowhere else", "primitive ip IPaddr2", "a:\nb: ip=Stuck", ""),
    (
        "cannot be demoted: the other one goes on",
        "primitive x drbd\nms m x",
        "a: x=Stuck\nb: x=Promoted",
        "",
    ),
    ("no agent there", "primitive ip IPaddr2", "a: ip=Absent\nb:", "start ip on b"),
    ("a chain of orders", "primitive x Dummy\nprimitive y Dummy\nprimitive z Dummy\norder o Mandatory: z y x", "a:\nb:",
     "start z on a | start y on b | start x on a"),
    ("a set without an order among its own", "primitive x Dummy\nprimitive y Dummy\nprimitive z Dummy\norder o Mandatory: ( x y ) z",
     "a:\nb:", "start x on a, start y on b | start z on a"),
    ("together in a chain", "primitive x Dummy\nprimitive y Dummy\nprimitive z Dummy\ncolocation c inf: x y z\nlocation l x inf: b",
     "a:\nb:", "start x on b, start y on b, start z on b"),
    ("each for itself", "primitive x Dummy\nprimitive y Dummy\nprimitive z Dummy\ncolocation c -inf: x y z", "a:\nb:",
     "start x on a, start y on b"),
    ("standby", "node a attributes standby=on\nprimitive ip IPaddr2", "a: ip=Started\nb:", "stop ip on a | start ip on b"),
    ("maintenance", "primitive ip IPaddr2\nproperty maintenance-mode=true", "a: ip=Failed\nb:", ""),
    ("maintenance: to look changes nothing", "primitive ip IPaddr2\nproperty maintenance-mode=true", "a: ip=Unknown\nb:", "monitor ip on a"),
    ("not managed: the same", "primitive ip IPaddr2 meta is-managed=false", "a: ip=Unknown\nb:", "monitor ip on a"),
    ("not managed", "primitive ip IPaddr2 meta is-managed=false", "a: ip=Failed\nb:", ""),
    ("told to stop", "primitive ip IPaddr2 meta target-role=Stopped", "a: ip=Started\nb:", "stop ip on a"),
    ("spread", "primitive x Dummy\nprimitive y Dummy", "a:\nb:", "start x on a, start y on b"),
    ("a group, in order", "primitive x Dummy\nprimitive y Dummy\ngroup g x y", "a:\nb:", "start x on a | start y on a"),
    ("a group moves, in order", "node a attributes standby=on\nprimitive x Dummy\nprimitive y Dummy\ngroup g x y",
     "a: x=Started y=Started\nb:", "stop y on a | stop x on a | start x on b | start y on b"),
    ("a broken member takes those after it along", "primitive x Dummy\nprimitive y Dummy\ngroup g x y",
     "a: x=Failed y=Started", "stop y on a | stop x on a | start x on a | start y on a"),
    ("a clone", "primitive x Dummy\nclone c x", "a:\nb:", "start x on a, start x on b"),
    ("not on all", "primitive x Dummy\nclone c x meta clone-max=1", "a:\nb:", "start x on a"),
    ("promoted where the data is worth more", "primitive x drbd\nms m x", "a: x=Started/10\nb: x=Started/1000", "promote x on b"),
    ("no instance can be promoted", "primitive x drbd\nms m x", "a: x=Started/none\nb: x=Started/-1", ""),
    ("two at a time", "primitive x drbd\nms m x meta master-max=2", "a: x=Started\nb: x=Started", "promote x on a, promote x on b"),
    ("the promoted one goes, the other follows", "node a attributes standby=on\nprimitive x drbd\nms m x",
     "a: x=Promoted\nb: x=Started", "demote x on a | stop x on a, promote x on b"),
    ("together", "primitive x Dummy\nprimitive y Dummy\ncolocation c inf: y x\nlocation l x 5: b", "a:\nb:", "start x on b, start y on b"),
    ("where both can be", "primitive x Dummy\nprimitive y Dummy\ncolocation c inf: y x\nlocation l y -inf: a", "a:\nb:", "start x on b, start y on b"),
    ("apart", "primitive x Dummy\nprimitive y Dummy\ncolocation c -inf: y x", "a:", "start x on a"),
    ("first things first", "primitive x Dummy\nprimitive y Dummy\norder o inf: y x", "a:", "start y on a | start x on a"),
    ("no second without a first", "primitive x Dummy\nprimitive y Dummy meta target-role=Stopped\norder o inf: y x", "a: x=Started", "stop x on a"),
    ("an order that is none", "primitive x Dummy\nprimitive y Dummy meta target-role=Stopped\norder o Optional: y x", "a:", "start x on a"),
    ("Started allows promotion", "primitive x drbd\nms m x meta target-role=Started", "a: x=Started", "promote x on a"),
    ("Unpromoted does not", "primitive x drbd\nms m x meta target-role=Unpromoted", "a: x=Promoted", "demote x on a"),
    ("a stopped member takes those after it along",
     "primitive x Dummy\nprimitive y Dummy meta target-role=Stopped\nprimitive z Dummy\ngroup g x y z",
     "a: x=Started y=Started z=Started\nb:", "stop z on a | stop y on a"),
    ("an unmanaged member is not started", "primitive x Dummy\nprimitive y Dummy meta is-managed=false\ngroup g x y", "a:", "start x on a"),
    ("an unmanaged member is not recovered, and pins its group",
     "primitive x Dummy meta is-managed=false\nprimitive y Dummy\ngroup g x y\nlocation l g 9: b", "a: x=Failed y=Started\nb:", ""),
    ("an unmanaged resource is probed before its dependents are touched",
     "primitive x Dummy meta is-managed=false\nprimitive y Dummy\norder o inf: x y", "a: x=Unknown y=Started", "monitor x on a | stop y on a"),
    ("a resource in maintenance", "primitive x Dummy meta maintenance=true", "a: x=Failed\nb:", ""),
    ("nothing starts on a node in maintenance", "node a attributes maintenance=on\nprimitive x Dummy\nlocation l x inf: a", "a:\nb:", "start x on b"),
    ("nothing leaves a node in maintenance", "node a attributes maintenance=on\nprimitive x Dummy\nlocation l x inf: b", "a: x=Failed\nb:", ""),
    ("a promoted instance in maintenance counts", "node a attributes maintenance=on\nprimitive x drbd\nms m x",
     "a: x=Promoted/1\nb:", "start x on b"),
    ("stop-all-resources", "primitive x Dummy meta target-role=Started\nproperty stop-all-resources=true", "a: x=Started", "stop x on a"),
    ("an opt-in cluster", "primitive x Dummy\nprimitive y Dummy\nclone c y\nlocation l c 0: b\nproperty symmetric-cluster=false",
     "a:\nb:", "start y on b"),
    ("a negative score forbids", "primitive x Dummy\nlocation l x -1: a", "a: x=Started", "stop x on a"),
    ("unless stickiness outweighs it", "primitive x Dummy meta resource-stickiness=5\nlocation l x -1: a", "a: x=Started", ""),
    ("an advisory colocation does not forbid", "primitive x Dummy\nprimitive y Dummy\ncolocation c -5: y x", "a: x=Started", "start y on a"),
    ("the rule of crm-fence-peer.sh", "primitive x drbd\nms m x\nlocation l m rule $role=Master -inf: #uname ne b",
     "a: x=Started/1000\nb: x=Started/1", "promote x on b"),
    ("a rule with several names", "primitive x Dummy\nclone m x\nlocation l m rule -inf: #uname ne a and #uname ne C", "a:\nb:\nc:",
     "start x on a, start x on c"),
    ("a preference among a clone's nodes", "primitive x Dummy\nclone m x\nprimitive y Dummy\ncolocation c inf: y m\nlocation l y 1: b",
     "a: x=Started y=Started\nb: x=Started", "stop y on a | start y on b"),
    ("mutual colocation", "primitive x Dummy\nprimitive y Dummy\ncolocation c inf: x y\ncolocation d inf: y x", "a:\nb:", "start x on a, start y on a"),
    ("an order into the middle of a group",
     "primitive w Dummy\nprimitive x Dummy\nprimitive y Dummy\ngroup g x y\norder o inf: x w y", "a:", "start x on a | start w on a | start y on a"),
    ("a banned member", "primitive x Dummy\nprimitive y Dummy\ngroup g x y\nlocation l y -inf: a", "a:", "start x on a"),
    ("what needs a group needs all of it",
     "primitive w Dummy\nprimitive x Dummy\nprimitive y Dummy meta target-role=Stopped\ngroup g x y\norder o inf: g w", "a:", "start x on a"),
    ("an asymmetrical order stops nothing", "primitive x Dummy meta target-role=Stopped\nprimitive y Dummy\norder o inf: x y symmetrical=false",
     "a: y=Started", ""),
    ("an interleaved clone needs the first on its own node",
     "primitive x Dummy\nclone c x\nprimitive y Dummy\nclone d y meta interleave=true\norder o inf: c d\nlocation l c -inf: a",
     "a:\nb:", "start x on b | start y on b"),
    ("an ordered clone", "primitive x Dummy\nclone c x meta ordered=true", "a:\nb:", "start x on a | start x on b"),
    ("priority", "primitive x Dummy\nprimitive y Dummy meta priority=1", "a:\nb:", "start x on b, start y on a"),
    ("the stack begins", STACK, "a:\nb:",
     "start disk on a, start disk on b | promote disk on a | start fs on a | start ip on a | start web on a"),
    ("the stack fails over", STACK, "b: disk=Started", "promote disk on b | start fs on b | start ip on b | start web on b"),
    ("the stack moves", concat!("node a attributes standby=on\n",
      "primitive disk drbd\nms disks disk\nprimitive fs Filesystem\ncolocation c inf: fs disks:Master\norder o inf: disks:promote fs:start"),
     "a: disk=Promoted fs=Started\nb: disk=Started", "stop fs on a | demote disk on a | stop disk on a, promote disk on b | start fs on b"),
    ("the tutorial", "
node drbd0
node drbd1
primitive p_dlm_controld ocf:pacemaker:controld params daemon=\"dlm_controld\" op start interval=\"0\" timeout=\"90\" op monitor interval=\"10\"
primitive p_gfs_controld ocf:pacemaker:controld params daemon=\"gfs_controld\"
clone cl_dlm_controld p_dlm_controld meta globally-unique=\"false\" interleave=\"true\"
clone cl_gfs_controld p_gfs_controld meta globally-unique=\"false\" interleave=\"true\"
colocation col_gfs_dlm inf: cl_gfs_controld cl_dlm_controld
order ord_dlm_gfs inf: cl_dlm_controld cl_gfs_controld
property $id=\"cib-bootstrap-options\" stonith-enabled=\"false\" no-quorum-policy=\"ignore\"", "a:\nb:",
     "start p_dlm_controld on a, start p_dlm_controld on b | start p_gfs_controld on a, start p_gfs_controld on b"),
];

#[test]
fn cases() {
    let mut wrong = Vec::new();
    for (name, text, there, expected) in CASES {
        let configuration = configuration(text);
        let played = plays(&configuration, &mut nodes(&configuration, there));
        if played != *expected {
            wrong.push(format!("{name}:\n  expected {expected}\n  played   {played}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn what_is_configured_no_more_ends() {
    let before = configuration("primitive ip IPaddr2\nprimitive web nginx");
    let mut nodes = nodes(&before, "a: ip=Started\nb: web=Started");
    assert_eq!(plays(&configuration("primitive web nginx"), &mut nodes), "stop ip on a");
}

#[test]
fn a_held_resource_and_its_dependents_stay_as_they_are() {
    let text = format!(
        "{STACK}location l disks rule -inf: not_defined pingd\nprimitive x Dummy\nnode a attributes standby=on"
    );
    let configuration = unpack(&cib(&text)).configuration;
    for there in ["a:\nb:", "a: disk=Promoted fs=Started ip=Failed\nb: disk=Started"] {
        assert_eq!(plays(&configuration, &mut nodes(&configuration, there)), "start x on b");
    }
}

#[test]
fn on_fail_decides_what_follows_a_failure() {
    for (options, operation, played, is_fenced) in [
        ("op monitor interval=1s", Operation::Monitor, "stop x on a | start x on a", false),
        ("op monitor interval=1s on-fail=block", Operation::Monitor, "", false),
        ("op monitor interval=1s on-fail=stop", Operation::Monitor, "stop x on a", false),
        ("op monitor interval=1s on-fail=fence", Operation::Monitor, "", true),
        ("op stop", Operation::Stop, "", true),
        ("op stop on-fail=block", Operation::Stop, "", false),
    ] {
        let configuration = configuration(&format!("primitive x Dummy {options}"));
        let mut nodes = nodes(&configuration, "a: x=Started\nb:");
        let interval_ms = if operation == Operation::Monitor { 1000 } else { 0 };
        let failure =
            OpResult { operation, interval_ms, at_s: 0, took_ms: 0, status: Some(1), output: String::new() };
        nodes.get_mut("a").unwrap().get_mut("x").unwrap().apply_result(failure);
        assert_eq!(decide(&configuration, &nodes).to_fence.contains("a"), is_fenced, "{options}");
        assert_eq!(plays(&configuration, &mut nodes), played, "{options}");
    }
}

#[test]
fn inherited_parameters_restart_a_resource_unless_its_node_cannot_pass_them() {
    let text = "primitive x Dummy params a=1\ngroup g x";
    let (before, after) = (configuration(text), configuration(&format!("{text} params b=2")));
    let mut nodes = nodes(&before, "a: x=Started");
    assert_eq!(plays(&after, &mut nodes), "", "a node of the first release reports no full fingerprint");
    nodes.get_mut("a").unwrap().get_mut("x").unwrap().runs_as(&before.primitives[0]);
    assert_eq!(decide(&after, &nodes).commands[0].operation, Operation::Stop);
}

/// Whatever happens while things are done: what is to run once is never up twice, and nothing is promoted twice.
#[test]
fn never_twice() {
    const SEEDS: u64 = 300;
    let configuration =
        configuration(&format!("{STACK}\nprimitive x Dummy\nprimitive y Dummy\norder o inf: x y"));
    for seed in 0..SEEDS {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut nodes = nodes(&configuration, "a:\nb:\nc:");
        for step in 0..200 {
            for command in decide(&configuration, &nodes).commands {
                let instance = nodes.get_mut(&command.node).unwrap().get_mut(&command.resource).unwrap();
                assert!(instance.running.is_none());
                instance.running = Some(command.operation);
            }
            for (_, instance) in nodes.values_mut().flatten() {
                let Some(operation) = instance.running.filter(|_| random.u8(..3) == 0) else { continue };
                instance.running = None;
                done(instance, operation);
                if step < 100 && random.u8(..8) == 0 {
                    instance.failures += 1;
                    instance.condition = Condition::Failed;
                }
            }
            for primitive in &configuration.primitives {
                let up = |least: Role| {
                    nodes.values().filter(|report| report[&primitive.id].at_most() >= least).count()
                };
                let max = if primitive.id == "disk" { up(Role::Promoted) } else { up(Role::Started) };
                assert!(max <= 1, "seed {seed}, step {step}: {} is up {max} times", primitive.id);
            }
        }
        assert_eq!(plays(&configuration, &mut nodes), "", "seed {seed}: no end when nothing fails any more");
        assert!(nodes.values().any(|report| report["web"].role == Role::Started), "seed {seed}");
    }
}

#[test]
fn what_crm_shell_reads_it_writes() {
    let text = "node 1: a \\
\tattributes standby=off
primitive fence stonith:null \\
\tparams hostlist=\"a b\"
primitive ip IPaddr2 \\
\tparams ip=10.0.0.9 nic=\"eth0 eth1\" \\
\tmeta target-role=Started
primitive disk ocf:lockstep:drbd \\
\tparams drbd_resource=r0 \\
\top monitor interval=10s role=Master
group site ip
ms disks disk \\
\tmeta notify=true
location l ip 100: a
location m disks rule $role=Master 50: #uname eq a
colocation c inf: site disks:Master
order o Mandatory: disks:promote site:start symmetrical=true
order p Mandatory: ip ( site fence ) disks:promote
property cib-bootstrap-options: \\
\tstonith-enabled=false
rsc_defaults rsc-options: \\
\tresource-stickiness=100
";
    let cib = cib(text);
    assert_eq!(crm::show(&cib, &[]), text);
    assert_eq!(Element::parse(&cib.to_string()).unwrap(), cib);
}
