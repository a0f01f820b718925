//! `cargo deny`, by the rules of `deny.toml`.

use super::tally::{Outcome, Tally};
use crate::process;
use crate::tools::{CARGO_DENY, cargo_home};
use crate::workspace::Workspace;

/// Checks bans, licences and sources, and advisories if a database has been fetched. Fetches none itself, so that
/// the result does not depend on the network.
pub fn check(workspace: &Workspace, tally: &mut Tally) -> anyhow::Result<()> {
    if !process::is_installed(CARGO_DENY.name) {
        tally.add("cargo deny (not installed: run `cargo xtask setup test`)", Outcome::Failed);
        return Ok(());
    }
    let passes = |checks: &[&str]| {
        let mut cargo = process::cargo(workspace.root());
        process::succeeds(cargo.args(["deny", "--locked", "check", "--disable-fetch"]).args(checks))
    };
    tally.check("cargo deny: bans, licences, sources", passes(&["bans", "licenses", "sources"])?);
    let databases = cargo_home()?.join("advisory-dbs");
    let name = "cargo deny: advisories";
    if databases.read_dir().into_iter().flatten().flatten().any(|entry| entry.path().join("crates").is_dir())
    {
        tally.check(name, passes(&["advisories"])?);
    } else {
        let reason = format!(
            "*** KNOWN VULNERABILITIES WERE NOT CHECKED *** no database in {}; `cargo deny fetch db` gets it",
            databases.display()
        );
        tally.add(name, Outcome::Skipped(reason));
    }
    Ok(())
}
