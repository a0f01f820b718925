//! Disk transfers through io_uring. The ring also polls the epoll instance, so the thread waits in one place.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::{Duration, Instant};

use block::Buffer;
use io_uring::{EnterFlags, IoUring, opcode, squeue, types};

use super::CallResult;
use super::disk::Transfer;
use super::fixed_buffers::FixedBuffers;

/// Size of the io_uring submission queue. Operations that do not fit wait in the process until there is room.
const ENTRIES: u32 = 256;

/// The io_uring `user_data` value that marks the completion of the poll on the epoll instance, as opposed to
/// a disk transfer.
const WATCH: u64 = u64::MAX;

/// Copying this much to a socket takes far longer than a system call.
const LARGE_BYTES: usize = 128 << 10;

/// How long the thread stays in the ring after its last transfer, if an idle wait there counts as I/O wait.
const LINGER: Duration = Duration::from_millis(2);

/// An io_uring that only its creating thread may submit to.
pub struct Uring {
    uring: IoUring,
    fixed_buffers: FixedBuffers,
    backlog: VecDeque<squeue::Entry>,
    /// The transfers and commands that are queued or submitted.
    unfinished: usize,
    queued_write_bytes: usize,
    is_watching: bool,
    /// When the last transfer finished. `None` from Linux 6.15, which can wait without counting it as I/O wait.
    active_at: Option<Instant>,
}

impl Uring {
    /// Creates the io_uring instance for disk I/O.
    ///
    /// # Errors
    /// If the kernel is older than 6.1 or io_uring is disabled.
    pub fn new() -> io::Result<Self> {
        let uring = IoUring::builder().setup_single_issuer().setup_defer_taskrun().build(ENTRIES)?;
        // A system call filter may allow io_uring_setup(2) and refuse io_uring_enter(2).
        uring.submit()?;
        let fixed_buffers = FixedBuffers::new(&uring.submitter());
        Ok(Self {
            active_at: (!uring.params().is_feature_no_iowait()).then(Instant::now),
            uring,
            fixed_buffers,
            backlog: VecDeque::new(),
            unfinished: 0,
            queued_write_bytes: 0,
            is_watching: false,
        })
    }

    /// Queues a read, write or flush of `file` for io_uring. `file` must stay open until `wait` returns the
    /// result under `index`. `buffer` contains the memory of the call.
    pub fn transfer(&mut self, index: usize, file: BorrowedFd<'_>, call: Transfer, buffer: Option<&Buffer>) {
        let fd = types::Fd(file.as_raw_fd());
        let slot = buffer.and_then(|buffer| self.fixed_buffers.slot_of(&self.uring.submitter(), buffer));
        if let Transfer::Write { len, .. } = call {
            self.queued_write_bytes += len;
        }
        let sqe = match (call, slot) {
            (Transfer::Read { into, len, offset }, None) => {
                opcode::Read::new(fd, into, len as u32).offset(offset).build()
            }
            (Transfer::Read { into, len, offset }, Some(slot)) => {
                opcode::ReadFixed::new(fd, into, len as u32, slot).offset(offset).build()
            }
            (Transfer::Write { from, len, offset, flags }, None) => {
                opcode::Write::new(fd, from, len as u32).offset(offset).rw_flags(flags).build()
            }
            (Transfer::Write { from, len, offset, flags }, Some(slot)) => {
                opcode::WriteFixed::new(fd, from, len as u32, slot).offset(offset).rw_flags(flags).build()
            }
            (Transfer::Flush, _) => opcode::Fsync::new(fd).flags(types::FsyncFlags::DATASYNC).build(),
        };
        self.queue(index, sqe);
    }

    /// Queues a command. Whatever it refers to must stay valid until `wait` returns the result under `index`.
    fn queue(&mut self, index: usize, sqe: squeue::Entry) {
        self.backlog.push_back(sqe.user_data(index as u64));
        self.unfinished += 1;
    }

    /// Whether the thread should wait elsewhere, because it is idle and a wait in the ring counts as I/O wait. Each move
    /// costs a needless wake-up, so it does not happen between the requests of a stream.
    pub fn is_better_left(&self) -> bool {
        self.unfinished == 0 && self.active_at.is_some_and(|at| at.elapsed() >= LINGER)
    }

