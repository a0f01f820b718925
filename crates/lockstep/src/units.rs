//! The systemd units, embedded in the binary for installations and lab servers.

use std::path::Path;

/// The placeholder for this program's path in a unit file.
const PROGRAM: &str = "@LOCKSTEP@";

/// The file name and text of each of Lockstep's systemd units.
pub const UNITS: &[(&str, &str)] = &[
    ("glusterd.service", include_str!("../units/glusterd.service")),
    ("corosync.service", include_str!("../units/corosync.service")),
    ("dlm.service", include_str!("../units/dlm.service")),
    ("sbd.service", include_str!("../units/sbd.service")),
    ("drbd.service", include_str!("../units/drbd.service")),
    ("lockstep-bricks.service", include_str!("../units/lockstep-bricks.service")),
    ("lockstep-mounts.service", include_str!("../units/lockstep-mounts.service")),
    ("lockstep-drbd.service", include_str!("../units/lockstep-drbd.service")),
    ("lockstep-drbd-logins.service", include_str!("../units/lockstep-drbd-logins.service")),
    ("lockstep-guard.service", include_str!("../units/lockstep-guard.service")),
    ("lockstep-hooks.service", include_str!("../units/lockstep-hooks.service")),
    ("lockstep-metrics.service", include_str!("../units/lockstep-metrics.service")),
    ("lockstep-resources.service", include_str!("../units/lockstep-resources.service")),
    ("lockstep-web.service", include_str!("../units/lockstep-web.service")),
    ("lockstep-witness.service", include_str!("../units/lockstep-witness.service")),
];

/// Returns the text of Lockstep's systemd unit `file_name`, with `program` filled in as its executable, or
/// `None` if there is no such unit.
pub fn text(file_name: &str, program: &Path) -> Option<String> {
    let (_, text) = UNITS.iter().find(|(name, _)| *name == file_name)?;
    Some(text.replace(PROGRAM, &program.to_string_lossy()))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{UNITS, text};

    #[test]
    fn a_unit_names_the_program_and_the_units_it_needs() {
        for (name, _) in UNITS {
            let text = text(name, Path::new("/opt/bin/lockstep")).expect("its text");
            let has_placeholder = text.replace("modprobe@", "").contains('@');
            assert!(text.contains("=/opt/bin/lockstep ") && !has_placeholder, "{name}:\n{text}");
        }
        let drbd = text("drbd.service", Path::new("/x")).expect("its text");
        assert!(drbd.contains("Requires=lockstep-drbd.service\n"), "{drbd}");
        assert_eq!(text("sshd.service", Path::new("/x")), None);
    }

    /// systemd stops a service when the OOM killer takes any of its processes, even a handler or an agent.
    #[test]
    fn a_daemon_that_must_not_be_killed_outlives_the_oom_kill_of_a_child() {
        for (name, text) in UNITS {
            let must_outlive = text.contains("\nOOMScoreAdjust=-1000") || text.contains("\nSendSIGKILL=no");
            assert!(!must_outlive || text.contains("\nOOMPolicy=continue\n"), "{name}");
        }
    }
}
