//! The server and both kinds of client, with TLS.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use certificates::{ECDSA, Identity};
use gluster_format::rpc::{Call, Message};
use gluster_format::xdr::Reader;
use gluster_rpc::{
    Connection, Listener, Outbox, Outcome, Server, Service, Socket, TLS_OPTION_PREFIX, TlsConfig, client,
};
use tempfile::TempDir;
use tls::{Error, Stream};

const PROCEDURE: (u32, u32, u32) = (1, 1, 1);

/// Replies with the name in the client's certificate, followed by the arguments.
struct Echo(Option<Arc<TlsConfig>>);

impl Service for Echo {
    type Session = ();

    fn tls(&self) -> Option<Arc<TlsConfig>> {
        self.0.clone()
    }

    fn connected(&self, _: &Connection<()>) {}

    fn call(&self, connection: &Arc<Connection<()>>, _: &Call<'_>, arguments: Reader<'_>) -> Outcome {
        Outcome::Reply(connection.certificate_name().unwrap_or_default().into(), arguments.rest().to_vec())
    }

    fn disconnected(&self, _: &Connection<()>) {}
}

/// A server with one thread, so that a blocked thread would stop all service.
struct Site {
    directory: TempDir,
    config: Arc<TlsConfig>,
    server: Arc<Server<Echo>>,
    address: SocketAddr,
}

fn config_of(identity: &Identity) -> Arc<TlsConfig> {
    let files = [
        ("own-cert", identity.certificate()),
        ("private-key", identity.key()),
        ("ca-list", identity.certificate()),
    ];
    let options =
        files.map(|(name, path)| (format!("{TLS_OPTION_PREFIX}{name}"), path.display().to_string()));
    Arc::new(TlsConfig::new(&options))
}

impl Site {
    fn start(has_tls: bool) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let config =
            config_of(&Identity::new(directory.path(), "host", ECDSA).unwrap().self_signed().unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let service = Echo(has_tls.then(|| Arc::clone(&config)));
        let server = Arc::new(Server::new(service, vec![Listener::Tcp(listener)]).unwrap());
        let running = Arc::clone(&server);
        std::thread::spawn(move || running.run(1));
        Self { directory, config, server, address }
    }

    fn socket(&self) -> TcpStream {
        let socket = TcpStream::connect(self.address).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        socket
    }

    fn connect(&self) -> Stream {
        Stream::new(self.socket(), Some(&self.config.context().unwrap())).unwrap()
    }

    fn wait_for_connections(&self, count: usize) {
        let start = Instant::now();
        while self.server.connections().len() != count {
            assert!(start.elapsed() < Duration::from_secs(20), "not {count} connections");
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.server.shutdown();
    }
}

fn failure(stream: std::io::Result<Stream>) -> Error {
    let why = stream.and_then(|mut stream| client::call(&mut stream, 1, PROCEDURE, b"echo")).unwrap_err();
    Error::within(&why).unwrap_or_else(|| panic!("{why}")).clone()
}

#[test]
fn records_of_every_size_arrive_whole_through_full_sockets() {
    let site = Site::start(true);
    let mut stream = site.connect();
    assert_eq!(client::call(&mut stream, 1, PROCEDURE, b"echo").unwrap(), b"hostecho");
    socket2::SockRef::from(stream.socket()).set_send_buffer_size(32 << 10).unwrap();
    let (socket, mut inbox) = Socket::from_stream(stream).unwrap();
    let mut outbox = Outbox::default();
    let sizes = [0, 1, 16_340, 16_384, 262_100, 262_144, 1 << 20].repeat(5);
    let payload = |xid: usize| (0..sizes[xid]).map(|at| (at % 251 + xid) as u8).collect::<Vec<u8>>();
    for xid in 0..sizes.len() {
        let mut header = Vec::new();
        Call { xid: xid as u32, procedure: PROCEDURE, caller: None }.write(&mut header);
        outbox.send(&socket, &[&header, &payload(xid)]).unwrap();
    }
    let mut next = 0;
    let start = Instant::now();
    while next < sizes.len() {
        assert!(start.elapsed() < Duration::from_secs(60), "reply {next} is missing");
        if !outbox.is_empty() {
            outbox.flush(&socket).unwrap();
        }
        inbox.receive(&socket).unwrap();
        while let Some(record) = inbox.take_record(&mut Vec::new()).unwrap() {
            let mut reader = Reader::new(&record);
            assert!(
                matches!(Message::read(&mut reader), Ok(Message::Reply(reply)) if reply.xid == next as u32)
            );
            assert!(reader.rest() == [&b"host"[..], &payload(next)].concat(), "reply {next}");
            next += 1;
        }
        std::thread::yield_now();
    }
}

#[test]
fn unfinished_handshakes_and_records_block_nobody_and_end_with_their_sockets() {
    let site = Site::start(true);
    let mut stalled = vec![site.socket(), site.socket(), site.connect().into_parts().unwrap().0];
    stalled[1].write_all(&[0x16, 3, 1, 1, 0, 1]).unwrap();
    assert_eq!(client::call(&mut site.connect(), 1, PROCEDURE, b"echo").unwrap(), b"hostecho");
    site.wait_for_connections(3);
    stalled[2].write_all(&[0x17, 3, 3, 1, 0, 1]).unwrap();
    drop(stalled);
    site.wait_for_connections(0);
}

#[test]
fn neither_side_falls_back_to_clear_text() {
    let site = Site::start(true);
    assert!(matches!(failure(Stream::new(site.socket(), None)), Error::PeerUsesTls));
    let site = Site::start(false);
    let context = site.config.context().unwrap();
    assert!(matches!(failure(Stream::new(site.socket(), Some(&context))), Error::PeerInClear));
}

#[test]
fn a_client_learns_why_the_server_refuses_it() {
    let site = Site::start(true);
    let context = site.config.context().unwrap();
    std::fs::remove_dir_all(site.directory.path()).unwrap();
    assert!(matches!(failure(Stream::new(site.socket(), Some(&context))), Error::PeerNotReady));
}

#[test]
fn a_damaged_record_ends_the_connection() {
    let site = Site::start(true);
    let mut socket = site.connect().into_parts().unwrap().0;
    socket.write_all(&[&[0x17, 3, 3, 0, 32][..], &[7; 32]].concat()).unwrap();
    socket.read_to_end(&mut Vec::new()).unwrap();
    site.wait_for_connections(0);
}
