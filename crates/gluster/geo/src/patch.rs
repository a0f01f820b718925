//! A patch: the new contents of the ranges that a session is about to overwrite in a file of the secondary.
//!
//! It lies in `.lockstep-geo-moving/patches`. Each piece of the file, which is the file itself or one of its shards, has a
//! sparse *data file* with the new bytes at their offsets. The list of the pieces is written last, and completes the patch.
//!
//! *Invariant:* while a file is being overwritten, its patch turns it into one whole version, without the primary.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use gluster_client::{Errno, Inode, Payload};
use gluster_format::Gfid;
use gluster_format::open_flags::{O_RDONLY, O_RDWR};
use gluster_format::rpc::Caller;
use rustix::fs::FileType;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Volumes;
use crate::paths::PARKED;
use crate::volumes::{Found, unless_missing};

/// The name of the patches' directory in [`PARKED`].
pub const PATCHES: &[u8] = b"patches";

const LIST_SUFFIX: &str = ".json";
const LIST_BYTES_MAX: u64 = 64 << 20;
const BLOCK_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Piece {
    pub inode: Uuid,
    /// The name of its data file, which also has its new size, owner, mode and times.
    pub data: String,
    pub ranges: Vec<Range<u64>>,
    /// The mtime that it had before, in seconds and nanoseconds.
    pub old_mtime: (i64, u32),
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Patch {
    /// That of the secondary's stamp. Under another claim, clients may have written to the file since.
    pub claim: Uuid,
    pub pieces: Vec<Piece>,
}

impl Piece {
    /// Whether its ranges include all of these, which must be sorted.
    pub fn covers(&self, wanted: impl IntoIterator<Item = Range<u64>>) -> bool {
        let mut own = self.ranges.iter().peekable();
        wanted.into_iter().all(|mut range| {
            while let Some(next) = own.peek().filter(|next| !range.is_empty() && next.start <= range.start) {
                range.start = range.start.max(next.end);
                if !range.is_empty() {
                    own.next();
                }
            }
            range.is_empty()
        })
    }
}

/// All names of a file's patch begin with this.
pub fn name_prefix(file: Gfid) -> String {
    Uuid::from_bytes(file).to_string()
}

fn list_name(file: Gfid) -> String {
    name_prefix(file) + LIST_SUFFIX
}

/// The directory of patches on the secondary.
pub struct Patches<'a> {
    volumes: Volumes<'a>,
    pub directory: Arc<Inode>,
}

impl<'a> Patches<'a> {
    pub const fn new(volumes: Volumes<'a>, directory: Arc<Inode>) -> Self {
        Self { volumes, directory }
    }

    pub async fn find(volumes: Volumes<'a>) -> Result<Option<Self>, Errno> {
        let mut directory = volumes.secondary.root(&Caller::default()).await?;
        for name in [PARKED, PATCHES] {
            let Some((next, _)) = volumes.lookup(volumes.secondary, &directory, name).await? else {
                return Ok(None);
            };
            directory = next;
        }
        Ok(Some(Self { volumes, directory }))
    }

