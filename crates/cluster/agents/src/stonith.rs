//! Fence devices as resources. Starting one only makes a node monitor it: any node may use any enabled device.

use std::collections::BTreeSet;
use std::path::Path;

use cluster_model::{Call, Outcome, exit_code};
use parking_lot::Mutex;

use crate::fence::{Device, FenceError};
use crate::outcome::{self, done};

/// The ids of the devices that this process has started.
static STARTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// `program` is `None` for a placeholder.
pub fn run(program: Option<&Path>, call: &Call) -> Outcome {
    let started = || STARTED.lock();
    match call.action.as_str() {
        "monitor" if call.interval.is_zero() && !started().contains(&call.resource) => {
            done(exit_code::NOT_RUNNING, "")
        }
        "monitor" | "start" | "reload" => {
            let outcome = program.map_or_else(Outcome::default, |program| monitor(program, call));
            if outcome.exit_code == exit_code::SUCCESS {
                started().insert(call.resource.clone());
            }
            outcome
        }
        "stop" => {
            started().remove(&call.resource);
            Outcome::default()
        }
        "notify" => Outcome::default(),
        action => done(exit_code::UNIMPLEMENTED, format!("fence devices have no action {action}")),
    }
}

fn monitor(program: &Path, call: &Call) -> Outcome {
    let check = |device: Device| {
        // An agent that does not offer a monitor might take any call for an order to fence. It is only monitored on request.
        let is_offered = || device.metadata().is_some_and(|metadata| metadata.action("monitor").is_some());
        if !call.interval.is_zero() || is_offered() { device.monitor(call.timeout) } else { Ok(()) }
    };
    match Device::new(&call.resource, program, &call.parameters).map(check) {
        Ok(Ok(())) => Outcome::default(),
        Ok(Err(why @ FenceError::TimedOut { .. })) => outcome::timed_out(why.to_string()),
        Ok(Err(why)) => done(exit_code::GENERIC, outcome::reason(&why.to_string())),
        Err(why) => done(exit_code::CONFIGURED, why.to_string()),
    }
}
