//! Tests the NBD client against servers that restart or disappear.

use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{JoinHandle, sleep, spawn};
use std::time::Duration;

use block::Device;
use front::Access;
use front::Frontend;
use front::nbd::{Export, NbdServer, listen};
use nbd::NbdDisk;
use rustix::event::{PollFd, PollFlags, Timespec};

use crate::store::serve;

const SIZE_BYTES: u64 = 2 << 20;

fn export() -> Export {
    Export {
        name: "disk".into(),
        size_bytes: SIZE_BYTES,
        block_bytes: 4096,
        access: Access::ReadWrite,
        discards: true,
    }
}

/// An NBD test server that runs until it is dropped. The listening socket outlives it, as it would with a
/// supervisor.
struct Server {
    stop: Option<OwnedFd>,
    thread: Option<JoinHandle<()>>,
}

impl Server {
    fn start(listener: &OwnedFd, store: &File) -> Self {
        let mut server = NbdServer::new(listener.try_clone().unwrap(), export()).unwrap();
        let (stopped, stop) = rustix::pipe::pipe().unwrap();
        let mut store = store.try_clone().unwrap();
        let thread = spawn(move || serve(&mut server, &mut store, Some(&stopped)).unwrap());
        Self { stop: Some(stop), thread: Some(thread) }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.stop.take());
        self.thread.take().unwrap().join().unwrap();
    }
}

fn store() -> File {
    let store = tempfile::tempfile().unwrap();
    store.set_len(SIZE_BYTES).unwrap();
    store
}

/// Several threads write different bytes of the same blocks while the server is restarted repeatedly.
#[test]
fn every_byte_is_written_whatever_happens_to_the_server() {
    const WRITERS: usize = 4;
    const PIECE: usize = 1000;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("nbd");
    let store = store();
    let listener = listen(&path).unwrap();
    let mut server = Server::start(&listener, &store);
    let disk = NbdDisk::open(&path).unwrap();
    let is_over = AtomicBool::new(false);
    let _last_server = std::thread::scope(|scope| {
        let disk = &disk;
        let is_over = &is_over;
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| {
                scope.spawn(move || {
                    for place in (writer..SIZE_BYTES as usize / PIECE).step_by(WRITERS) {
                        let piece = [place as u8 | 1; PIECE];
                        disk.write_at(&piece, (place * PIECE) as u64).unwrap();
                        let mut found = [0; PIECE];
                        disk.read_at(&mut found, (place * PIECE) as u64).unwrap();
                        assert!(found == piece, "piece {place}");
                    }
                    disk.flush().unwrap();
                })
            })
            .collect();
        scope.spawn(move || {
            writers.into_iter().for_each(|writer| writer.join().unwrap());
            is_over.store(true, Ordering::Relaxed);
        });
        while !is_over.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(50));
            drop(server);
            server = Server::start(&listener, &store);
        }
        server
    });
    let mut all = vec![0; SIZE_BYTES as usize / PIECE * PIECE];
    disk.read_at(&mut all, 0).unwrap();
    assert!(all.chunks(PIECE).enumerate().all(|(place, piece)| piece == [place as u8 | 1; PIECE]));
    assert!(disk.read_at(&mut [0; 2], SIZE_BYTES - 1).is_err(), "beyond the end");
    disk.discard(0, SIZE_BYTES).unwrap();
}

#[test]
fn a_server_that_is_gone_for_good_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("nbd");
    let listener = listen(&path).unwrap();
    let server = Server::start(&listener, &store());
    let disk = NbdDisk::open(&path).unwrap();
    drop((server, listener));
    assert_eq!(disk.flush().unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    assert!(NbdDisk::open(Path::new("/dev/null")).is_err());
}

/// Runs a test NBD server on the file `store` until `is_over` is set. While `is_slow` is set, it accepts
/// requests but does not execute them.
fn serve_slowly(mut server: NbdServer, mut store: File, is_slow: &AtomicBool, is_over: &AtomicBool) {
    let mut requests = Vec::new();
    let mut late = Vec::new();
    let turn = Timespec { tv_sec: 0, tv_nsec: 10_000_000 };
    while !is_over.load(Ordering::Relaxed) {
        rustix::event::poll(&mut [PollFd::new(&server.as_fd(), PollFlags::IN)], Some(&turn)).unwrap();
        server.poll(&mut requests).unwrap();
        late.append(&mut requests);
        if is_slow.load(Ordering::Relaxed) {
            continue;
        }
        for request in late.drain(..) {
            let done = crate::store::execute(&mut store, &request).unwrap();
            server.complete(request.id, Ok(done));
        }
        server.send_replies();
    }
}

/// A crashed client may have a write in flight. Its successor must neither read the old data nor be overtaken
/// by that write.
#[test]
fn next_client_sees_the_writes_of_a_crashed_client() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("nbd");
    let server = NbdServer::new(listen(&path).unwrap(), export()).unwrap();
    let store = store();
    let is_slow = AtomicBool::new(false);
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let path = &path;
        let is_slow = &is_slow;
        let is_over = &is_over;
        scope.spawn(move || serve_slowly(server, store, is_slow, is_over));
        let mut client = crate::nbd::connect(path, SIZE_BYTES);
        is_slow.store(true, Ordering::Relaxed);
        std::io::Write::write_all(&mut client, &crate::nbd::request(1, 0, 0, 4096)).unwrap();
        std::io::Write::write_all(&mut client, &[7; 4096]).unwrap();
        drop(client);
        let successor = scope.spawn(move || {
            let mut found = [0; 4096];
            NbdDisk::open(path).unwrap().read_at(&mut found, 0).unwrap();
            found
        });
        sleep(Duration::from_millis(300));
        assert!(!successor.is_finished(), "the next client was accepted too early");
        is_slow.store(false, Ordering::Relaxed);
        assert!(successor.join().unwrap() == [7; 4096]);
        is_over.store(true, Ordering::Relaxed);
    });
}

#[test]
fn opening_is_repeated_if_the_connection_breaks_during_the_handshake() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("socket");
    let listener = std::os::unix::net::UnixListener::bind(&path).unwrap();
    let server = std::thread::spawn(move || listener.incoming().take(2).count());
    assert_eq!(NbdDisk::open(&path).unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
    assert_eq!(server.join().unwrap(), 2);
}