    async fn names(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Result<BTreeSet<Vec<u8>>, Errno> {
        let secondary = self.volumes.secondary;
        let listing = secondary.open_dir(Arc::clone(&self.directory))?;
        let mut names = BTreeSet::new();
        let mut count = 0;
        let mut has_more = Ok(true);
        while has_more == Ok(true) {
            has_more = secondary
                .read_dir(&Caller::default(), &listing, count, |_, entry| {
                    count += 1;
                    if !matches!(&entry.name[..], b"." | b"..") && is_wanted(&entry.name) {
                        names.insert(entry.name.clone());
                    }
                    true
                })
                .await;
        }
        secondary.close_dir(&listing).await;
        has_more.map(|_| names)
    }

    /// The files that have complete patches.
    pub async fn files(&self) -> Result<Vec<Gfid>, Errno> {
        let file = |name: &[u8]| Uuid::try_parse_ascii(name.strip_suffix(LIST_SUFFIX.as_bytes())?).ok();
        let names = self.names(|name| file(name).is_some()).await?;
        Ok(names.iter().filter_map(|name| file(name)).map(Uuid::into_bytes).collect())
    }

    /// # Errors
    /// EBADMSG if the list is damaged.
    pub async fn read(&self, file: Gfid) -> Result<Option<Patch>, Errno> {
        let secondary = self.volumes.secondary;
        let caller = &Caller::default();
        let found = self.volumes.lookup(secondary, &self.directory, list_name(file).as_bytes()).await?;
        let Some((list, attributes)) = found else { return Ok(None) };
        let handle = secondary.open(caller, list, O_RDONLY).await?;
        let read = async {
            let mut text = Vec::new();
            for offset in (0..attributes.size.min(LIST_BYTES_MAX)).step_by(BLOCK_BYTES) {
                text.extend(secondary.read(caller, &handle, offset, BLOCK_BYTES as u32).await?.bytes());
            }
            serde_json::from_slice(&text).map_err(|_| Errno::BADMSG)
        };
        let patch = read.await;
        secondary.release(&handle).await;
        patch.map(Some)
    }

    /// Creates an empty file without permissions, in place of any that has the name.
    pub async fn create(&self, name: &[u8]) -> Result<Found, Errno> {
        self.unlink(name).await?;
        let kind = (FileType::RegularFile.as_raw_mode(), 0);
        self.volumes.secondary.mknod(&Caller::default(), &self.directory, name, 0, kind).await
    }

    /// Completes a patch whose data files are durable. It replaces any earlier one of the file.
    pub async fn complete(&self, file: Gfid, patch: &Patch) -> Result<(), Errno> {
        let secondary = self.volumes.secondary;
        let caller = &Caller::default();
        let directory = &*self.directory;
        let text = serde_json::to_vec(patch).map_err(|_| Errno::INVAL)?;
        let draft = name_prefix(file);
        let (list, _) = self.create(draft.as_bytes()).await?;
        let handle = secondary.open(caller, list, O_RDWR).await?;
        let written = async {
            for (offset, block) in (0..).step_by(BLOCK_BYTES).zip(text.chunks(BLOCK_BYTES)) {
                secondary.write(caller, &handle, offset, Payload::within(block, None)).await?;
            }
            secondary.fsync(caller, &handle, false).await
        };
        let written = written.await;
        secondary.release(&handle).await;
        written?;
        // The data files' names may be on other subvolumes.
        secondary.sync_directory(directory).await?;
        secondary
            .rename(caller, (directory, draft.as_bytes()), (directory, list_name(file).as_bytes()))
            .await?;
        secondary.sync_directory(directory).await
    }

    async fn unlink(&self, name: &[u8]) -> Result<(), Errno> {
        let secondary = self.volumes.secondary;
        if self.volumes.lookup(secondary, &self.directory, name).await?.is_some() {
            unless_missing(secondary.unlink(&Caller::default(), &self.directory, name).await)?;
        }
        Ok(())
    }

    /// Removes a file's data files, except those with these names.
    pub async fn prune(&self, file: Gfid, needed: &[&str]) -> Result<(), Errno> {
        let prefix = name_prefix(file);
        let list = list_name(file);
        let is_needed =
            |name: &[u8]| name == list.as_bytes() || needed.iter().any(|it| it.as_bytes() == name);
        for name in self.names(|name| name.starts_with(prefix.as_bytes()) && !is_needed(name)).await? {
            self.unlink(&name).await?;
        }
        Ok(())
    }

    /// Removes a file's patch. The list must not return after a power cut, when the file may have changed again.
    pub async fn remove(&self, file: Gfid) -> Result<(), Errno> {
        self.unlink(list_name(file).as_bytes()).await?;
        self.volumes.secondary.sync_directory(&self.directory).await?;
        self.prune(file, &[]).await
    }

    /// Removes all patches, and their directory from `parking`.
    pub async fn remove_all(&self, parking: &Inode) -> Result<(), Errno> {
        for file in self.files().await? {
            self.remove(file).await?;
        }
        for name in self.names(|_| true).await? {
            self.unlink(&name).await?;
        }
        self.volumes.secondary.rmdir(&Caller::default(), parking, PATCHES).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = r#"{"claim":"00000000-0000-0000-0000-000000000064","pieces":[{
        "inode":"00000000-0000-0000-0000-000000000001","data":"name","old_mtime":[7,8],
        "ranges":[{"start":10,"end":20},{"start":20,"end":30},{"start":50,"end":60}]}]}"#;

    #[test]
    fn a_stored_patch_covers_its_ranges_and_no_others() {
        let patch: Patch = serde_json::from_str(STORED).unwrap();
        let piece = &patch.pieces[0];
        assert_eq!((patch.claim, piece.old_mtime), (Uuid::from_u128(100), (7, 8)));
        assert!(piece.covers([10..12, 15..30, 50..51, 59..60]));
        for range in [9..11, 25..31, 29..51, 40..41, 59..61] {
            assert!(!piece.covers([range.clone()]), "{range:?}");
        }
    }
}
