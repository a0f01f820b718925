//! udev rules that keep the host from probing or opening the lab's volumes.
//!
//! `cargo xtask install` installs the rules permanently. Otherwise they are placed in /run while any lab
//! exists.

use std::fs;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

/// The file name and text of the udev(7) rules that keep the host from probing or opening the lab's virtual disks, and
/// the DRBD devices of its servers.
const RULES: [(&str, &str); 2] = [
    ("50-lockstep-lab.rules", include_str!("../udev/50-lockstep-lab.rules")),
    ("55-lockstep-drbd.rules", include_str!("../../../lockstep/units/55-lockstep-drbd.rules")),
];

/// The directory for temporary udev rules. A file here overrides one of the same name in /usr/lib.
const DIRECTORY: &str = "/run/udev/rules.d";

/// udevd's control socket, which exists while udevd is running.
const CONTROL: &str = "/run/udev/control";

/// The directories for permanently installed udev rules.
const INSTALLED: &[&str] =
    &["/etc/udev/rules.d", "/usr/local/lib/udev/rules.d", "/usr/lib/udev/rules.d", "/lib/udev/rules.d"];

/// Installs temporary udev rules that keep the host from probing lab volumes, if udevd is running and lacks
/// them. Call this before binding a volume to a loop device.
pub fn hide_volumes() {
    if Path::new(CONTROL).exists() {
        RULES.into_iter().for_each(|(name, rules)| install(name, rules));
    }
}

fn install(name: &str, rules: &str) {
    let is_in = |directory: &&str| {
        fs::read_to_string(Path::new(directory).join(name)).is_ok_and(|existing| existing == rules)
    };
    if INSTALLED.iter().chain([&DIRECTORY]).any(is_in) {
        return;
    }
    let path = Path::new(DIRECTORY).join(name);
    let put = || -> io::Result<()> {
        fs::create_dir_all(DIRECTORY)?;
        fs::write(&path, rules)
    };
    match put() {
        Ok(()) => reload(),
        Err(error) => eprintln!("{}: {error}; udev may probe the lab's volumes", path.display()),
    }
}

/// Removes the temporary udev rules that hide lab volumes from the host. Call this after the last lab is
/// removed.
pub fn remove_rules() {
    if RULES.map(|(name, _)| fs::remove_file(Path::new(DIRECTORY).join(name)).is_ok()).contains(&true) {
        // This fails if the directory has other rules.
        let _ = fs::remove_dir(DIRECTORY);
        reload();
    }
}

/// Reloads udevd's rules now. By itself it checks for changes only every few seconds.
fn reload() {
    let reload = Command::new("udevadm")
        .args(["control", "--reload"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    // Without udevadm, the rules take effect a few seconds later.
    let _ = reload;
}
