//! The mount's executor: one thread that acts on FUSE requests and brick replies, and polls all tasks.
//!
//! Waking another thread costs more than most requests do, so this one also makes the system calls, unless `copiers`
//! take them. Tasks must not block.

mod load;
mod watches;

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use futures_channel::oneshot;
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use gluster_client::Task;
use parking_lot::Mutex;
use rustix::event::epoll::{self, Event};
use rustix::event::{EventfdFlags, Timespec, eventfd};

use crate::copiers::Copiers;
use load::Load;
use watches::Watches;

/// How long to busy-poll after an event. An application's next request, or a nearby brick's reply, often
/// arrives faster than a sleeping CPU wakes up.
const SPIN: Duration = Duration::from_micros(100);

/// If a yield takes this long, the CPU is contended and busy-polling is paused. A thread that yields waits
/// for the other's whole time slice, whereas a sleeping one is woken ahead of it.
const CROWDED: Duration = Duration::from_millis(1);
const CROWDED_PAUSE: Duration = Duration::from_millis(50);

/// A callback that spawns a task, which need not be `Send`, on the reactor's thread.
pub type Start<'a> = &'a mut dyn FnMut(LocalBoxFuture<'static, ()>);

/// A descriptor that the reactor watches with epoll.
pub trait Source: AsFd + Send + Sync {
    /// Reads a bounded amount of input and queues it, on any thread. Called when the descriptor is readable, or
    /// writable if `Reactor::watch_writable` asked for that.
    fn receive(&self) {}

    /// Acts on the input after each [`Self::receive`], on the reactor's thread. `start` spawns a task there.
    fn ready(self: Arc<Self>, start: Start<'_>);

    /// Called after [`Reactor::flush_soon`] once all tasks are idle, to send what they have queued in one
    /// batch.
    fn flush(self: Arc<Self>) {}
}

/// The sources, tasks and timers that any thread may register with the reactor.
#[derive(Default)]
struct Registrations {
    to_flush: Vec<Arc<dyn Source>>,
    to_poll: Vec<Arc<dyn Source>>,
    /// The sources from which a copier has received.
    received: Vec<Arc<dyn Source>>,
    spawned: Vec<Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>>,
    timers: BTreeMap<Instant, Vec<oneshot::Sender<()>>>,
}

/// The handle to the reactor thread. Any thread may use it to watch a descriptor, spawn a task or set a
/// timer.
pub struct Reactor {
    watches: Watches,
    copiers: OnceLock<Copiers>,
    /// An eventfd that wakes the reactor from `epoll_wait`.
    wakeup: OwnedFd,
    has_work: AtomicBool,
    is_asleep: AtomicBool,
    has_ended: AtomicBool,
    registrations: Mutex<Registrations>,
}

impl Wake for Reactor {
    fn wake(self: Arc<Self>) {
        self.notify();
    }
}

fn poll(source: Arc<dyn Source>, start: Start<'_>) {
    source.receive();
    source.ready(start);
}

impl Reactor {
    /// Starts the reactor thread.
    ///
    /// # Errors
    /// If epoll, the eventfd or the thread cannot be created.
    pub fn start() -> io::Result<Arc<Self>> {
        let wakeup = eventfd(0, EventfdFlags::CLOEXEC)?;
        let watches = Watches::new(&wakeup)?;
        let (copiers, has_work, is_asleep, has_ended, registrations) = Default::default();
        let reactor =
            Arc::new(Self { watches, copiers, wakeup, has_work, is_asleep, has_ended, registrations });
        let running = Arc::clone(&reactor);
        std::thread::Builder::new()
            .name("reactor".to_owned())
            .stack_size(16 << 20)
            .spawn(move || running.run())?;
        Ok(reactor)
    }

    /// Starts threads for the transfers of future sources.
    ///
    /// # Errors
    /// If a thread cannot be created.
    pub fn start_copiers(&self, count: usize) -> io::Result<()> {
        Copiers::start(count).map(|copiers| drop(self.copiers.set(copiers)))
    }

    pub fn copiers(&self) -> Copiers {
        self.copiers.get().cloned().unwrap_or_default()
    }

    /// Makes the reactor thread exit, which drops all tasks.
    pub fn shutdown(&self) {
        self.has_ended.store(true, SeqCst);
        self.notify();
    }

    fn notify(&self) {
        if !self.has_work.swap(true, SeqCst) && self.is_asleep.load(SeqCst) {
            let _ = rustix::io::write(&self.wakeup, &1u64.to_ne_bytes());
        }
    }

    /// Calls `source` whenever it is readable, until [`Self::unwatch`].
    ///
    /// # Errors
    /// If epoll refuses the descriptor.
    pub fn watch(&self, source: Arc<dyn Source>) -> io::Result<()> {
        self.watches.add(source)
    }

    /// Sets whether the event loop calls `Source::ready` when the descriptor `source` is writable, in
    /// addition to when it is readable.
    pub fn watch_writable(&self, source: &impl Source, is_wanted: bool) {
        self.watches.set_wants_writable(source, is_wanted);
    }

    pub fn unwatch(&self, source: &impl Source) {
        self.watches.remove(source);
    }

    /// Makes the event loop call [`Source::flush`] once, when all tasks are idle, so that what they have
    /// queued on `source` is sent in one batch.
    pub fn flush_soon(&self, source: Arc<dyn Source>) {
        self.registrations.lock().to_flush.push(source);
        self.notify();
    }

    /// Makes the event loop poll `source` once, even if its descriptor is not readable.
    pub fn poll_soon(&self, source: Arc<dyn Source>) {
        self.registrations.lock().to_poll.push(source);
        self.notify();
    }

    pub fn spawn(&self, task: Task) {
        self.spawn_local(|| task);
    }

    /// Runs a task that is not `Send`, and that `make` therefore makes on the reactor's thread.
    pub fn spawn_local<F: Future<Output = ()> + 'static>(&self, make: impl FnOnce() -> F + Send + 'static) {
        self.registrations.lock().spawned.push(Box::new(|| Box::pin(make())));
        self.notify();
    }

    /// Returns a receiver that completes after `duration`.
    pub fn after(&self, duration: Duration) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.registrations.lock().timers.entry(Instant::now() + duration).or_default().push(sender);
        self.notify();
        receiver
    }

    fn run(self: &Arc<Self>) {
        let mut tasks = FuturesUnordered::new();
        let mut events = Vec::with_capacity(64);
        let waker = Waker::from(Arc::clone(self));
        let [mut spins_from, mut turn_began] = [Instant::now(); 2];
        let mut load = Load::new(turn_began);
        while !self.has_ended.load(SeqCst) {
            self.has_work.store(false, SeqCst);
            let mut registrations = self.registrations.lock();
            let now = Instant::now();
            while let Some(due) = registrations.timers.first_entry().filter(|first| *first.key() <= now) {
                due.remove().into_iter().for_each(|timer| _ = timer.send(()));
            }
            tasks.extend(registrations.spawned.drain(..).map(|make| make()));
            let next_timer = registrations.timers.first_key_value().map(|(due, _)| *due);
            let to_poll = std::mem::take(&mut registrations.to_poll);
            let received = std::mem::take(&mut registrations.received);
            drop(registrations);
            received.into_iter().for_each(|source| source.ready(&mut |task| tasks.push(task)));
            to_poll.into_iter().for_each(|source| poll(source, &mut |task| tasks.push(task)));
            while let Poll::Ready(Some(())) = tasks.poll_next_unpin(&mut Context::from_waker(&waker)) {}
            let to_flush = std::mem::take(&mut self.registrations.lock().to_flush);
            to_flush.into_iter().for_each(Source::flush);
            self.copiers.get().inspect(|copiers| copiers.submit());
            load.record_turn(turn_began, Instant::now());
            self.wait(&mut events, next_timer, &mut spins_from);
            turn_began = Instant::now();
            self.copiers.get().inspect(|copiers| copiers.set_overloaded(load.is_overloaded(turn_began)));
            for source in events.drain(..).filter_map(|event| self.watches.source_of(event)) {
                match self.copiers.get().filter(|copiers| copiers.take_all()) {
                    Some(copiers) => self.receive_on(copiers, source),
                    None => poll(source, &mut |task| tasks.push(task)),
                }
            }
        }
    }

    /// A source's input stays bounded, because each turn acts on it before it starts another copier.
    fn receive_on(self: &Arc<Self>, copiers: &Copiers, source: Arc<dyn Source>) {
        self.watches.set_paused(&*source, true);
        let this = Arc::clone(self);
        copiers.run(move || {
            source.receive();
            this.registrations.lock().received.push(Arc::clone(&source));
            this.watches.set_paused(&*source, false);
            this.notify();
        });
    }

    /// Waits for an event, new work or the deadline `until`. Busy-polls briefly first, unless `spins_from` is
    /// in the future.
    fn wait(&self, events: &mut Vec<Event>, until: Option<Instant>, spins_from: &mut Instant) {
        let mut has_events = |timeout: Option<Duration>| {
            let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
            epoll::wait(&self.watches, rustix::buffer::spare_capacity(events), timeout.as_ref())
                .is_ok_and(|count| count > 0)
        };
        let begun = Instant::now();
        // Copiers deliver in batches, and need the processors more.
        let may_spin = !self.copiers.get().is_some_and(Copiers::take_all);
        while may_spin && begun >= *spins_from && begun.elapsed() < SPIN || self.has_work.load(SeqCst) {
            if has_events(Some(Duration::ZERO)) || self.has_work.load(SeqCst) {
                return;
            }
            std::thread::yield_now();
            if begun.elapsed() > CROWDED {
                *spins_from = Instant::now() + CROWDED_PAUSE;
            }
        }
        self.is_asleep.store(true, SeqCst);
        if !self.has_work.load(SeqCst) {
            has_events(until.map(|until| until.saturating_duration_since(Instant::now())));
        }
        self.is_asleep.store(false, SeqCst);
        if begun.elapsed() > 4 * SPIN {
            // Events are far apart, so skip busy-polling on the next wait too.
            *spins_from = (*spins_from).max(Instant::now() + SPIN);
        }
    }
}
