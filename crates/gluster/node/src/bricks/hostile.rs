//! Tests with malformed, oversized and stalled requests. Each such client loses only its own connection.

mod escapes;

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use gluster_brick::Brick;
use gluster_format::ROOT;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{FStat, Lookup, OpenDir};
use gluster_format::handshake::{SetVolume, SetVolumeReply};
use gluster_format::program::{self, Fop};
use gluster_format::xdr::{Reader, Xdr};
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::TempDir;
use uuid::Uuid;

use super::{BrickService, BrickSlot, Export};
use gluster_rpc::{Listener, Server, client};

const TIMEOUT: Duration = Duration::from_secs(20);

/// The memory that the brick server may use in this test for thousands of idle connections.
const MEMORY_KIB: u64 = 150 << 10;

/// A temporary brick, served on a loopback port until dropped.
struct TestBrick {
    server: Arc<Server<BrickService>>,
    address: SocketAddr,
    name: String,
    directory: TempDir,
}

impl Drop for TestBrick {
    fn drop(&mut self) {
        self.server.shutdown();
    }
}

impl TestBrick {
    /// Creates and serves a temporary brick. Returns `None` unless run as root, which `trusted.*` xattrs
    /// require.
    fn new(test: &str) -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            eprintln!("skip {test}: not root");
            return None;
        }
        let directory = tempfile::tempdir().expect("a temporary directory");
        let root = directory.path().join("brick");
        let name = root.display().to_string();
        let id = Uuid::new_v4();
        std::fs::create_dir_all(root.join(".glusterfs/indices")).expect("the brick directory");
        let mark = gluster_format::brick::VOLUME_ID;
        rustix::fs::setxattr(&root, mark, id.as_bytes(), rustix::fs::XattrFlags::empty())
            .expect("the volume id is set");
        let text = format!(
            "volume v-posix\n type storage/posix\n option directory {name}\n option volume-id {id}\nend-volume\n\
             volume v-server\n type protocol/server\n subvolumes {name}\nend-volume\n"
        );
        let (served, options, policy) = Export::from_volfile(&text, "here").expect("a volfile");
        let slot = BrickSlot::new(served, Brick::open(options, policy).expect("a brick"));
        let bricks = BrickService::new(vec![slot], None, "test".into()).expect("a service");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("the listener is bound");
        let server = Arc::new(Server::new(bricks, vec![Listener::Tcp(listener)]).expect("a server"));
        server.service.set_server(&server);
        let works = Arc::clone(&server);
        std::thread::spawn(move || works.run(4));
        Some(Self { server, address, name, directory })
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).expect("the brick accepts connections");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        stream
    }

    /// Connects and completes SETVOLUME.
    fn client(&self) -> TcpStream {
        let mut stream = self.connect();
        let handshake = [("remote-subvolume", self.name.as_str()), ("process-uuid", "test-client")];
        let handshake = Dict::from_iter(handshake.map(|(key, value)| (key.as_bytes(), Value::text(value))));
        let (number, version) = program::HANDSHAKE;
        let request = bytes(&SetVolume { dict: handshake.serialize().into() });
        let answer = client::call(&mut stream, 1, (number, version, 1), &request).expect("an answer");
        assert_eq!(SetVolumeReply::read(&mut Reader::new(&answer)).expect("a reply").result, 0);
        stream
    }

    /// Asserts that a well-behaved client is still served.
    fn assert_serves(&self, stream: &mut TcpStream) {
        let request = Lookup { gfid: ROOT, ..Lookup::default() };
        assert_eq!(ask(stream, Fop::Lookup, &request), Ok(()));
    }
}

fn bytes<'a>(value: &impl Xdr<'a>) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.write(&mut bytes);
    bytes
}

/// Sends a request and returns the errno of its reply.
fn ask<'a>(stream: &mut TcpStream, fop: Fop, request: &impl Xdr<'a>) -> Result<(), Errno> {
    let (number, version) = program::FOP;
    let answer = client::call(stream, 2, (number, version, fop as u32), &bytes(request)).expect("an answer");
    let mut from = Reader::new(&answer);
    // Every reply starts with `op_ret` and `op_errno`.
    let result = i32::read(&mut from).expect("a result");
    let errno = i32::read(&mut from).expect("an error");
    if result < 0 { Err(Errno::from_raw_os_error(errno)) } else { Ok(()) }
}

