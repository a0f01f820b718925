//! Looks up what FUSE does not transmit about a request's caller: its capabilities, groups and mappings. Each lookup
//! takes longer than most requests, so it is made only if the answer matters.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::time::Duration;

use fuse::Request;
use gfs2_fs::Credentials;
use rustix::process::Pid;
use rustix::thread::{CapabilitySet, capabilities};
use rustix::time::{ClockId, clock_gettime};

const SLEEP_CHECK_INTERVAL: Duration = Duration::from_millis(2);
const SLEEP_CHECKS_MAX: u32 = 1000;

/// The thread that made a request.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    /// 0 for the kernel's own writeback, and for a thread outside the daemon's PID namespace.
    thread: u32,
    uid: u32,
    gid: u32,
}

impl Caller {
    pub fn of(request: &Request<'_>) -> Self {
        Self { thread: request.pid, uid: request.uid, gid: request.gid }
    }

    pub const fn thread(&self) -> u32 {
        self.thread
    }

    /// Whether the thread is outside the daemon's PID namespace.
    pub const fn is_hidden(&self) -> bool {
        self.thread == 0
    }

    /// Whether the thread has a capability in the daemon's user namespace. If the thread cannot be examined, only root
    /// is taken to have it.
    pub fn has(&self, capability: CapabilitySet) -> bool {
        self.examine(capability).unwrap_or(self.uid == 0)
    }

    fn examine(&self, capability: CapabilitySet) -> Option<bool> {
        let pid = i32::try_from(self.thread).ok().and_then(Pid::from_raw)?;
        let user_namespace = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/user")).ok();
        Some(
            capabilities(Some(pid)).ok()?.effective.contains(capability)
                && Some(user_namespace(&self.thread.to_string())?) == user_namespace("self"),
        )
    }

    /// Whether `gid` is the thread's group or, if it can be examined, one of its supplementary groups.
    pub fn is_in_group(&self, gid: u32) -> bool {
        let lists_group = |line: String| {
            line.strip_prefix("Groups:")
                .is_some_and(|groups| groups.split_whitespace().any(|group| group.parse() == Ok(gid)))
        };
        self.gid == gid || lines_of(self.thread, "status").any(lists_group)
    }

    /// The thread's SELinux context. Fails if the thread is hidden.
    pub fn label(&self) -> io::Result<Vec<u8>> {
        std::fs::read(format!("/proc/{}/attr/current", self.thread))
    }

    /// Whether the thread has a shared, writable mapping of a file with this inode number. This waits for the lock on
    /// the thread's address space, which its page fault may hold.
    pub fn maps_for_writing(&self, ino: u64) -> bool {
        shared_mappings(self.thread).any(|mapping| mapping == (ino, true))
    }

    /// Whether the thread, which must be waiting for a reply, is submitting I/O through AIO or io_uring, or is one of
    /// io_uring's own.
    pub fn is_in_asynchronous_io(&self) -> bool {
        self.is_thread_of_io_uring()
            || matches!(self.system_call(), Some(libc::SYS_io_submit | libc::SYS_io_uring_enter))
    }

    /// Whether the thread, which must be waiting for a reply, is in syncfs(2) or cannot be examined.
    pub fn may_be_in_syncfs(&self) -> bool {
        // A program for another instruction set has other numbers.
        let others = [libc::SYS_sync, libc::SYS_mount, libc::SYS_fsconfig];
        self.system_call().is_none_or(|call| !others.contains(&call))
    }

    /// The ID of the thread's process, and its start on the clock of [`uptime_ns`], rounded down to a clock tick.
    pub fn process(&self) -> Option<(u64, u64)> {
        const START_TIME: usize = 19;
        let id = lines_of(self.thread, "status")
            .find_map(|line| line.strip_prefix("Tgid:")?.trim().parse().ok())?;
        let status = lines_of(id, "stat").last()?;
        let ticks: u64 = status.rsplit_once(") ")?.1.split(' ').nth(START_TIME)?.parse().ok()?;
        Some((id.into(), ticks.checked_mul(1_000_000_000 / rustix::param::clock_ticks_per_second())?))
    }

    pub fn is_thread_of_io_uring(&self) -> bool {
        lines_of(self.thread, "comm").any(|name| name.starts_with("iou-"))
    }

    /// The kernel shows the number only once the thread is asleep.
    fn system_call(&self) -> Option<libc::c_long> {
        for _ in 0..SLEEP_CHECKS_MAX {
            match lines_of(self.thread, "syscall").next()?.as_str() {
                "running" => std::thread::sleep(SLEEP_CHECK_INTERVAL),
                line => return line.split(' ').next()?.parse().ok(),
            }
        }
        None
    }
}

impl Credentials for Caller {
    /// Writeback is always limited.
    fn may_exceed_quota(&self) -> bool {
        self.examine(CapabilitySet::SYS_RESOURCE) == Some(true)
    }
}

/// The time since the system started.
pub fn uptime_ns() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}

/// Whether a process in the daemon's PID namespace has a shared mapping of a file with this inode number. This waits
/// for the lock on each address space.
pub fn is_mapped_by_any_process(ino: u64) -> bool {
    processes().flat_map(shared_mappings).any(|(mapped, _)| mapped == ino)
}

/// The inode numbers, of any file system, that a process in the daemon's PID namespace can change through a mapping.
pub fn inodes_mapped_for_writing() -> BTreeSet<u64> {
    processes()
        .flat_map(shared_mappings)
        .filter_map(|(ino, is_writable)| is_writable.then_some(ino))
        .collect()
}

fn processes() -> impl Iterator<Item = u32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Yields the inode number of each of a thread's shared mappings, and whether that is writable.
fn shared_mappings(thread: u32) -> impl Iterator<Item = (u64, bool)> {
    lines_of(thread, "maps").filter_map(|line| {
        let mut fields = line.split_whitespace();
        let &[_, write, _, b's'] = fields.nth(1)?.as_bytes() else { return None };
        Some((fields.nth(2)?.parse().ok()?, write == b'w'))
    })
}

fn lines_of(thread: u32, name: &str) -> impl Iterator<Item = String> + use<> {
    let file = File::open(format!("/proc/{thread}/{name}"));
    // Names of files and commands need not be UTF-8.
    let lines = file.into_iter().flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok));
    lines.map(|line| String::from_utf8_lossy(&line).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_belongs_to_a_process_that_has_started_recently() {
        let started = std::thread::spawn(|| {
            Caller { thread: rustix::thread::gettid().as_raw_pid() as u32, uid: 0, gid: 0 }.process()
        });
        let (id, start) = started.join().unwrap().unwrap();
        assert_eq!(id, u64::from(std::process::id()));
        assert!(Duration::from_nanos(uptime_ns() - start) < Duration::from_secs(120));
    }

    #[test]
    fn a_thread_that_cannot_be_examined_has_only_what_its_ids_imply() {
        for thread in [0, u32::MAX, i32::MAX as u32] {
            let [root, user] = [0, 1000].map(|uid| Caller { thread, uid, gid: 7 });
            assert_eq!(root.examine(CapabilitySet::SYS_RESOURCE), None);
            assert!(root.has(CapabilitySet::FSETID) && !user.has(CapabilitySet::FSETID));
            assert!(user.is_in_group(7) && !user.is_in_group(0) && !user.maps_for_writing(1));
        }
    }
}
