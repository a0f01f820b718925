//! The DLM on lab servers, started by the tutorial's cluster resources.

use std::io::BufReader;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use cluster_engine::dlm::{ClientEvent, ClientRequest, Flags, LVB_BYTES, Lksb, LockResult, Mode};
use control::{Client, frame};
use fixtures::cluster;
use fixtures::{TestLab, can_run};

const TIMEOUT: Duration = Duration::from_secs(20);

const NODES: [(&str, &str); 3] = [("a", "10.1.0.2"), ("b", "10.1.0.3"), ("c", "10.1.0.4")];

/// The cluster resources of docs/dev/tutorial.md in crm shell syntax, without that tutorial's node names.
const RESOURCES: &str = r#"primitive rdlm_controld ocf:pacemaker:controld params daemon="dlm_controld" op monitor interval="55s"
primitive rgfs2_controld ocf:pacemaker:controld params daemon="gfs_controld" args="" op monitor interval="55s"
clone cdlm rdlm_controld meta globally-unique="false" interleave="true"
clone cgfsd rgfs2_controld meta globally-unique="false" interleave="true" target-role="Started"
colocation col_gfsd_dlm inf: cgfsd cdlm
order ordDLMGFSD 0: cdlm cgfsd
"#;

/// A test's connection to the DLM of one lab server. It has joined the lockspace `web`.
struct DlmClient {
    to: UnixStream,
    from: BufReader<UnixStream>,
}

impl DlmClient {
    fn start(lab: &TestLab, server: &str) -> Self {
        let listing: serde_json::Value = serde_json::from_str(&lab.lab(&["ps", "--json"])).unwrap();
        // The listing includes the labs of other tests.
        let own = listing.as_array().unwrap().iter().find(|known| known["lab"] == lab.name()).unwrap();
        let servers = own["servers"].as_array().unwrap();
        let pid = &servers.iter().find(|known| known["name"] == server).unwrap()["pid"];
        let socket = PathBuf::from(format!("/proc/{pid}/root/run/lockstep/dlm.sock"));
        let to = Client::connect(&socket, TIMEOUT).unwrap().into_stream();
        to.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut client = Self { from: BufReader::new(to.try_clone().unwrap()), to };
        client.send(&ClientRequest::Join("web".to_owned()));
        assert!(matches!(client.receive(), ClientEvent::Joined { slot: 1.., .. }));
        client
    }

    fn send(&mut self, request: &ClientRequest) {
        frame::send(&mut self.to, "order", None, request).unwrap();
    }

    fn receive(&mut self) -> ClientEvent {
        frame::decode("news", &frame::receive(&mut self.from, "news", Some(TIMEOUT)).unwrap()).unwrap()
    }

    fn lock(&mut self, lock: u64, name: &[u8], mode: Mode) {
        let name = name.to_vec();
        self.send(&ClientRequest::Lock { lock, name, mode, flags: Flags::VALBLK, wants_bast: true });
    }

    fn convert(&mut self, lock: u64, mode: Mode, value: u8) {
        self.send(&ClientRequest::Convert { lock, mode, flags: Flags::VALBLK, lvb: [value; LVB_BYTES] });
    }

