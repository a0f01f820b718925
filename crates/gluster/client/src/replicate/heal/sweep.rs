//! Looks for what is to be healed: where a brick has written it down, or everywhere.

use std::time::Duration;

use gluster_format::dict::Value;
use gluster_format::fop::{
    Entry, GetXattr, Listing, OpenDir, OpenedFd, ReadDir, Release, Reply, Request, RmDir, Unlink, Values,
};
use gluster_format::{Gfid, ROOT};
use uuid::Uuid;

use super::{ALL_KINDS, Healed, RESCUED, Seen, locked};
use crate::Errno;
use crate::inode::{DIRECTORY, kind};
use crate::members::Members;
use crate::replicate::{Place, Replicate};

/// Asked of a brick at once.
const BYTES: u32 = 128 << 10;

/// A brick's index of inodes with a pending count.
pub(super) const PENDING_INDEX: &str = "glusterfs.xattrop_index_gfid";
/// Its index of inodes with a dirty mark.
pub(super) const DIRTY_INDEX: &str = "glusterfs.xattrop_dirty_gfid";
/// Its index of missed names, with a folder for each directory.
pub(super) const NAMES_INDEX: &str = "glusterfs.xattrop_entry_changes_gfid";

/// What became of the inodes that were looked at.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Sweep {
    /// They are the same everywhere.
    pub healed: u64,
    /// Each brick misses something that another one has.
    pub split: u64,
    /// They could not be healed now.
    pub failed: u64,
    /// Contents that were written to the sinks of the healed files.
    pub copied_bytes: u64,
}

impl Sweep {
    fn count(&mut self, outcome: Result<Healed, Errno>) {
        match outcome {
            Ok(Healed::Done { copied_bytes }) => {
                self.healed += 1;
                self.copied_bytes += copied_bytes;
            }
            Ok(Healed::InUse | Healed::Unnamed | Healed::Nothing) | Err(Errno::NOENT | Errno::STALE) => {}
            Err(Errno::IO) => self.split += 1,
            Err(_) => self.failed += 1,
        }
    }
}

/// A directory of a brick that is being read.
pub(super) struct List {
    member: usize,
    gfid: Gfid,
    fd: i64,
    offset: u64,
}

impl Replicate {
    pub(super) async fn list(&self, member: usize, gfid: Gfid) -> Result<List, Errno> {
        let one = Members::one(member);
        let request = |_| Request::OpenDir(OpenDir { gfid, ..OpenDir::default() });
        let answer = self.ask(one, &self.healer(), &[], request).await.into_best(one)?;
        let fd = answer.read::<Reply<'_, OpenedFd>>()?.0.body.fd;
        Ok(List { member, gfid, fd, offset: 0 })
    }

    /// Some more names; none at the end.
    pub(super) async fn next_names(&self, list: &mut List) -> Result<Option<Vec<Vec<u8>>>, Errno> {
        let &mut List { member, gfid, fd, offset } = list;
        let one = Members::one(member);
        let request = |_| Request::ReadDir(ReadDir { gfid, fd, offset, size: BYTES, ..ReadDir::default() });
        let answer = self.ask(one, &self.healer(), &[], request).await.into_best(one);
        let close = |_| Request::ReleaseDir(Release { gfid, fd, ..Release::default() });
        let answer = answer.inspect_err(|_| self.tell(one, &self.healer(), close))?;
        let entries = answer.read::<Reply<'_, Listing<Entry<'_>>>>()?.0.body.0;
        let Some(last) = entries.last() else {
            self.tell(one, &self.healer(), close);
            return Ok(None);
        };
        list.offset = last.offset;
        let names = entries.iter().map(|entry| entry.name.to_vec());
        Ok(Some(names.filter(|name| !matches!(&**name, b"." | b"..")).collect()))
    }

    /// A folder of a brick's index.
    pub(super) async fn index(&self, member: usize, folder: &str) -> Result<Gfid, Errno> {
        let one = Members::one(member);
        let request = |_| {
            let (name, name_bytes) = (folder.as_bytes().into(), folder.len() as u32);
            Request::GetXattr(GetXattr { gfid: ROOT, name_bytes, name, ..GetXattr::default() })
        };
        let answer = self.ask(one, &self.healer(), &[], request).await.into_best(one)?;
        let values = answer.read::<Reply<'_, Values<'_>>>()?.0.body.values;
        let gfid = values.get(folder).and_then(Value::as_bytes).and_then(|bytes| bytes.try_into().ok());
        gfid.ok_or(Errno::IO)
    }

