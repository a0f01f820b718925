//! Runs the workers of `testing/history` on the nodes, and checks their combined history.

use std::collections::HashMap;
use std::fs;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use anyhow::{Context, bail};
use history::{Event, EventKind, Summary, counter};

use super::cluster::at_once;
use super::job::{Job, OFTEN, wait_for};
use super::node::Node;

/// Every workload except appends, which the kernel's GFS2 does not keep coherent between its own nodes.
pub const COHERENT: &str = "data,mapped,names,listing,locks";

/// Slows a container to about the speed of User Mode Linux. At full speed its fcntl(2) locks arrive faster than
/// a kernel node's `dlm_controld` reads them, which then never gets to its own node's requests.
const LOCKSTEP_PACE: &str = "--pause-us 30000";

/// A bound for workers that a failed scenario never stops.
const WORK_MS_MAX: u64 = 900_000;

/// The frequency of the time stamp counter, which is the only clock that all nodes share.
static COUNTER_KHZ: LazyLock<u64> = LazyLock::new(|| counter::khz(Duration::from_millis(200)));

/// Two kernel nodes can deadlock in rename(2), which then fails with ESTALE (docs/takeover.md). A single one
/// could get that error only through Lockstep's fault, so it must get none.
fn kernel_options(nodes: &[Arc<Node>]) -> &'static str {
    if nodes.iter().filter(|node| node.is_kernel()).count() > 1 { "--repeat-stale-renames" } else { "" }
}

struct Worker {
    node: Arc<Node>,
    job: Job,
    state: State,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum State {
    Running,
    Stopped,
    /// The worker's node has failed, so its last operations may be unfinished.
    Lost,
}

impl Worker {
    fn events(&self) -> anyhow::Result<Vec<Event>> {
        let output = self.job.output();
        let lines = output.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        lines.map(|line| serde_json::from_str(line).with_context(|| line.to_owned())).collect()
    }

    /// The number of operations that have returned. Fails if one has returned an error.
    fn done(&self) -> anyhow::Result<usize> {
        let output = self.job.output();
        if let Some(line) = output.lines().find(|line| line.contains("\"Broken\"")) {
            bail!("a worker on {} got an error: {line}", self.node);
        }
        Ok(output.matches("\"Return\"").count())
    }
}

/// Workers on one set of shared files. A worker's number is its index.
pub struct Workload {
    options: String,
    /// Further options of `work` for the workers on kernel nodes, and for those on Lockstep's.
    extras: [&'static str; 2],
    workers: Vec<Worker>,
}

impl Workload {
    /// Creates the files, and starts two threads on each node. `kinds` is the argument of `work --kinds`.
    pub fn start(nodes: &[Arc<Node>], kinds: &str) -> anyhow::Result<Self> {
        let pace = if kinds.contains("locks") { LOCKSTEP_PACE } else { "" };
        Self::with_options(nodes, format!("--kinds {kinds}"), [kernel_options(nodes), pace])
    }

    /// Starts every coherent workload, and tolerates no error even where kernel nodes cause it.
    pub fn start_strict(nodes: &[Arc<Node>]) -> anyhow::Result<Self> {
        Self::with_options(nodes, format!("--kinds {COHERENT}"), ["", LOCKSTEP_PACE])
    }

    /// Starts workers that a development build of Lockstep can keep up with inside User Mode Linux.
    pub fn start_slow(nodes: &[Arc<Node>], kinds: &str) -> anyhow::Result<Self> {
        Self::with_options(nodes, format!("--kinds {kinds} --threads 1"), ["--pause-us 200000"; 2])
    }

    /// Starts workers that sync each change. Each has one thread: a second could read a change that is not
    /// synced yet, and that a power cut may undo.
    pub fn start_stable(nodes: &[Arc<Node>]) -> anyhow::Result<Self> {
        let options = format!("--kinds {COHERENT} --stable --threads 1");
        Self::with_options(nodes, options, [kernel_options(nodes), LOCKSTEP_PACE])
    }

    /// Starts workers that are both slow and stable. They map no files, for which Lockstep needs Linux 6.6.
    pub fn start_slow_and_stable(nodes: &[Arc<Node>]) -> anyhow::Result<Self> {
        let options = "--kinds data,names,listing,locks --stable --threads 1";
        Self::with_options(nodes, options.to_owned(), ["--pause-us 200000"; 2])
    }