    #[track_caller]
    fn granted(&mut self, lock: u64) -> Lksb {
        match self.receive() {
            ClientEvent::Completion { lock: done, result: LockResult::Granted, state: Some(state) }
                if done == lock =>
            {
                state
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Starts a cluster of three servers and waits for quorum.
fn three_node_cluster(name: &str) -> TestLab {
    let lab = TestLab::with_servers(name, &["a", "b", "c"]);
    cluster::start(&lab, &NODES, None);
    lab.wait_until(TIMEOUT, "a", "test $(corosync-quorumtool -l | grep -c '1 [abc]') = 3");
    lab.wait_until(TIMEOUT, "a", "corosync-quorumtool -s | grep -q '^Quorate: *Yes'");
    lab
}

fn start_locks(lab: &TestLab) {
    lab.inside("a", &format!("echo '{RESOURCES}' >/tmp/crm && crm configure load update /tmp/crm"));
    lab.wait_until(TIMEOUT, "a", "test $(crm status | grep -c 'Started: . a b c .') = 2");
}

#[test]
fn locks_pass_from_node_to_node_and_from_the_dead_to_the_living() {
    if !can_run("locks_pass_from_node_to_node_and_from_the_dead_to_the_living") {
        return;
    }
    let lab = three_node_cluster("locks");
    let output = lab.expect_status("a", "dlm_tool ls", 1);
    assert!(output.contains("does not run on this node"), "{output}");
    start_locks(&lab);

    let mut clients = NODES.map(|(server, _)| DlmClient::start(&lab, server));
    for (server, _) in NODES {
        lab.wait_until(TIMEOUT, server, "dlm_tool ls web | grep -q '^members       1 2 3 $'");
    }
    // Pass each lock from node to node, along with its LVB.
    let names: Vec<Vec<u8>> = (0..20).map(|name| format!("name-{name}").into_bytes()).collect();
    for (name, lock) in names.iter().zip(1..) {
        clients[0].lock(lock, name, Mode::Ex);
        clients[0].granted(lock);
        for next in 1..3 {
            clients[next].lock(lock, name, Mode::Ex);
            assert_eq!(clients[next - 1].receive(), ClientEvent::Blocking { lock, mode: Mode::Ex });
            clients[next - 1].convert(lock, Mode::Nl, next as u8);
            clients[next - 1].granted(lock);
            assert_eq!(clients[next].granted(lock).lvb, [next as u8; LVB_BYTES]);
        }
    }
    let shown = lab.inside("b", "dlm_tool lockdebug web -s");
    assert!(shown.contains("Resource len  6  \"name-1\"\n"), "{shown}");

    // The node that holds all locks in EX dies, so their LVBs must be invalidated.
    for lock in 1..=names.len() as u64 {
        clients[0].convert(lock, Mode::Pr, 0);
    }
    lab.fault(&["power-cut", "c"]);
    for _ in &names {
        match clients[0].receive() {
            ClientEvent::Completion { result: LockResult::Granted, state: Some(state), .. } => {
                assert!(state.mode == Some(Mode::Pr) && state.is_lvb_invalid, "{state:?}");
            }
            other => panic!("{other:?}"),
        }
    }
    lab.wait_until(
        TIMEOUT,
        "a",
        "dlm_tool ls web | grep -q '^change        member 2 joined 0 remove 0 failed 1 '",
    );

    // The DLM cannot be stopped while a lockspace is in use, and a client's locks are released when it exits.
    lab.inside("a", "crm resource stop cgfsd; crm resource stop cdlm");
    lab.wait_until(TIMEOUT, "a", "crm status | grep -q 'still in use: web'");
    clients[1].lock(100, &names[0], Mode::Ex);
    assert_eq!(clients[0].receive(), ClientEvent::Blocking { lock: 1, mode: Mode::Ex });
    let [first, mut second, _] = clients;
    drop(first);
    second.granted(100);
    drop(second);
    lab.wait_until(TIMEOUT, "a", "! dlm_tool ls | grep -q web");
    lab.inside("a", "crm resource cleanup cdlm");
    lab.wait_until(TIMEOUT, "a", "! crm status | grep -q controld.*FAILED && ! dlm_tool ls");
}

#[test]
fn an_evicted_node_loses_its_locks() {
    if !can_run("an_evicted_node_loses_its_locks") {
        return;
    }
    let lab = three_node_cluster("locks-cut");
    start_locks(&lab);
    let [mut first, _, mut third] = NODES.map(|(server, _)| DlmClient::start(&lab, server));
    third.lock(1, b"it", Mode::Ex);
    third.granted(1);
    first.lock(1, b"it", Mode::Ex);
    assert_eq!(third.receive(), ClientEvent::Blocking { lock: 1, mode: Mode::Ex });
    lab.fault(&["partition", "c", "a"]);
    lab.fault(&["partition", "c", "b"]);
    first.granted(1);
    // The isolated node is granted nothing, and its clients are disconnected when it rejoins.
    third.lock(2, b"another", Mode::Ex);
    lab.fault(&["heal"]);
    let ended = frame::receive(&mut third.from, "news", Some(TIMEOUT));
    assert!(ended.is_err(), "{ended:?}");
    // The DLM is stopped and restarted along with all other resources on that node.
    let since = "dlm_tool dump | sed '1,/this node was evicted: all locks/d'";
    lab.wait_until(TIMEOUT, "c", &format!("{since} | grep -q 'the lock manager has started'"));
    let mut third = DlmClient::start(&lab, "c");
    third.lock(1, b"it", Mode::Ex);
    assert_eq!(first.receive(), ClientEvent::Blocking { lock: 1, mode: Mode::Ex });
    first.convert(1, Mode::Nl, 7);
    first.granted(1);
    assert_eq!(third.granted(1).lvb, [7; LVB_BYTES]);
}
