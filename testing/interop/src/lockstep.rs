//! Locates and runs the `lockstep` executable under test.

use std::path::PathBuf;
use std::process::Command;

use crate::subprocess;

/// The path in the variable `LOCKSTEP`, or else `lockstep` beside this program.
pub fn path() -> PathBuf {
    match std::env::var_os("LOCKSTEP") {
        Some(path) => path.into(),
        None => std::env::current_exe().map(|exe| exe.with_file_name("lockstep")).unwrap_or_default(),
    }
}

/// A command for `lockstep NAME`, to which arguments can be added.
pub fn personality(name: &str) -> Command {
    let mut command = Command::new(path());
    command.arg(name);
    command
}

/// Whether the multi-call `lockstep` executable under test includes a program of this name.
pub fn has(name: &str) -> bool {
    subprocess::output(Command::new(path()).arg("--help"))
        .is_ok_and(|text| text.lines().any(|line| line.split_whitespace().next() == Some(name)))
}
