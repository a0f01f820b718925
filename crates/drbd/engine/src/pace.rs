//! The resync rate controller, which runs on the sync target and on the verify source.
//!
//! With `c-plan-ahead` 0 the rate is fixed. Otherwise the controller keeps `c-fill-target` sectors in flight,
//! or as many as arrive within `c-delay-target`. It spreads each correction over the planning horizon and
//! never exceeds `c-max-rate`. While applications use the device, the resync is throttled to `c-min-rate`.
//!
//! Upstream: `drbd_rs_controller`, `drbd_rs_number_requests`, `drbd_rs_c_min_rate_throttle`.

use std::collections::VecDeque;
use std::time::Duration;

use crate::admin::DiskOptions;
use crate::device::{BLOCK_SECTORS, Device};
use crate::time::Instant;

/// The interval between two steps of the controller (`SLEEP_TIME`).
pub const TURN: Duration = Duration::from_millis(100);

const TURNS_PER_S: i64 = 10;

/// The device counts as idle with up to this much application I/O between two checks.
const IDLE_SECTORS: u64 = 64;

/// Returns the maximum length of a request in blocks, given the remaining allowance.
///
/// With the controller enabled this is one block more than the allowance, because upstream's
/// `make_resync_request` counts a request's first block last. The controller requests slightly more than has
/// arrived, so that block accounts for nearly half of its ramp-up.
pub fn longest_blocks(allowed_sectors: u64, options: &DiskOptions) -> u64 {
    allowed_sectors / BLOCK_SECTORS + u64::from(options.c_plan_ahead_ds != 0)
}

/// The state of the resync controller, and the request allowance from its last step.
#[derive(Debug)]
pub struct Pace {
    /// The sectors received since the last step.
    arrived: i64,
    /// The sectors requested, minus those that had arrived by the last step.
    in_flight: i64,
    /// The planned corrections for the coming steps, nearest first.
    plan: VecDeque<i64>,
    turn_at: Instant,
    /// The sectors that may still be requested in this step.
    allowed: u64,
    /// The target rate in KiB per second, as of the last step.
    wanted: u64,
    /// The resync is throttled in this step, in favour of application I/O.
    held: bool,
    /// With a fixed rate, the start of the accounting period. `fixed_requested` counts the sectors requested
    /// since.
    fixed_from: Instant,
    fixed_asked: u64,
}

impl Pace {
    /// Creates a controller with nothing in flight. Its first step is due at once.
    pub fn new(now: Instant) -> Self {
        Self {
            arrived: 0,
            in_flight: 0,
            plan: VecDeque::new(),
            turn_at: now,
            allowed: 0,
            wanted: 0,
            held: false,
            fixed_from: now,
            fixed_asked: 0,
        }
    }

    /// Returns the rate that the controller currently aims at.
    pub fn wanted_kib_per_s(&self) -> u64 {
        self.wanted
    }

    /// Accounts for requested sectors that have arrived or were refused.
    pub fn came(&mut self, sectors: u64) {
        self.arrived += sectors as i64;
    }

    /// Accounts for a new request.
    pub fn asked(&mut self, sectors: u64) {
        self.in_flight += sectors as i64;
        self.allowed = self.allowed.saturating_sub(sectors);
        self.fixed_asked += sectors;
    }

    /// Whether the next step is due.
    pub fn is_due(&self, now: Instant) -> bool {
        now >= self.turn_at
    }

    /// Returns when the resync should next try to send requests.
    pub fn deadline(&self, now: Instant, is_fixed: bool) -> Instant {
        let fixed = now + Duration::from_millis(20);
        match (is_fixed && !self.held, self.turn_at > now) {
            (true, _) => fixed,
            (false, true) => self.turn_at,
            (false, false) => now + TURN,
        }
    }

