//! Spliced replies arrive whole and in order, also if the socket takes only a part.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use gluster_format::record::mark;
use gluster_format::rpc::Call;
use gluster_format::xdr::Reader;
use gluster_rpc::{Connection, Listener, Outcome, Server, Service};

fn data(xid: u32) -> Vec<u8> {
    (0..xid % 8 * 8001).map(|at| (at % 251 + xid) as u8).collect()
}

struct Splicing;

impl Service for Splicing {
    type Session = ();

    fn connected(&self, connection: &Connection<()>) {
        rustix::net::sockopt::set_socket_send_buffer_size(connection, 128 << 10).unwrap();
    }

    fn call(&self, connection: &Arc<Connection<()>>, call: &Call<'_>, _: Reader<'_>) -> Outcome {
        connection.identify();
        let (pipe, mut writer) = std::io::pipe().unwrap();
        let data = data(call.xid);
        writer.write_all(&data).unwrap();
        Outcome::Spliced(b"head".to_vec(), pipe, data.len())
    }

    fn disconnected(&self, _: &Connection<()>) {}
}

#[test]
fn a_slow_client_gets_every_byte() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let server = Arc::new(Server::new(Splicing, vec![Listener::Tcp(listener)]).unwrap());
    let running = Arc::clone(&server);
    std::thread::spawn(move || running.run(1));
    for xid in 0..300 {
        let mut call = Vec::new();
        Call { xid, procedure: (1, 1, 1), caller: None }.write(&mut call);
        stream.write_all(&[&mark(call.len())[..], &call].concat()).unwrap();
    }
    while server.connections().first().is_none_or(|connection| connection.bytes().1 < 3 << 20) {
        std::thread::yield_now();
    }
    for xid in 0..300 {
        let expected = [&b"head"[..], &data(xid)].concat();
        let mut reply = vec![0; 28 + expected.len()];
        stream.read_exact(&mut reply).unwrap();
        assert_eq!(reply[..8], [mark(reply.len() - 4), xid.to_be_bytes()].concat());
        assert!(reply[28..] == expected, "reply {xid}");
    }
    server.shutdown();
}
