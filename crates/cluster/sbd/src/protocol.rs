//! What the cluster daemon tells `sbd watch`. Every request is answered with a [`Status`].

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The watcher's control socket.
pub fn socket() -> PathBuf {
    control::run_directory().join("sbd.sock")
}

/// How [`Status::disks`] names the disk with this id.
pub(crate) fn disk_name(id: u64) -> String {
    format!("{id:016x}")
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub enum Request {
    Report(Report),
    /// This incarnation of the daemon has stopped its resources and leaves cleanly.
    Release(u64),
    /// The cluster fences this node.
    Fence {
        powers_off: bool,
    },
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Report {
    pub incarnation: u64,
    /// On `CLOCK_BOOTTIME`, until when the daemon vouches for this node.
    pub healthy_until_ns: u64,
    /// Until then no other node will rely on a message to this one, so it can do without its disks.
    pub is_quorate: bool,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Status {
    /// The node is reset at the latest this long after the reported deadline, even if its kernel hangs. `None` without
    /// a watchdog, and with disks, which keep a node alive without quorum.
    pub resets_after: Option<Duration>,
    /// The name in this node's slots, if there are disks.
    pub slot_name: Option<String>,
    /// The ids in the first and the latest header that each disk has had. `sbd create` on a node without sbd changes them, and
    /// nodes notice that at different times. Release 0.3.0 does not send this.
    #[serde(default)]
    pub disks: BTreeSet<String>,
    /// `SBD_DEVICE` as it was when the watcher started. Release 0.3.0 does not send this.
    #[serde(default)]
    pub devices: Vec<PathBuf>,
    /// How long a fencing through the disks takes. Release 0.3.0 does not send this.
    #[serde(default)]
    pub msgwait: Option<Duration>,
    /// What keeps messages from resetting this node reliably: a device, and a sentence about it.
    pub problems: Vec<(String, String)>,
}
