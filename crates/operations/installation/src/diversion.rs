//! dpkg diversions of programs whose callers, mount(8), pcs and Pacemaker, do not look in /usr/local.
//!
//! With a merged /usr, /sbin/NAME and /usr/sbin/NAME are one file but two names to dpkg, and packages move from one to
//! the other between releases. So both are diverted, to different files.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use crate::system::output;

fn spellings(path: &str) -> [(String, String); 2] {
    [
        (format!("/usr{path}"), format!("/usr{path}.distrib")),
        (path.to_owned(), format!("{path}.distrib-sbin")),
    ]
}

fn divert(action: &str, (path, target): &(String, String)) -> anyhow::Result<()> {
    output("dpkg-divert", &["--package", "lockstep", "--rename", "--divert", target, action, path]).map(drop)
}

/// Moves another package's /sbin/NAME aside, now and whenever that package is installed.
pub fn add(path: &str) -> anyhow::Result<()> {
    let mut spellings = spellings(path);
    // The first diversion renames the file, and dpkg will look for it by its owner's spelling.
    if Path::new(path).exists() && output("dpkg-query", &["--search", path]).is_ok() {
        spellings.reverse();
    }
    spellings.iter().try_for_each(|spelling| divert("--add", spelling))
}

/// Removes the diversion that [`add`] made, which restores the other package's file.
pub fn remove(path: &str) -> anyhow::Result<()> {
    spellings(path).iter().try_for_each(|spelling| divert("--remove", spelling))
}

/// A file beside a resource agent. Pacemaker does not list names that start with a dot as agents.
fn hidden(agent: &Path, suffix: &str) -> PathBuf {
    agent.with_file_name(format!(".{}.{suffix}", agent.file_name().unwrap_or_default().display()))
}

fn divert_agent(action: &str, agent: &Path) -> anyhow::Result<()> {
    let (original, agent) = (hidden(agent, "distrib").display().to_string(), agent.display().to_string());
    output("dpkg-divert", &["--package", "lockstep", "--no-rename", "--divert", &original, action, &agent])
        .map(drop)
}

/// Puts a link to `wrapper` in the place of a resource agent, which moves to `.NAME.distrib`, now and whenever its
/// package is installed. The name never disappears, because Pacemaker may run a monitor at any moment.
pub fn wrap_agent(agent: &Path, wrapper: &Path) -> anyhow::Result<()> {
    let (original, staged) = (hidden(agent, "distrib"), hidden(agent, "new"));
    agent.parent().map_or(Ok(()), fs::create_dir_all)?;
    divert_agent("--add", agent)?;
    if agent.exists() && !original.exists() {
        fs::hard_link(agent, &original)?;
    }
    if staged.is_symlink() {
        fs::remove_file(&staged)?;
    }
    symlink(wrapper, &staged)?;
    Ok(fs::rename(staged, agent)?)
}

/// Undoes [`wrap_agent`], also if that was interrupted before the agent was wrapped.
pub fn unwrap_agent(agent: &Path, is_wrapped: bool) -> anyhow::Result<()> {
    let original: PathBuf = hidden(agent, "distrib");
    match (is_wrapped, original.exists()) {
        (true, true) => fs::rename(original, agent)?,
        (true, false) => fs::remove_file(agent)?,
        (false, true) => fs::remove_file(original)?,
        (false, false) => {}
    }
    divert_agent("--remove", agent)
}
