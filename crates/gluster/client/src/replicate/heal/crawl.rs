//! The self-heal daemon's crawls: the index crawl heals what a brick's indices list, and the full crawl
//! visits every file.

use std::time::Duration;

use gluster_format::dict::Value;
use gluster_format::fop::{
    Entry, GetXattr, Listing, OpenDir, OpenedFd, ReadDir, Release, Reply, Request, RmDir, Unlink, Values,
};
use gluster_format::{Gfid, ROOT};
use uuid::Uuid;

use super::{ALL_KINDS, ANONYMOUS_INODE_DIR_PREFIX, BrickCopy, HealOutcome, locked};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::{DIRECTORY, kind};
use crate::replicate::{Loc, Replicate};

/// The size of one READDIR request.
const READDIR_BYTES: u32 = 128 << 10;

/// The virtual xattr that returns the gfid of a brick's index of inodes with pending counts
/// (`indices/xattrop`).
pub(super) const PENDING_INDEX: &str = "glusterfs.xattrop_index_gfid";
/// The virtual xattr that returns the gfid of a brick's index of dirty inodes (`indices/dirty`).
pub(super) const DIRTY_INDEX: &str = "glusterfs.xattrop_dirty_gfid";
/// The virtual xattr that returns the gfid of a brick's granular entry index, which has a subdirectory per
/// directory (`indices/entry-changes`).
pub(super) const ENTRY_CHANGES_INDEX: &str = "glusterfs.xattrop_entry_changes_gfid";

/// The results of one self-heal crawl.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CrawlStats {
    /// The number of inodes healed.
    pub healed: u64,
    /// The number of inodes or names found in split-brain.
    pub split: u64,
    /// The number of heals that failed for another reason.
    pub failed: u64,
    /// Bytes of file data written to sinks.
    pub copied_bytes: u64,
}

impl CrawlStats {
    fn count(&mut self, outcome: Result<HealOutcome, Errno>) {
        match outcome {
            Ok(HealOutcome::Done { copied_bytes }) => {
                self.healed += 1;
                self.copied_bytes += copied_bytes;
            }
            Ok(HealOutcome::InUse | HealOutcome::NameMissing | HealOutcome::NotNeeded)
            | Err(Errno::NOENT | Errno::STALE) => {}
            Err(Errno::IO) => self.split += 1,
            Err(_) => self.failed += 1,
        }
    }
}

/// An open directory on one brick, with the READDIR position.
pub(super) struct DirectoryReader {
    member: usize,
    gfid: Gfid,
    fd: i64,
    offset: u64,
}

impl Replicate {
    pub(super) async fn open_directory(&self, member: usize, gfid: Gfid) -> Result<DirectoryReader, Errno> {
        let one = BrickSet::one(member);
        let request = |_| Request::OpenDir(OpenDir { gfid, ..OpenDir::default() });
        let answer = self.call(one, &self.healer_caller(), &[], request).await.into_best(one)?;
        let fd = answer.decode::<Reply<'_, OpenedFd>>()?.0.body.fd;
        Ok(DirectoryReader { member, gfid, fd, offset: 0 })
    }

    /// Reads the next batch of names. Returns `None` at the end, and closes the directory.
    pub(super) async fn next_names(&self, list: &mut DirectoryReader) -> Result<Option<Vec<Vec<u8>>>, Errno> {
        let &mut DirectoryReader { member, gfid, fd, offset } = list;
        let one = BrickSet::one(member);
        let request =
            |_| Request::ReadDir(ReadDir { gfid, fd, offset, size: READDIR_BYTES, ..ReadDir::default() });
        let answer = self.call(one, &self.healer_caller(), &[], request).await.into_best(one);
        let close = |_| Request::ReleaseDir(Release { gfid, fd, ..Release::default() });
        let answer = answer.inspect_err(|_| self.send(one, &self.healer_caller(), close))?;
        let entries = answer.decode::<Reply<'_, Listing<Entry<'_>>>>()?.0.body.0;
        let Some(last) = entries.last() else {
            self.send(one, &self.healer_caller(), close);
            return Ok(None);
        };
        list.offset = last.offset;
        let names = entries.iter().map(|entry| entry.name.to_vec());
        Ok(Some(names.filter(|name| !matches!(&**name, b"." | b"..")).collect()))
    }

