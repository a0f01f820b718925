//! A seeded scheduler that runs threads as coroutines on one real thread, in virtual time.
//!
//! A task runs without interruption, and takes no time, until it blocks or is preempted while locking a mutex.
//! Every switch takes a random time, which decides the order of tasks. Equal seeds and calls give equal runs.
//!
//! Tasks belong to processes. A process has its own clock, and is paused or killed as a whole.

pub(crate) mod state;
pub(crate) mod task;

use std::fmt::Write;
use std::marker::PhantomData;
use std::rc::Rc;
use std::time::Duration;

use state::{State, Wait};
use task::{Resume, Step};

/// How often each task of a killed process is resumed. A destructor may have to wait for another task's mutex.
const KILL_ROUNDS: u32 = 100;

/// How erratically tasks are scheduled.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// How many of 1,000 attempts to lock a mutex are preempted.
    pub preemptions_permille: u32,
    /// The longest usual delay before a runnable task runs.
    pub switch_ns: u64,
    /// The longest rare delay, as on an overloaded machine.
    pub stall_ns: u64,
}

/// A simulated process.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Process(usize);

/// Simulates all threads, locks and clocks of this crate on the thread that created it, until it is dropped.
#[derive(Debug)]
pub struct Scheduler(PhantomData<Rc<()>>);

impl Scheduler {
    /// Starts a simulation at the virtual time 0.
    ///
    /// # Panics
    /// If this thread has a scheduler already.
    pub fn new(seed: u64, timing: Timing) -> Self {
        state::install(State::new(seed, timing));
        Self(PhantomData)
    }

    /// Starts a process whose clock runs at `clock_permille` thousandths of the speed of virtual time.
    pub fn start(&self, name: &str, clock_permille: u64, main: impl FnOnce() + 'static) -> Process {
        start_process(name, clock_permille, main)
    }

    /// Runs no task of `process` before the virtual time `until_ns`. Its clock keeps running.
    pub fn pause(&self, process: Process, until_ns: u64) {
        state::with(|state| state.pause(process, until_ns));
    }

    /// Ends all tasks of `process`. They are unwound to free their memory, so their destructors run: whatever
    /// connects the process to the rest of the simulation must be cut first.
    pub fn kill(&self, process: Process) {
        for _ in 0..KILL_ROUNDS {
            let tasks = state::with(|state| state.tasks_of(process));
            if tasks.is_empty() {
                return;
            }
            tasks.into_iter().for_each(|id| drop(task::resume(id, Resume::Die)));
        }
        // What remains is deadlocked in destructors, and cannot be unwound.
        for id in state::with(|state| state.tasks_of(process)) {
            std::mem::forget(state::with(|state| state.remove_task(id)));
        }
    }

    /// The virtual time at which the next task is due, or `None` if all wait without a timeout.
    pub fn next_due(&self) -> Option<u64> {
        state::with(State::next_due)
    }

    /// Advances the virtual time for an event outside the tasks. No task may be due before `time_ns`.
    pub fn advance_to(&self, time_ns: u64) {
        state::with(|state| state.advance_to(time_ns));
    }

    /// Advances the virtual time to [`Self::next_due`], and runs that task until it blocks.
    ///
    /// # Errors
    /// The task's name and message, if it panics.
    pub fn run_next(&self) -> Result<(), String> {
        match state::with(State::take_next).map(|id| task::resume(id, Resume::Run)) {
            Some(Step::Panicked(message)) => Err(message),
            _ => Ok(()),
        }
    }

