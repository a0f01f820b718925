//! GlusterFS's ports as the network sees them: TLS between glusterds, and crowds of idle connections.

mod crowds;
mod peer_tls;

use std::fs::File;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::path::Path;
use std::time::Duration;

use fixtures::TestLab;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

const TIMEOUT: Duration = Duration::from_secs(60);

const GLUSTERD_PORT: u16 = 24007;
const GLUSTERD_LOG: &str = "/var/log/glusterfs/glusterd.log";
const START_GLUSTERD: &str = "glusterd -p /run/glusterd.pid";

/// A procedure of the protocol between glusterds.
const fn peer_call(procedure: u32) -> (u32, u32, u32) {
    (0x4c4b_5354, 1, procedure)
}

const HELLO: (u32, u32, u32) = peer_call(1);
const REQUEST: (u32, u32, u32) = peer_call(4);
const STARTTLS: (u32, u32, u32) = peer_call(6);

/// The servers `a`, `b` and `c`, which know each other's names.
fn servers(test: &str) -> TestLab {
    let names = ["a", "b", "c"];
    let lab = TestLab::with_servers(test, &names);
    lab.publish_names(&names);
    names.iter().for_each(|server| drop(lab.inside(server, "mkdir -p /bricks /v")));
    lab
}

/// Copies files from `a` to the same paths on `server`.
fn copy(lab: &TestLab, paths: &str, server: &str) {
    let archive = lab.inside("a", &format!("tar czP {paths} | base64 -w0"));
    lab.inside(server, &format!("echo {archive} | base64 -d | tar xzP"));
}

/// Runs `work` on a thread in a server's network namespace.
fn on_network_of<T: Send>(lab: &TestLab, server: &str, work: impl FnOnce() -> T + Send) -> T {
    let name = lab.inside(server, "readlink /proc/self/ns/net");
    let is_wanted = |link: &Path| link.read_link().is_ok_and(|target| target == Path::new(name.trim()));
    let links = std::fs::read_dir("/proc").unwrap().flatten().map(|process| process.path().join("ns/net"));
    let namespace = links.filter(|link| is_wanted(link)).find_map(|link| File::open(link).ok()).unwrap();
    let enter = || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        work()
    };
    std::thread::scope(|scope| scope.spawn(enter).join().unwrap())
}

/// Connects to `a`. Only for use within [`on_network_of`].
fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect_timeout(&SocketAddr::from(([10, 1, 0, 2], port)), TIMEOUT).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.set_write_timeout(Some(TIMEOUT)).unwrap();
    stream
}

/// The record of one call.
fn record(procedure: (u32, u32, u32), arguments: &[u8]) -> Vec<u8> {
    let mut call = Vec::new();
    gluster_format::rpc::Call { xid: 1, procedure, caller: None }.write(&mut call);
    [&gluster_format::record::mark(call.len() + arguments.len())[..], &call, arguments].concat()
}