/// Whether the server has closed the connection.
fn is_closed(mut stream: TcpStream) -> bool {
    matches!(stream.read(&mut [0; 1]), Ok(0) | Err(_))
}

#[test]
fn a_malformed_record_closes_only_its_connection() {
    let Some(test_brick) = TestBrick::new("a_malformed_record_closes_only_its_connection") else { return };
    let mut good = test_brick.client();
    let long = [0xff; 64];
    let call_of_nothing = [[0x80, 0, 0, 4].as_slice(), &[0; 4]].concat();
    for record in [&long[..], &call_of_nothing, b"GET / HTTP/1.0\r\n\r\n"] {
        let mut stream = test_brick.connect();
        stream.write_all(record).expect("the brick accepts the bytes");
        assert!(is_closed(stream), "{record:?}");
        test_brick.assert_serves(&mut good);
    }
    // A file operation before SETVOLUME.
    let mut early = test_brick.connect();
    let (number, version) = program::FOP;
    assert!(client::call(&mut early, 1, (number, version, Fop::Lookup as u32), &[0; 64]).is_err());
    // A dictionary that claims more pairs than it has bytes.
    let mut liar = test_brick.client();
    let mut request = bytes(&Lookup { gfid: ROOT, ..Lookup::default() });
    let end = request.len();
    request[end - 4..].copy_from_slice(&u32::MAX.to_be_bytes());
    assert!(client::call(&mut liar, 1, (number, version, Fop::Lookup as u32), &request).is_err());
    test_brick.assert_serves(&mut good);
}

#[test]
fn descriptors_are_private_to_a_connection() {
    let Some(test_brick) = TestBrick::new("descriptors_are_private_to_a_connection") else { return };
    let mut one = test_brick.client();
    let mut other = test_brick.client();
    assert_eq!(ask(&mut one, Fop::OpenDir, &OpenDir { gfid: ROOT, ..OpenDir::default() }), Ok(()));
    let stat = |fd| FStat { gfid: ROOT, fd, ..FStat::default() };
    assert_eq!(ask(&mut one, Fop::FStat, &stat(0)), Ok(()));
    for (client, fd) in [(&mut other, 0), (&mut one, 1)] {
        assert_eq!(ask(client, Fop::FStat, &stat(fd)), Err(Errno::BADF));
    }
    assert_eq!(ask(&mut one, Fop::FStat, &stat(i64::MIN)), Err(Errno::BADF));
}

/// SETVOLUME is small, so a large record from an unauthenticated client is rejected.
#[test]
fn large_records_need_authentication() {
    let Some(test_brick) = TestBrick::new("large_records_need_authentication") else { return };
    let mut stranger = test_brick.connect();
    stranger.write_all(&[0x80, 0, 0x40, 1]).expect("the brick accepts the bytes");
    assert!(is_closed(stranger));
    // An authenticated client may send large records.
    let mut good = test_brick.client();
    let xdata = Dict::from_iter([(&b"much"[..], Value::Binary(vec![0; 1 << 20].into()))]);
    assert_eq!(ask(&mut good, Fop::Lookup, &Lookup { gfid: ROOT, xdata, ..Lookup::default() }), Ok(()));
}

/// Thousands of stalled connections must use little memory, although each announces the largest allowed RPC
/// record and sends almost all of it.
#[test]
fn thousands_that_stall_cost_little() {
    let Some(test_brick) = TestBrick::new("thousands_that_stall_cost_little") else { return };
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })
        .expect("the soft limit can be raised to the hard limit");
    // This process holds both ends of each connection.
    let count = limit.maximum.map_or(5000, |files| (files / 3).min(5000));
    let mut good = test_brick.client();
    let before = resident_kib();
    let stalled: Vec<TcpStream> = (0..count)
        .map(|_| {
            let mut stream = test_brick.connect();
            stream
                .write_all(&[0x80, 0, 0x40, 0])
                .and_then(|()| stream.write_all(&[7; 16_000]))
                .expect("the brick accepts the bytes");
            stream
        })
        .collect();
    test_brick.assert_serves(&mut good);
    let cost = resident_kib().saturating_sub(before);
    assert!(cost < MEMORY_KIB, "{cost} KiB for {count} connections");
    drop(stalled);
    test_brick.assert_serves(&mut good);
}

fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("proc is mounted");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a VmRSS line");
    line.trim().trim_end_matches(" kB").parse().expect("a number")
}
