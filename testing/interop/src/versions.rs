//! Installs other versions of Lockstep on lab servers.

use std::path::Path;

use fixtures::{Server, Site};

/// Replaces the program and its units as dpkg would: by a rename, so that running daemons keep the old file.
const INSTALL: &str = r#"cd /usr/local/bin
    if mountpoint -q lockstep; then umount --lazy lockstep; fi
    cat > lockstep.new; chmod 755 lockstep.new; mv lockstep.new lockstep
    if test -d /run/systemd/system; then
        for unit in $(lockstep --units); do lockstep --units $unit > /usr/local/lib/systemd/system/$unit; done
        systemctl daemon-reload
    fi"#;

/// The path at which a lab server has a second Lockstep version, for running its tools against the first
/// version's daemons.
pub const OTHER: &str = "/opt/other/lockstep";

/// Servers whose version of Lockstep a scenario chooses.
pub trait Install {
    /// Installs a Lockstep executable until the next boot, which restores the executable under test. Running daemons
    /// are not restarted.
    fn install(&self, program: &Path);
}

impl Install for Server<'_> {
    fn install(&self, program: &Path) {
        self.upload(program, INSTALL);
    }
}

impl Install for Site {
    fn install(&self, program: &Path) {
        self.servers().for_each(|server| server.install(program));
    }
}

/// A server that has the tools of a second version at [`OTHER`].
pub trait OtherTools {
    fn add_other_tools(&self, program: &Path);

    /// Asserts that both versions succeed with these arguments, and print every string in `texts`.
    fn both_tools_print(&self, arguments: &str, texts: &[&str]);

    /// Asserts that `lockstep status` and `lockstep metrics` of both versions can read the daemons' reports, and print
    /// every string in `subjects`.
    fn both_tools_report(&self, subjects: &[&str]);
}

impl OtherTools for Server<'_> {
    fn add_other_tools(&self, program: &Path) {
        self.upload(program, &format!("install -D /dev/stdin {OTHER}"));
    }

    #[track_caller]
    fn both_tools_print(&self, arguments: &str, texts: &[&str]) {
        for program in ["lockstep", OTHER] {
            self.wait_for(&format!("{program} {arguments}"), texts);
        }
    }

    #[track_caller]
    fn both_tools_report(&self, subjects: &[&str]) {
        // Status 1 is a warning, such as a cluster without a fence device. An unreadable report gives 3.
        self.both_tools_print("status --json || test $? = 1", subjects);
        self.both_tools_print("metrics", subjects);
    }
}
