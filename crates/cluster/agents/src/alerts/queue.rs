//! Bounds the agents that run and wait. Each recipient has its own queue, so a hung agent holds up no other.

use std::collections::{BTreeMap, VecDeque};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_model::Attributes;
use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::outcome;
use crate::subprocess::run_unrecorded;

const RUNNING_MAX: usize = 16;
const WAITING_MAX: usize = 1000;

/// A call waits this long for the one before it, so that an agent that is quick gets its events in order.
const HEAD_START: Duration = Duration::from_millis(500);

/// An alert's id and a recipient.
type Key = (String, String);

/// One call of an agent.
pub struct Delivery {
    pub path: String,
    /// Makes the command for `path`. It may read files, so it is not called by the thread that submits.
    pub command: fn(&str) -> Command,
    pub environment: Vec<(String, String)>,
    pub timeout: Duration,
}

/// *Invariant:* a queue exists only while a thread serves it.
#[derive(Clone, Default)]
pub struct Queues(Arc<(Mutex<BTreeMap<Key, Queue>>, Condvar)>);

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Delivery>,
    threads: usize,
    running: usize,
    last_start: Option<Instant>,
    has_overflowed: bool,
}

impl Queue {
    /// How long the next call has to wait.
    fn pause(&self) -> Option<Duration> {
        let last_start = self.last_start.filter(|_| self.running > 0 && !self.waiting.is_empty())?;
        HEAD_START.checked_sub(last_start.elapsed())
    }
}

impl Queues {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, Queue>> {
        self.0.0.lock()
    }

    pub fn submit(&self, key: Key, delivery: Delivery) {
        let mut queues = self.lock();
        let queue = queues.entry(key.clone()).or_default();
        queue.waiting.push_back(delivery);
        if queue.threads < RUNNING_MAX {
            let shared = self.clone();
            let key = key.clone();
            queue.threads +=
                usize::from(std::thread::Builder::new().spawn(move || shared.serve(&key)).is_ok());
        }
        if queue.waiting.len() > WAITING_MAX || queue.threads == 0 {
            queue.waiting.pop_front();
            if !std::mem::replace(&mut queue.has_overflowed, true) {
                tracing::warn!(
                    alert = key.0,
                    "an alert agent cannot keep up, so its oldest events are dropped; make it faster or lower its timeout"
                );
            }
        }
        if queue.threads == 0 {
            queues.remove(&key);
        }
    }

    fn serve(&self, key: &Key) {
        while let Some(delivery) = self.next(key) {
            if let Err(why) = delivery.run() {
                let alert = &key.0;
                let path = delivery.path;
                tracing::warn!(
                    alert,
                    path,
                    why,
                    "an alert agent failed, so its recipient may have missed an event"
                );
            }
            self.lock().entry(key.clone()).and_modify(|queue| queue.running -= 1);
        }
    }

    fn next(&self, key: &Key) -> Option<Delivery> {
        let mut queues = self.lock();
        while let Some(pause) = queues.get(key)?.pause() {
            self.0.1.wait_for(&mut queues, pause);
        }
        let queue = queues.get_mut(key)?;
        let next = queue.waiting.pop_front();
        if next.is_some() {
            queue.running += 1;
            queue.last_start = Some(Instant::now());
        }
        queue.threads -= usize::from(next.is_none());
        if queue.threads == 0 {
            queues.remove(key);
            self.0.1.notify_all();
        }
        next
    }

    pub fn drain(&self, timeout: Duration) {
        self.0.1.wait_while_for(&mut self.lock(), |queues| !queues.is_empty(), timeout);
    }
}

impl Delivery {
    fn run(&self) -> Result<(), String> {
        let mut command = (self.command)(&self.path);
        let ended = run_unrecorded(command.envs(self.environment.iter().cloned()), self.timeout)
            .map_err(|why| format!("cannot run {}: {why}", command.get_program().display()))?;
        let variables = Attributes::from_iter(self.environment.iter().cloned());
        match ended.status {
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(format!("{status}: {}", outcome::reason(&ended.redacted_output(&variables)))),
            None => Err(format!("it was killed after its timeout of {:?}", self.timeout)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(text: &str, timeout: Duration) -> Delivery {
        let command = |text: &str| {
            let mut shell = Command::new("sh");
            shell.args(["-c", text]);
            shell
        };
        Delivery { path: text.to_owned(), command, environment: Vec::new(), timeout }
    }

    #[test]
    fn a_hung_agent_is_bounded_and_delays_no_other() {
        let queues = Queues::default();
        let directory = tempfile::tempdir().unwrap();
        let hung = ("hung".to_owned(), String::new());
        let long = Duration::from_secs(60);
        let flag = directory.path().join("flag").display().to_string();
        for _ in 0..2 * WAITING_MAX {
            queues.submit(hung.clone(), script(&format!("until test -e {flag}; do sleep 0.2; done"), long));
        }
        let waiting = std::mem::take(&mut queues.lock().get_mut(&hung).unwrap().waiting);
        assert!(waiting.len() <= WAITING_MAX && queues.lock()[&hung].threads == RUNNING_MAX);
        queues.submit(Key::default(), script(&format!("touch {flag}"), long));
        queues.drain(long / 2);
        assert!(queues.lock().is_empty());
    }

    #[test]
    fn a_call_gives_the_one_before_it_a_head_start() {
        let queues = Queues::default();
        let long = Duration::from_secs(60);
        let began = Instant::now();
        (0..2).for_each(|_| queues.submit(Key::default(), script("sleep 0.2", long)));
        queues.drain(long);
        assert!(began.elapsed() >= Duration::from_millis(400));
    }

    #[test]
    fn a_failure_says_why() {
        assert!(script("sleep 60", Duration::from_millis(50)).run().unwrap_err().contains("timeout"));
        assert_eq!(
            script("echo no; exit 3", Duration::from_secs(60)).run().unwrap_err(),
            "exit status: 3: no"
        );
    }
}
