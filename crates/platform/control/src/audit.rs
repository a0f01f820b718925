//! The log of privileged and refused requests. It has their names only: arguments may be secrets.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::peer::Peer;
use crate::role::Role;

/// Any local user can cause refusals, and must not be able to fill the disk with them.
const REFUSALS_PER_WINDOW_MAX: u64 = 30;
const WINDOW: Duration = Duration::from_secs(60);

const NAME_CHARS_MAX: usize = 40;

/// The variant of a request: the first string of its JSON.
pub fn request_name(json: &[u8]) -> String {
    let name = json.split(|&byte| byte == b'"').nth(1).unwrap_or_default();
    name[..name.len().min(NAME_CHARS_MAX)].escape_ascii().to_string()
}

/// Logs a request that is about to be carried out.
pub fn granted(peer: Peer, request: &str) {
    tracing::info!(request, uid = peer.uid, pid = peer.pid, role = %peer.role, "control request");
}

/// Logs refusals at a limited rate: the start of the current window, and the refusals in it.
#[derive(Debug)]
pub struct Refusals(Mutex<(Instant, u64)>);

impl Refusals {
    /// None so far.
    pub fn new() -> Self {
        Self(Mutex::new((Instant::now(), 0)))
    }

    /// Logs one, unless there have been too many.
    pub fn log(&self, uid: u32, pid: u32, request: &str, needed: Role) {
        let mut window = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if window.0.elapsed() > WINDOW {
            *window = (Instant::now(), 0);
        }
        window.1 += 1;
        if window.1 <= REFUSALS_PER_WINDOW_MAX {
            tracing::warn!(request, uid, pid, %needed, "control request refused");
        }
        if window.1 == REFUSALS_PER_WINDOW_MAX {
            tracing::warn!("further refusals are not logged for up to {} s", WINDOW.as_secs());
        }
    }
}
