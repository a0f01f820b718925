//! `drbdsetup events`: prints the state of each device and then every change, in the format that preceded
//! `events2`.
//!
//! Upstream: `print_broadcast_events` and `print_state` of drbdsetup 8.4. The initial states are numbered
//! with the current time and changes from 1, whereas the kernel numbers its messages.

use std::io::{self, Write as _};
use std::time::{SystemTime, UNIX_EPOCH};

use drbd_api::status::ResourceStatus;

use super::follower::Follower;
use crate::session::{Session, SessionError};

/// What one line of `drbdsetup events` reports: a device's name and state, or the name of a resource that has
/// no devices.
type EventSubject = (String, Option<String>);

/// Prints the states of one resource, one minor or all, then follows their changes until stdout is closed.
pub fn events(session: Option<Session>, name: &str) -> Result<u8, SessionError> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let mut follower = Follower::new(session)?;
    let mut known = subjects(follower.states(), name);
    let mut lines: Vec<String> = known.iter().map(|one| format!("{now} {}", line("ST", one))).collect();
    let mut number = 0_u64;
    loop {
        for line in lines.drain(..) {
            if writeln!(io::stdout(), "{line}").is_err() {
                return Ok(0);
            }
        }
        follower.wait();
        let present = subjects(follower.states(), name);
        for one in &present {
            let former = known.iter().find(|former| former.0 == one.0);
            if former == Some(one) {
                continue;
            }
            number += 1;
            if let Some(former) = former {
                lines.push(format!("{number} {}", line("ST-prev", former)));
                lines.push(format!("{number} {}", line("ST-new", one)));
            }
            lines.push(format!("{number} {}", line("ST", one)));
        }
        known = present;
    }
}

fn line(tag: &str, (object, state): &EventSubject) -> String {
    match state {
        Some(state) => format!("{tag} {object} {{ {state} }}"),
        None => format!("R - {object}"),
    }
}

fn subjects(resources: &[ResourceStatus], name: &str) -> Vec<EventSubject> {
    let minor = crate::minor_of(name);
    let mut all = Vec::new();
    for resource in resources {
        let is_named = name == "all" || resource.name == name;
        if resource.devices.is_empty() && is_named {
            all.push((resource.name.clone(), None));
        }
        for device in resource.devices.iter().filter(|d| is_named || Some(d.minor) == minor) {
            let flag = |is_set: bool, letter: char| if is_set { letter } else { '-' };
            let flags = device.flags;
            let state = format!(
                "cs:{} ro:{}/{} ds:{}/{} {}{}{}{}",
                device.connection,
                device.role,
                device.peer_role,
                device.disk,
                device.peer_disk,
                if flags.io_suspended { 's' } else { 'r' },
                flag(flags.resync_after, 'a'),
                flag(flags.resync_paused_by_peer, 'p'),
                flag(flags.resync_paused_by_user, 'u'),
            );
            all.push((format!("{},{}[{}]", device.minor, resource.name, device.volume), Some(state)));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::line;

    /// Checks the format of `drbdsetup events` lines. The expected lines were captured from drbdsetup with
    /// the kernel's DRBD.
    #[test]
    fn lines_match_drbd_utils() {
        let state = "cs:Connected ro:Primary/Secondary ds:UpToDate/Inconsistent r---";
        assert_eq!(
            line("ST-new", &("3,r0[0]".into(), Some(state.into()))),
            "ST-new 3,r0[0] { cs:Connected ro:Primary/Secondary ds:UpToDate/Inconsistent r--- }"
        );
        assert_eq!(line("ST", &("r0".into(), None)), "R - r0");
    }
}
