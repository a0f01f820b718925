//! The DLM on lab servers, started by the tutorial's cluster resources.

use std::io::BufReader;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use cluster_engine::dlm::{Answer, Flags, Mode, News, Order, State, VALUE_BYTES};
use control::{Client, frame};
use testing_lab::cluster;
use testing_lab::{TestLab, can_run};

const PATIENCE: Duration = Duration::from_secs(20);

const NODES: [(&str, &str); 3] = [("a", "10.1.0.2"), ("b", "10.1.0.3"), ("c", "10.1.0.4")];

/// The tutorial's resources, without its node names.
const RESOURCES: &str = r#"primitive rdlm_controld ocf:pacemaker:controld params daemon="dlm_controld" op monitor interval="55s"
primitive rgfs2_controld ocf:pacemaker:controld params daemon="gfs_controld" args="" op monitor interval="55s"
clone cdlm rdlm_controld meta globally-unique="false" interleave="true"
clone cgfsd rgfs2_controld meta globally-unique="false" interleave="true" target-role="Started"
colocation col_gfsd_dlm inf: cgfsd cdlm
order ordDLMGFSD 0: cdlm cgfsd
"#;

/// A DLM client in a server that has joined the lockspace `web`.
struct Program {
    to: UnixStream,
    from: BufReader<UnixStream>,
}

impl Program {
    fn start(lab: &TestLab, server: &str) -> Self {
        let listing: serde_json::Value = serde_json::from_str(&lab.lab(&["ps", "--json"])).unwrap();
        // The listing includes the labs of other tests.
        let own = listing.as_array().unwrap().iter().find(|known| known["lab"] == lab.name()).unwrap();
        let servers = own["servers"].as_array().unwrap();
        let pid = &servers.iter().find(|known| known["name"] == server).unwrap()["pid"];
        let socket = PathBuf::from(format!("/proc/{pid}/root/run/lockstep/dlm.sock"));
        let to = Client::connect(&socket, PATIENCE).unwrap().into_stream();
        to.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut program = Self { from: BufReader::new(to.try_clone().unwrap()), to };
        program.order(&Order::Join("web".to_owned()));
        assert!(matches!(program.hear(), News::Joined { slot: 1.. }));
        program
    }

    fn order(&mut self, order: &Order) {
        frame::send(&mut self.to, "order", None, order).unwrap();
    }

    fn hear(&mut self) -> News {
        frame::decode("news", &frame::receive(&mut self.from, "news", Some(PATIENCE)).unwrap()).unwrap()
    }

    fn lock(&mut self, lock: u64, name: &[u8], mode: Mode) {
        let name = name.to_vec();
        self.order(&Order::Lock { lock, name, mode, flags: Flags::VALUE, wants_notice: true });
    }

    fn convert(&mut self, lock: u64, mode: Mode, value: u8) {
        self.order(&Order::Convert { lock, mode, flags: Flags::VALUE, value: [value; VALUE_BYTES] });
    }

    #[track_caller]
    fn granted(&mut self, lock: u64) -> State {
        match self.hear() {
            News::Done { lock: done, answer: Answer::Granted, state: Some(state) } if done == lock => state,
            other => panic!("{other:?}"),
        }
    }
}

/// Starts a cluster of three servers and waits for quorum.
fn three(name: &str) -> TestLab {
    let lab = TestLab::pair(name);
    lab.boot("c", &["net"]);
    cluster::start(&lab, &NODES, None);
    lab.within(PATIENCE, "a", "test $(corosync-quorumtool -l | grep -c '1 [abc]') = 3");
    lab.within(PATIENCE, "a", "corosync-quorumtool -s | grep -q '^Quorate: *Yes'");
    lab
}

fn start_locks(lab: &TestLab) {
    lab.inside("a", &format!("echo '{RESOURCES}' >/tmp/crm && crm configure load update /tmp/crm"));
    lab.within(PATIENCE, "a", "test $(crm status | grep -c 'Started: . a b c .') = 2");
}

