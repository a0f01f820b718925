//! Brief calls are executed in a row, and a call that blocks delays no other.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Barrier};
use std::time::Duration;

use gluster_format::record::mark;
use gluster_format::rpc::Call;
use gluster_format::xdr::Reader;
use gluster_rpc::{Connection, Listener, Outcome, Server, Service};

const BLOCKING_XID: u32 = 40;

struct Blocking(Barrier);

impl Service for Blocking {
    type Session = ();

    fn connected(&self, _: &Connection<()>) {}

    fn call(&self, _: &Arc<Connection<()>>, call: &Call<'_>, _: Reader<'_>) -> Outcome {
        if call.xid == BLOCKING_XID {
            self.0.wait();
        }
        Outcome::Reply(Vec::new(), Vec::new())
    }

    fn is_brief(&self, call: &Call<'_>, _: Reader<'_>) -> bool {
        call.xid != BLOCKING_XID
    }

    fn disconnected(&self, _: &Connection<()>) {}
}

#[test]
fn the_calls_around_a_blocked_one_are_answered() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let server = Arc::new(Server::new(Blocking(Barrier::new(2)), vec![Listener::Tcp(listener)]).unwrap());
    let running = Arc::clone(&server);
    std::thread::spawn(move || running.run(2));
    let calls = (0..500).flat_map(|xid| {
        let mut call = Vec::new();
        Call { xid, procedure: (1, 1, 1), caller: None }.write(&mut call);
        mark(call.len()).into_iter().chain(call)
    });
    stream.write_all(&calls.collect::<Vec<u8>>()).unwrap();
    let mut next_xid = || {
        let mut reply = [0; 28];
        stream.read_exact(&mut reply).unwrap();
        u32::from_be_bytes(reply[4..8].try_into().unwrap())
    };
    let mut answered: Vec<u32> = (1..500).map(|_| next_xid()).collect();
    answered.sort_unstable();
    assert!(answered.into_iter().eq((0..500).filter(|xid| *xid != BLOCKING_XID)));
    server.service.0.wait();
    assert_eq!(next_xid(), BLOCKING_XID);
    server.shutdown();
}
