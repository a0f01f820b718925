//! Writes back and drops a loop device's page cache after a program has closed the device.
//!
//! The kernel does that at the last close, which never comes, because the daemon keeps the device open.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{self, SyncSender};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;

/// All devices share one inotify instance, because all of root's processes together may have only 128.
static CLOSES: Mutex<Option<Arc<Closes>>> = Mutex::new(None);

#[derive(Debug)]
struct Closes {
    inotify: OwnedFd,
    /// Wakes the thread of each watch.
    wakers: Mutex<BTreeMap<i32, SyncSender<()>>>,
}

impl Closes {
    fn shared() -> io::Result<Arc<Self>> {
        let mut shared = CLOSES.lock();
        if let Some(closes) = &*shared {
            return Ok(closes.clone());
        }
        let closes =
            Arc::new(Self { inotify: inotify::init(CreateFlags::CLOEXEC)?, wakers: Mutex::default() });
        let reader = closes.clone();
        threads::spawn_named("closes", move || reader.dispatch())?;
        Ok(shared.insert(closes).clone())
    }

    fn dispatch(&self) {
        let mut buffer = [MaybeUninit::uninit(); 1024];
        let mut events = inotify::Reader::new(&self.inotify, &mut buffer);
        loop {
            match events.next() {
                Ok(event) => {
                    let has_lost_events = event.events().contains(ReadFlags::QUEUE_OVERFLOW);
                    for (_, waker) in
                        self.wakers.lock().iter().filter(|(id, _)| has_lost_events || **id == event.wd())
                    {
                        // A full channel already asks for the same work.
                        let _ = waker.try_send(());
                    }
                }
                Err(Errno::INTR) => {}
                Err(error) => return tracing::warn!(%error, "cannot watch for closed devices"),
            }
        }
    }
}

/// A copy of the device's descriptor, locked while the cache is being dropped. It is `None` after the release.
type Device = Mutex<Option<File>>;

/// Watches one device until it is dropped.
#[derive(Debug)]
pub(super) struct CloseWatch {
    closes: Arc<Closes>,
    id: i32,
    device: Arc<Device>,
}

impl CloseWatch {
    pub(super) fn start(node: &Path, device: BorrowedFd<'_>) -> io::Result<Self> {
        let closes = Closes::shared()?;
        let device = Arc::new(Mutex::new(Some(File::from(device.try_clone_to_owned()?))));
        let id = inotify::add_watch(&closes.inotify, node, WatchFlags::CLOSE)?;
        let (waker, wakes) = mpsc::sync_channel(1);
        closes.wakers.lock().insert(id, waker);
        let weak = Arc::downgrade(&device);
        let node = node.to_owned();
        let watch = Self { closes, id, device };
        threads::spawn_named("drop-cache", move || {
            for error in wakes.into_iter().filter_map(|()| drop_unless_mounted(&weak).err()) {
                tracing::warn!(node = %node.display(), %error, "cannot write back the page cache");
            }
        })?;
        Ok(watch)
    }

    /// Runs `release` while the cache is not being dropped. If it succeeds, closes this copy of the descriptor, which
    /// would keep the device bound.
    pub(super) fn release<E>(&self, release: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let mut device = self.device.lock();
        release().inspect(|()| *device = None)
    }
}

impl Drop for CloseWatch {
    fn drop(&mut self) {
        self.closes.wakers.lock().remove(&self.id);
        // The kernel has already removed the watch of a deleted node.
        let _ = inotify::remove_watch(&self.closes.inotify, self.id);
    }
}

/// Another process does the work. A thread that waited for the device would keep a killed worker from exiting.
fn drop_unless_mounted(device: &Weak<Device>) -> io::Result<()> {
    let Some(device) = device.upgrade() else { return Ok(()) };
    let device = device.lock();
    let Some(device) = &*device else { return Ok(()) };
    let number = rustix::fs::fstat(device)?.st_rdev;
    let number = (rustix::fs::major(number), rustix::fs::minor(number));
    if block::mountinfo::own()?.iter().any(|mount| mount.device == number) {
        return Ok(());
    }
    let mut command = Command::new("/proc/self/exe");
    let output = command.arg0("lockstep").args(["drbd", "drop-cache"]).stdin(device.try_clone()?).output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim())))
}
