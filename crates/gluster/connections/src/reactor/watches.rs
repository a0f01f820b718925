//! The descriptors that the reactor waits for.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};

use super::Source;

struct Watch {
    source: Arc<dyn Source>,
    wants_writable: bool,
    /// A copier is receiving from the source, so its events are off.
    is_paused: bool,
}

impl Watch {
    fn events(&self) -> EventFlags {
        match (self.is_paused, self.wants_writable) {
            // A hang-up is reported without being asked for.
            (true, _) => EventFlags::ONESHOT,
            (false, true) => EventFlags::IN | EventFlags::OUT,
            (false, false) => EventFlags::IN,
        }
    }
}

pub struct Watches {
    epoll: OwnedFd,
    all: Mutex<FxHashMap<u64, Watch>>,
}

fn key(fd: &(impl AsFd + ?Sized)) -> EventData {
    EventData::new_u64(fd.as_fd().as_raw_fd() as u64)
}

impl AsFd for Watches {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.epoll.as_fd()
    }
}

impl Watches {
    /// `wakeup` ends a wait, and has no source.
    pub fn new(wakeup: &OwnedFd) -> io::Result<Self> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        epoll::add(&epoll, wakeup, key(wakeup), EventFlags::IN | EventFlags::ET)?;
        Ok(Self { epoll, all: Mutex::default() })
    }

    pub fn add(&self, source: Arc<dyn Source>) -> io::Result<()> {
        let mut all = self.all.lock();
        epoll::add(&self.epoll, source.as_fd(), key(&*source), EventFlags::IN)?;
        all.insert(key(&*source).u64(), Watch { source, wants_writable: false, is_paused: false });
        Ok(())
    }

    pub fn remove(&self, source: &dyn Source) {
        let _ = epoll::delete(&self.epoll, source);
        let removed = self.all.lock().remove(&key(source).u64());
        drop(removed);
    }

    /// Does nothing if the source is no longer watched.
    fn change(&self, source: &dyn Source, change: impl FnOnce(&mut Watch)) {
        if let Some(watch) = self.all.lock().get_mut(&key(source).u64()) {
            let before = watch.events();
            change(watch);
            if watch.events() != before {
                let _ = epoll::modify(&self.epoll, source, key(source), watch.events());
            }
        }
    }

    pub fn set_wants_writable(&self, source: &dyn Source, is_wanted: bool) {
        self.change(source, |watch| watch.wants_writable = is_wanted);
    }

    pub fn set_paused(&self, source: &dyn Source, is_paused: bool) {
        self.change(source, |watch| watch.is_paused = is_paused);
    }

    pub fn source_of(&self, event: Event) -> Option<Arc<dyn Source>> {
        let all = self.all.lock();
        all.get(&{ event.data }.u64()).filter(|watch| !watch.is_paused).map(|watch| Arc::clone(&watch.source))
    }
}