    /// The gfid of one of a brick's index directories.
    pub(super) async fn index_gfid(&self, member: usize, folder: &str) -> Result<Gfid, Errno> {
        let one = BrickSet::one(member);
        let request = |_| {
            let (name, name_bytes) = (folder.as_bytes().into(), folder.len() as u32);
            Request::GetXattr(GetXattr { gfid: ROOT, name_bytes, name, ..GetXattr::default() })
        };
        let answer = self.call(one, &self.healer_caller(), &[], request).await.into_best(one)?;
        let values = answer.decode::<Reply<'_, Values<'_>>>()?.0.body.values;
        let gfid = values.get(folder).and_then(Value::as_bytes).and_then(|bytes| bytes.try_into().ok());
        gfid.ok_or(Errno::IO)
    }

    /// Removes an entry from an index or from the anonymous inode directory.
    pub(super) async fn remove_internal_entry(
        &self,
        member: usize,
        parent: Gfid,
        name: &[u8],
        is_directory: bool,
    ) {
        let request = |_| match is_directory {
            true => Request::RmDir(RmDir { parent, flags: 1, name: name.into(), ..RmDir::default() }),
            false => Request::Unlink(Unlink { parent, name: name.into(), ..Unlink::default() }),
        };
        // If the removal fails, the next crawl retries it.
        self.call(BrickSet::one(member), &self.healer_caller(), &[], request).await;
    }

    /// The connected bricks, each with its server's UUID if the brick reports one.
    pub async fn servers(&self) -> Vec<(usize, Option<Uuid>)> {
        const SERVER: &str = "trusted.glusterfs.node-uuid";
        let request = |_| {
            let (name, name_bytes) = (SERVER.as_bytes().into(), SERVER.len() as u32);
            Request::GetXattr(GetXattr { gfid: ROOT, name_bytes, name, ..GetXattr::default() })
        };
        let replies = self.call(self.up(), &self.healer_caller(), &[], request).await;
        let server = |answer: &crate::transport::RawReply| {
            let values = answer.decode::<Reply<'_, Values<'_>>>().ok()?.0.body.values;
            Uuid::try_parse_ascii(values.text(SERVER)?).ok()
        };
        let server_of = |member: usize| {
            replies.successes().find(|(at, _)| *at == member).and_then(|(_, answer)| server(answer))
        };
        self.up().iter().map(|member| (member, server_of(member))).collect()
    }

    /// Heals every inode in a brick's indices.
    ///
    /// # Errors
    /// ENOTCONN if the brick disconnects.
    async fn index_crawl(&self, member: usize) -> Result<(), Errno> {
        // Directories first: a new file can be healed only once the sink has its name.
        for folder in [ENTRY_CHANGES_INDEX, PENDING_INDEX, DIRTY_INDEX] {
            let index = self.index_gfid(member, folder).await?;
            let mut list = match self.open_directory(member, index).await {
                Err(Errno::NOENT | Errno::STALE) => continue,
                list => list?,
            };
            while let Some(names) = self.next_names(&mut list).await? {
                let step = |name| self.heal_indexed(member, index, name, folder == ENTRY_CHANGES_INDEX);
                self.throttled(names.into_iter().map(step).collect(), 1).await;
            }
        }
        Ok(())
    }

    async fn heal_indexed(&self, member: usize, index: Gfid, name: Vec<u8>, is_directory: bool) {
        let Ok(gfid) = Uuid::try_parse_ascii(&name).map(Uuid::into_bytes) else { return };
        let mut outcome = self.heal(gfid, ALL_KINDS).await;
        // Normally the parent directory is marked too and healed in this crawl, but not if the client died
        // while creating the inode.
        if outcome == Ok(HealOutcome::NameMissing)
            && self.crawl_progress().healed == 0
            && Box::pin(self.heal_path(member, gfid)).await.is_ok()
        {
            outcome = self.heal(gfid, ALL_KINDS).await;
        }
        match outcome {
            Err(Errno::NOENT | Errno::STALE) => {
                self.remove_internal_entry(member, index, &name, is_directory).await
            }
            // Adding zero makes the brick drop a stale index entry. If that fails, the next crawl finds it
            // again.
            Ok(HealOutcome::NotNeeded) => drop(self.add_blame(member, gfid, &[], 0, BrickSet::NONE).await),
            // The directory is also in one of the other indices, and is counted there.
            Err(_) if is_directory => return,
            _ => {}
        }
        self.tally(outcome);
    }

    fn tally(&self, outcome: Result<HealOutcome, Errno>) {
        locked(&self.self_heal.progress).count(outcome);
    }

