//! The resync rate controller, which runs on the sync target and on the verify source.
//!
//! With `c-plan-ahead` 0 the rate is fixed. Otherwise the controller keeps `c-fill-target` sectors in flight,
//! or as many as arrive within `c-delay-target`. It spreads each correction over the planning horizon and
//! never exceeds `c-max-rate`. While applications use the device, the resync is throttled to `c-min-rate`.
//!
//! Upstream: `drbd_rs_controller`, `drbd_rs_number_requests`, `drbd_rs_c_min_rate_throttle`.

use std::collections::VecDeque;
use std::time::Duration;

use drbd_api::admin::DiskOptions;

use crate::metadata::disk::BLOCK_SECTORS;
use crate::time::Instant;

/// The interval at which the resync controller recomputes how much may be requested (`SLEEP_TIME`).
pub const STEP: Duration = Duration::from_millis(100);

const STEPS_PER_S: i64 = 10;

/// Returns the maximum length in blocks of a resync request, given how many sectors may still be requested in
/// this interval.
///
/// With the resync controller enabled this is one block more than is allowed, because upstream's
/// `make_resync_request` counts a request's first block last. The controller requests only slightly more than
/// has arrived, so that extra block accounts for nearly half of its ramp-up.
pub fn longest_blocks(allowed_sectors: u64, options: &DiskOptions) -> u64 {
    allowed_sectors / BLOCK_SECTORS + u64::from(options.c_plan_ahead_ds != 0)
}

/// The state of the controller that sets the resync rate, including how much may still be requested in the
/// current interval.
#[derive(Debug)]
pub struct ResyncController {
    /// The number of sectors received since the resync controller's last periodic update.
    arrived: i64,
    /// The number of sectors requested, minus those that had arrived by the resync controller's last periodic
    /// update.
    in_flight: i64,
    /// The resync controller's planned corrections to the number of sectors requested in the coming
    /// intervals, nearest first.
    plan: VecDeque<i64>,
    next_step_at: Instant,
    /// The number of sectors that may still be requested in the resync controller's current interval.
    allowed: u64,
    /// The rate that the resync controller aims at, in KiB per second, as of its last periodic update.
    wanted: u64,
    /// The resync is throttled during the controller's current interval, in favour of application I/O.
    throttled: bool,
    /// With a fixed resync rate, the start of the period over which the requested sectors are counted against
    /// that rate.
    fixed_from: Instant,
    fixed_requested: u64,
}

impl ResyncController {
    /// Creates a resync controller with nothing in flight. Its first periodic update is due at once.
    pub fn new(now: Instant) -> Self {
        Self {
            arrived: 0,
            in_flight: 0,
            plan: VecDeque::new(),
            next_step_at: now,
            allowed: 0,
            wanted: 0,
            throttled: false,
            fixed_from: now,
            fixed_requested: 0,
        }
    }

    /// Returns the rate that the resync controller currently aims at.
    pub fn wanted_kib_per_s(&self) -> u64 {
        self.wanted
    }

    /// Accounts for requested sectors that have arrived or were refused.
    pub fn record_reply(&mut self, sectors: u64) {
        self.arrived += sectors as i64;
    }

    /// Counts a newly sent resync or verify request as in flight, and deducts it from what may be requested
    /// in this controller interval.
    pub fn record_request(&mut self, sectors: u64) {
        self.in_flight += sectors as i64;
        self.allowed = self.allowed.saturating_sub(sectors);
        self.fixed_requested += sectors;
    }

    /// Whether the resync controller's next periodic update is due.
    pub fn is_due(&self, now: Instant) -> bool {
        now >= self.next_step_at
    }

    /// Returns when the resync should next try to send requests.
    pub fn deadline(&self, now: Instant, is_fixed: bool) -> Instant {
        let fixed = now + Duration::from_millis(20);
        match (is_fixed && !self.throttled, self.next_step_at > now) {
            (true, _) => fixed,
            (false, true) => self.next_step_at,
            (false, false) => now + STEP,
        }
    }

    /// Recomputes how much the resync may request in the next interval. If `throttled` is set, it may request
    /// nothing. `buffers` is `max-buffers`, which limits the data in flight.
    pub fn step(&mut self, now: Instant, options: &DiskOptions, buffers: u32, throttled: bool) {
        self.next_step_at = now + STEP;
        self.throttled = throttled;
        let arrived = std::mem::take(&mut self.arrived);
        self.in_flight = (self.in_flight - arrived).max(0);
        if options.c_plan_ahead_ds == 0 {
            self.wanted = u64::from(options.resync_rate_kib_per_s);
            return;
        }
        let sectors = self.plan_step(options, arrived) / BLOCK_SECTORS as i64 * BLOCK_SECTORS as i64;
        self.wanted = (sectors / 2 * STEPS_PER_S) as u64;
        let room = i64::from(buffers / 2) * BLOCK_SECTORS as i64 - self.in_flight;
        self.allowed = if throttled { 0 } else { sectors.min(room).max(0) as u64 };
    }

