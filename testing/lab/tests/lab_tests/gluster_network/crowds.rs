//! Each port of `a` gets 10,000 idle or slow connections from `c`, where the real clients are too.

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use fixtures::{TestLab, can_run};
use gluster_format::dict::{Dict, Value};
use gluster_format::handshake::{GetSpec, SetVolume};
use gluster_format::program::{DUMP, HANDSHAKE};
use gluster_format::record::{RECORD_BYTES_MAX, mark};
use gluster_format::xdr::Xdr;
use gluster_rpc::client::call;
use rustix::net::sockopt;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{
    GLUSTERD_LOG, GLUSTERD_PORT, HELLO, START_GLUSTERD, STARTTLS, connect, copy, on_network_of, record,
    servers,
};

const CROWD: usize = 10_000;

/// The limits that docs/dev/gluster-connections.md states.
const GROWTH_MIB_MAX: u64 = 128;
const WAITING_MAX: u64 = 512;

const LOG_LINES_MAX: u64 = 30;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Behaviour {
    Silent,
    /// Sends most of the longest record that any caller may send.
    PartialRecord,
    /// Announces 16 MiB. Some send nearly all of it.
    HugeRecord,
    /// Sends most of the longest handshake message that rustls buffers.
    PartialHandshake,
    PartialHandshakeAfterStartTls,
    /// Never reads its replies. Some send calls until the socket is full.
    Deaf,
    /// Fetches a volfile or selects the brick, and then is idle.
    Client,
}

use Behaviour::{
    Client, Deaf, HugeRecord, PartialHandshake, PartialHandshakeAfterStartTls, PartialRecord, Silent,
};

impl Behaviour {
    /// Write errors are ignored, because the server may close the connection at any time.
    fn open(self, port: u16, number: usize) -> TcpStream {
        let mut stream = connect(port);
        // Without TIME_WAIT, the next crowd finds enough source ports.
        sockopt::set_socket_linger(&stream, Some(Duration::ZERO)).unwrap();
        let is_heavy = number.is_multiple_of(499);
        let bytes = match self {
            Silent => Vec::new(),
            PartialRecord => [&mark(16 << 10)[..], &[0; 16_000]].concat(),
            HugeRecord => {
                let hello = record(HELLO, &[0; 8]);
                [hello, mark(RECORD_BYTES_MAX).into(), vec![0; if is_heavy { 15 << 20 } else { 100 }]]
                    .concat()
            }
            PartialHandshake | PartialHandshakeAfterStartTls => {
                if self == PartialHandshakeAfterStartTls {
                    call(&mut stream, 1, STARTTLS, &[]).unwrap();
                }
                [&[0x16, 3, 1, 0x3c, 0, 1, 0, 0xff, 0][..], &[0; 0x3c00 - 4]].concat().repeat(4)
            }
            Deaf => {
                stream.set_nonblocking(true).unwrap();
                record((DUMP.0, DUMP.1, 1), &[]).repeat(if is_heavy { 50_000 } else { 1 })
            }
            Client => {
                become_client(&mut stream, port);
                Vec::new()
            }
        };
        let _ = stream.write_all(&bytes);
        stream
    }
}

fn become_client(stream: &mut TcpStream, port: u16) {
    let mut arguments = Vec::new();
    let procedure = if port == GLUSTERD_PORT {
        GetSpec { flags: 0, key: b"v"[..].into(), xdata: Vec::new().into() }.write(&mut arguments);
        2
    } else {
        let pairs = [("remote-subvolume", "/bricks/v"), ("process-uuid", "idle")];
        let dict = Dict::from_iter(pairs.map(|(key, value)| (key.as_bytes(), Value::text(value))));
        SetVolume { dict: dict.serialize().into() }.write(&mut arguments);
        1
    };
    let reply = call(stream, 1, (HANDSHAKE.0, HANDSHAKE.1, procedure), &arguments).unwrap();
    assert_eq!(reply[0], 0, "the result is not negative");
}

