//! Fuzzes the NBD server with a client's handshake flags, options and commands.

use std::cell::RefCell;
use std::io::Write;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};

use block::Buffer;
use front::nbd::{Export, NbdServer};
use front::{Access, Frontend, Op};

/// The size of the device that the fuzzed NBD server exports. It is small, so that mutated requests often
/// reach beyond its end.
const EXPORT_BYTES: u64 = 1 << 20;

thread_local! {
    /// The NBD server that all fuzz inputs share, so that fuzzing also detects a client that breaks the
    /// server for the next client.
    static SERVER: RefCell<Option<(NbdServer, SocketAddr)>> = const { RefCell::new(None) };
}

/// Fuzz target: sends the input to the NBD server as one client and disconnects, completing every I/O request
/// that results.
pub fn run(input: &[u8]) {
    requests(input);
}

/// Sends the fuzz input to the NBD server as one client, and returns the number of I/O requests that
/// resulted.
fn requests(input: &[u8]) -> usize {
    SERVER.with_borrow_mut(|server| {
        let (server, address) = server.get_or_insert_with(start);
        let mut client = UnixStream::connect_addr(address).expect("the server listens");
        // Let the server send its greeting first, as a real client would.
        answer_all(server);
        // The server may disconnect before it has read all input.
        let _ = client.write_all(input);
        let _ = client.shutdown(std::net::Shutdown::Write);
        answer_all(server)
    })
}

fn start() -> (NbdServer, SocketAddr) {
    let name = format!("lockstep-fuzz-{}", std::process::id());
    let address = SocketAddr::from_abstract_name(name).expect("a short name");
    let listener = UnixListener::bind_addr(&address).expect("the socket name is unused");
    let export = Export {
        name: "disk".to_owned(),
        size_bytes: EXPORT_BYTES,
        block_bytes: 512,
        access: Access::ReadWrite,
        discards: true,
    };
    (NbdServer::new(listener.into(), export).expect("a server"), address)
}

/// Completes the fuzzed NBD server's I/O requests until it has no more, and returns their number. Asserts
/// that each lies within the export.
fn answer_all(server: &mut NbdServer) -> usize {
    let mut requests = Vec::new();
    let mut answered = 0;
    loop {
        server.poll(&mut requests).expect("a client's fault is no fault of the front");
        if requests.is_empty() {
            return answered;
        }
        answered += requests.len();
        for request in requests.drain(..) {
            let range = match request.op {
                Op::Read(range) | Op::Discard(range) => Some(range),
                Op::Write { range, .. } | Op::WriteZeroes { range, .. } => Some(range),
                Op::Flush => None,
            };
            if let Some(range) = range {
                assert!(range.count > 0 && range.end() * 512 <= EXPORT_BYTES, "{:?} is outside", request.op);
            }
            let data = match request.op {
                Op::Read(range) => Some(Buffer::zeroed(range.bytes() as usize)),
                _ => None,
            };
            server.complete(request.id, Ok(data));
        }
        server.send_replies();
    }
}

#[cfg(test)]
mod tests {
    use super::requests;

    #[test]
    fn the_corpus_gets_through_the_handshake() {
        let input = include_bytes!("../../corpus/nbd-option/go-read-write");
        assert_eq!(requests(input), 3, "a read, a write and a flush");
    }
}