    fn with_options(nodes: &[Arc<Node>], options: String, extras: [&'static str; 2]) -> anyhow::Result<Self> {
        nodes[0].run("$interop prepare $top/work")?;
        let mut workload = Self { options, extras, workers: Vec::new() };
        nodes.iter().try_for_each(|node| workload.join(node))?;
        Ok(workload)
    }

    /// Starts another worker, on `node`.
    pub fn join(&mut self, node: &Arc<Node>) -> anyhow::Result<()> {
        let extra = self.extras[usize::from(!node.is_kernel())];
        let script = format!(
            "exec $interop work $top/work --worker {} --ms {WORK_MS_MAX} --until $job.stop --counter-khz {} {} {extra}",
            self.workers.len(),
            *COUNTER_KHZ,
            self.options
        );
        self.workers.push(Worker {
            node: Arc::clone(node),
            job: Job::start(node, &script)?,
            state: State::Running,
        });
        Ok(())
    }

    fn running(&self) -> impl Iterator<Item = &Worker> {
        self.workers.iter().filter(|worker| worker.state == State::Running)
    }

    /// Waits until each running worker has completed `operations` more.
    pub fn advance(&self, operations: usize) -> anyhow::Result<()> {
        let workers: Vec<&Worker> = self.running().collect();
        at_once(&workers, |worker| {
            let goal = worker.done()? + operations;
            wait_for(&format!("{operations} more operations on {}", worker.node), OFTEN * 5, || {
                let done = worker.done()?;
                worker.job.ensure_running().map(|()| done >= goal)
            })
        })
        .map(drop)
    }

    /// Describes how far each running worker has come.
    pub fn progress(&self) -> anyhow::Result<String> {
        let mut workers: Vec<&Worker> = self.running().collect();
        workers.sort_by_key(|worker| worker.node.id());
        let lines = workers.iter().map(|worker| {
            Ok(format!(
                "  {:17} {:6} operations since it mounted, no errors\n",
                worker.node.to_string(),
                worker.done()?
            ))
        });
        lines.collect()
    }

    /// Stops the worker on the node `id`.
    pub fn leave(&mut self, id: usize) -> anyhow::Result<()> {
        self.stop(|worker| worker.node.id() == id)
    }

    fn stop(&mut self, is_meant: impl Fn(&Worker) -> bool) -> anyhow::Result<()> {
        let mut meant: Vec<&mut Worker> = self
            .workers
            .iter_mut()
            .filter(|worker| worker.state == State::Running && is_meant(worker))
            .collect();
        meant.iter().try_for_each(|worker| fs::write(worker.job.file("stop"), ""))?;
        for worker in &mut meant {
            worker.job.wait()?;
            worker.state = State::Stopped;
        }
        Ok(())
    }

    /// Declares that the worker on the node `id` has failed with its node.
    pub fn lose(&mut self, id: usize) {
        for worker in &mut self.workers {
            if worker.state == State::Running && worker.node.id() == id {
                worker.state = State::Lost;
            }
        }
    }

    /// The longest time that a completed operation has taken.
    pub fn longest_wait(&self) -> anyhow::Result<Duration> {
        let mut longest_ns = 0;
        for worker in &self.workers {
            let mut called_ns = HashMap::new();
            for event in worker.events()? {
                let before = called_ns.insert(event.thread, event.at_ns);
                if let (EventKind::Return(_), Some(before)) = (event.kind, before) {
                    longest_ns = longest_ns.max(event.at_ns.saturating_sub(before));
                }
            }
        }
        Ok(Duration::from_nanos(longest_ns))
    }

    /// Stops all workers, and checks that only lost ones saw errors and that the history is linearizable.
    pub fn check(&mut self) -> anyhow::Result<Summary> {
        self.stop(|_| true)?;
        let mut events = Vec::new();
        let mut lost = Vec::new();
        for (number, worker) in (0..).zip(&self.workers) {
            events.extend(worker.events()?);
            lost.extend((worker.state == State::Lost).then_some(number));
        }
        history::check(&events, &lost).with_context(|| {
            let workers: Vec<String> = self.workers.iter().map(|worker| worker.node.to_string()).collect();
            format!("the history of the workers on {}", workers.join(", "))
        })
    }
}
