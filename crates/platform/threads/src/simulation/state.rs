//! The scheduler's bookkeeping: processes, tasks, what they wait for, and when they are due.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::hash_map::Entry;
use std::panic::Location;
use std::time::Duration;

use rustc_hash::FxHashMap;

use super::task::{Body, Suspender};
use super::{Process, Timing};

/// The rate, in thousandths, of a clock without drift.
const EVEN: u64 = 1000;

/// One task switch in this many is a stall.
const STALL_ODDS: u32 = 500;

/// Longer timeouts are shortened to this, about 100 days, so that times cannot overflow.
const TIMEOUT_NS_MAX: u128 = 1 << 53;

std::thread_local! {
    /// Separate from `STATE`, because a variable without a destructor is read in one instruction.
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
    static STATE: RefCell<Option<State>> = const { RefCell::new(None) };
}

#[inline]
pub(crate) fn is_simulated() -> bool {
    IS_SIMULATED.get()
}

/// Accesses the state of this thread's simulation. `act` must not switch tasks.
pub(crate) fn with<T>(act: impl FnOnce(&mut State) -> T) -> T {
    STATE.with_borrow_mut(|state| act(state.as_mut().expect("this thread has a scheduler")))
}

pub(super) fn install(state: State) {
    assert!(!IS_SIMULATED.replace(true), "a thread has only one scheduler");
    STATE.set(Some(state));
}

pub(super) fn uninstall() {
    IS_SIMULATED.set(false);
    STATE.take();
}

/// What a task waits for. Mutexes and condition variables are identified by their addresses.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Wait {
    Processor,
    Sleep,
    Mutex(usize),
    Condition(usize),
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct TaskId(usize);

struct ProcessState {
    name: String,
    clock_permille: u64,
    paused_until_ns: u64,
}

pub(super) struct Task {
    name: String,
    process: Process,
    /// `None` while the task runs.
    body: Option<Body>,
    /// `None` until the task first runs.
    suspender: Option<Suspender>,
    wait: Wait,
    place: Option<&'static Location<'static>>,
    /// The number of the only entry in `State::due` that is still valid for this task, or 0.
    ticket: u64,
}

/// Invariant: a task is in a list of waiters exactly while its `wait` is a mutex or a condition variable.
pub(crate) struct State {
    now_ns: u64,
    rng: fastrand::Rng,
    timing: Timing,
    processes: Vec<ProcessState>,
    /// Indexed by `TaskId`. IDs are not reused.
    tasks: Vec<Option<Task>>,
    current: Option<TaskId>,
    /// The time, ticket and task of each planned resumption.
    due: BinaryHeap<Reverse<(u64, u64, TaskId)>>,
    last_ticket: u64,
    /// Never iterated, because addresses differ between runs.
    waiters: FxHashMap<Wait, Vec<TaskId>>,
}

impl State {
    pub(super) fn new(seed: u64, timing: Timing) -> Self {
        Self {
            now_ns: 0,
            rng: fastrand::Rng::with_seed(seed),
            timing,
            processes: Vec::new(),
            tasks: Vec::new(),
            current: None,
            due: BinaryHeap::new(),
            last_ticket: 0,
            waiters: FxHashMap::default(),
        }
    }

    pub(super) fn now_ns(&self) -> u64 {
        self.now_ns
    }

    pub(super) fn advance_to(&mut self, time_ns: u64) {
        self.now_ns = self.now_ns.max(time_ns);
    }

    fn task(&mut self, id: TaskId) -> &mut Task {
        self.tasks[id.0].as_mut().expect("the task has not ended")
    }

    pub(crate) fn random(&mut self) -> u64 {
        self.rng.u64(..)
    }

    pub(super) fn add_process(&mut self, name: &str, clock_permille: u64) -> Process {
        self.processes.push(ProcessState { name: name.to_owned(), clock_permille, paused_until_ns: 0 });
        Process(self.processes.len() - 1)
    }

    pub(super) fn processes(&self) -> Vec<Process> {
        (0..self.processes.len()).map(Process).collect()
    }

    pub(super) fn pause(&mut self, process: Process, until_ns: u64) {
        self.processes[process.0].paused_until_ns = until_ns;
    }

    pub(super) fn add_task(&mut self, process: Process, name: &str, body: Body) {
        self.tasks.push(Some(Task {
            name: name.to_owned(),
            process,
            body: Some(body),
            suspender: None,
            wait: Wait::Processor,
            place: None,
            ticket: 0,
        }));
        self.plan(TaskId(self.tasks.len() - 1), self.now_ns);
    }

    /// The caller drops the task, because destructors on its stack may use the scheduler.
    pub(super) fn remove_task(&mut self, id: TaskId) -> Option<Task> {
        self.stop_waiting(id);
        self.tasks[id.0].take()
    }

    pub(super) fn tasks(&self) -> Vec<TaskId> {
        (0..self.tasks.len()).filter(|id| self.tasks[*id].is_some()).map(TaskId).collect()
    }

    pub(super) fn tasks_of(&mut self, process: Process) -> Vec<TaskId> {
        self.tasks().into_iter().filter(|id| self.task(*id).process == process).collect()
    }

    pub(super) fn current_name(&self) -> Option<&str> {
        Some(&self.processes[self.current_process()?.0].name)
    }

    pub(super) fn current_process(&self) -> Option<Process> {
        Some(self.tasks[self.current?.0].as_ref()?.process)
    }