    /// The counters of the running crawl, or else of the last one.
    pub fn crawl_progress(&self) -> CrawlStats {
        *locked(&self.self_heal.progress)
    }

    /// The longest pause between two index crawls (`heal-timeout`).
    pub const fn heal_timeout(&self) -> Duration {
        self.self_heal.options.timeout
    }

    /// Runs an index crawl of a brick, or a full crawl if `is_full`. Fails with ENOTCONN if too few bricks
    /// are connected.
    pub async fn crawl(&self, member: usize, is_full: bool) -> Result<CrawlStats, Errno> {
        *locked(&self.self_heal.progress) = CrawlStats::default();
        if self.replica_count() < 2 {
            return Ok(CrawlStats::default());
        }
        if !self.can_heal() {
            return Err(Errno::NOTCONN);
        }
        if is_full {
            self.full_crawl(member).await?;
        } else {
            self.index_crawl(member).await?;
            if self.crawl_progress() == CrawlStats::default() {
                self.clean_anonymous_dir(member).await?;
            }
        }
        Ok(self.crawl_progress())
    }

    /// Walks a brick's whole tree and heals every name and inode.
    ///
    /// # Errors
    /// ENOTCONN if the brick disconnects.
    async fn full_crawl(&self, member: usize) -> Result<(), Errno> {
        let mut directories = vec![ROOT];
        self.tally(self.heal(ROOT, ALL_KINDS).await);
        while let Some(directory) = directories.pop() {
            let mut list = match self.open_directory(member, directory).await {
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

    /// Heals a name and its inode. Returns the gfid if the inode is a directory.
    async fn heal_crawled(&self, member: usize, directory: Gfid, name: Vec<u8>) -> Option<Gfid> {
        if directory == ROOT && name.starts_with(ANONYMOUS_INODE_DIR_PREFIX.as_bytes()) {
            return None;
        }
        if let Err(errno) = self.heal_name(directory, &name).await {
            self.tally(Err(errno));
        }
        let found = self.lookup_copies(Loc::Name(directory, &name)).await.swap_remove(member).ok()?;
        self.tally(self.heal(found.attributes.gfid, ALL_KINDS).await);
        (found.kind() == DIRECTORY).then_some(found.attributes.gfid)
    }

    /// Removes inodes that are no longer needed from a brick's anonymous inode directory
    /// (`afr_shd_anon_inode_cleaner`).
    ///
    /// # Errors
    /// ENOTCONN if the brick disconnects.
    pub async fn clean_anonymous_dir(&self, member: usize) -> Result<(), Errno> {
        let Some(rescue) = &self.anonymous_dir else { return Ok(()) };
        let mut list = match self.open_directory(member, rescue.gfid).await {
            Err(Errno::NOENT | Errno::STALE) => return Ok(()),
            list => list?,
        };
        while let Some(names) = self.next_names(&mut list).await? {
            for name in names {
                let Ok(gfid) = Uuid::try_parse_ascii(&name) else { continue };
                let lookups = self.lookup_copies(Loc::Inode(gfid.into_bytes())).await;
                let is_unsure = |seen: &Result<BrickCopy, Errno>| {
                    seen.as_ref().is_err_and(|errno| !matches!(*errno, Errno::NOENT | Errno::STALE))
                };
                let (Ok(own), false) = (&lookups[member], lookups.iter().any(is_unsure)) else { continue };
                let is_directory = kind(own.attributes.mode) == DIRECTORY;
                let named = self.lookup_copies(Loc::Name(rescue.gfid, &name)).await;
                // An inode can go if every brick that has it has parked it, or if it has another name on this
                // brick.
                let is_nowhere_else =
                    lookups.iter().zip(&named).all(|(inode, name)| inode.is_err() || name.is_ok());
                let is_named = !is_directory && own.attributes.nlink > 1;
                // Several bricks parked it, each in favour of another's name, so it may never have been
                // deleted by an application.
                if is_nowhere_else && named.iter().flatten().count() > 1 && !is_named {
                    let (brick, folder) = (&self.self_heal.children[member], &rescue.name);
                    tracing::warn!(
                        brick,
                        "{folder}/{gfid} lost all its names in an interrupted rename; copy it back into the volume, or remove it"
                    );
                } else if is_nowhere_else || is_named {
                    self.remove_internal_entry(member, rescue.gfid, &name, is_directory).await;
                }
            }
        }
        Ok(())
    }
}