#[test]
fn locks_pass_from_node_to_node_and_from_the_dead_to_the_living() {
    if !can_run("locks_pass_from_node_to_node_and_from_the_dead_to_the_living") {
        return;
    }
    let lab = three("locks");
    let said = lab.refused("a", "dlm_tool ls", 1);
    assert!(said.contains("does not run on this node"), "{said}");
    start_locks(&lab);

    let mut programs = NODES.map(|(server, _)| Program::start(&lab, server));
    for (server, _) in NODES {
        lab.within(PATIENCE, server, "dlm_tool ls web | grep -q '^members       1 2 3 $'");
    }
    // Pass each lock from node to node, along with its LVB.
    let names: Vec<Vec<u8>> = (0..20).map(|name| format!("name-{name}").into_bytes()).collect();
    for (name, lock) in names.iter().zip(1..) {
        programs[0].lock(lock, name, Mode::Ex);
        programs[0].granted(lock);
        for next in 1..3 {
            programs[next].lock(lock, name, Mode::Ex);
            assert_eq!(programs[next - 1].hear(), News::Blocking { lock, mode: Mode::Ex });
            programs[next - 1].convert(lock, Mode::Nl, next as u8);
            programs[next - 1].granted(lock);
            assert_eq!(programs[next].granted(lock).value, [next as u8; VALUE_BYTES]);
        }
    }
    let shown = lab.inside("b", "dlm_tool lockdebug web -s");
    assert!(shown.contains("Resource len  6  \"name-1\"\n"), "{shown}");

    // The node that holds all locks in EX dies, so their LVBs must be invalidated.
    for lock in 1..=names.len() as u64 {
        programs[0].convert(lock, Mode::Pr, 0);
    }
    lab.fault(&["power-cut", "c"]);
    for _ in &names {
        match programs[0].hear() {
            News::Done { answer: Answer::Granted, state: Some(state), .. } => {
                assert!(state.mode == Some(Mode::Pr) && state.is_value_invalid, "{state:?}");
            }
            other => panic!("{other:?}"),
        }
    }
    lab.within(
        PATIENCE,
        "a",
        "dlm_tool ls web | grep -q '^change        member 2 joined 0 remove 0 failed 1 '",
    );

    // The DLM cannot be stopped while a lockspace is in use, and a client's locks are released when it exits.
    lab.inside("a", "crm resource stop cgfsd; crm resource stop cdlm");
    lab.within(PATIENCE, "a", "crm status | grep -q 'still in use: web'");
    programs[1].lock(100, &names[0], Mode::Ex);
    assert_eq!(programs[0].hear(), News::Blocking { lock: 1, mode: Mode::Ex });
    let [first, mut second, _] = programs;
    drop(first);
    second.granted(100);
    drop(second);
    lab.within(PATIENCE, "a", "! dlm_tool ls | grep -q web");
    lab.inside("a", "crm resource cleanup cdlm");
    lab.within(PATIENCE, "a", "! crm status | grep -q controld.*FAILED && ! dlm_tool ls");
}

#[test]
fn one_that_was_cut_off_has_no_locks_any_more() {
    if !can_run("an_evicted_node_loses_its_locks") {
        return;
    }
    let lab = three("locks-cut");
    start_locks(&lab);
    let [mut first, _, mut third] = NODES.map(|(server, _)| Program::start(&lab, server));
    third.lock(1, b"it", Mode::Ex);
    third.granted(1);
    first.lock(1, b"it", Mode::Ex);
    assert_eq!(third.hear(), News::Blocking { lock: 1, mode: Mode::Ex });
    lab.fault(&["partition", "c", "a"]);
    lab.fault(&["partition", "c", "b"]);
    first.granted(1);
    // The isolated node is granted nothing, and its clients are disconnected when it rejoins.
    third.lock(2, b"another", Mode::Ex);
    lab.fault(&["heal"]);
    let ended = frame::receive(&mut third.from, "news", Some(PATIENCE));
    assert!(ended.is_err(), "{ended:?}");
    // The DLM is stopped and restarted along with all other resources on that node.
    let since = "dlm_tool dump | sed '1,/go on without this node/d'";
    lab.within(PATIENCE, "c", &format!("{since} | grep -q 'the lock manager runs'"));
    let mut third = Program::start(&lab, "c");
    third.lock(1, b"it", Mode::Ex);
    assert_eq!(first.hear(), News::Blocking { lock: 1, mode: Mode::Ex });
    first.convert(1, Mode::Nl, 7);
    first.granted(1);
    assert_eq!(third.granted(1).value, [7; VALUE_BYTES]);
}
