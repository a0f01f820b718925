//! READDIR and READDIRPLUS.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use fuse::abi::{EntryOut, ReadIn};
use fuse::{Answer, Directory, Entry, Errno};
use futures_executor::block_on;
use gluster_client::{Inode, Listing, Named, Volume};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::{Handler, Open, Outcome, refusal};
use crate::nodes::{held, number};

/// What every directory has, at the first offsets.
const DOTS: [&str; 2] = [".", ".."];

impl Handler {
    /// An open directory, which is reopened first if it is a predecessor's.
    fn directory(&self, volume: &Arc<Volume>, fh: u64) -> Result<Arc<Open<Listing>>, Errno> {
        if let Some((node, _)) = self.directories.inherited(fh) {
            let what = volume.list(self.inode(volume, node)?).map_err(refusal)?;
            self.directories.replace(fh, Open { volume: Arc::clone(volume), what });
        }
        self.directories.get(fh)
    }

    pub(super) fn release_directory(&self, fh: u64) {
        held(&self.positions).close(fh);
        if let Some(listing) = self.directories.remove(fh) {
            block_on(listing.volume.end_list(&listing.what));
        }
    }

    pub(super) fn list(
        &self,
        caller: &Caller<'_>,
        volume: &Arc<Volume>,
        read: &ReadIn,
        with_attributes: bool,
    ) -> Outcome {
        let listing = self.directory(volume, read.fh)?;
        let mut out = Directory::new(read.size);
        let mut push = |entry: &Entry<'_>, named: Option<&Named>| {
            if !with_attributes {
                return out.push(entry);
            }
            // An earlier graph numbers its subvolumes differently.
            let named = named.filter(|_| Arc::ptr_eq(volume, &listing.volume));
            self.push_plus(
                &mut out,
                entry,
                named.and_then(|named| Some((volume.listed(named)?, &named.attributes))),
            )
        };
        let mut has_room = DOTS.iter().zip(1..).skip(read.offset as usize).all(|(name, next_offset)| {
            push(
                &Entry {
                    ino: u32::MAX.into(),
                    next_offset,
                    kind: libc::DT_DIR.into(),
                    name: OsStr::new(name),
                },
                None,
            )
        });
        let start = read.offset.saturating_sub(DOTS.len() as u64);
        let resumed = held(&self.positions).seek(read.fh, start);
        let mut next = start - resumed.base;
        while has_room {
            let from = next;
            let take = |index: u64, named: &Named| {
                next = index + 1;
                if resumed.skips(&named.name) {
                    return true;
                }
                let entry = Entry {
                    ino: number(&named.attributes.gfid),
                    next_offset: DOTS.len() as u64 + resumed.base + next,
                    kind: named.kind,
                    name: OsStr::from_bytes(&named.name),
                };
                has_room = push(&entry, Some(named));
                if has_room {
                    held(&self.positions).deliver(read.fh, resumed.base + index, &named.name);
                }
                has_room
            };
            if !block_on(listing.volume.read_list(caller, &listing.what, from, take)).map_err(refusal)? {
                break;
            }
        }
        Ok(Answer::Bytes(out.into_bytes()))
    }

    /// Adds an entry with its inode, which counts as a lookup; false if it does not fit.
    fn push_plus(&self, out: &mut Directory, entry: &Entry<'_>, found: Option<(Arc<Inode>, &Iatt)>) -> bool {
        let known = found.map_or_else(EntryOut::default, |(inode, attributes)| self.entry(inode, attributes));
        let fits = out.push_plus(&known, entry);
        if !fits {
            self.nodes.forget(known.nodeid, 1);
        }
        fits
    }
}