    /// Runs one step of the controller. `throttled` allows no requests in this step. `buffers` is
    /// `max-buffers`, which limits the data in flight.
    pub fn decide(&mut self, now: Instant, options: &DiskOptions, buffers: u32, held: bool) {
        self.turn_at = now + TURN;
        self.held = held;
        let arrived = std::mem::take(&mut self.arrived);
        self.in_flight = (self.in_flight - arrived).max(0);
        if options.c_plan_ahead_ds == 0 {
            self.wanted = u64::from(options.resync_rate_kib_per_s);
            return;
        }
        let sectors = self.controlled(options, arrived) / BLOCK_SECTORS as i64 * BLOCK_SECTORS as i64;
        self.wanted = (sectors / 2 * TURNS_PER_S) as u64;
        let room = i64::from(buffers / 2) * BLOCK_SECTORS as i64 - self.in_flight;
        self.allowed = if held { 0 } else { sectors.min(room).max(0) as u64 };
    }

    /// Returns the sectors to request in this step, given that `arrived` sectors came in during the last one.
    fn controlled(&mut self, options: &DiskOptions, arrived: i64) -> i64 {
        let steps = i64::from(options.c_plan_ahead_ds);
        if self.plan.len() as i64 != steps {
            self.plan = std::iter::repeat_n(0, options.c_plan_ahead_ds as usize).collect();
        }
        let per_turn = |kib_per_s: u32| i64::from(kib_per_s) * 2 / TURNS_PER_S;
        let want = if self.in_flight + arrived == 0 {
            per_turn(options.resync_rate_kib_per_s) * steps
        } else if options.c_fill_target_sectors != 0 {
            i64::from(options.c_fill_target_sectors)
        } else {
            arrived * i64::from(options.c_delay_target_ds)
        };
        let planned: i64 = self.plan.iter().sum();
        let correction = (want - self.in_flight - planned) / steps;
        for step in &mut self.plan {
            *step += correction;
        }
        let now = self.plan.pop_front().unwrap_or(0);
        self.plan.push_back(0);
        (arrived + now).clamp(0, per_turn(options.c_max_rate_kib_per_s))
    }

    /// Returns the number of sectors that may be requested now.
    pub fn allowance(&mut self, now: Instant, options: &DiskOptions) -> u64 {
        if options.c_plan_ahead_ds != 0 || self.held {
            return if self.held { 0 } else { self.allowed };
        }
        // Unused allowance accumulates for at most a tenth of a second.
        let rate = u64::from(options.resync_rate_kib_per_s) * 2;
        let since_ms = now.since(self.fixed_from).as_millis() as u64;
        let mut allowed = rate.saturating_mul(since_ms + 50) / 1000;
        if allowed > self.fixed_asked + rate / 10 {
            self.fixed_from = now;
            self.fixed_asked = 0;
            allowed = rate / 10;
        }
        allowed.saturating_sub(self.fixed_asked)
    }
}

