//! `sbd watch` without disks, with its real decisions, and the hardware watchdog that it feeds.

use std::time::Duration;

use cluster_sbd::Verdict;
use threads::simulation::now_ns;

use super::rack::{Notice, Rack};
use crate::world::{MS, S};

const TICK: Duration = Duration::from_millis(200);

/// Watches all machines for ever. It must not be paused with any of them.
pub fn run(rack: &Rack, timeout: Duration) {
    loop {
        threads::sleep(TICK);
        for at in 0..rack.machine_count() {
            let is_reset = rack.machine(at, |machine| {
                let now = machine.boottime();
                let is_paused = machine.paused_until > now_ns();
                machine.sbd.as_mut().is_some_and(|health| {
                    now + TICK >= health.fed_at() + timeout
                        || !is_paused && matches!(health.judge(now), Verdict::Reset(..))
                })
            });
            if is_reset {
                rack.notify(Notice::Fenced { at, by: None, boots_after: Some(rack.draw(100 * MS, 20 * S)) });
            }
        }
    }
}
