//! Node certificates between glusterds. No daemon is restarted for them.

use std::io::{Read, Write};
use std::sync::atomic::{AtomicUsize, Ordering};

use fixtures::{TestLab, can_run};
use gluster_format::xdr::{Bytes, Xdr};
use gluster_rpc::client::call;
use rustix::net::{AddressFamily, RecvFlags, SocketType, eth, sockopt};
use tls::{NodeTls, Stream};

use super::{
    GLUSTERD_LOG, GLUSTERD_PORT, HELLO, REQUEST, START_GLUSTERD, STARTTLS, TIMEOUT, connect, copy,
    on_network_of, peer_call, record, servers,
};

const ALL: [&str; 3] = ["a", "b", "c"];

fn start(test: &str) -> TestLab {
    let lab = servers(test);
    for server in ALL {
        lab.inside(server, START_GLUSTERD);
    }
    lab.inside("a", "lockstep tls create /pki a b c");
    lab
}

fn install(lab: &TestLab, directory: &str, server: &str) {
    copy(lab, &format!("{directory}/{server}"), server);
    lab.inside(server, &format!("lockstep tls install --force {directory}/{server}"));
}

/// Whether `text` crosses the link of `server` while `work` runs.
fn is_visible(lab: &TestLab, server: &str, text: &str, work: impl FnOnce()) -> bool {
    let open = || rustix::net::socket(AddressFamily::PACKET, SocketType::RAW, Some(eth::ALL)).unwrap();
    let socket = on_network_of(lab, server, open);
    sockopt::set_socket_recv_buffer_size_force(&socket, 64 << 20).unwrap();
    work();
    let mut frames = Vec::new();
    let mut frame = vec![0; 1 << 17];
    while let Ok((length, _)) = rustix::net::recv(&socket, &mut frame[..], RecvFlags::DONTWAIT) {
        frames.extend_from_slice(&frame[..length]);
    }
    assert!(frames.len() > 500, "only {} bytes were captured", frames.len());
    frames.windows(text.len()).any(|window| window == text.as_bytes())
}

/// Plants a string in the configuration, and returns whether it is visible on its way to `server`.
fn change_is_visible(lab: &TestLab, server: &str) -> bool {
    static CHANGES: AtomicUsize = AtomicUsize::new(0);
    let planted = format!("planted-{}-string", CHANGES.fetch_add(1, Ordering::Relaxed));
    is_visible(lab, server, &planted, || {
        lab.inside("a", &format!("gluster volume set v user.note {planted}"));
        lab.wait_until(TIMEOUT, server, &format!("gluster volume info v | grep {planted}"));
    })
}

fn probe_shows_secret(lab: &TestLab, server: &str) -> bool {
    let numbers = lab.inside("a", "od -An -v -tu1 /var/lib/glusterd/lockstep/secret");
    let secret = Vec::from_iter(numbers.split_whitespace()).join(",");
    is_visible(lab, server, &secret, || drop(lab.inside("a", &format!("gluster peer probe {server}"))))
}

#[track_caller]
fn wait_for(lab: &TestLab, server: &str, command: &str, pattern: &str) {
    let words = format!("{command} > /tmp/output; cat /tmp/output; grep -q '{pattern}' /tmp/output");
    lab.wait_until(TIMEOUT, server, &words);
}