/// A pool of `a` and `b` with one brick on `a`, which `c` has mounted with both clients.
fn start(test: &str, name: &str, has_tls: bool) -> Option<TestLab> {
    let files = getrlimit(Resource::Nofile).maximum;
    if files.is_some_and(|files| files < 18_000) {
        eprintln!("skip {test}: the hard limit on open files is below 18,000");
        return None;
    }
    setrlimit(Resource::Nofile, Rlimit { current: files, maximum: files }).unwrap();
    let lab = can_run(test).then(|| servers(name))?;
    if has_tls {
        lab.inside(
            "a",
            "cd /etc/ssl && openssl req -new -x509 -nodes -subj /CN=host -keyout glusterfs.key -out glusterfs.pem &&
             cp glusterfs.pem glusterfs.ca && cp glusterfs.* /usr/lib/ssl &&
             mkdir -p /var/lib/glusterd && touch /var/lib/glusterd/secure-access",
        );
        for server in ["b", "c"] {
            copy(
                &lab,
                "/etc/ssl/glusterfs.* /usr/lib/ssl/glusterfs.* /var/lib/glusterd/secure-access",
                server,
            );
        }
    }
    for server in ["a", "b"] {
        lab.inside(server, &format!("ulimit -Sn 1024 && {START_GLUSTERD}"));
    }
    lab.inside("a", "gluster peer probe b && gluster volume create v a:/bricks/v force");
    if has_tls {
        lab.inside("a", "gluster volume set v server.ssl on && gluster volume set v client.ssl on");
    }
    lab.inside("a", "gluster volume start v");
    lab.inside(
        "c",
        "mkdir /new /original && mount -t glusterfs a:/v /v && glusterfs -s a --volfile-id v /original",
    );
    lab.inside("c", "touch /v/f /original/g");
    Some(lab)
}

/// A process on `a`, and a command on `c` that needs a new connection to it.
struct Target {
    port: u16,
    log: &'static str,
    check: &'static str,
}

const MOUNT: &str = "mount -t glusterfs a:/v /new && date > /new/f && sync /new/f && umount /new";
const GLUSTERD: Target = Target { port: GLUSTERD_PORT, log: GLUSTERD_LOG, check: MOUNT };

fn number(lab: &TestLab, words: &str) -> u64 {
    lab.inside("a", words).trim().parse().unwrap()
}

fn brick(lab: &TestLab) -> Target {
    let port = number(lab, "gluster volume status v | awk '/^Brick/ { print $3 }'") as u16;
    Target { port, log: "/var/log/glusterfs/bricks/bricks-v.log", check: MOUNT }
}

