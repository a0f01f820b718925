//! Threads that run requests on different inodes while the reactor is overloaded.
//!
//! A request stays on its thread, with the tasks that it starts and the replies to their calls. Each poll and each reply
//! takes a turn for the task's [`Scope`].

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll, Wake, Waker};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use gluster_client::{Offspring, Scope};
use parking_lot::{Condvar, Mutex};

use super::turns::Turns;
use super::{STACK_BYTES, Source};
use crate::copiers::Copiers;

/// A thread that finds this many jobs leaves its system calls to the copiers. For fewer, waking one costs more.
const JOBS_OF_A_BACKLOG: usize = 8;

enum Job {
    Start(Box<dyn FnOnce() -> Offspring + Send>),
    Deliver(Scope, Box<dyn FnOnce() + Send>),
}

/// The thread and the scope of a task, when it made a call.
#[derive(Clone, Copy)]
pub struct Origin {
    thread: usize,
    scope: Scope,
}

/// The state of the calling thread, if it is one of these.
struct Local {
    thread: usize,
    to_flush: Vec<Arc<dyn Source>>,
}

thread_local! {
    static LOCAL: RefCell<Option<Local>> = const { RefCell::new(None) };
}

impl Origin {
    /// That of the running task, unless the reactor or another thread polls it.
    pub fn current() -> Option<Self> {
        let thread = LOCAL.with_borrow(|local| Some(local.as_ref()?.thread))?;
        Some(Self { thread, scope: Scope::current()? })
    }
}

/// Has the calling thread flush `source` when its tasks are idle. Returns the source if this is no request thread.
pub fn flush_soon(source: Arc<dyn Source>) -> Option<Arc<dyn Source>> {
    LOCAL.with_borrow_mut(|local| match local {
        Some(local) => {
            local.to_flush.push(source);
            None
        }
        None => Some(source),
    })
}

#[derive(Default)]
struct Inbox {
    jobs: Mutex<Vec<Job>>,
    has_woken_tasks: AtomicBool,
    has_work: Condvar,
}

impl Wake for Inbox {
    fn wake(self: Arc<Self>) {
        if !self.has_woken_tasks.swap(true, SeqCst) {
            // The thread is now either waiting, or has yet to look.
            drop(self.jobs.lock());
            self.has_work.notify_one();
        }
    }
}

impl Inbox {
    fn next_jobs(&self) -> Vec<Job> {
        let mut jobs = self.jobs.lock();
        self.has_work.wait_while(&mut jobs, |jobs| jobs.is_empty() && !self.has_woken_tasks.load(SeqCst));
        std::mem::take(&mut jobs)
    }
}

/// The threads run until the process ends.
pub struct RequestThreads {
    inboxes: Vec<Arc<Inbox>>,
}

impl RequestThreads {
    pub(super) fn start(count: usize, turns: &Arc<Turns>, copiers: &Copiers) -> io::Result<Self> {
        let inboxes: Vec<Arc<Inbox>> = std::iter::repeat_with(Arc::default).take(count).collect();
        for (thread, inbox) in inboxes.iter().cloned().enumerate() {
            let (turns, copiers) = (Arc::clone(turns), copiers.clone());
            let builder = std::thread::Builder::new().name("request".to_owned()).stack_size(STACK_BYTES);
            builder.spawn(move || run(thread, &inbox, &turns, &copiers))?;
        }
        Ok(Self { inboxes })
    }

    /// Runs the task that `start` returns. Those with the same `key` start in order, on one thread.
    pub fn spawn(&self, key: u64, start: impl FnOnce() -> Offspring + Send + 'static) {
        let thread = (key % self.inboxes.len() as u64) as usize;
        self.inboxes[thread].jobs.lock().push(Job::Start(Box::new(start)));
    }

    /// Runs `work` on the thread and in the scope of a call.
    pub fn deliver(&self, to: Origin, work: impl FnOnce() + Send + 'static) {
        self.inboxes[to.thread].jobs.lock().push(Job::Deliver(to.scope, Box::new(work)));
    }

    /// Wakes the threads for the jobs of one turn of the reactor.
    pub(super) fn submit(&self) {
        let busy = self.inboxes.iter().filter(|inbox| !inbox.jobs.lock().is_empty());
        busy.for_each(|inbox| _ = inbox.has_work.notify_one());
    }
}

fn run(thread: usize, inbox: &Arc<Inbox>, turns: &Turns, copiers: &Copiers) {
    LOCAL.set(Some(Local { thread, to_flush: Vec::new() }));
    let offspring: RefCell<Vec<Offspring>> = RefCell::default();
    let drive = |mut task: Offspring| {
        let offspring = &offspring;
        poll_fn(move |context| {
            let _turn = turns.take(task.scope());
            task.poll(context, |started| offspring.borrow_mut().push(started))
        })
    };
    let (mut tasks, waker) = (FuturesUnordered::new(), Waker::from(Arc::clone(inbox)));
    loop {
        let jobs = inbox.next_jobs();
        Copiers::set_backlog(jobs.len() >= JOBS_OF_A_BACKLOG);
        for job in jobs {
            match job {
                Job::Start(start) => tasks.push(drive(start())),
                Job::Deliver(scope, work) => {
                    let _turn = turns.take(&scope);
                    work();
                }
            }
        }
        loop {
            inbox.has_woken_tasks.store(false, SeqCst);
            tasks.extend(offspring.take().into_iter().map(drive));
            while let Poll::Ready(Some(())) = tasks.poll_next_unpin(&mut Context::from_waker(&waker)) {}
            if offspring.borrow().is_empty() && !inbox.has_woken_tasks.load(SeqCst) {
                break;
            }
        }
        let to_flush =
            LOCAL.with_borrow_mut(|local| local.as_mut().map(|it| std::mem::take(&mut it.to_flush)));
        to_flush.into_iter().flatten().for_each(Source::flush);
        copiers.submit();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::AtomicU32;
    use std::sync::mpsc::channel;

    use futures_util::FutureExt;
    use gluster_client::ScopedTask;

    use super::*;

    /// Runs `step` once for each inode, spread over four threads.
    fn run_on(inodes: &[u8], step: impl Fn() + Send + Sync + 'static) {
        let threads = RequestThreads::start(4, &Arc::default(), &Copiers::default()).unwrap();
        let (step, (sender, ended)) = (Arc::new(step), channel());
        for (key, &inode) in (0..).zip(inodes) {
            let (step, sender) = (Arc::clone(&step), sender.clone());
            let task = async move {
                step();
                sender.send(()).unwrap();
            };
            threads.spawn(key, move || ScopedTask::new(Scope::of([inode; 16]), task.boxed_local()));
        }
        threads.submit();
        drop(sender);
        assert_eq!(ended.iter().count(), inodes.len());
    }

    #[test]
    fn different_inodes_run_at_once_and_one_inode_does_not() {
        let all_four = Barrier::new(4);
        run_on(&[1, 2, 3, 4], move || _ = all_four.wait());
        let running = AtomicU32::new(0);
        run_on(&[1; 400], move || {
            assert_eq!(running.fetch_add(1, SeqCst), 0);
            std::thread::yield_now();
            running.fetch_sub(1, SeqCst);
        });
    }
}