    /// Lists what each task waits for, and where. With `directory`, adds the frames of its stack whose source files
    /// have that text in their paths, which needs debug information.
    pub fn describe(&self, directory: Option<&str>) -> String {
        let mut text = String::new();
        for id in state::with(|state| state.tasks()) {
            text += &state::with(|state| state.describe(id));
            text.push('\n');
            let Some(directory) = directory else { continue };
            let Step::Backtrace(backtrace) = task::resume(id, Resume::Report) else { continue };
            let lines: Vec<&str> = backtrace.lines().map(str::trim).collect();
            for pair in lines.windows(2) {
                let function = pair[0].split_once(": ").map(|(_, function)| function);
                if let (Some(function), Some((_, place))) = (function, pair[1].split_once(directory)) {
                    let name = function.split_once('<').map_or(function, |(name, _)| name);
                    writeln!(text, "    {place} {name}").expect("a string accepts any text");
                }
            }
        }
        text
    }
}

impl Drop for Scheduler {
    fn drop(&mut self) {
        state::with(|state| state.processes()).into_iter().for_each(|process| self.kill(process));
        state::uninstall();
    }
}

/// The virtual time in nanoseconds, free of any process's drift.
///
/// # Panics
/// If this thread has no scheduler.
pub fn now_ns() -> u64 {
    state::with(|state| state.now_ns())
}

/// Like [`Scheduler::start`], for a task.
///
/// # Panics
/// If this thread has no scheduler.
pub fn start_process(name: &str, clock_permille: u64, main: impl FnOnce() + 'static) -> Process {
    state::with(|state| {
        let process = state.add_process(name, clock_permille);
        state.add_task(process, "main", task::new(main));
        process
    })
}

/// The name of the calling task's process, or `None` outside a task.
pub fn process_name() -> Option<String> {
    state::with(|state| state.current_name().map(str::to_owned))
}

/// Starts a task in the calling task's process. Unlike a thread, it need not be `Send`.
///
/// # Panics
/// If the caller is not a task.
pub fn spawn(name: &str, work: impl FnOnce() + 'static) {
    spawn_in(current_process(), name, work);
}

/// Starts a task in a process that has not been killed.
///
/// # Panics
/// If this thread has no scheduler.
pub fn spawn_in(process: Process, name: &str, work: impl FnOnce() + 'static) {
    state::with(|state| state.add_task(process, name, task::new(work)));
}

/// The calling task's process.
///
/// # Panics
/// If the caller is not a task.
pub fn current_process() -> Process {
    state::with(|state| state.current_process()).expect("only a task has a process")
}

/// Runs `work` as if in a new thread of `process`, and waits for it. Unlike a task, it may borrow from the caller.
/// Returns `None` if `process` is killed meanwhile. Kill `process` before the caller's own.
///
/// # Panics
/// If the caller is not a task.
pub fn run_in<T>(process: Process, work: impl FnOnce() -> T) -> Option<T> {
    task::visit(process, work)
}

/// A condition variable without a mutex, for the simulation's own state. It needs none, because a task is
/// not interrupted between testing a condition and waiting.
#[derive(Debug, Default)]
pub struct Signal {
    /// Gives each signal its own address.
    _identity: u8,
}

impl Signal {
    /// Blocks the calling task until `poll` returns a value. It is called again after each notification.
    #[track_caller]
    pub fn wait_for<T>(&self, mut poll: impl FnMut() -> Option<T>) -> T {
        loop {
            if let Some(value) = poll() {
                return value;
            }
            task::block(self.as_wait(), None);
        }
    }

    /// Blocks the calling task until `is_done` returns true.
    #[track_caller]
    pub fn wait_until(&self, mut is_done: impl FnMut() -> bool) {
        self.wait_for(|| is_done().then_some(()));
    }

    /// Blocks the calling task until the next notification, or for `timeout`.
    #[track_caller]
    pub fn wait_timeout(&self, timeout: Duration) {
        task::block(self.as_wait(), Some(timeout));
    }

    pub fn notify_all(&self) {
        if state::is_simulated() {
            state::with(|state| state.wake_all(self.as_wait()));
        }
    }

    fn as_wait(&self) -> Wait {
        Wait::Condition(std::ptr::from_ref(self).addr())
    }
}
