//! The options of `cluster/replicate` that concern healing.

use std::time::Duration;

use gluster_format::volfile::Volume;

use super::split_brain::FavoriteChild;

/// The upper limit on `data-self-heal-window-size`, because self-heal copies each window with a single READ
/// and a single WRITE.
const WINDOW_UNITS_MAX: u64 = 8;

#[derive(Debug)]
pub(super) struct HealOptions {
    /// `data-self-heal`, `metadata-self-heal`, `entry-self-heal`: the kinds of heal that a mount performs,
    /// indexed by `TransactionType`.
    pub from_mount: [bool; 3],
    /// `background-self-heal-count`: the most heals that a mount runs at once.
    pub background_max: usize,
    /// `heal-wait-queue-length`: the most heals that a mount queues.
    pub queued_max: usize,
    /// `shd-max-threads`: the most inodes or names that are healed at once.
    pub concurrent_max: usize,
    /// `data-self-heal-window-size`: the range that is locked, compared and copied in one step.
    pub block_bytes: u64,
    /// Checksums are compared before copying: `data-self-heal-algorithm` is not `full`.
    pub compares_blocks: bool,
    /// `favorite-child-policy`: how split-brains are resolved automatically, if at all.
    pub favorite_child: Option<FavoriteChild>,
    /// `heal-timeout`: the longest pause between two index crawls.
    pub timeout: Duration,
}

impl HealOptions {
    pub fn read(options: &Volume, unit_bytes: u64) -> Self {
        let number = |key, default: u64| options.get(key).and_then(|n| n.parse().ok()).unwrap_or(default);
        let is_on = |key| options.flag(key).unwrap_or(options.get(key) == Some("open"));
        Self {
            from_mount: ["data-self-heal", "metadata-self-heal", "entry-self-heal"].map(is_on),
            background_max: number("background-self-heal-count", 8).min(256) as usize,
            queued_max: number("heal-wait-queue-length", 128).min(10_000) as usize,
            concurrent_max: number("shd-max-threads", 16).clamp(1, 64) as usize,
            block_bytes: number("data-self-heal-window-size", 8).clamp(1, WINDOW_UNITS_MAX) * unit_bytes,
            compares_blocks: options.get("data-self-heal-algorithm") != Some("full"),
            favorite_child: options.get("favorite-child-policy").and_then(FavoriteChild::named),
            timeout: Duration::from_secs(number("heal-timeout", 600).clamp(5, i32::MAX as u64)),
        }
    }
}
