//! A successor takes over a server's requests without `FUSE_NOTIFY_RESEND`, against the real kernel.

use crate::kernel;

use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::os::unix::thread::JoinHandleExt;
use std::task::Poll;
use std::thread::JoinHandle;

use fuse::abi::{InitFlags, opcode};
use fuse::{Answer, Call, Errno, InitOptions, Negotiated, Operation, Server, Session};
use kernel::{attach, can_mount};
use rustix::event::{PollFd, PollFlags, Timespec};

use crate::served::{catch_sigusr1, plain};

const INIT_OPTIONS: InitOptions = InitOptions {
    flags: InitFlags::PARALLEL_DIROPS.or(InitFlags::NO_OPEN_SUPPORT).or(InitFlags::NO_OPENDIR_SUPPORT),
    max_write_bytes: 1 << 20,
    max_readahead_bytes: 1 << 17,
    max_background: 64,
    congestion_threshold: 48,
};

fn copies<'a>(descriptors: impl Iterator<Item = BorrowedFd<'a>>) -> Vec<OwnedFd> {
    descriptors.map(|fd| fd.try_clone_to_owned().unwrap()).collect()
}

/// A mount whose requests are served by the test's own thread.
struct Mounted {
    server: Server,
    directory: tempfile::TempDir,
}

impl Mounted {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let server = Server::start(attach(directory.path(), false), &INIT_OPTIONS).unwrap();
        server.stop_blocking().unwrap();
        Self { server, directory }
    }

    /// Replaces the server as after a crash, which answers nothing and frees nothing.
    fn crash(&mut self, unanswered: Call) {
        std::mem::forget(unanswered);
        self.server = Server::resume(copies(self.server.descriptors()), self.server.negotiated()).unwrap();
    }

    fn try_next(&mut self) -> Option<Call> {
        if let Poll::Ready(call) = self.server.try_next().unwrap() {
            return call;
        }
        let mut device = [PollFd::from_borrowed_fd(self.server.session().as_fd(), PollFlags::IN)];
        let _ = rustix::event::poll(&mut device, Some(&Timespec { tv_sec: 0, tv_nsec: 10_000_000 }));
        None
    }

    /// Returns the next request with the opcode `wanted`, and answers those before it.
    fn next(&mut self, wanted: u32) -> Call {
        for _ in 0..2000 {
            match self.try_next() {
                Some(call) if call.request().opcode == wanted => return call,
                other => other.into_iter().for_each(plain),
            }
        }
        panic!("no {} arrived", opcode::name(wanted));
    }

    fn join<T>(&mut self, client: JoinHandle<T>) -> T {
        while !client.is_finished() {
            self.try_next().into_iter().for_each(plain);
        }
        client.join().unwrap()
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        fuse::detach(self.directory.path()).unwrap();
    }
}

#[test]
fn only_unanswered_requests_reach_each_successor() {
    if !can_mount("only_unanswered_requests_reach_each_successor") {
        return;
    }
    let mut mounted = Mounted::new();
    for len in [1, 4097, 512 << 10, 1 << 20] {
        let data: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
        let path = mounted.directory.path().join("file");
        let sent = data.clone();
        let client = std::thread::spawn(move || File::options().write(true).open(path)?.write_at(&sent, 0));
        let mut call = mounted.next(opcode::WRITE);
        let first = call.request().unique;
        assert!(!first.is_resent());
        for _ in 0..2 {
            mounted.crash(call);
            assert!(mounted.server.session().has_requests());
            call = mounted.try_next().unwrap();
            assert!(!mounted.server.session().has_backlog());
            let request = call.request();
            assert!(request.unique.is_resent() && request.unique.number() == first.number());
            let Operation::Write(_, payload) = request.operation else { panic!("{request:?}") };
            assert!(payload == data && payload.as_ptr().addr() % 4096 == 0, "{len}");
        }
        call.answer(Ok(Answer::Written(len as u32)));
        assert_eq!(mounted.join(client).unwrap(), len);
    }
}

#[test]
fn an_interrupt_that_the_dead_server_read_is_repeated() {
    if !can_mount("an_interrupt_that_the_dead_server_read_is_repeated") {
        return;
    }
    catch_sigusr1();
    let mut mounted = Mounted::new();
    let path = mounted.directory.path().join("file");
    let client = std::thread::spawn(move || rustix::fs::stat(path).map(drop));
    let lookup = mounted.next(opcode::LOOKUP);
    // SAFETY: the thread has not been joined.
    unsafe { libc::pthread_kill(client.as_pthread_t(), libc::SIGUSR1) };
    std::mem::forget(mounted.next(opcode::INTERRUPT));
    mounted.crash(lookup);

    let lookup = mounted.next(opcode::LOOKUP);
    let interrupt = mounted.next(opcode::INTERRUPT);
    let Operation::Interrupt(target) = interrupt.request().operation else { panic!("{interrupt:?}") };
    assert_eq!(target.number(), lookup.request().unique.number());
    lookup.answer(Err(Errno::INTR));
    assert_eq!(mounted.join(client), Err(Errno::INTR));
}

#[test]
fn a_session_is_not_resumed_without_its_stored_requests() {
    if !can_mount("a_session_is_not_resumed_without_its_stored_requests") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let first = Session::start(attach(directory.path(), false), &INIT_OPTIONS).unwrap();
    let resumed = Server::resume(copies(first.descriptors()), first.negotiated());
    fuse::detach(directory.path()).unwrap();
    assert_eq!(resumed.err().map(|error| error.kind()), Some(std::io::ErrorKind::InvalidInput));
}

#[test]
fn a_session_that_uses_io_uring_is_not_resumed() {
    let negotiated = Negotiated { minor: 42, flags: InitFlags::OVER_IO_URING, max_write_bytes: 1 << 20 };
    let error = Server::resume(Vec::new(), negotiated).err().unwrap();
    assert_eq!(error.kind(), std::io::ErrorKind::Unsupported);
    assert!(error.to_string().contains("mount it again"), "{error}");
}