    /// Moves the running task to another process, and returns its previous one.
    pub(super) fn replace_process(&mut self, new: Process) -> Process {
        std::mem::replace(&mut self.task(self.current.expect("a task is running")).process, new)
    }

    fn clock_permille(&self) -> u64 {
        self.current_process().map_or(EVEN, |process| self.processes[process.0].clock_permille)
    }

    /// The time on the clock of the running task's process, or outside a task the virtual time.
    pub(crate) fn local_time_ns(&self) -> u64 {
        self.now_ns * self.clock_permille() / EVEN
    }

    /// Makes a task due a random time after `earliest_ns`, and cancels its earlier plan.
    fn plan(&mut self, id: TaskId, earliest_ns: u64) {
        let is_stall = self.rng.u32(..STALL_ODDS) == 0;
        let delay_ns: u64 =
            1 + self.rng.u64(..=if is_stall { self.timing.stall_ns } else { self.timing.switch_ns });
        self.last_ticket += 1;
        self.task(id).ticket = self.last_ticket;
        self.due.push(Reverse((earliest_ns + delay_ns, self.last_ticket, id)));
    }

    pub(super) fn next_due(&mut self) -> Option<u64> {
        loop {
            let Reverse((time_ns, ticket, id)) = *self.due.peek()?;
            let task: Option<&Task> = self.tasks[id.0].as_ref().filter(|task| task.ticket == ticket);
            let paused_until_ns = task.map(|task| self.processes[task.process.0].paused_until_ns);
            if paused_until_ns.is_some_and(|until_ns| until_ns <= time_ns) {
                return Some(time_ns);
            }
            self.due.pop();
            if let Some(until_ns) = paused_until_ns {
                self.plan(id, until_ns);
            }
        }
    }

    pub(super) fn take_next(&mut self) -> Option<TaskId> {
        self.next_due()?;
        let Reverse((time_ns, _, id)) = self.due.pop()?;
        self.advance_to(time_ns);
        self.task(id).ticket = 0;
        Some(id)
    }

    pub(super) fn enter(&mut self, id: TaskId) -> Body {
        assert!(self.current.replace(id).is_none(), "a task does not drive the scheduler");
        self.task(id).body.take().expect("the task is suspended")
    }

    /// Ends the running task's turn. `body` is `None` if the task has ended.
    pub(super) fn leave(&mut self, id: TaskId, body: Option<Body>) {
        self.current = None;
        self.task(id).body = body;
    }

    pub(super) fn set_suspender(&mut self, suspender: Suspender) {
        self.task(self.current.expect("a task is running")).suspender = Some(suspender);
    }

    pub(super) fn is_preempted(&mut self) -> bool {
        self.current.is_some() && self.rng.u32(..1000) < self.timing.preemptions_permille
    }

    /// Records what the running task waits for. `timeout` is measured on its process's clock.
    pub(super) fn begin_wait(
        &mut self,
        wait: Wait,
        timeout: Option<Duration>,
        place: &'static Location<'static>,
    ) -> Suspender {
        let id = self.current.unwrap_or_else(|| panic!("{place}: only a task can wait"));
        if matches!(wait, Wait::Mutex(_) | Wait::Condition(_)) {
            self.waiters.entry(wait).or_default().push(id);
        }
        if let Some(timeout) = timeout {
            let local_ns = timeout.as_nanos().min(TIMEOUT_NS_MAX) as u64;
            self.plan(id, self.now_ns + (local_ns * EVEN).div_ceil(self.clock_permille()));
        }
        let task = self.task(id);
        task.wait = wait;
        task.place = Some(place);
        task.suspender.expect("the task has started")
    }

    /// Returns whether the running task was woken, as opposed to having timed out.
    pub(super) fn end_wait(&mut self) -> bool {
        self.stop_waiting(self.current.expect("a task is running")) == Wait::Processor
    }

    fn stop_waiting(&mut self, id: TaskId) -> Wait {
        let wait = std::mem::replace(&mut self.task(id).wait, Wait::Processor);
        if let Entry::Occupied(mut waiters) = self.waiters.entry(wait) {
            waiters.get_mut().retain(|other| *other != id);
            if waiters.get().is_empty() {
                waiters.remove();
            }
        }
        wait
    }

    fn wake(&mut self, id: TaskId) {
        self.stop_waiting(id);
        self.plan(id, self.now_ns);
    }

    pub(crate) fn wake_all(&mut self, wait: Wait) {
        self.waiters.remove(&wait).into_iter().flatten().for_each(|id| self.wake(id));
    }

    pub(crate) fn wake_one(&mut self, wait: Wait) {
        if let Some(&id) = self.waiters.get(&wait).and_then(|waiters| self.rng.choice(waiters)) {
            self.wake(id);
        }
    }

    pub(super) fn name(&self, id: TaskId) -> String {
        let task: &Task = self.tasks[id.0].as_ref().expect("the task has not ended");
        format!("{}/{}", self.processes[task.process.0].name, task.name)
    }

    pub(super) fn describe(&mut self, id: TaskId) -> String {
        let name = self.name(id);
        let task = self.task(id);
        let what = match task.wait {
            Wait::Processor => "is runnable",
            Wait::Sleep => "sleeps",
            Wait::Mutex(_) => "waits for a mutex",
            Wait::Condition(_) if task.ticket == 0 => "waits for a notification",
            Wait::Condition(_) => "waits for a notification or a timeout",
        };
        task.place
            .map_or_else(|| format!("{name} has not started"), |place| format!("{name} {what} at {place}"))
    }
}
