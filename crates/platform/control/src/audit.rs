//! The audit log of privileged and refused requests. It records only their names, because arguments may be
//! secrets.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::peer::Peer;
use crate::role::Role;

/// Maximum number of refused requests written to the audit log per minute. Any local user can cause refusals,
/// and must not be able to fill the disk with them.
const REFUSALS_PER_WINDOW_MAX: u64 = 30;
const WINDOW: Duration = Duration::from_secs(60);

const NAME_CHARS_MAX: usize = 40;

/// The name of a request's enum variant, which is the first string in its JSON.
pub fn request_name(json: &[u8]) -> String {
    let name = json.split(|&byte| byte == b'"').nth(1).unwrap_or_default();
    name[..name.len().min(NAME_CHARS_MAX)].escape_ascii().to_string()
}

/// Logs a privileged request that is about to be executed.
pub fn granted(peer: Peer, request: &str) {
    tracing::info!(request, uid = peer.uid, pid = peer.pid, role = %peer.role, "control request");
}

/// A rate-limited log of refusals. Holds the start of the current window and the number of refusals in it.
#[derive(Debug)]
pub struct Refusals(Mutex<(Instant, u64)>);

impl Refusals {
    pub fn new() -> Self {
        Self(Mutex::new((Instant::now(), 0)))
    }

    /// Writes a refused request to the audit log, unless the limit of logged refusals per minute has been
    /// reached.
    pub fn log(&self, uid: u32, pid: u32, request: &str, needed: Role) {
        let mut window = self.0.lock();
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
