//! `install`, `require` and `prefer`: changes to a node's TLS directory.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use control::Role;
use tls::node::{AUTHORITIES_FILE, CONSOLE_AUTHORITIES_FILE, CONSOLE_FILE, NODE_FILE, REQUIRED_FILE};
use tls::{Context, Mode, NodeTls, Summary};

use crate::files::{self, Readers};
use crate::links;

const UNCHANGED: &str = "unchanged";

/// Passes only files with which a node would accept itself.
fn usable(loaded: Result<Arc<Context>, tls::Error>) -> io::Result<Arc<Context>> {
    let context = loaded?;
    context.check_validity(std::time::SystemTime::now())?;
    context.try_handshake(&context).map(|()| context)
}

pub fn install(source: &Path, node: &NodeTls, force: bool) -> anyhow::Result<String> {
    let offered = NodeTls::new(source);
    let unusable = || {
        format!("{} is not a usable copy of a node's directory from `lockstep tls create`", source.display())
    };
    let new = usable(offered.context()).with_context(unusable)?;
    ensure!(
        offered.mode() != Mode::Required || node.mode() == Mode::Required,
        "`install` does not set the mode: remove {}, and run `lockstep tls require` afterwards",
        source.join(REQUIRED_FILE).display()
    );
    // A node trusts an authority before it presents a certificate from it.
    let mut wanted = vec![(AUTHORITIES_FILE, Readers::All), (NODE_FILE, Readers::None)];
    let mut console = node.console_context().ok();
    if [CONSOLE_FILE, CONSOLE_AUTHORITIES_FILE].iter().any(|name| source.join(name).exists()) {
        console = Some(usable(offered.console_context()).with_context(unusable)?);
        let viewers = Role::View.gid().map_or(Readers::None, Readers::Group);
        wanted.extend([(CONSOLE_AUTHORITIES_FILE, Readers::All), (CONSOLE_FILE, viewers)]);
    }
    ensure!(
        !console.is_some_and(|console| new.trusts(&console)),
        "{AUTHORITIES_FILE} accepts {CONSOLE_FILE}, so the view role could pose as a node; give the console its own authority"
    );
    if let Some(old) = usable(node.context()).ok()
        && !force
    {
        new.try_handshake(&old).context(
            "nothing was installed, because these files belong to another cluster or skip a step of a rotation (the subdirectory `previous` has the step before; --force installs anyway)",
        )?;
    }
    files::create_directory(node.directory(), 0o755)?;
    let mut has_changed = false;
    for (name, readers) in wanted {
        let contents = files::read(&source.join(name))?;
        let target = node.directory().join(name);
        has_changed |= !files::read(&target).is_ok_and(|old| old == contents);
        files::write(&target, &contents, readers)?;
    }
    let Summary { name, expires, .. } = new.summary();
    Ok(if has_changed {
        format!("installed the certificate of {name}, valid until {expires}")
    } else {
        UNCHANGED.to_owned()
    })
}

pub fn require(node: &NodeTls, force: bool) -> anyhow::Result<String> {
    usable(node.context()).context("run `lockstep tls install` first")?;
    if node.mode() == Mode::Required {
        return Ok(UNCHANGED.to_owned());
    }
    let obstacles = if force { Vec::new() } else { links::obstacles() };
    ensure!(
        obstacles.is_empty(),
        "not all links use TLS yet:\n  {}\nInstall certificates on all nodes and set `tls yes` in drbd.conf, or use --force.",
        obstacles.join("\n  ")
    );
    files::write(&node.directory().join(REQUIRED_FILE), b"", Readers::All)?;
    Ok("this node now requires TLS from other nodes; GlusterFS volumes follow their own options server.ssl and client.ssl".to_owned())
}

pub fn prefer(node: &NodeTls) -> anyhow::Result<String> {
    let path = node.directory().join(REQUIRED_FILE);
    match std::fs::remove_file(&path) {
        Ok(()) => Ok("this node no longer requires TLS".to_owned()),
        Err(why) if why.kind() == ErrorKind::NotFound => Ok(UNCHANGED.to_owned()),
        Err(why) => Err(why).with_context(|| format!("cannot remove {}", path.display())),
    }
}
