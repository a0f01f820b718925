//! Decides whether `fsck.gfs2` may work on a device that other nodes can reach.
//!
//! No advice here changes the file system or stops a lock manager. Given to someone who is wrong about the other nodes,
//! either would let two nodes mount it without seeing each other's locks.

use block::FileDevice;
use gfs2_check::Plan;

use super::options::{Mode, Options};
use super::printer::Printer;
use super::{Failure, Status, stored_superblock};
use crate::other_nodes::{self, Doubt, Evidence, Use};

pub fn ensure_unused(device: &FileDevice, options: &Options, printer: &Printer) -> Result<(), Failure> {
    let is_confirmed = options.are_others_off || options.is_copy;
    if options.mode != Mode::No
        && !is_confirmed
        && device.is_block_device()
        && stored_superblock(device).is_none()
        && other_nodes::has_lock_manager()
    {
        let text = "its superblock is damaged, so the lock manager cannot be asked whether another node has it mounted. \
                    Nothing was changed. Unmount it on all nodes, and only then add --confirm-off";
        return Err((Status::Usage, text.to_owned()));
    }
    match other_nodes::find_use(device, &options.device) {
        Use::Dirty { journal, doubt: Some(doubt) } if options.mode == Mode::No => {
            printer.warn(format_args!("Warning: {journal} is dirty, and {doubt}."));
            Ok(())
        }
        found => permit_writing(&found, options),
    }
}

/// Asks again before a plan is written. A node may have mounted just before the check began, and the check finds
/// journals that damage hides from a first look.
pub fn ensure_still_unused(device: &FileDevice, options: &Options, plan: &Plan<'_>) -> Result<(), Failure> {
    let journal = plan.has_dirty_journal().then(|| "a journal".to_owned());
    permit_writing(&other_nodes::find_use_with(device, &options.device, journal), options)
}

fn permit_writing(found: &Use, options: &Options) -> Result<(), Failure> {
    let refusal = match found {
        _ if options.is_copy && !matches!(found, Use::Mounted(evidence) if evidence.is_of_this_device()) => {
            return Ok(());
        }
        Use::None | Use::Dirty { doubt: None, .. } => return Ok(()),
        Use::Dirty { .. } | Use::Mounted(Evidence::Lockspace { .. }) if options.are_others_off => {
            return Ok(());
        }
        Use::Dirty { journal, doubt: Some(doubt) } => {
            let remedy = match doubt {
                Doubt::NoLockManager => "Unmount it on all nodes, turn off those that you cannot reach,",
                Doubt::PrimaryPeer => {
                    "Make the peer Secondary; or check that it has not mounted this device,"
                }
                Doubt::Unfenced(_) => "Have them fenced; or turn them off yourself,",
            };
            format!(
                "{journal} is dirty and its node may be alive: {doubt}. Nothing was changed. {remedy} and only then add --confirm-off"
            )
        }
        Use::Mounted(evidence) => {
            let remedy = match evidence {
                Evidence::LiveLock { .. } => "add --is-copy",
                Evidence::Lockspace { .. } => "add --confirm-off",
                Evidence::LiveLockOfMirror { .. } | Evidence::PrimaryPeer { .. } => "make the peer Secondary",
            };
            let unless = evidence.misleads_if();
            format!("{evidence}. Nothing was changed. Unmount it on all nodes first. If {unless}, {remedy}")
        }
    };
    Err((Status::Usage, refusal))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_confirmation_overrides_only_the_evidence_that_it_explains() {
        let text = String::new;
        let flags = ["-f", "--confirm-off", "--is-copy"];
        for (found, permitted) in [
            (Use::Dirty { journal: text(), doubt: None }, [true, true, true]),
            (Use::Dirty { journal: text(), doubt: Some(Doubt::NoLockManager) }, [false, true, true]),
            (Use::Mounted(Evidence::Lockspace { table: text(), why: text() }), [false, true, true]),
            (Use::Mounted(Evidence::LiveLock { table: text() }), [false, false, true]),
            (Use::Dirty { journal: text(), doubt: Some(Doubt::PrimaryPeer) }, [false, true, true]),
            (Use::Mounted(Evidence::LiveLockOfMirror { table: text() }), [false, false, false]),
            (Use::Mounted(Evidence::PrimaryPeer { journal: text() }), [false, false, false]),
        ] {
            let is_permitted = |flag: &str| {
                let options = Options::parse(["-y", flag, "device"].map(Into::into).into()).unwrap().unwrap();
                permit_writing(&found, &options).is_ok()
            };
            assert_eq!(flags.map(is_permitted), permitted, "{found:?}");
        }
    }
}
