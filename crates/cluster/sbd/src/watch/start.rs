//! What the daemon waits for before it arms the watchdog.

use std::time::Duration;

use control::readiness;
use os::clock::boottime;

use super::{TICK, Watcher};
use crate::disk::DiskError;
use crate::format::{Timeouts, seconds};
use crate::obstacle::{Obstacle, command};
use crate::settings::{Settings, StartDelay};
use crate::{devices, protocol};

/// The timeouts of the first device that answers, or without devices those of the settings.
pub fn find_timeouts(settings: &Settings) -> Result<Timeouts, Obstacle> {
    let began = boottime();
    while !settings.devices.is_empty() {
        let results = devices::all(settings, |disk| disk.header());
        if let Some(header) = results.iter().find_map(|(_, header)| header.as_ref().ok()) {
            return Ok(header.timeouts);
        }
        let why = devices::failures(&results).join("; ");
        let remedy = Some(command(&settings.devices, &["dump"]));
        let obstacle = Obstacle { reason: format!("no device can be used: {why}"), remedy };
        if boottime() - began >= settings.start_timeout {
            return Err(obstacle);
        }
        obstacle.record();
        readiness::notify(&format!("STATUS=Waiting for a device: {why}"));
        std::thread::sleep(seconds(1));
    }
    Ok(settings.timeouts)
}

/// Waits for `SBD_DELAY_START`, and for the watchdog of a daemon that has died, which a new one would save from its reset.
pub fn delay(settings: &Settings, timeouts: &Timeouts) {
    let twice_the_timeout = seconds(timeouts.watchdog_s) * 2;
    let configured = match settings.start_delay {
        StartDelay::Fixed(delay) => delay,
        StartDelay::UntilFenced if settings.devices.is_empty() => twice_the_timeout,
        StartDelay::UntilFenced => seconds(timeouts.msgwait_s),
    };
    let has_died = protocol::socket().exists();
    let delay = configured.max(if has_died { twice_the_timeout } else { Duration::ZERO });
    if !delay.is_zero() {
        let why = if has_died { "the previous sbd has not exited cleanly" } else { "SBD_DELAY_START" };
        tracing::info!(why, "starting in {} s", delay.as_secs());
        readiness::notify(&format!("STATUS=Starting in {} s: {why}", delay.as_secs()));
        Obstacle::from(format!("it waits {} s before it starts: {why}", delay.as_secs())).record();
        std::thread::sleep(delay);
    }
}

/// Waits until this node has read its mailbox on enough devices.
pub fn await_mailboxes(watcher: &Watcher) -> Result<(), Obstacle> {
    let first_read =
        seconds(watcher.state().timeouts.in_effect().allocate_s) * 2 + watcher.settings.io_timeout;
    let until = boottime() + watcher.settings.start_timeout.max(first_read);
    loop {
        let state = watcher.state();
        let was_fenced = state.failures.iter().any(|why| matches!(why, Some(DiskError::Fenced(_))));
        if !was_fenced && state.health.reads_enough(boottime()) {
            return Ok(());
        }
        if was_fenced || boottime() >= until {
            let problems = watcher.device_problems(&state).into_iter().map(|(_, why)| why);
            let words: &[&str] =
                if was_fenced { &["message", &watcher.settings.node, "clear"] } else { &["dump"] };
            let remedy = Some(command(&watcher.settings.devices, words));
            return Err(Obstacle { reason: problems.collect::<Vec<_>>().join("; "), remedy });
        }
        drop(state);
        std::thread::sleep(TICK);
    }
}
