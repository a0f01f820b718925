//! One direction of an impaired link: a queue that delays and drops frames. It does no I/O and reads no
//! clock.

use std::collections::VecDeque;
use std::time::Duration;

use super::quality::LinkQuality;
use crate::random::Random;

/// The queue's capacity, about 250 ms at 1 Gbit/s. Further frames are dropped.
const QUEUE_BYTES_MAX: usize = 32 << 20;

/// The longest wait for the rate limit. Frames that would wait longer are dropped.
const RATE_WAIT_MAX: Duration = Duration::from_millis(200);

/// The frames in flight in one direction. Invariant: frames leave in arrival order.
#[derive(Debug)]
pub struct DelayQueue {
    quality: LinkQuality,
    random: Random,
    queue: VecDeque<(Duration, Vec<u8>)>,
    queued_bytes: usize,
    /// The time at which the rate limit allows the next frame to start.
    free_at: Duration,
    /// The delivery time of the most recently queued frame.
    last_due: Duration,
}

impl DelayQueue {
    /// Creates an empty queue that delays and drops network frames according to `quality`. `seed` determines
    /// the random losses and jitter.
    pub fn new(quality: LinkQuality, seed: u64) -> Self {
        Self {
            quality,
            random: Random::new(seed),
            queue: VecDeque::new(),
            queued_bytes: 0,
            free_at: Duration::ZERO,
            last_due: Duration::ZERO,
        }
    }

    /// Changes the impairments for future frames. Queued frames keep their delivery times.
    pub fn set_quality(&mut self, quality: LinkQuality) {
        self.quality = quality;
    }

    /// Queues or drops a frame that arrives at `now`. Always draws two random numbers, so that the loss
    /// pattern does not depend on other impairments.
    pub fn push(&mut self, now: Duration, frame: Vec<u8>, wire_bytes: usize) {
        let loss = self.random.unit() * 100.0;
        let jitter = self.random.unit() * 2.0 - 1.0;
        if loss < self.quality.loss_percent || self.queued_bytes + frame.len() > QUEUE_BYTES_MAX {
            return;
        }
        let mut due = now;
        if self.quality.rate_mbit > 0.0 {
            let begins = now.max(self.free_at);
            if begins - now > RATE_WAIT_MAX {
                return;
            }
            let takes_s = wire_bytes as f64 * 8.0 / (self.quality.rate_mbit * 1e6);
            due = begins + Duration::from_secs_f64(takes_s);
            self.free_at = due;
        }
        let delay_ms = (self.quality.delay_ms + self.quality.jitter_ms * jitter).max(0.0);
        due = (due + Duration::from_secs_f64(delay_ms / 1e3)).max(self.last_due);
        self.last_due = due;
        self.queued_bytes += frame.len();
        self.queue.push_back((due, frame));
    }

    /// Removes and returns the next frame if it is due.
    pub fn pop(&mut self, now: Duration) -> Option<Vec<u8>> {
        self.next_due().filter(|&due| due <= now)?;
        let (_, frame) = self.queue.pop_front()?;
        self.queued_bytes -= frame.len();
        Some(frame)
    }

    /// Returns the delivery time of the next frame.
    pub fn next_due(&self) -> Option<Duration> {
        self.queue.front().map(|&(due, _)| due)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{DelayQueue, QUEUE_BYTES_MAX};
    use crate::link_emulation::quality::LinkQuality;

    const MS: Duration = Duration::from_millis(1);

    /// Pushes 1000-byte frames `gap` apart, and returns the delivery time and number of each one that
    /// survives.
    fn deliveries(quality: LinkQuality, seed: u64, count: u32, gap: Duration) -> Vec<(Duration, u32)> {
        let mut queue = DelayQueue::new(quality, seed);
        let mut out = Vec::new();
        for number in 0..count {
            let mut frame = vec![0; 1000];
            frame[..4].copy_from_slice(&number.to_be_bytes());
            queue.push(gap * number, frame, 1000);
        }
        while let Some(due) = queue.next_due() {
            let early = due.saturating_sub(Duration::from_nanos(1));
            assert!(due.is_zero() || queue.pop(early).is_none(), "a frame came too early");
            let frame = queue.pop(due).expect("it is time");
            out.push((due, u32::from_be_bytes([frame[0], frame[1], frame[2], frame[3]])));
        }
        out
    }

    #[test]
    fn loss_is_seeded_and_has_the_configured_rate() {
        let lossy = LinkQuality { loss_percent: 10.0, ..LinkQuality::default() };
        let out = deliveries(lossy, 7, 10_000, MS);
        assert!((8_800..9_200).contains(&out.len()), "{} of 10000", out.len());
        assert_eq!(out, deliveries(lossy, 7, 10_000, MS));
        assert_ne!(out, deliveries(lossy, 8, 10_000, MS));
        assert!(deliveries(LinkQuality { loss_percent: 100.0, ..lossy }, 7, 1000, MS).is_empty());
        assert_eq!(deliveries(LinkQuality::default(), 7, 1000, MS).len(), 1000);
    }

    #[test]
    fn delay_with_jitter_keeps_the_order() {
        let late = LinkQuality { delay_ms: 20.0, jitter_ms: 5.0, ..LinkQuality::default() };
        let out = deliveries(late, 1, 1000, MS);
        assert_eq!(out.len(), 1000);
        assert!(out.is_sorted(), "frames overtook each other");
        let took: Vec<Duration> = out.iter().map(|&(due, number)| due - MS * number).collect();
        let shortest = took.iter().min().expect("some");
        let longest = took.iter().max().expect("some");
        assert!(*shortest >= MS * 15 && *longest <= MS * 25 && *longest - *shortest > MS * 5, "{took:?}");
    }

    #[test]
    fn rate_spaces_frames_and_what_waits_too_long_is_lost() {
        // 8 Mbit/s passes one 1000-byte frame per millisecond. Frames arrive at twice that rate.
        let slow = LinkQuality { rate_mbit: 8.0, ..LinkQuality::default() };
        let out = deliveries(slow, 1, 2000, MS / 2);
        assert!((1150..1250).contains(&out.len()), "{} frames in a second and what waits", out.len());
        assert!(out.windows(2).all(|pair| pair[1].0 - pair[0].0 >= MS));
    }

    #[test]
    fn the_queue_is_bounded() {
        let late = LinkQuality { delay_ms: 60_000.0, ..LinkQuality::default() };
        let out = deliveries(late, 1, 40_000, Duration::ZERO);
        assert_eq!(out.len(), QUEUE_BYTES_MAX / 1000);
    }
}
