//! Runs one input through a target, detecting panics, hangs and excessive memory use.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

use crate::targets::Target;
use crate::{corpus, memory};

/// The CPU time after which an input counts as a hang or a denial of service.
const INPUT_TIME_MAX: Duration = Duration::from_secs(10);

/// The CPU time used by this process, which is independent of the machine's load.
pub fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec as u32)
}

/// The result of running one fuzz input: either the target handled it cleanly, or it failed.
pub enum Verdict {
    /// The target accepted or rejected the input cleanly.
    Fine,
    /// The target panicked or used too much memory, with a description.
    Failed(String),
}

/// The fuzz input that is running and its sequence number, from which the watchdog thread detects a hang.
struct Current {
    input: Vec<u8>,
    number: u64,
}

/// Runs fuzz inputs through one fuzz target, while a watchdog thread detects hangs.
pub struct Executor {
    target: &'static Target,
    current: Arc<Mutex<Current>>,
}

impl Executor {
    /// Prepares to run inputs through the fuzz target. Starts the watchdog thread, and silences panic output,
    /// because each run returns the panic's message instead.
    pub fn new(target: &'static Target) -> Self {
        std::panic::set_hook(Box::new(|_| {}));
        let current = Arc::new(Mutex::new(Current { input: Vec::new(), number: 0 }));
        let watched = Arc::clone(&current);
        // The watchdog runs until the process exits.
        std::thread::spawn(move || watch(target.name, &watched));
        Self { target, current }
    }

    /// Runs one input, catching panics and measuring peak memory use.
    pub fn run(&self, input: &[u8]) -> Verdict {
        self.set(input);
        let run = || catch_unwind(AssertUnwindSafe(|| (self.target.run)(input)));
        let (result, bytes) = memory::measure_peak(run);
        match result {
            Ok(()) if bytes > self.target.held_bytes_max => Verdict::Failed(format!("holds {bytes} bytes")),
            Ok(()) => Verdict::Fine,
            Err(payload) => Verdict::Failed(
                payload
                    .downcast_ref::<String>()
                    .cloned()
                    .or_else(|| payload.downcast_ref::<&str>().map(|text| (*text).to_owned()))
                    .unwrap_or_else(|| "panics without a message".to_owned()),
            ),
        }
    }

    fn set(&self, input: &[u8]) {
        let mut current = self.current.lock();
        current.input.clear();
        current.input.extend_from_slice(input);
        current.number += 1;
    }
}

/// The fuzzer's watchdog thread. If one input runs too long, saves that input and exits the process, since a
/// looping thread cannot be stopped.
fn watch(target: &str, watched: &Mutex<Current>) {
    let mut number = 0;
    let mut since = processor_time();
    loop {
        std::thread::sleep(Duration::from_millis(500));
        let current = watched.lock();
        if current.number != number {
            number = current.number;
            since = processor_time();
        } else if processor_time() - since > INPUT_TIME_MAX {
            match corpus::save_failure(target, &current.input) {
                Ok(path) => println!("fuzz {target}: hangs on {}", path.display()),
                Err(error) => println!("fuzz {target}: hangs, and the input could not be saved: {error:#}"),
            }
            std::process::exit(1);
        }
    }
}
