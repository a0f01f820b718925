//! Runs the demos with the commands that the README prints.

use clap::ValueEnum;

use super::tally::{Outcome, Tally};
use crate::demo::{self, Demo};
use crate::workspace::Workspace;
use crate::{process, setup};

/// The arguments of `cargo`. The README gives the default demo without its name.
fn arguments(demo: Demo) -> Vec<String> {
    let name =
        demo.to_possible_value().filter(|_| demo != Demo::default()).map(|value| value.get_name().to_owned());
    ["xtask", "demo"].map(str::to_owned).into_iter().chain(name).collect()
}

/// A demo installs its own packages. Unless `may_install`, one that lacks any is skipped.
pub fn run(workspace: &Workspace, may_install: bool, tally: &mut Tally) -> anyhow::Result<()> {
    for demo in Demo::value_variants().iter().copied() {
        let arguments = arguments(demo);
        let name = format!("cargo {}", arguments.join(" "));
        println!("-- {name}");
        if let Some(obstacle) = demo::obstacle() {
            tally.add(&name, Outcome::Skipped(obstacle));
        } else if !may_install && !setup::is_complete(demo.need())? {
            tally.add(
                &name,
                Outcome::Skipped(format!("packages are missing: `cargo xtask setup {}`", demo.need())),
            );
        } else {
            let mut cargo = process::cargo(workspace.root());
            tally.check(&name, process::succeeds(cargo.args(arguments).env_remove("LOCKSTEP"))?);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_demos_are_those_that_the_readme_prints() {
        let readme = include_str!("../../../README.md");
        let line = readme.lines().find(|line| line.trim_start().starts_with("cargo xtask demo ")).unwrap();
        let (_, others) =
            line.split_once("; also ").expect("the README lists the other demos after `; also`");
        let names = others.split([',', ' ']).filter(|word| !["", "and"].contains(word));
        let printed =
            ["xtask demo".to_owned()].into_iter().chain(names.map(|name| format!("xtask demo {name}")));
        let run = Demo::value_variants().iter().map(|demo| arguments(*demo).join(" "));
        assert_eq!(Vec::from_iter(run), Vec::from_iter(printed));
    }
}
