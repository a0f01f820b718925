//! Runs the `lockstep` executable under test.

use std::process::Command;

use fixtures::subprocess;

/// A command for `lockstep NAME`, to which arguments can be added.
pub fn personality(name: &str) -> Command {
    let mut command = Command::new(fixtures::program());
    command.arg(name);
    command
}

/// Whether the multi-call `lockstep` executable under test includes a program of this name.
pub fn has(name: &str) -> bool {
    subprocess::output(Command::new(fixtures::program()).arg("--help"))
        .is_ok_and(|text| text.lines().any(|line| line.split_whitespace().next() == Some(name)))
}
