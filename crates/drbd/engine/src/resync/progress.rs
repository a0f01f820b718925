//! Tracks the progress and speed of a resync or an online verify.

use std::time::Duration;

use drbd_api::status::SyncProgress;

use crate::time::Instant;

/// The interval between the samples that give the recent speed (`DRBD_SYNC_MARK_STEP`).
const MARK_INTERVAL: Duration = Duration::from_secs(3);

/// The number of samples that are kept (`DRBD_SYNC_MARKS`).
const MARKS: usize = 8;

/// Tracks the speed of a resync or online verify: periodic samples of the number of remaining blocks, and the
/// time spent paused.
#[derive(Debug)]
pub struct Progress {
    /// The number of blocks that the resync or verify had to process when it started (`rs_total`).
    pub total: u64,
    /// When the resync or verify started (`rs_start`).
    pub started_at: Instant,
    /// The recent samples of time and remaining blocks, oldest first.
    marks: Vec<(Instant, u64)>,
    /// When the current pause started. `paused` is the total of the earlier pauses.
    paused_since: Option<Instant>,
    paused: Duration,
}

impl Progress {
    /// Starts tracking the progress of a resync or online verify that has `total` blocks to process.
    pub fn new(now: Instant, total: u64) -> Self {
        Self { total, started_at: now, marks: vec![(now, total)], paused_since: None, paused: Duration::ZERO }
    }

    /// Returns the blocks processed per second since the sample `mark`, which holds a time and the blocks
    /// remaining then. `left` is the number remaining now.
    fn speed(mark: (Instant, u64), now: Instant, left: u64) -> u64 {
        let done = mark.1.saturating_sub(left);
        let nanos = u64::try_from(now.since(mark.0).as_nanos()).unwrap_or(u64::MAX).max(1_000_000);
        ((u128::from(done) * 1_000_000_000) / u128::from(nanos)) as u64
    }

    /// Returns the progress for status output, with `left` blocks remaining. It uses the kernel's arithmetic
    /// (`drbd_syncer_progress`): whole seconds, and the recent speed over the last seven samples.
    pub fn status(&self, now: Instant, left: u64, wanted_kib_per_s: Option<u64>) -> SyncProgress {
        const STALLED_S: u64 = 180;
        let oldest = self.marks.len().saturating_sub(MARKS - 1);
        let (marked, left_then) = self.marks.get(oldest).copied().unwrap_or((self.started_at, self.total));
        let since_mark_s = now.since(marked).as_secs();
        let recent_s = since_mark_s.max(1);
        let done_recently = left_then.saturating_sub(left);
        let active_s = now.since(self.started_at).saturating_sub(self.paused).as_secs().max(1);
        SyncProgress {
            total_kib: self.total * 4,
            left_kib: left * 4,
            speed_kib_per_s: done_recently / recent_s * 4,
            average_kib_per_s: self.total.saturating_sub(left) / active_s * 4,
            wanted_kib_per_s,
            finish_s: recent_s.saturating_mul(left / (done_recently / 100 + 1)) / 100,
            is_stalled: since_mark_s > STALLED_S,
        }
    }

    /// Records that the resync or online verify was paused or resumed at `now`, to keep a total of the time
    /// spent paused.
    pub fn paused(&mut self, now: Instant, is_paused: bool) {
        match (self.paused_since, is_paused) {
            (None, true) => self.paused_since = Some(now),
            (Some(since), false) => {
                self.paused += now.since(since);
                self.paused_since = None;
            }
            _ => {}
        }
    }

    /// Returns the recent resync or verify speed, measured from the second-newest progress sample until
    /// `now`, when `left` blocks remain.
    pub fn recent_speed_kib_per_s(&self, now: Instant, left: u64) -> u64 {
        let late = self.marks.iter().rev().nth(1).or(self.marks.first());
        Self::speed(late.copied().unwrap_or((self.started_at, self.total)), now, left) * 4
    }

    /// Records a progress sample (`left` blocks remain at `now`), unless the previous sample is less than
    /// [`MARK_INTERVAL`] old.
    pub fn mark(&mut self, now: Instant, left: u64) {
        if self.marks.last().is_none_or(|(at, _)| now.since(*at) >= MARK_INTERVAL) {
            self.marks.push((now, left));
            if self.marks.len() > MARKS {
                self.marks.remove(0);
            }
        }
    }

    /// Returns the figures for the final log line: total seconds, paused seconds, and KiB per second over the
    /// active time, which counts as at least one second.
    pub fn summary(&self, now: Instant, blocks: u64) -> (u64, u64, u64) {
        let paused = self.paused.as_secs();
        let active = now.since(self.started_at).as_secs().saturating_sub(paused).max(1);
        (active + paused, paused, blocks * 4 / active)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use drbd_format::names::ConnectionState;

    use super::Progress;
    use crate::time::Instant;
    use drbd_api::proc_drbd::progress_text;

    /// Compares with output of the kernel's `drbd_syncer_progress`. Each case has a line with the state,
    /// start time (ms) and total blocks; a line of time:remaining pairs, the last of which is the present;
    /// the target rate; and the expected text.
    #[test]
    fn progress_is_shown_as_the_kernel_shows_it() {
        let at = |millis: &str| Instant(0) + Duration::from_millis(millis.parse().unwrap());
        let mut checked = 0;
        for case in include_str!("../../tests/proc_drbd/progress.txt").split_terminator("\n\n") {
            let mut lines = case.splitn(4, '\n');
            let mut head = lines.next().unwrap().split(' ');
            let connection = ConnectionState::from_name(head.next().unwrap()).unwrap();
            let mut progress = Progress::new(at(head.next().unwrap()), head.next().unwrap().parse().unwrap());
            let steps = lines
                .next()
                .unwrap()
                .split_whitespace()
                .map(|negotiator| negotiator.split_once(':').unwrap());
            let mut steps: Vec<_> = steps.map(|(time, left)| (at(time), left.parse().unwrap())).collect();
            let (now, left) = steps.pop().unwrap();
            steps.into_iter().for_each(|(time, left)| progress.mark(time, left));
            let wanted = lines.next().unwrap().parse().unwrap();
            let shown = progress_text(connection, &progress.status(now, left, Some(wanted)), false).unwrap();
            assert_eq!(shown, format!("{}\n", lines.next().unwrap()), "{case}");
            checked += 1;
        }
        assert_eq!(checked, 48);
    }
}
