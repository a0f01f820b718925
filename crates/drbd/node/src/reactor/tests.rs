//! Runs each test with io_uring, if the kernel permits it, and with the thread pool.

use std::collections::BTreeMap;
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::time::{Duration, Instant};

use block::Buffer;
use drbd_engine::event::IoFault;

use super::{Completion, Disk, Interest, Reactor};
use crate::driver::{Chunk, DiskOp, DiskToken};

const BLOCK_BYTES: usize = 4096;

fn reactors() -> [Reactor; 2] {
    let mut with_threads = Reactor::new().unwrap();
    with_threads.uring = None;
    [Reactor::new().unwrap(), with_threads]
}

/// Submits all of `ops` to `disk` at once, waits for them, and returns their outcomes in submission order.
fn run(ring: &mut Reactor, disk: &Rc<Disk>, ops: Vec<DiskOp>) -> Vec<Result<Option<Vec<u8>>, IoFault>> {
    let count = ops.len();
    for (number, op) in (0..).zip(ops) {
        ring.submit(DiskToken(number), Rc::clone(disk), op);
    }
    let mut outcomes = BTreeMap::new();
    let began = Instant::now();
    while outcomes.len() < count {
        assert!(began.elapsed() < Duration::from_secs(60), "{} of {count} have completed", outcomes.len());
        let mut completions = Vec::new();
        ring.wait(Some(Duration::from_secs(1)), &mut completions).unwrap();
        for completion in completions {
            let Completion::Disk { token, outcome } = completion else { panic!("nothing is watched") };
            outcomes.insert(token, outcome.map(|read| read.map(|buffer| buffer.to_vec())));
        }
    }
    outcomes.into_values().collect()
}

#[test]
fn more_operations_than_submission_queue_entries() {
    const BLOCKS: usize = 600;
    for mut ring in reactors() {
        let disk = Rc::new(Disk::new(tempfile::tempfile().unwrap().into()));
        let mut expected: Vec<u8> = (0..BLOCKS).flat_map(|block| [block as u8 | 1; BLOCK_BYTES]).collect();
        let writes = expected.chunks(BLOCK_BYTES).enumerate().map(|(block, bytes)| DiskOp::Write {
            offset: (block * BLOCK_BYTES) as u64,
            data: Chunk::whole(Buffer::copy_of(bytes)),
            fua: block == 0,
        });
        assert_eq!(run(&mut ring, &disk, writes.collect()), vec![Ok(None); BLOCKS]);

        let zero = |offset, may_unmap| DiskOp::Zero { offset, len: 8192, may_unmap };
        assert_eq!(
            run(&mut ring, &disk, vec![zero(512, true), zero(8704, false), DiskOp::Flush]),
            [const { Ok(None) }; 3]
        );
        expected[512..512 + 16384].fill(0);

        let read = |offset| DiskOp::Read { offset, buffer: Buffer::new(expected.len()) };
        let outcomes = run(&mut ring, &disk, vec![read(0), read(512)]);
        assert!(outcomes[0] == Ok(Some(expected)), "other bytes were read");
        assert!(outcomes[1] == Err(IoFault), "a read beyond the end succeeded");
    }
}

/// More buffers than the pool keeps, so that registered, pooled and fresh ones all take part.
#[test]
fn large_transfers_move_the_bytes_of_their_own_buffers() {
    const BYTES: usize = 128 << 10;
    const SKIPPED: usize = 512;
    for mut ring in reactors() {
        let disk = Rc::new(Disk::new(tempfile::tempfile().unwrap().into()));
        for round in 0..2 {
            let bytes = |number: usize| vec![(number + round) as u8; BYTES];
            let writes = (0..100).map(|number| {
                let buffer = Rc::new(Buffer::copy_of(&[vec![0xff; SKIPPED], bytes(number)].concat()));
                let data = Chunk { buffer, offset: SKIPPED, len: BYTES };
                DiskOp::Write { offset: (number * BYTES) as u64, data, fua: number == 0 }
            });
            assert_eq!(run(&mut ring, &disk, writes.collect()), vec![Ok(None); 100]);
            let read = |number| DiskOp::Read { offset: (number * BYTES) as u64, buffer: Buffer::new(BYTES) };
            let outcomes = run(&mut ring, &disk, (0..100).map(read).collect());
            assert!(outcomes.into_iter().eq((0..100).map(|number| Ok(Some(bytes(number))))));
        }
    }
}

#[test]
fn wait_returns_on_readiness_or_timeout() {
    for mut ring in reactors() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        ring.watch(7, &ours, Interest::READ).unwrap();
        let mut completions = Vec::new();
        let began = Instant::now();
        // The kernel interrupts a wait when it has task work for the thread, such as tearing down another
        // io_uring.
        for _ in 0..5 {
            ring.wait(Some(Duration::from_millis(20)), &mut completions).unwrap();
        }
        assert!(completions.is_empty() && began.elapsed() >= Duration::from_millis(40));
        drop(theirs);
        ring.wait(None, &mut completions).unwrap();
        assert!(matches!(completions[..], [Completion::Ready(7)]), "{completions:?}");
    }
}

/// By default the kernel counts a wait in the ring as I/O wait, which monitoring takes for a saturated disk.
#[test]
fn without_disk_operations_the_thread_is_not_in_io_wait() {
    let mut ring = Reactor::new().unwrap();
    let disk = Rc::new(Disk::new(tempfile::tempfile().unwrap().into()));
    assert_eq!(run(&mut ring, &disk, vec![DiskOp::Flush]), [Ok(None)]);
    let file = format!("/proc/self/task/{}/syscall", rustix::thread::gettid().as_raw_nonzero());
    let observer = std::thread::spawn(move || {
        let sample = |_| {
            std::thread::sleep(Duration::from_millis(5));
            let call = std::fs::read_to_string(&file).unwrap();
            let words = Vec::from_iter(call.split(' '));
            let flags = || u32::from_str_radix(&words[4][2..], 16).unwrap();
            let is_in_ring = words[0].parse::<libc::c_long>().ok()? == libc::SYS_io_uring_enter;
            Some(is_in_ring && flags() & io_uring::EnterFlags::NO_IOWAIT.bits() == 0)
        };
        (0..).filter_map(sample).take(10).collect::<Vec<_>>()
    });
    while !observer.is_finished() {
        ring.wait(Some(Duration::from_millis(20)), &mut Vec::new()).unwrap();
    }
    assert!(!observer.join().unwrap().contains(&true));
}
