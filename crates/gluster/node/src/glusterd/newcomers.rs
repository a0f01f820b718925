//! Empty bricks that become copies of others. Before anybody can read from one, the others note that it lacks everything
//! (`glusterd_handle_replicate_brick_ops`): else an empty folder would count as much as theirs.

mod blanks;

use std::io::Write;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, ensure};
use gluster_engine::graph;
use gluster_engine::pool::{Brick, Change, Volume};
use rustix::fs::XattrFlags;

use super::replicas::{self, Replica, blames, changelog_key, is_blank};
use super::server::Glusterd;
pub use blanks::Blanks;

/// `trusted.afr.dirty`: entries may be missing.
const DIRTY: [u8; 12] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];

/// A changelog: metadata and entries are missing.
const UNFILLED: [u8; 12] = [0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1];

/// The bricks that are new in their set of copies.
fn newcomers<'a>(before: &Volume, volume: &'a Volume, because: &[Change]) -> impl Iterator<Item = &'a Brick> {
    let mut found = Vec::new();
    let is_reset = |brick: &Brick| {
        because.iter().any(|change| match change {
            Change::ReplaceBrick { volume: name, old, .. } => {
                *name == volume.name && *old == brick.to_string()
            }
            _ => false,
        })
    };
    let is_old = |brick: &Brick| {
        before.bricks.iter().any(|old| (old.server, &old.path) == (brick.server, &brick.path))
            && !is_reset(brick)
    };
    for set in volume.bricks.chunks(volume.replicas.max(1) as usize) {
        if set.iter().any(is_old) {
            found.extend(set.iter().filter(|brick| !is_old(brick)));
        }
    }
    found.into_iter()
}

impl Glusterd {
    /// The bricks of this server that have become copies, which do not run yet.
    ///
    /// # Errors
    /// If the others have not noted it. The brick must not be served then.
    pub(super) fn introduce(
        &self,
        before: &Volume,
        volume: &Volume,
        because: &[Change],
    ) -> anyhow::Result<()> {
        for brick in newcomers(before, volume, because) {
            if brick.server == self.id && self.processes.brick(&volume.name, brick).is_none() {
                let is_unfilled: bool = is_blank(Path::new(&brick.path))
                    && !self.siblings(volume, brick).iter().all(Replica::is_empty);
                self.introduce_one(volume, brick, is_unfilled).with_context(|| format!("brick {brick}"))?;
            }
        }
        Ok(())
    }

    /// The other bricks of a brick's replica set.
    fn siblings<'a>(&self, volume: &'a Volume, brick: &Brick) -> Vec<Replica<'a>> {
        let sets = replicas::sets(volume).filter(|set| set.contains(brick));
        sets.flat_map(|set| self.inspect(volume, set)).filter(|other| other.brick != brick).collect()
    }

    /// Introduces a brick that has become empty without a command, as on a reinstalled server.
    ///
    /// # Errors
    /// If it is empty and the others have not noted that. It must not be served then.
    pub(super) fn check_blank(&self, volume: &Volume, brick: &Brick) -> anyhow::Result<()> {
        let root = Path::new(&brick.path);
        if !volume.is_replicated() || !root.is_dir() || !is_blank(root) || blames(root, &brick.id) == Ok(true)
        {
            return Ok(());
        }
        let siblings: Vec<Replica<'_>> = self.siblings(volume, brick);
        if siblings.iter().all(Replica::is_empty) {
            return Ok(());
        }
        let running = || siblings.iter().filter_map(Replica::inspection).filter(|found| found.is_running);
        // Before `gluster adopt` no other server answers, and the bricks themselves are asked.
        let is_unknown: bool =
            running().count() == 0 && siblings.iter().any(|other| other.inspection().is_none());
        ensure!(
            is_unknown || running().any(|found| !found.is_unfilled),
            "no replica that has the files is running"
        );
        self.introduce_one(volume, brick, true)
    }

    /// A brick that `is_unfilled` also blames itself, so that it is no source even while those that blame it are down.
    fn introduce_one(&self, volume: &Volume, brick: &Brick, is_unfilled: bool) -> anyhow::Result<()> {
        rustix::fs::setxattr(&brick.path, "trusted.afr.dirty", &DIRTY, XattrFlags::empty())?;
        let mut command = self.processes.personality("glfsheal");
        command.args([&volume.name, "empty-brick", &brick.to_string(), "volfile-path", "/dev/stdin"]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let sent = child.stdin.take().expect("it is piped").write_all(graph::self_heal(volume).as_bytes());
        let output = child.wait_with_output()?;
        let said = String::from_utf8_lossy(&output.stdout);
        ensure!(
            output.status.success(),
            "the other copies do not note that it is empty: {}",
            said.trim_end()
        );
        sent?;
        if is_unfilled {
            rustix::fs::setxattr(&brick.path, changelog_key(&brick.id), &UNFILLED, XattrFlags::empty())?;
        }
        // The brick's process makes it a brick, and that must not outlast these marks in a power cut.
        Ok(std::fs::File::open(&brick.path)?.sync_all()?)
    }
}

#[cfg(test)]
mod tests {
    use gluster_engine::pool::NewBrick;
    use uuid::Uuid;

    use super::*;

    fn volume(replicas: u32, paths: &[&str]) -> Volume {
        let brick = |path: &&str| Brick {
            server: Uuid::nil(),
            host: "a".into(),
            path: (*path).into(),
            id: format!("v-client{path}"),
        };
        Volume {
            name: "v".into(),
            id: Uuid::nil(),
            replicas,
            has_arbiter: false,
            bricks: paths.iter().map(brick).collect(),
            options: Vec::new(),
            user: String::new(),
            password: String::new(),
            task: None,
            preserved: Vec::new(),
            state: gluster_engine::pool::State::Started,
            version: 1,
        }
    }

    fn paths(before: &Volume, volume: &Volume, because: &[Change]) -> Vec<String> {
        newcomers(before, volume, because).map(|brick| brick.path.clone()).collect()
    }

    #[test]
    fn empty_bricks_beside_others_are_new() {
        let two = volume(2, &["/a", "/b"]);
        let replaced = paths(&two, &volume(2, &["/a", "/c"]), &[]);
        assert_eq!(replaced, ["/c"]);
        let third = paths(&two, &volume(3, &["/a", "/b", "/c"]), &[]);
        assert_eq!(third, ["/c"]);
        assert_eq!(paths(&two, &volume(2, &["/a", "/b", "/c", "/d"]), &[]), [""; 0], "a set of its own");
        assert_eq!(paths(&two, &two, &[]), [""; 0]);
        let new = NewBrick { server: Uuid::nil(), host: "a".into(), path: "/b".into() };
        let reset = Change::ReplaceBrick { volume: "v".into(), old: "a:/b".into(), new };
        assert_eq!(paths(&two, &two, &[reset]), ["/b"]);
    }
}