impl Device {
    /// Whether the resync should pause, because applications have used the device since the last check and
    /// the resync is faster than `c-min-rate`.
    pub(crate) fn resync_should_wait(&mut self, now: Instant) -> bool {
        let (progress, left) = match (&self.verify, &self.resync) {
            (Some(verify), _) => (&verify.progress, verify.left),
            (None, Some(resync)) => (&resync.progress, self.dirty_blocks()),
            (None, None) => return false,
        };
        let least = self.disk.as_ref().map_or(0, |d| d.options.c_min_rate_kib_per_s);
        let used = self.application_sectors - self.application_seen_sectors;
        if least == 0 || used <= IDLE_SECTORS {
            return false;
        }
        self.application_seen_sectors = self.application_sectors;
        progress.late_speed_kib_per_s(now, left) > u64::from(least)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> DiskOptions {
        DiskOptions { c_plan_ahead_ds: 20, resync_rate_kib_per_s: 30 << 10, ..DiskOptions::default() }
    }

    /// Returns the sectors requested in each step, if every request is answered within its step.
    fn course(options: &DiskOptions, turns: u64) -> Vec<u64> {
        let mut pace = Pace::new(Instant(0));
        let mut course = Vec::new();
        for turn in 0..turns {
            let now = Instant(0) + TURN * turn as u32;
            assert!(pace.is_due(now));
            pace.decide(now, options, 1 << 20, false);
            let sectors = pace.allowance(now, options);
            pace.asked(sectors);
            assert_eq!(pace.allowance(now, options), 0, "one turn's worth a turn");
            pace.came(sectors);
            course.push(sectors);
        }
        course
    }

    #[test]
    fn it_begins_with_the_rate_and_goes_on_with_the_fill_target() {
        // 30 MiB/s is 6144 sectors per step. (Capture 01a: 65496 KB in 1.7 to 2.1 s.)
        let course = course(&options(), 600);
        assert_eq!(course[..4], [6144, 6456, 6776, 7120]);
        let first_20_kib = course[..20].iter().sum::<u64>() / 2;
        assert!((65_496..110_000).contains(&first_20_kib), "{first_20_kib} KiB in two seconds");
        assert!(course.iter().all(|&sectors| sectors <= 20480), "at most 100 MiB/s: {course:?}");
    }

    /// Two kernel nodes took 42.6 s for 512 MiB with the default options, limited only by the controller.
    /// (Their steps were slightly longer, because they end on a timer tick.)
    #[test]
    fn at_the_defaults_it_rises_as_upstreams() {
        let options = DiskOptions::default();
        let mut pace = Pace::new(Instant(0));
        let (mut came, mut turns) = (0, 0_u32);
        while came < 512 << 11 {
            let now = Instant(0) + TURN * turns;
            pace.decide(now, &options, 2048, false);
            let allowed = pace.allowance(now, &options);
            let sectors =
                if allowed < BLOCK_SECTORS { 0 } else { longest_blocks(allowed, &options) * BLOCK_SECTORS };
            pace.asked(sectors);
            pace.came(sectors);
            came += sectors;
            turns += 1;
        }
        assert!((340..430).contains(&turns), "{turns} turns of a tenth of a second");
    }

    #[test]
    fn a_slow_link_gets_what_fills_it() {
        let options = DiskOptions { c_fill_target_sectors: 800, resync_rate_kib_per_s: 250, ..options() };
        let mut pace = Pace::new(Instant(0));
        let (mut under_way, mut late) = (0, 0);
        for turn in 0..600_u32 {
            let now = Instant(0) + TURN * turn;
            pace.decide(now, &options, 1 << 20, false);
            let sectors = pace.allowance(now, &options);
            pace.asked(sectors);
            under_way += sectors;
            // The link carries 400 sectors per step.
            let came = under_way.min(400);
            pace.came(came);
            under_way -= came;
            if turn > 500 {
                late = late.max(under_way);
            }
        }
        assert!((200..=1200).contains(&late), "{late} sectors wait with a target of 800");
    }

    #[test]
    fn buffers_and_users_of_the_device_limit_it() {
        let mut pace = Pace::new(Instant(0));
        pace.decide(Instant(0), &options(), 64, false);
        assert_eq!(pace.allowance(Instant(0), &options()), 32 * 8, "half the buffers of a page each");
        pace.decide(Instant(0) + TURN, &options(), 64, true);
        assert_eq!(pace.allowance(Instant(0) + TURN, &options()), 0, "held");
    }

    #[test]
    fn a_fixed_rate_is_kept() {
        let options = DiskOptions { c_plan_ahead_ds: 0, resync_rate_kib_per_s: 1024, ..options() };
        let mut pace = Pace::new(Instant(0));
        let mut asked = 0;
        for ms in 0..2000_u32 {
            let now = Instant(0) + Duration::from_millis(1) * ms;
            let sectors = pace.allowance(now, &options);
            pace.asked(sectors);
            asked += sectors;
        }
        assert!((4096..4096 + 256).contains(&asked), "{asked} sectors in two seconds at 2048 a second");
    }
}