#[track_caller]
fn wait_for_link(lab: &TestLab, peer: &str, state: &str) {
    wait_for(lab, "a", "lockstep status --json", &format!(r#""link.{peer}": *"{state}""#));
}

#[track_caller]
fn probe_fails(lab: &TestLab, from: &str, to: &str, reason: &str) {
    let output = lab.expect_status(from, &format!("gluster peer probe {to}"), 1);
    eprint!("{output}");
    assert!(output.contains(reason), "{output}");
}

#[test]
fn a_running_pool_gets_requires_and_rotates_certificates() {
    if !can_run("a_running_pool_gets_requires_and_rotates_certificates") {
        return;
    }
    let lab = start("peer-tls");
    assert!(probe_shows_secret(&lab, "b"));
    lab.inside("a", "gluster volume create v a:/bricks/v b:/bricks/v force && gluster volume start v");
    assert!(change_is_visible(&lab, "b"));
    lab.inside(
        "b",
        "(set +e; until test -e /stop; do gluster volume set v user.load $((n = n + 1)); gluster peer status; sleep 0.1; done
          touch /stopped) > /load 2>&1 &",
    );

    install(&lab, "/pki", "a");
    assert!(change_is_visible(&lab, "b"));
    wait_for_link(&lab, "b", "clear");
    wait_for(&lab, "a", "lockstep status", "the link to b does not use TLS");
    eprint!("{}", lab.ssh("a", "lockstep status").text());
    install(&lab, "/pki", "b");
    assert!(!change_is_visible(&lab, "b"));
    wait_for_link(&lab, "b", "tls");

    for server in ["a", "b"] {
        lab.wait_until(TIMEOUT, server, "lockstep tls require");
    }
    for _ in 0..3 {
        lab.inside("a", "lockstep tls rotate /pki");
        for server in ["a", "b"] {
            install(&lab, "/pki", server);
            assert!(!change_is_visible(&lab, "b"));
        }
    }
    lab.wait_until(TIMEOUT, "b", "touch /stop; test -e /stopped");
    let load = lab.inside("b", "cat /load");
    assert!(load.contains("success") && !load.contains("failed") && !load.contains("Disconnected"), "{load}");
    for server in ["a", "b"] {
        lab.expect_status(server, &format!("grep -E 'WARN|ERROR' {GLUSTERD_LOG}"), 1);
    }

    // A client needs no node certificate, and status says what that means for its data.
    lab.inside("c", "mount -t glusterfs a:/v /v && echo data > /v/f && umount /v");
    lab.inside("c", "glusterfs -s a --volfile-id v /v && grep data /v/f && umount /v");
    wait_for_link(&lab, "clients", "clear");
    wait_for(&lab, "a", "lockstep status", "file data is in the clear");
    eprint!("{}", lab.ssh("a", "lockstep tls status").text());

    install(&lab, "/pki", "c");
    assert!(!probe_shows_secret(&lab, "c"));
    lab.wait_until(TIMEOUT, "c", "test -e /var/lib/glusterd/vols/v/info");
    lab.inside("c", "kill $(cat /run/glusterd.pid)");
    lab.wait_until(TIMEOUT, "c", "! pgrep -x glusterd");
    lab.inside("c", &format!("rm -r /var/lib/glusterd/lockstep /var/lib/glusterd/vols && {START_GLUSTERD}"));
    wait_for(&lab, "c", &format!("cat {GLUSTERD_LOG}"), "has rejoined its pool");

    lab.inside("a", "gluster volume set v server.ssl on");
    wait_for_link(&lab, "clients", "tls");
    lab.expect_status("a", "lockstep status --json | grep volume-in-clear", 1);
}

#[test]
fn wrong_and_missing_certificates_are_refused_with_a_reason() {
    if !can_run("wrong_and_missing_certificates_are_refused_with_a_reason") {
        return;
    }
    let lab = start("peer-refusals");
    let log = format!("cat {GLUSTERD_LOG}");
    lab.inside("a", "lockstep tls create /other b");
    install(&lab, "/pki", "a");
    install(&lab, "/other", "b");
    probe_fails(&lab, "a", "b", "the peer's TLS certificate 'b' is not trusted");
    wait_for(&lab, "b", &log, "10.1.0.2: the peer refuses this host.s TLS certificate");
    // Now only the called server objects.
    copy(&lab, "/pki/a/ca.pem", "b");
    lab.inside("b", "cat /pki/a/ca.pem >> /etc/lockstep/tls/ca.pem");
    probe_fails(&lab, "b", "a", "the peer refuses this host's TLS certificate 'b'");
    lab.inside("b", "echo damaged > /etc/lockstep/tls/node.pem");
    probe_fails(&lab, "a", "b", "the peer cannot use its own TLS certificate");
    probe_fails(&lab, "b", "a", "/etc/lockstep/tls/node.pem");

    lab.inside("a", "lockstep tls require");
    probe_fails(&lab, "c", "a", "the peer uses TLS, which is not enabled on this host");
    let probe = || probe_fails(&lab, "a", "c", "the peer does not use TLS, which this host requires");
    assert!(!is_visible(&lab, "c", "secret", probe));

    lab.inside("a", "lockstep tls prefer");
    install(&lab, "/pki", "b");
    lab.inside("a", "gluster peer probe b");
    install(&lab, "/other", "b");
    wait_for(&lab, "a", "lockstep status --json", "no TLS connection with b: .* is not trusted");
    wait_for(&lab, "a", &log, "no TLS connection with glusterd on b: .* is not trusted");
    eprint!("{}", lab.ssh("a", "lockstep status").text());
    // Raft's connections from before the change have ended too.
    wait_for(&lab, "a", "lockstep status --json", "pool-no-quorum");
    install(&lab, "/pki", "b");
    wait_for_link(&lab, "b", "tls");
}

#[test]
fn a_server_checks_every_call_itself() {
    if !can_run("a_server_checks_every_call_itself") {
        return;
    }
    let lab = start("peer-calls");
    let directory = tempfile::tempdir().unwrap();
    install(&lab, "/pki", "a");
    for file in ["node.pem", "ca.pem"] {
        std::fs::write(directory.path().join(file), lab.inside("a", &format!("cat /pki/c/{file}"))).unwrap();
    }
    let context = NodeTls::new(directory.path()).context().unwrap();
    let mut ping = Vec::new();
    [&b""[..], b"\"Ping\""].into_iter().for_each(|part| Bytes::from(part).write(&mut ping));
    let open = || on_network_of(&lab, "c", || connect(GLUSTERD_PORT));
    let open_tls = || {
        let mut socket = open();
        call(&mut socket, 1, STARTTLS, &[]).unwrap();
        let mut stream = Stream::new(socket, Some(&context)).unwrap();
        call(&mut stream, 2, HELLO, &[0; 8]).unwrap();
        stream
    };
    let wait_for_log = |pattern| wait_for(&lab, "a", &format!("cat {GLUSTERD_LOG}"), pattern);

    call(&mut open_tls(), 3, REQUEST, &ping).expect_err("a certificate does not make a member");
    wait_for_log("does not know the pool.s secret");

    let mut socket = open();
    socket.write_all(&[record(STARTTLS, &[]), record(HELLO, &[0; 8])[..20].to_vec()].concat()).unwrap();
    assert_eq!(socket.read(&mut [0]).unwrap(), 0);
    wait_for_log("sent other calls beside the one that starts TLS");

    let mut earlier = open_tls();
    lab.inside("a", "lockstep tls create /other a");
    install(&lab, "/other", "a");
    assert_eq!(call(&mut earlier, 3, REQUEST, &ping).unwrap(), b"", "the caller must connect again");

    let mut in_clear = [(); 5].map(|()| open());
    for socket in &mut in_clear {
        call(socket, 1, HELLO, &[0; 8]).unwrap();
    }
    lab.inside("a", "lockstep tls require");
    for (procedure, socket) in (1..).zip(&mut in_clear) {
        let why = call(socket, 2, peer_call(procedure), &ping).unwrap_err();
        assert!(matches!(tls::Error::within(&why), Some(tls::Error::PeerUsesTls)), "{procedure}: {why}");
    }
}
