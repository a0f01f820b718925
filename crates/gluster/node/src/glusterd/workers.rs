//! Runs the background jobs of `glusterd`, each on a thread of its own, and tells what they are doing.
//!
//! A job is a function that does one round of work and says when the next is due. A job that the configuration gives
//! nothing to do sleeps until that changes.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use threads::{Instant, Mutex};

use super::local_server::LocalServer;

/// When a job's next round is due.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Wake {
    After(Duration),
    /// When this server's files and processes have followed a change of the configuration.
    OnChange,
    Never,
}

impl Wake {
    /// The next round of a job that polls only while it `has_work`, which must depend on the configuration alone.
    pub const fn polling(has_work: bool, interval: Duration) -> Self {
        if has_work { Self::After(interval) } else { Self::OnChange }
    }
}

#[derive(Clone, Copy)]
struct Activity {
    /// `None` during a round.
    waits_for: Option<Wake>,
    since: Instant,
    rounds: u64,
}

/// What each job is doing, by its name.
#[derive(Default)]
pub struct Workers(Mutex<BTreeMap<&'static str, Activity>>);

impl Workers {
    fn record(&self, name: &'static str, waits_for: Option<Wake>, rounds: u64) {
        self.0.lock().insert(name, Activity { waits_for, since: Instant::now(), rounds });
    }

    /// A table with a line for each job.
    pub fn describe(&self) -> String {
        let mut table = format!("{:<18} {:<20} {:>8} {:>8}\n", "Worker", "State", "Seconds", "Rounds");
        for (name, Activity { waits_for, since, rounds }) in self.0.lock().iter() {
            let state = match waits_for {
                None => "working",
                Some(Wake::After(_)) => "waiting for a timer",
                Some(Wake::OnChange) => "idle",
                Some(Wake::Never) => "done",
            };
            // Writing to a String does not fail.
            let _ = writeln!(table, "{name:<18} {state:<20} {:>8} {rounds:>8}", since.elapsed().as_secs());
        }
        table
    }
}

/// Starts a thread that calls `round` whenever that is due. `M` is what the job remembers between its rounds.
///
/// # Errors
/// If the thread cannot be started.
pub fn spawn<J: Send + Sync + 'static, M: Default + 'static>(
    local: &Arc<LocalServer>,
    name: &'static str,
    job: &Arc<J>,
    round: fn(&Arc<J>, &mut M) -> Wake,
) -> io::Result<()> {
    let local = Arc::clone(local);
    let job = Arc::clone(job);
    threads::spawn_named(name, move || {
        let mut memory = M::default();
        for rounds in 0.. {
            let seen = local.configuration.reconciled();
            local.workers.record(name, None, rounds);
            let wake = round(&job, &mut memory);
            local.workers.record(name, Some(wake), rounds + 1);
            match wake {
                Wake::After(delay) => threads::sleep(delay),
                Wake::OnChange => local.configuration.wait_for_more_than(seen),
                Wake::Never => return,
            }
        }
    })
}
