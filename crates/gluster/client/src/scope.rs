//! The inodes that a task uses, so that tasks on different inodes can run at the same time.
//!
//! The client relies on being interrupted only at an `await`. That still holds for each inode if an executor never
//! polls two tasks whose [`Scope`]s overlap. A task that reaches another inode must first [`include`] it, and gets it with
//! its next poll. Code that is not polled as a [`ScopedTask`] has all inodes.
//!
//! *Invariant:* a task uses the state of an inode, and changes or locks it on a brick, only within its scope. Debug builds
//! [`check`] that. State that all inodes share changes in single steps under its own lock.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::LocalBoxFuture;
use gluster_format::Gfid;

/// Enough for a write across two shards that looks them up. A task that needs more gets all inodes.
const INODES_MAX: usize = 5;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Scope {
    inodes: [Gfid; INODES_MAX],
    /// Above [`INODES_MAX`] for all inodes.
    count: usize,
}

impl Scope {
    pub const ALL: Self = Self { inodes: [[0; 16]; INODES_MAX], count: INODES_MAX + 1 };

    pub const fn of(gfid: Gfid) -> Self {
        Self { inodes: [gfid; INODES_MAX], count: 1 }
    }

    /// That of the [`ScopedTask`] which this thread is polling, if there is one.
    pub fn current() -> Option<Self> {
        RUNNING.with_borrow(|running| running.as_ref().map(|it| it.held))
    }

    fn listed(&self) -> Option<&[Gfid]> {
        self.inodes.get(..self.count)
    }

    fn contains(&self, gfid: &Gfid) -> bool {
        self.listed().is_none_or(|inodes| inodes.contains(gfid))
    }

    pub fn overlaps(&self, other: &Self) -> bool {
        self.listed().is_none_or(|inodes| inodes.iter().any(|gfid| other.contains(gfid)))
    }

    fn with(mut self, gfid: Gfid) -> Self {
        if !self.contains(&gfid) {
            let Some(free) = self.inodes.get_mut(self.count) else { return Self::ALL };
            (*free, self.count) = (gfid, self.count + 1);
        }
        self
    }
}

/// A task that a [`ScopedTask`] has started.
pub type Offspring = ScopedTask<LocalBoxFuture<'static, ()>>;

struct Running {
    held: Scope,
    wanted: Scope,
    offspring: Vec<Offspring>,
}

thread_local! {
    static RUNNING: RefCell<Option<Running>> = const { RefCell::new(None) };
}

/// Clears [`RUNNING`] after a panic too, because a simulation goes on with its next seed.
struct Polling;

impl Drop for Polling {
    fn drop(&mut self) {
        RUNNING.take();
    }
}

pub struct ScopedTask<F> {
    scope: Scope,
    future: F,
}

impl<F: Future + Unpin> ScopedTask<F> {
    pub const fn new(scope: Scope, future: F) -> Self {
        Self { scope, future }
    }

    /// What the next poll needs. It only grows.
    pub const fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Polls the task, and passes the tasks that it starts to `spawn`. Meanwhile nothing else may run in its scope.
    pub fn poll(&mut self, context: &mut Context<'_>, spawn: impl FnMut(Offspring)) -> Poll<F::Output> {
        let _polling = Polling;
        RUNNING.set(Some(Running { held: self.scope, wanted: self.scope, offspring: Vec::new() }));
        let progress = Pin::new(&mut self.future).poll(context);
        let Running { wanted, offspring, .. } = RUNNING.take().expect("polls are not nested");
        self.scope = wanted;
        offspring.into_iter().for_each(spawn);
        progress
    }
}

/// Waits until `widen` adds nothing to the task's scope.
fn grow(widen: impl Fn(Scope) -> Scope) -> impl Future<Output = ()> {
    poll_fn(move |context| {
        let must_wait = RUNNING.with_borrow_mut(|running| {
            running.as_mut().is_some_and(|it| {
                it.wanted = widen(it.wanted);
                widen(it.held) != it.held
            })
        });
        if must_wait {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(())
    })
}

/// Waits until the task may use an inode. Other tasks may run meanwhile, unless it already has it.
pub(crate) fn include(gfid: Gfid) -> impl Future<Output = ()> {
    grow(move |scope| scope.with(gfid))
}

/// The same for all inodes, before work that is too rare to be worth tracking.
pub(crate) fn include_all() -> impl Future<Output = ()> {
    grow(|_| Scope::ALL)
}

#[track_caller]
pub(crate) fn check(gfid: &Gfid) {
    debug_assert!(Scope::current().is_none_or(|it| it.contains(gfid)), "an inode is used out of scope");
}

/// Starts a task on one inode beside the calling one, if that has a scope. Otherwise passes `start` to `unscoped`.
pub(crate) fn spawn_for<S: FnOnce() -> F, F: Future<Output = ()> + 'static>(
    gfid: Gfid,
    start: S,
    unscoped: impl FnOnce(S),
) {
    if Scope::current().is_none() {
        return unscoped(start);
    }
    let task: Offspring = ScopedTask::new(Scope::of(gfid), Box::pin(start()));
    RUNNING.with_borrow_mut(|running| running.as_mut().map(|it| it.offspring.push(task)));
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use futures_util::FutureExt;
    use futures_util::future::join;

    use super::*;

    fn scope(numbers: impl IntoIterator<Item = u8>) -> Scope {
        numbers.into_iter().fold(Scope::of([0; 16]), |scope, number| scope.with([number; 16]))
    }

    /// The scope of each poll.
    fn polls(future: impl Future<Output = ()>) -> Vec<Scope> {
        let mut task = ScopedTask::new(scope([]), Box::pin(future));
        let mut scopes = vec![*task.scope()];
        while task.poll(&mut Context::from_waker(Waker::noop()), drop).is_pending() {
            scopes.push(*task.scope());
        }
        scopes
    }

    #[test]
    fn scopes_overlap_in_any_inode_and_a_large_one_has_all() {
        let [one, two] = [1, 2].map(|number| Scope::of([number; 16]));
        assert!(scope([1]).overlaps(&one) && one.overlaps(&scope([2, 1])) && !two.overlaps(&scope([1, 3])));
        assert!(Scope::ALL.overlaps(&one) && one.overlaps(&Scope::ALL) && Scope::ALL.overlaps(&Scope::ALL));
        assert_eq!(scope([1, 1, 2, 3, 4, 4]).listed().map(<[Gfid]>::len), Some(INODES_MAX));
        assert_eq!(scope(1..=5), Scope::ALL);
    }

    #[test]
    fn an_inode_is_granted_only_with_the_next_poll() {
        let user = async |number| {
            include([number; 16]).await;
            check(&[number; 16]);
        };
        assert_eq!(polls(user(0)), [scope([])]);
        assert_eq!(polls(join(user(1), user(1)).map(drop)), [scope([]), scope([1])]);
        assert_eq!(polls(include_all().then(|()| user(1))), [scope([]), Scope::ALL]);
        assert!(join(user(1), include_all()).now_or_never().is_some());
    }

    #[test]
    fn only_a_scoped_task_has_scoped_offspring() {
        let (mut unscoped, mut scopes) = (0, Vec::new());
        let mut spawn = || spawn_for([7; 16], || async {}, |_| unscoped += 1);
        spawn();
        let mut task = ScopedTask::new(scope([]), Box::pin(async { spawn() }));
        let context = &mut Context::from_waker(Waker::noop());
        assert!(task.poll(context, |it| scopes.push(*it.scope())).is_ready());
        drop(task);
        assert_eq!((unscoped, scopes), (1, vec![Scope::of([7; 16])]));
    }
}