    /// Takes something out of an index, or out of the folder of what was rescued.
    pub(super) async fn forget(&self, member: usize, parent: Gfid, name: &[u8], is_folder: bool) {
        let request = |_| match is_folder {
            true => Request::RmDir(RmDir { parent, flags: 1, name: name.into(), ..RmDir::default() }),
            false => Request::Unlink(Unlink { parent, name: name.into(), ..Unlink::default() }),
        };
        // Whoever finds it again tries again.
        self.ask(Members::one(member), &self.healer(), &[], request).await;
    }

    /// Bricks that are connected, each with its server if it tells.
    pub async fn servers(&self) -> Vec<(usize, Option<Uuid>)> {
        const SERVER: &str = "trusted.glusterfs.node-uuid";
        let request = |_| {
            let (name, name_bytes) = (SERVER.as_bytes().into(), SERVER.len() as u32);
            Request::GetXattr(GetXattr { gfid: ROOT, name_bytes, name, ..GetXattr::default() })
        };
        let answers = self.ask(self.up(), &self.healer(), &[], request).await;
        let server = |answer: &crate::port::Answer| {
            let values = answer.read::<Reply<'_, Values<'_>>>().ok()?.0.body.values;
            Uuid::try_parse_ascii(values.text(SERVER)?).ok()
        };
        let told = |member: usize| {
            answers.each().find(|(at, _)| *at == member).and_then(|(_, answer)| server(answer))
        };
        self.up().iter().map(|member| (member, told(member))).collect()
    }

    /// Heals all that a brick has written down.
    ///
    /// # Errors
    /// NOTCONN if the brick is lost.
    async fn heal_written_down(&self, member: usize) -> Result<(), Errno> {
        // Directories first: a new file can be healed only when the sink has its name.
        for folder in [NAMES_INDEX, PENDING_INDEX, DIRTY_INDEX] {
            let index = self.index(member, folder).await?;
            let mut list = match self.list(member, index).await {
                Err(Errno::NOENT | Errno::STALE) => continue,
                list => list?,
            };
            while let Some(names) = self.next_names(&mut list).await? {
                let step = |name| self.heal_indexed(member, index, name, folder == NAMES_INDEX);
                self.throttled(names.into_iter().map(step).collect(), 1).await;
            }
        }
        Ok(())
    }

    async fn heal_indexed(&self, member: usize, index: Gfid, name: Vec<u8>, is_folder: bool) {
        let Ok(gfid) = Uuid::try_parse_ascii(&name).map(Uuid::into_bytes) else { return };
        let mut outcome = self.heal(gfid, ALL_KINDS).await;
        // As a rule its directory is marked too, and healed in this sweep. It is not if the inode's creator died.
        if outcome == Ok(Healed::Unnamed)
            && self.sweep_progress().healed == 0
            && Box::pin(self.heal_path(member, gfid)).await.is_ok()
        {
            outcome = self.heal(gfid, ALL_KINDS).await;
        }
        match outcome {
            Err(Errno::NOENT | Errno::STALE) => self.forget(member, index, &name, is_folder).await,
            // Adding zero makes the brick drop a stale index entry. If that fails, the next sweep finds it again.
            Ok(Healed::Nothing) => drop(self.add_blame(member, gfid, &[], 0, Members::NONE).await),
            // It is met again in one of the other indices, and counted there.
            Err(_) if is_folder => return,
            _ => {}
        }
        self.tally(outcome);
    }

    fn tally(&self, outcome: Result<Healed, Errno>) {
        locked(&self.self_heal.progress).count(outcome);
    }

    /// The counts of the running sweep, or of the last one.
    pub fn sweep_progress(&self) -> Sweep {
        *locked(&self.self_heal.progress)
    }

    /// `heal-timeout`
    pub const fn heal_timeout(&self) -> Duration {
        self.self_heal.options.timeout
    }