    /// Submits the queued entries, and waits for a completion.
    fn enter(&mut self, timeout: Option<Duration>) -> io::Result<usize> {
        let lingers = self.unfinished == 0 && self.active_at.is_some();
        let timeout = timeout.into_iter().chain(lingers.then_some(LINGER)).min();
        let timespec = timeout.map(types::Timespec::from);
        let args = match &timespec {
            Some(timespec) => types::SubmitArgs::new().timespec(timespec),
            None => types::SubmitArgs::new(),
        };
        let mut flags = EnterFlags::GETEVENTS | EnterFlags::EXT_ARG;
        flags.set(EnterFlags::NO_IOWAIT, self.unfinished == 0 && !lingers);
        let queued = self.uring.submission().len() as u32;
        // SAFETY: `EXT_ARG` announces the type of `args`.
        unsafe { self.uring.submitter().enter(queued, 1, flags.bits(), Some(&args)) }
    }

    fn refill(&mut self) {
        self.queued_write_bytes = 0;
        let mut submission = self.uring.submission();
        // SAFETY: the reactor keeps the buffers and the descriptor of a call until it has the result.
        while self.backlog.front().is_some_and(|sqe| unsafe { submission.push(sqe) }.is_ok()) {
            self.backlog.pop_front();
        }
    }

    /// After an error the transfers stay queued.
    pub fn start_large_writes(&mut self) {
        if self.queued_write_bytes >= LARGE_BYTES {
            self.refill();
            let _ = self.uring.submit();
        }
    }

    /// Submits the queued transfers and waits for a completion, for `epoll` to become readable, or for the
    /// timeout. Returns whether `epoll` is readable.
    ///
    /// # Errors
    /// From io_uring_enter(2), except for interruptions and timeouts.
    pub fn wait(
        &mut self,
        epoll: BorrowedFd<'_>,
        timeout: Option<Duration>,
        finished: &mut Vec<CallResult>,
    ) -> io::Result<bool> {
        if !std::mem::replace(&mut self.is_watching, true) {
            let poll = opcode::PollAdd::new(types::Fd(epoll.as_raw_fd()), libc::POLLIN as u32);
            self.backlog.push_back(poll.build().user_data(WATCH));
        }
        self.refill();
        let immediately = !self.backlog.is_empty() || !self.uring.completion().is_empty();
        let outcome = if immediately { self.uring.submit() } else { self.enter(timeout) };
        if let Err(error) = outcome {
            let expected = [Some(libc::ETIME), Some(libc::EINTR), Some(libc::EBUSY), Some(libc::EAGAIN)];
            if !expected.contains(&error.raw_os_error()) {
                return Err(error);
            }
        }
        for cqe in self.uring.completion() {
            if cqe.user_data() == WATCH {
                self.is_watching = false;
            } else {
                let result =
                    usize::try_from(cqe.result()).map_err(|_| io::Error::from_raw_os_error(-cqe.result()));
                self.unfinished -= 1;
                self.active_at = self.active_at.map(|_| Instant::now());
                finished.push((cqe.user_data() as usize, result));
            }
        }
        Ok(!self.is_watching)
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use rustix::event::epoll;

    use super::*;

    #[test]
    fn on_an_old_kernel_an_idle_wait_in_the_ring_ends_by_itself() {
        let Ok(uring) = Uring::new() else {
            return println!("skip on_an_old_kernel_an_idle_wait_in_the_ring_ends_by_itself: no io_uring");
        };
        let long_ago = Instant::now() - LINGER;
        let mut uring = Uring { active_at: Some(long_ago), ..uring };
        let mut finished = Vec::new();
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).unwrap();
        assert!(uring.is_better_left());
        uring.queue(0, opcode::Nop::new().build());
        assert!(!uring.is_better_left());
        uring.wait(epoll.as_fd(), None, &mut finished).unwrap();
        assert!(finished.len() == 1 && uring.active_at > Some(long_ago + LINGER));
        assert!(!uring.wait(epoll.as_fd(), None, &mut finished).unwrap());
        assert!(uring.is_better_left());
    }
}
