//! Hints for common failures, printed after the drbd-utils error text when stderr is a terminal.

use std::io::IsTerminal;

use super::step::Step;

/// Prints advice on stderr after a drbdadm operation has failed with the exit status `status`, if there is
/// advice for that failure and stderr is a terminal.
pub fn print(step: &Step<'_>, status: u8) {
    if std::io::stderr().is_terminal()
        && let Some(hint) = hint_for(step, status)
    {
        eprintln!("  = help: {hint}");
    }
}

fn hint_for(step: &Step<'_>, status: u8) -> Option<String> {
    let name = &step.resource().name.text;
    Some(match (step, status) {
        (Step::Meta(_, "apply-al", _), 1) => {
            format!("on a new disk, first run `drbdadm create-md {name}`")
        }
        (Step::Meta(..) | Step::CreateMd(..) | Step::SetGi(..), 20) => {
            format!("the disk is in use: run `drbdadm down {name}` or unmount it first")
        }
        (Step::Primary(..), 17) => format!(
            "connect the node that has current data; on a new pair, make this node's data current with `drbdadm primary \
             --force {name}`"
        ),
        (Step::Secondary(of), 11) => {
            format!("close or unmount the device first; `fuser -vm {}` lists its users", of.device())
        }
        (Step::Down(_), 11) => format!("if a file system of {name} is mounted, unmount it first"),
        (
            Step::State(..)
            | Step::Status(_)
            | Step::Primary(..)
            | Step::Secondary(_)
            | Step::Verify(..)
            | Step::WaitConnect(_),
            10,
        ) => format!("{name} is not up: run `drbdadm up {name}`"),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::hint_for;
    use crate::drbdadm::step::{Step, VolumeRef};
    use drbd_conf::load;

    #[test]
    fn common_beginner_errors_have_hints() {
        let path = format!("{}/tests/conf/tutorial.conf", env!("CARGO_MANIFEST_DIR"));
        let config = load(path.as_ref()).unwrap();
        let resource = &config.resources[0];
        let of_volume = VolumeRef { resource, volume: &resource.hosts[0].volumes[0] };
        for (step, status, expected) in [
            (Step::Meta(of_volume, "apply-al", false), 1, Some("create-md r0")),
            (Step::Primary(of_volume, false), 17, Some("primary --force r0")),
            (Step::Primary(of_volume, false), 10, Some("up r0")),
            (Step::Secondary(of_volume), 11, Some("/dev/drbd0")),
            (Step::Primary(of_volume, false), 11, None),
        ] {
            let hint = hint_for(&step, status);
            assert_eq!(hint.is_some(), expected.is_some(), "{hint:?}");
            assert!(hint.unwrap_or_default().contains(expected.unwrap_or_default()));
        }
    }
}
