//! `Server` and its handler against the real kernel.

use crate::kernel;

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use fuse::abi::{Attr, AttrOut, EntryOut, InitFlags, ROOT_ID};
use fuse::{Answer, Call, Errno, InitOptions, Operation, Server};
use kernel::{attach, can_mount};
use parking_lot::Mutex;

const INIT_OPTIONS: InitOptions = InitOptions {
    flags: InitFlags::PARALLEL_DIROPS
        .or(InitFlags::NO_OPEN_SUPPORT)
        .or(InitFlags::NO_OPENDIR_SUPPORT)
        .or(InitFlags::POSIX_LOCKS)
        .or(InitFlags::HAS_RESEND),
    max_write_bytes: 1 << 20,
    max_readahead_bytes: 1 << 17,
    max_background: 64,
    congestion_threshold: 48,
};

fn mount_on(directory: &Path) -> Server {
    Server::start(attach(directory, false), &INIT_OPTIONS).unwrap()
}

fn attributes(ino: u64) -> Attr {
    let mode = if ino == ROOT_ID { 0o040_755 } else { 0o100_600 };
    Attr { ino, mode, nlink: 1, size: 10, blksize: 4096, ..Attr::default() }
}

/// A minimal FUSE request handler for tests: LOOKUP resolves every name to the same file, GETATTR succeeds,
/// and everything else fails with ENOSYS.
pub fn plain(call: Call) {
    let request = call.request();
    let outcome = match request.operation {
        Operation::Lookup(_) => Ok(Answer::Entry(EntryOut::found(attributes(2), 0, Duration::ZERO))),
        Operation::Getattr(_) => Ok(Answer::Attr(AttrOut::new(attributes(request.node), Duration::ZERO))),
        _ => Err(Errno::NOSYS),
    };
    call.answer(outcome);
}

fn finish(directory: &Path, server: JoinHandle<std::io::Result<()>>) {
    fuse::unmount(directory).unwrap();
    server.join().unwrap().unwrap();
}

/// The state of the test file system's only file lock. Blocked lock requests stay unanswered until the lock
/// is free or they are interrupted.
#[derive(Default)]
struct Locks {
    owner: Option<u64>,
    waiting: Vec<Call>,
}

fn owner_of(call: &Call) -> u64 {
    let (Operation::Setlk(lock) | Operation::Setlkw(lock)) = call.request().operation else { return 0 };
    lock.owner
}

fn lock(locks: &Mutex<Locks>, call: Call) {
    let mut locks = locks.lock();
    match call.request().operation {
        Operation::Setlk(lock) | Operation::Setlkw(lock) if lock.lk.kind == libc::F_UNLCK as u32 => {
            let is_owner = locks.owner == Some(lock.owner);
            call.answer(Ok(Answer::Done));
            if is_owner {
                let next = locks.waiting.pop();
                locks.owner = next.as_ref().map(owner_of);
                next.into_iter().for_each(|next| next.answer(Ok(Answer::Done)));
            }
        }
        Operation::Setlkw(_) if locks.owner.is_some() => locks.waiting.push(call),
        Operation::Setlkw(lock) => {
            locks.owner = Some(lock.owner);
            call.answer(Ok(Answer::Done));
        }
        Operation::Interrupt(unique) => {
            let given_up = locks.waiting.extract_if(.., |waiting| waiting.request().unique == unique);
            given_up.for_each(|given_up| given_up.answer(Err(Errno::INTR)));
        }
        _ => plain(call),
    }
}

extern "C" fn ignore_signal(_: libc::c_int) {}

pub fn catch_sigusr1() {
    // SAFETY: the handler does nothing, so it may run at any time.
    unsafe {
        let mut nothing: libc::sigaction = std::mem::zeroed();
        nothing.sa_sigaction = ignore_signal as *const () as usize;
        libc::sigaction(libc::SIGUSR1, &nothing, std::ptr::null_mut());
    }
}

#[test]
fn an_answer_can_wait() {
    if !can_mount("an_answer_can_wait") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let server = mount_on(directory.path());
    let locks = Arc::new(Mutex::new(Locks::default()));
    let served = locks.clone();
    let server = std::thread::spawn(move || server.run(|call| lock(&served, call)));
    let open = || File::options().read(true).write(true).open(directory.path().join("file")).unwrap();
    let waiting = |count| {
        while locks.lock().waiting.len() != count {
            std::thread::sleep(Duration::from_millis(1));
        }
    };
    // Use open file description locks, because classic fcntl(2) locks belong to the whole process.
    let lock = |file: &File, kind| {
        let lock = libc::flock { l_type: kind as i16, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
        // SAFETY: F_OFD_SETLKW reads the structure, which lives until the call returns.
        let result = unsafe { libc::fcntl(std::os::fd::AsRawFd::as_raw_fd(file), libc::F_OFD_SETLKW, &lock) };
        if result == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
    };
    let first = open();
    let second = open();
    lock(&first, libc::F_WRLCK).unwrap();
    std::thread::scope(|scope| {
        let blocked = scope.spawn(|| lock(&second, libc::F_WRLCK));
        waiting(1);
        assert!(!blocked.is_finished());
        lock(&first, libc::F_UNLCK).unwrap();
        blocked.join().unwrap().unwrap();
    });
    // A signal during the wait makes the kernel interrupt the request.
    catch_sigusr1();
    std::thread::scope(|scope| {
        let (tid_sender, tid_receiver) = std::sync::mpsc::channel();
        let blocked = scope.spawn(move || {
            tid_sender.send(rustix::thread::gettid().as_raw_nonzero().get()).unwrap();
            lock(&open(), libc::F_WRLCK)
        });
        waiting(1);
        // SAFETY: no pointers are involved.
        unsafe {
            libc::syscall(libc::SYS_tgkill, libc::getpid(), tid_receiver.recv().unwrap(), libc::SIGUSR1)
        };
        let interrupted = blocked.join().unwrap().unwrap_err();
        assert_eq!(interrupted.kind(), std::io::ErrorKind::Interrupted);
    });
    drop((first, second));
    finish(directory.path(), server);
}