/// Sends one crowd after another. The behaviours of a crowd take turns.
fn survives(lab: &TestLab, Target { port, log, check }: Target, crowds: &[&[Behaviour]]) {
    let pid = number(lab, &format!(r"ss -Hltnp sport = {port} | grep -oP 'pid=\K\d+'"));
    let mib = |field: &str| number(lab, &format!("awk '/^{field}/ {{ print $2 }}' /proc/{pid}/status")) >> 10;
    let descriptors = || number(lab, &format!("ls /proc/{pid}/fd | wc -l"));
    let lines = || number(lab, &format!("wc -l < {log}"));
    let sockets = || lab.inside("c", "ss -Htn state established | awk '{ print $3, $4 }'");
    let mib_before = mib("VmRSS");
    let descriptors_before = descriptors();
    lab.wait_until(super::TIMEOUT, "c", "test $(ss -Htn state established | wc -l) = 4");
    let idle_clients = sockets();
    let serves = || {
        let start = Instant::now();
        lab.inside_with_timeout(super::TIMEOUT, "c", check);
        lab.inside("b", "gluster peer status | grep '(Connected)' && gluster volume set v user.note $$");
        start.elapsed()
    };
    for behaviours in crowds {
        let lines_before = lines();
        let open = |number: usize| behaviours[number % behaviours.len()].open(port, number);
        let mut crowd = on_network_of(lab, "c", || Vec::from_iter((0..CROWD / 2).map(open)));
        std::thread::scope(|scope| {
            scope.spawn(|| on_network_of(lab, "c", || crowd.extend((CROWD / 2..CROWD).map(open))));
            let status = lab.inside("b", "gluster peer status");
            assert!(
                status.contains("(Connected)"),
                "{status}{}",
                lab.inside("a", "ss -ltn; nstat | grep Tcp")
            );
        });
        let time = serves();
        let growth = mib("VmHWM").saturating_sub(mib_before);
        let logged = lines() - lines_before;
        let held = descriptors().saturating_sub(descriptors_before);
        eprintln!(
            "{port} {behaviours:?}: {mib_before} + {growth} MiB, {held} descriptors, {logged} lines, {time:.1?}"
        );
        assert!(growth <= GROWTH_MIB_MAX);
        assert!(logged <= LOG_LINES_MAX, "{}", lab.inside("a", &format!("tail {log}")));
        if *behaviours == [Client] {
            crowd.iter_mut().for_each(|client| drop(call(client, 2, (DUMP.0, DUMP.1, 2), &[]).unwrap()));
        } else {
            assert!(held <= WAITING_MAX + 50);
        }
    }
    let remaining = sockets();
    assert!(idle_clients.lines().all(|socket| remaining.contains(socket)), "{idle_clients}\n{remaining}");
    lab.inside("c", "date > /v/f && date > /original/g && sync /v/f /original/g");
}

fn require_node_tls(lab: &TestLab) {
    lab.inside("a", "lockstep tls create /pki a b && lockstep tls install /pki/a");
    copy(lab, "/pki/b", "b");
    lab.inside("b", "lockstep tls install /pki/b && lockstep tls require --force");
}

const MIXED: &[Behaviour] = &[Silent, PartialRecord, HugeRecord, PartialHandshake, Deaf];

#[test]
fn ports_in_the_clear() {
    let Some(lab) = start("ports_in_the_clear", "crowd-clear", false) else { return };
    survives(&lab, GLUSTERD, &[MIXED]);
    survives(&lab, brick(&lab), &[MIXED]);
    lab.inside(
        "a",
        "mount -t glusterfs a:/v /v; lockstep mount-health --listen 10.1.0.2:24080 /v > /log 2>&1 &",
    );
    let check = "socat -u TCP:a:24080 - | grep -q healthy";
    lab.wait_until(super::TIMEOUT, "c", check);
    survives(&lab, Target { port: 24080, log: "/log", check }, &[MIXED]);
}

#[test]
fn ports_with_tls() {
    let Some(lab) = start("ports_with_tls", "crowd-tls", true) else { return };
    survives(&lab, brick(&lab), &[MIXED]);
    // `secure-access` satisfies the requirement.
    require_node_tls(&lab);
    survives(&lab, GLUSTERD, &[MIXED]);
}

#[test]
fn each_behaviour_in_the_clear() {
    let Some(lab) = start("each_behaviour_in_the_clear", "crowds-clear", false) else { return };
    let mut crowds = Vec::from_iter(MIXED.chunks(1).chain([&[Client][..]]));
    survives(&lab, brick(&lab), &crowds);
    require_node_tls(&lab);
    crowds.push(&[PartialHandshakeAfterStartTls]);
    survives(&lab, GLUSTERD, &crowds);
}

#[test]
fn each_behaviour_with_tls() {
    let Some(lab) = start("each_behaviour_with_tls", "crowds-tls", true) else { return };
    for target in [GLUSTERD, brick(&lab)] {
        survives(&lab, target, &[&[Silent], &[PartialRecord], &[PartialHandshake]]);
    }
}