    /// Heals what is in a brick's indices, or if it `is_full` all that is on the brick. Fails with NOTCONN if too few bricks are connected.
    pub async fn sweep(&self, member: usize, is_full: bool) -> Result<Sweep, Errno> {
        *locked(&self.self_heal.progress) = Sweep::default();
        if self.size() < 2 {
            return Ok(Sweep::default());
        }
        if !self.can_heal() {
            return Err(Errno::NOTCONN);
        }
        if is_full {
            self.heal_all(member).await?;
        } else {
            self.heal_written_down(member).await?;
            if self.sweep_progress() == Sweep::default() {
                self.clear_rescued(member).await?;
            }
        }
        Ok(self.sweep_progress())
    }

    /// Heals everything that is on a brick.
    ///
    /// # Errors
    /// NOTCONN if the brick is lost.
    async fn heal_all(&self, member: usize) -> Result<(), Errno> {
        let mut directories = vec![ROOT];
        self.tally(self.heal(ROOT, ALL_KINDS).await);
        while let Some(directory) = directories.pop() {
            let mut list = match self.list(member, directory).await {
                Err(Errno::NOENT | Errno::STALE) => continue,
                list => list?,
            };
            while let Some(names) = self.next_names(&mut list).await? {
                let steps =
                    names.into_iter().map(|name| self.heal_crawled(member, directory, name)).collect();
                directories.extend(self.throttled(steps, 1).await.into_iter().flatten());
            }
        }
        Ok(())
    }

    /// Heals a name and its inode; returns the gfid if that is a directory.
    async fn heal_crawled(&self, member: usize, directory: Gfid, name: Vec<u8>) -> Option<Gfid> {
        if directory == ROOT && name.starts_with(RESCUED.as_bytes()) {
            return None;
        }
        if let Err(errno) = self.heal_name(directory, &name).await {
            self.tally(Err(errno));
        }
        let found = self.look(Place::Name(directory, &name)).await.swap_remove(member).ok()?;
        self.tally(self.heal(found.attributes.gfid, ALL_KINDS).await);
        (found.kind() == DIRECTORY).then_some(found.attributes.gfid)
    }

    /// Removes what a brick has rescued and nobody needs any more (`afr_shd_anon_inode_cleaner`).
    ///
    /// # Errors
    /// NOTCONN if the brick is lost.
    pub async fn clear_rescued(&self, member: usize) -> Result<(), Errno> {
        let Some(rescue) = &self.rescue else { return Ok(()) };
        let mut list = match self.list(member, rescue.gfid).await {
            Err(Errno::NOENT | Errno::STALE) => return Ok(()),
            list => list?,
        };
        while let Some(names) = self.next_names(&mut list).await? {
            for name in names {
                let Ok(gfid) = Uuid::try_parse_ascii(&name) else { continue };
                let there = self.look(Place::Inode(gfid.into_bytes())).await;
                let is_unsure = |seen: &Result<Seen, Errno>| {
                    seen.as_ref().is_err_and(|errno| !matches!(*errno, Errno::NOENT | Errno::STALE))
                };
                let (Ok(own), false) = (&there[member], there.iter().any(is_unsure)) else { continue };
                let is_directory = kind(own.attributes.mode) == DIRECTORY;
                let named = self.look(Place::Name(rescue.gfid, &name)).await;
                // Nobody else has it, or only here; or it has another name on this brick.
                let is_nowhere_else =
                    there.iter().zip(&named).all(|(inode, name)| inode.is_err() || name.is_ok());
                let is_named = !is_directory && own.attributes.nlink > 1;
                // Each brick has given it up for the sake of another's name, so perhaps no program has removed it.
                if is_nowhere_else && named.iter().flatten().count() > 1 && !is_named {
                    let (brick, folder) = (&self.self_heal.children[member], &rescue.name);
                    tracing::warn!(
                        brick,
                        "{folder}/{gfid} has lost its names to an interrupted rename: copy it back, or remove it"
                    );
                } else if is_nowhere_else || is_named {
                    self.forget(member, rescue.gfid, &name, is_directory).await;
                }
            }
        }
        Ok(())
    }
}