    /// Returns the number of sectors to request in the resync controller's next interval, given that
    /// `arrived` sectors came in during the last one.
    fn plan_step(&mut self, options: &DiskOptions, arrived: i64) -> i64 {
        let steps = i64::from(options.c_plan_ahead_ds);
        if self.plan.len() as i64 != steps {
            self.plan = std::iter::repeat_n(0, options.c_plan_ahead_ds as usize).collect();
        }
        let per_step = |kib_per_s: u32| i64::from(kib_per_s) * 2 / STEPS_PER_S;
        let want = if self.in_flight + arrived == 0 {
            per_step(options.resync_rate_kib_per_s) * steps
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
        (arrived + now).clamp(0, per_step(options.c_max_rate_kib_per_s))
    }

    /// Returns the number of sectors that may be requested now.
    pub fn allowance(&mut self, now: Instant, options: &DiskOptions) -> u64 {
        if options.c_plan_ahead_ds != 0 || self.throttled {
            return if self.throttled { 0 } else { self.allowed };
        }
        // Unused allowance accumulates for at most a tenth of a second.
        let rate = u64::from(options.resync_rate_kib_per_s) * 2;
        let since_ms = now.since(self.fixed_from).as_millis() as u64;
        let mut allowed = rate.saturating_mul(since_ms + 50) / 1000;
        if allowed > self.fixed_requested + rate / 10 {
            self.fixed_from = now;
            self.fixed_requested = 0;
            allowed = rate / 10;
        }
        allowed.saturating_sub(self.fixed_requested)
    }

    /// Returns the number of sectors that were requested and not answered.
    pub fn unanswered_sectors(&self) -> i64 {
        self.in_flight - self.arrived
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> DiskOptions {
        DiskOptions { c_plan_ahead_ds: 20, resync_rate_kib_per_s: 30 << 10, ..DiskOptions::default() }
    }

    /// Returns the sectors requested in each controller interval, if every request is answered within its
    /// interval.
    fn requests_per_step(options: &DiskOptions, steps: u64) -> Vec<u64> {
        let mut controller = ResyncController::new(Instant(0));
        let mut requests = Vec::new();
        for step in 0..steps {
            let now = Instant(0) + STEP * step as u32;
            assert!(controller.is_due(now));
            controller.step(now, options, 1 << 20, false);
            let sectors = controller.allowance(now, options);
            controller.record_request(sectors);
            assert_eq!(controller.allowance(now, options), 0, "the allowance is used up");
            controller.record_reply(sectors);
            requests.push(sectors);
        }
        requests
    }

    #[test]
    fn the_controller_starts_at_resync_rate_then_follows_the_fill_target() {
        // 30 MiB/s is 6144 sectors per step. (Capture 01a: 65496 KB in 1.7 to 2.1 s.)
        let requests = requests_per_step(&options(), 600);
        assert_eq!(requests[..4], [6144, 6456, 6776, 7120]);
        let first_20_kib = requests[..20].iter().sum::<u64>() / 2;
        assert!((65_496..110_000).contains(&first_20_kib), "{first_20_kib} KiB in two seconds");
        assert!(requests.iter().all(|&sectors| sectors <= 20480), "at most 100 MiB/s: {requests:?}");
    }

    /// Two kernel nodes took 42.6 s to resync 512 MiB with the default options, limited only by the resync
    /// controller. (Their controller intervals were slightly longer, because they end on a timer tick.)
    #[test]
    fn the_default_ramp_up_matches_upstream() {
        let options = DiskOptions::default();
        let mut controller = ResyncController::new(Instant(0));
        let mut received = 0;
        let mut steps = 0_u32;
        while received < 512 << 11 {
            let now = Instant(0) + STEP * steps;
            controller.step(now, &options, 2048, false);
            let allowed = controller.allowance(now, &options);
            let sectors =
                if allowed < BLOCK_SECTORS { 0 } else { longest_blocks(allowed, &options) * BLOCK_SECTORS };
            controller.record_request(sectors);
            controller.record_reply(sectors);
            received += sectors;
            steps += 1;
        }
        assert!((340..430).contains(&steps), "{steps} turns of a tenth of a second");
    }

    #[test]
    fn a_slow_link_stays_near_the_fill_target() {
        let options = DiskOptions { c_fill_target_sectors: 800, resync_rate_kib_per_s: 250, ..options() };
        let mut controller = ResyncController::new(Instant(0));
        let mut in_flight = 0;
        let mut late = 0;
        for step in 0..600_u32 {
            let now = Instant(0) + STEP * step;
            controller.step(now, &options, 1 << 20, false);
            let sectors = controller.allowance(now, &options);
            controller.record_request(sectors);
            in_flight += sectors;
            // The link carries 400 sectors per step.
            let received = in_flight.min(400);
            controller.record_reply(received);
            in_flight -= received;
            if step > 500 {
                late = late.max(in_flight);
            }
        }
        assert!((200..=1200).contains(&late), "{late} sectors wait with a target of 800");
    }

    #[test]
    fn max_buffers_and_throttling_limit_the_allowance() {
        let mut controller = ResyncController::new(Instant(0));
        controller.step(Instant(0), &options(), 64, false);
        assert_eq!(controller.allowance(Instant(0), &options()), 32 * 8, "half the buffers of a page each");
        controller.step(Instant(0) + STEP, &options(), 64, true);
        assert_eq!(controller.allowance(Instant(0) + STEP, &options()), 0, "held");
    }

    #[test]
    fn a_fixed_rate_is_kept() {
        let options = DiskOptions { c_plan_ahead_ds: 0, resync_rate_kib_per_s: 1024, ..options() };
        let mut controller = ResyncController::new(Instant(0));
        let mut requested = 0;
        for ms in 0..2000_u32 {
            let now = Instant(0) + Duration::from_millis(1) * ms;
            let sectors = controller.allowance(now, &options);
            controller.record_request(sectors);
            requested += sectors;
        }
        assert!(
            (4096..4096 + 256).contains(&requested),
            "{requested} sectors in two seconds at 2048 a second"
        );
    }
}
