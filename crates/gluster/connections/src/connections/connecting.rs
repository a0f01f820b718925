//! The wait for the first attempts to connect to a graph's bricks.

use std::sync::atomic::Ordering::Acquire;
use std::time::{Duration, Instant};

use gluster_client::Transport;

use super::BrickConnections;

/// How long a graph switch waits for newly added bricks, which `glusterd` announces before they listen.
const BRICK_START_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a brick that is not needed is awaited. A running mount gives up on a silent server as soon.
const SILENCE_MAX: Duration = Duration::from_secs(3);

pub struct Connecting<'a> {
    pub(super) connections: &'a BrickConnections,
    pub(super) numbers: Vec<usize>,
    /// The number of bricks that earlier graphs have had.
    pub(super) known: usize,
    pub(super) begun: Instant,
}

impl Connecting<'_> {
    /// The bricks' transport numbers.
    pub fn numbers(&self) -> &[usize] {
        &self.numbers
    }

    /// Waits until each brick has been tried once, or only for [`SILENCE_MAX`] if the others suffice. Returns [`Self::numbers`].
    pub fn wait(self, others_suffice: impl Fn() -> bool) -> Vec<usize> {
        let is_starting = |number: usize| {
            self.known > 0
                && number >= self.known
                && self.connections.connection(number).is_none()
                && self.begun.elapsed() < BRICK_START_TIMEOUT
        };
        let is_awaited =
            |&number: &usize| !self.connections.link(number).was_tried.load(Acquire) || is_starting(number);
        while self.numbers.iter().any(is_awaited)
            && !(self.begun.elapsed() >= SILENCE_MAX && others_suffice())
        {
            std::thread::sleep(Duration::from_millis(1));
        }
        self.numbers
    }
}
