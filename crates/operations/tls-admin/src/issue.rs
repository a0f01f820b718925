//! `create` and `rotate`: the directory with a cluster's authorities and a subdirectory for each node.

use std::path::Path;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use tls::node::{
    AUTHORITIES_FILE, CONSOLE_AUTHORITIES_FILE, CONSOLE_AUTHORITY_PREFIX, CONSOLE_FILE,
    NODE_AUTHORITY_PREFIX, NODE_FILE,
};

use crate::authority::Authority;
use crate::files::{self, Readers};

const STATE_FILE: &str = "authority.json";

/// The limit of a common name (RFC 5280).
const NAME_BYTES_MAX: usize = 64;

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Generation {
    node: Authority,
    console: Authority,
}

/// During a rotation, either `next` or `previous` is trusted as well.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct State {
    issuing: Generation,
    next: Option<Generation>,
    previous: Option<Generation>,
}

impl Generation {
    fn new() -> anyhow::Result<Self> {
        let id = uuid::Uuid::new_v4().as_fields().0;
        let generate = |prefix: &str| Authority::generate(format!("{prefix}{id:08x}"));
        Ok(Self { node: generate(NODE_AUTHORITY_PREFIX)?, console: generate(CONSOLE_AUTHORITY_PREFIX)? })
    }
}

impl State {
    fn read(directory: &Path) -> anyhow::Result<Self> {
        let path = directory.join(STATE_FILE);
        let bytes = files::read(&path).context("name the directory that `lockstep tls create` has made")?;
        serde_json::from_slice(&bytes)
            .with_context(|| format!("{} is damaged; restore it from a backup", path.display()))
    }

    fn write(&self, directory: &Path) -> anyhow::Result<()> {
        files::write(&directory.join(STATE_FILE), &serde_json::to_vec_pretty(self)?, Readers::None)
    }

    fn issue(&self, directory: &Path, node: &str, days: u16) -> anyhow::Result<()> {
        let own = directory.join(node);
        files::create_directory(&own, 0o700)?;
        let write = |identity: &str, authorities: &str, pick: fn(&Generation) -> &Authority| {
            let trusted = self.previous.iter().chain([&self.issuing]).chain(&self.next);
            let list: String = trusted.map(|generation| pick(generation).certificate()).collect();
            files::write(&own.join(authorities), list.as_bytes(), Readers::All)?;
            files::write(
                &own.join(identity),
                pick(&self.issuing).issue(node, days)?.as_bytes(),
                Readers::None,
            )
        };
        write(CONSOLE_FILE, CONSOLE_AUTHORITIES_FILE, |generation| &generation.console)?;
        write(NODE_FILE, AUTHORITIES_FILE, |generation| &generation.node)
    }
}

fn check_name(node: &str) -> anyhow::Result<()> {
    let is_valid = node.starts_with(|c: char| c.is_ascii_alphanumeric())
        && node.chars().all(|c| c.is_ascii_alphanumeric() || "-._:".contains(c))
        && node.len() <= NAME_BYTES_MAX
        && node != STATE_FILE;
    ensure!(
        is_valid,
        "{node:?} is not a node's name: give a host name or an address of at most {NAME_BYTES_MAX} characters"
    );
    Ok(())
}

/// The nodes that have files in `directory`.
fn known_nodes(directory: &Path) -> anyhow::Result<Vec<String>> {
    let mut nodes: Vec<String> = Vec::new();
    for entry in directory.read_dir().with_context(|| format!("cannot list {}", directory.display()))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if directory.join(&name).join(NODE_FILE).exists() {
            check_name(&name)?;
            nodes.push(name);
        }
    }
    nodes.sort();
    Ok(nodes)
}

fn instructions(directory: &Path, nodes: &[String]) -> String {
    let files = directory.join("NODE");
    format!(
        "Copy {} to each of {}, and run `lockstep tls install` on the copy.",
        files.display(),
        nodes.join(", ")
    )
}

pub fn create(directory: &Path, nodes: &[String], days: u16) -> anyhow::Result<String> {
    nodes.iter().try_for_each(|node| check_name(node))?;
    files::create_directory(directory, 0o700)?;
    let path = directory.join(STATE_FILE);
    let mut text = String::new();
    if !path.exists() {
        ensure!(
            known_nodes(directory)?.is_empty(),
            "{} is missing, so the existing nodes would refuse new certificates; restore it, or use a new directory",
            path.display()
        );
        State { issuing: Generation::new()?, next: None, previous: None }.write(directory)?;
        text =
            format!("Created {}. Keep it secret; it is needed to add nodes and to renew.\n", path.display());
    }
    let state = State::read(directory)?;
    nodes.iter().try_for_each(|node| state.issue(directory, node, days))?;
    Ok(text + &instructions(directory, nodes))
}

/// Keeps a node's files of the last step, in case the node has missed it.
fn keep_previous(own: &Path) -> anyhow::Result<()> {
    let kept = own.join("previous");
    files::create_directory(&kept, 0o700)?;
    [AUTHORITIES_FILE, NODE_FILE, CONSOLE_AUTHORITIES_FILE, CONSOLE_FILE]
        .iter()
        .try_for_each(|name| files::write(&kept.join(name), &files::read(&own.join(name))?, Readers::None))
}

pub fn rotate(directory: &Path, days: u16) -> anyhow::Result<String> {
    let mut state = State::read(directory)?;
    let nodes = known_nodes(directory)?;
    ensure!(!nodes.is_empty(), "{} has no nodes; name them with `lockstep tls create`", directory.display());
    let again = "When all nodes have done so, run `lockstep tls rotate` again.";
    let (step, then) = if let Some(next) = state.next.take() {
        state.previous = Some(std::mem::replace(&mut state.issuing, next));
        ("2 of 3: the new authority has issued the certificates", again)
    } else if state.previous.take().is_some() {
        ("3 of 3: the old authority is no longer trusted", "That completes the rotation.")
    } else {
        state.next = Some(Generation::new()?);
        ("1 of 3: a new authority is trusted beside the old one", again)
    };
    nodes.iter().try_for_each(|node| keep_previous(&directory.join(node)))?;
    nodes.iter().try_for_each(|node| state.issue(directory, node, days))?;
    // Written last, so that the command repeats a step that was interrupted.
    state.write(directory)?;
    Ok(format!("Step {step}.\n{}\n{then}", instructions(directory, &nodes)))
}
