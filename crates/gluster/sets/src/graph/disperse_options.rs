//! The options of a `cluster/disperse` translator.

use std::time::Duration;

use gluster_erasure::{Code, Instructions};
use gluster_format::volfile;

use crate::Unsupported;
use crate::brick_set::BrickSet;

const READ_MASK: &str = "ec-read-mask";

/// Parses brick numbers that are separated by colons. They must be enough to decode.
fn read_mask(text: &str, bricks: usize, code: &Code) -> Result<BrickSet, Unsupported> {
    let brick = |word: &str| word.parse().ok().filter(|brick: &usize| *brick < bricks);
    let mask: Option<BrickSet> = text.split(':').map(brick).collect();
    mask.filter(|mask| mask.len() >= code.data_bricks()).ok_or(Unsupported::Option(READ_MASK))
}

#[derive(Clone, Debug)]
pub struct DisperseOptions {
    pub code: Code,
    pub quorum_count: usize,
    file_lock_timeout: Duration,
    other_lock_timeout: Duration,
    pub reads_round_robin: bool,
    /// The only bricks from which file contents are read, if `ec-read-mask` is set.
    pub read_mask: Option<BrickSet>,
    background_heals: usize,
    queued_heals: usize,
    /// How much of a file is healed at a time, in units of [`crate::Transport::heal_unit_bytes`].
    pub heal_window: u64,
    pub concurrent_heals: usize,
    pub heal_timeout: Duration,
    /// A POSIX lock is lost once too few bricks have held it throughout (`strict-locks`).
    pub has_strict_locks: bool,
}

impl DisperseOptions {
    /// Fails if the redundancy does not fit the number of bricks, or an option is out of range.
    pub fn read(translator: &volfile::Volume, has_strict_locks: bool) -> Result<Self, Unsupported> {
        let number = |key: &'static str, default: u64, least: u64, most: u64| -> Result<u64, Unsupported> {
            let value: Option<u64> = translator.get(key).map_or(Some(default), |text| text.parse().ok());
            value.filter(|value| (least..=most).contains(value)).ok_or(Unsupported::Option(key))
        };
        let lock_timeout = |switch: &str, timeout: &'static str| -> Result<Duration, Unsupported> {
            let is_eager = translator.flag(switch).unwrap_or(true);
            Ok(Duration::from_secs(if is_eager { number(timeout, 1, 1, 60)? } else { 0 }))
        };
        let instructions = match translator.get("cpu-extensions") {
            Some("none" | "x64") => Instructions::SCALAR,
            Some("sse") => Instructions::BASELINE,
            _ => Instructions::widest(),
        };
        let bricks = translator.subvolumes.len();
        let code = Code::new(bricks, number("redundancy", 0, 1, 15)? as usize, instructions)
            .ok_or(Unsupported::Option("redundancy"))?;
        Ok(Self {
            quorum_count: number("quorum-count", 0, 0, bricks as u64)? as usize,
            read_mask: translator.get(READ_MASK).map(|text| read_mask(text, bricks, &code)).transpose()?,
            background_heals: number("background-heals", 8, 0, 256)? as usize,
            queued_heals: number("heal-wait-qlength", 128, 0, 65_536)? as usize,
            code,
            file_lock_timeout: lock_timeout("eager-lock", "eager-lock-timeout")?,
            other_lock_timeout: lock_timeout("other-eager-lock", "other-eager-lock-timeout")?,
            reads_round_robin: translator.get("read-policy") == Some("round-robin"),
            heal_window: number("self-heal-window-size", 32, 1, 1024)?,
            concurrent_heals: number("shd-max-threads", 1, 1, 64)? as usize,
            heal_timeout: Duration::from_secs(number("heal-timeout", 600, 1, u32::MAX.into())?),
            has_strict_locks,
        })
    }

    /// The number of good bricks without which nothing is changed.
    pub fn quorum(&self) -> usize {
        self.quorum_count.max(self.code.data_bricks())
    }

    /// How many heals a mount runs at once, and how many more it queues.
    pub(crate) const fn background_heals(&self) -> (usize, usize) {
        (self.background_heals, if self.background_heals == 0 { 0 } else { self.queued_heals })
    }

    /// How long an idle inode stays locked. Zero without eager locking.
    pub(crate) const fn lock_timeout(&self, is_file: bool) -> Duration {
        if is_file { self.file_lock_timeout } else { self.other_lock_timeout }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_mask_needs_enough_bricks_of_the_set() {
        let code = Code::new(6, 2, Instructions::SCALAR).unwrap();
        assert_eq!(read_mask("0:5:2:1", 6, &code), Ok([0, 1, 2, 5].into_iter().collect()));
        for wrong in ["", "0:1:2", "0:1:2:2", "0:1:2:6", "0:-1:2:5", "0:1:2:5a"] {
            assert_eq!(read_mask(wrong, 6, &code), Err(Unsupported::Option(READ_MASK)), "{wrong}");
        }
    }
}
