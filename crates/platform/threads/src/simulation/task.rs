//! Switches between the scheduler and the stacks of its tasks.

use std::any::Any;
use std::backtrace::Backtrace;
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, Location, catch_unwind, resume_unwind};
use std::ptr::NonNull;
use std::time::Duration;

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};

use super::Process;
use super::state::{self, TaskId, Wait};

/// The address space for one task's stack. Only the pages in use take memory.
const STACK_BYTES: usize = 1 << 20;

std::thread_local! {
    /// The stacks of ended tasks. Mapping a new one takes longer than most tasks run.
    static STACKS: RefCell<Vec<DefaultStack>> = const { RefCell::new(Vec::new()) };
}

/// Why the scheduler resumes a task.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Resume {
    Run,
    /// The task unwinds.
    Die,
    /// The task returns its backtrace and keeps waiting.
    Report,
}

/// How a task's turn ended.
pub(super) enum Step {
    Blocked,
    Backtrace(String),
    Ended,
    Panicked(String),
}

/// The payload with which a killed task unwinds.
struct Killed;

pub(super) type Body = Coroutine<Resume, Step, Step>;

/// The means by which a task returns to the scheduler. It is valid until the task ends.
#[derive(Clone, Copy)]
pub(super) struct Suspender(NonNull<Yielder<Resume, Step>>);

pub(super) fn new(work: impl FnOnce() + 'static) -> Body {
    // A coroutine can start with at most 1 KiB of captures.
    let work = Box::new(work);
    let stack = STACKS
        .with_borrow_mut(Vec::pop)
        .unwrap_or_else(|| DefaultStack::new(STACK_BYTES).expect("there is address space for a stack"));
    Coroutine::with_stack(stack, |yielder: &Yielder<Resume, Step>, mut why: Resume| {
        state::with(|state| state.set_suspender(Suspender(NonNull::from(yielder))));
        while why == Resume::Report {
            why = yielder.suspend(Step::Blocked);
        }
        let run = AssertUnwindSafe(|| (why == Resume::Run).then(work));
        match catch_unwind(run) {
            Err(cause) if !cause.is::<Killed>() => Step::Panicked(message_of(&*cause)),
            _ => Step::Ended,
        }
    })
}

/// Runs `work` with the running task as a member of `process`. Returns `None` if that is killed.
pub(super) fn visit<T>(process: Process, work: impl FnOnce() -> T) -> Option<T> {
    let own = state::with(|state| state.replace_process(process));
    let result = catch_unwind(AssertUnwindSafe(work));
    state::with(|state| state.replace_process(own));
    match result {
        Ok(value) => Some(value),
        Err(cause) if cause.is::<Killed>() => {
            // The task must not continue before the rest of the process has been killed.
            block(Wait::Processor, Some(Duration::ZERO));
            None
        }
        Err(cause) => resume_unwind(cause),
    }
}

fn message_of(cause: &dyn Any) -> String {
    let text = cause.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| cause.downcast_ref::<&str>().copied()).unwrap_or_default().to_owned()
}

/// Gives a task a turn.
pub(super) fn resume(id: TaskId, why: Resume) -> Step {
    let mut body = state::with(|state| state.enter(id));
    match body.resume(why) {
        CoroutineResult::Yield(step) => {
            state::with(|state| state.leave(id, Some(body)));
            step
        }
        CoroutineResult::Return(mut step) => {
            STACKS.with_borrow_mut(|stacks| stacks.push(body.into_stack()));
            if let Step::Panicked(message) = &mut step {
                *message = format!("{} panics: {message}", state::with(|state| state.name(id)));
            }
            state::with(|state| state.leave(id, None));
            drop(state::with(|state| state.remove_task(id)));
            step
        }
    }
}

/// Suspends the running task until it is woken or `timeout` has passed. Returns whether it was woken.
#[track_caller]
pub(crate) fn block(wait: Wait, timeout: Option<Duration>) -> bool {
    let place = Location::caller();
    let suspender = state::with(|state| state.begin_wait(wait, timeout, place));
    // SAFETY: the pointer is that of the running task, whose yielder lives on its stack until it ends.
    let yielder: &Yielder<Resume, Step> = unsafe { suspender.0.as_ref() };
    // Read before suspending: afterwards, another task of a killed process may be in the middle of unwinding.
    let is_unwinding = std::thread::panicking();
    let mut why = yielder.suspend(Step::Blocked);
    while why == Resume::Report {
        why = yielder.suspend(Step::Backtrace(Backtrace::force_capture().to_string()));
    }
    let is_woken = state::with(|state| state.end_wait());
    // A second panic would abort the process, so in a destructor the wait just ends early.
    if why == Resume::Die && !is_unwinding {
        resume_unwind(Box::new(Killed));
    }
    is_woken
}

/// Lets other tasks run first, now and then.
#[track_caller]
pub(crate) fn maybe_preempt() {
    if state::with(|state| state.is_preempted()) && !std::thread::panicking() {
        block(Wait::Processor, Some(Duration::ZERO));
    }
}
