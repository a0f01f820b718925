//! Directory listings: OPENDIR, READDIR and READDIRP.

use std::ops::ControlFlow;
use std::sync::Arc;

use gluster_format::dict::Dict;
use gluster_format::fop::{Entry, EntryPlus, Listing, OpenDir, OpenedFd, ReadDir};
use gluster_format::open_flags::O_RDONLY;
use gluster_format::{ROOT, brick};
use rustix::fs::{FileType, OFlags};
use rustix::io::Errno;

use super::xattr_fill::XdataFiller;
use crate::attributes;
use crate::bitrot::DamageGuard;
use crate::client::Call;
use crate::credentials::CredentialsGuard;
use crate::fd_table::{OpenFile, Opener};
use crate::index::Index;
use crate::leases::Leases;
use crate::object::Object;
use crate::outcome::{Outcome, Success};
use crate::quota::Accounting;
use crate::store::Store;
use crate::upcall::ClientCaches;

/// The size that upstream charges per entry, besides its name, against the client's buffer (`gf_dirent_t`).
pub const ENTRY_BYTES: usize = 256;

/// The `op_errno` of a successful reply that reached the end of the directory.
pub const EOF_ERRNO: i32 = Errno::NOENT.raw_os_error();

/// The directory entries for one READDIR reply, and whether they reach the end of the directory.
struct Batch {
    entries: Vec<Entry<'static>>,
    is_end: bool,
}

impl Batch {
    fn errno(&self) -> i32 {
        if self.is_end { EOF_ERRNO } else { 0 }
    }
}

#[derive(Debug)]
pub struct DirectoryOps {
    store: Arc<Store>,
    index: Arc<Index>,
    caches: Arc<ClientCaches>,
    accounting: Arc<Accounting>,
    leases: Arc<Leases>,
    filler: Arc<XdataFiller>,
    guard: Arc<DamageGuard>,
}

impl DirectoryOps {
    pub fn new(
        store: &Arc<Store>,
        index: &Arc<Index>,
        caches: &Arc<ClientCaches>,
        accounting: &Arc<Accounting>,
        leases: &Arc<Leases>,
        filler: &Arc<XdataFiller>,
        guard: &Arc<DamageGuard>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            index: Arc::clone(index),
            caches: Arc::clone(caches),
            accounting: Arc::clone(accounting),
            leases: Arc::clone(leases),
            filler: Arc::clone(filler),
            guard: Arc::clone(guard),
        }
    }

    /// Handles OPENDIR. Each open gets its own descriptor, and so its own position in the listing.
    pub fn open_directory(&self, call: &Call<'_>, request: &OpenDir<'_>) -> Outcome<OpenedFd> {
        let fd = match self.index.open_virtual_directory(&request.gfid)? {
            Some(fd) => fd,
            None => {
                let object = self.store.directory(&request.gfid)?.object();
                let directory = object.pin()?;
                let fd = {
                    let _credentials = CredentialsGuard::assume(call.caller);
                    directory.open(OFlags::RDONLY | OFlags::DIRECTORY)?
                };
                self.caches.touch_on_open(call, &object, request.gfid)?;
                fd
            }
        };
        let opener = Opener { client: Some(call.client.id), pid: call.caller.pid, flags: O_RDONLY };
        let fd = call
            .client
            .fd_table
            .add(OpenFile::new(request.gfid, fd, true, opener), self.store.open_inodes())?;
        Ok(OpenedFd { fd: fd as i64 }.into())
    }

    pub fn read_dir(&self, call: &Call<'_>, request: &ReadDir<'_>) -> Outcome<Listing<Entry<'static>>> {
        let file = self.listed_directory(call, request)?;
        let is_hidden = |name: &[u8]| self.index.is_dirty_index(&file.gfid) && self.is_dirty_by_writer(name);
        let mut batch = entries(&file, request.offset, request.size as usize, is_hidden)?;
        let errno = batch.errno();
        let count = batch.entries.len();
        // A self-heal daemon that reads the index wants the type of the inode that each gfid names.
        if request.xdata.contains("get-gfid-type") {
            for entry in &mut batch.entries {
                entry.kind = self.kind_of_gfid(&entry.name);
            }
        }
        Ok(Success { errno, ..Success::from(Listing(batch.entries)).with_op_ret(count) })
    }

    /// Handles READDIRP: lists entries with their attributes and the xattrs requested in xdata.
    pub fn read_dir_plus(
        &self,
        call: &Call<'_>,
        request: &ReadDir<'_>,
    ) -> Outcome<Listing<EntryPlus<'static>>> {
        let file = self.listed_directory(call, request)?;
        let batch = entries(&file, request.offset, request.size as usize, |_| false)?;
        let errno = batch.errno();
        let entries: Vec<_> = batch
            .entries
            .into_iter()
            .map(|entry| self.with_attributes(&file, entry, &request.xdata))
            .inspect(|entry| self.caches.record_access(call.client.id, entry.attributes.gfid))
            .collect();
        let count = entries.len();
        Ok(Success { errno, ..Success::from(Listing(entries)).with_op_ret(count) })
    }

    /// The open directory that a request names. With an anonymous descriptor, through which upstream's client
    /// lists the markers of removed sharded files, the directory is opened for this call only.
    fn listed_directory(&self, call: &Call<'_>, request: &ReadDir<'_>) -> rustix::io::Result<Arc<OpenFile>> {
        if request.fd != gluster_format::fop::ANONYMOUS_FD {
            return call.client.fd_table.get(request.fd);
        }
        let object = self.store.directory(&request.gfid)?.object();
        let directory = object.pin()?;
        let _credentials = CredentialsGuard::assume(call.caller);
        let fd = directory.open(OFlags::RDONLY | OFlags::DIRECTORY)?;
        Ok(Arc::new(OpenFile::new(request.gfid, fd, true, Opener::default())))
    }

    /// Whether the only dirty mark of an indexed file is that of the mount that is writing it. A healer would recall the
    /// write delegation, and find nothing to do.
    fn is_dirty_by_writer(&self, name: &[u8]) -> bool {
        const ONE_DATA_TRANSACTION: [u8; 12] = [0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0];
        let written = uuid::Uuid::try_parse_ascii(name)
            .ok()
            .filter(|gfid| self.leases.has_connected_writer(gfid.as_bytes()));
        written
            .and_then(|gfid| self.store.inode(gfid.as_bytes()).ok()?.xattr("trusted.afr.dirty").ok()?)
            .is_some_and(|mark| mark == ONE_DATA_TRANSACTION)
    }

    fn kind_of_gfid(&self, name: &[u8]) -> u32 {
        let gfid = uuid::Uuid::try_parse_ascii(name).ok();
        let stat =
            gfid.and_then(|gfid| self.store.inode(gfid.as_bytes()).and_then(|object| object.stat()).ok());
        stat.map_or(0, |stat| FileType::from_raw_mode(stat.st_mode).as_raw_mode() >> 12)
    }

    /// Adds attributes and xattrs to an entry. An entry deleted in the meantime gets none, so the client
    /// looks it up and sees that it is gone.
    fn with_attributes(
        &self,
        file: &OpenFile,
        entry: Entry<'static>,
        request_xdata: &Dict<'_>,
    ) -> EntryPlus<'static> {
        let Entry { ino, offset, length, kind, name } = entry;
        let bare = EntryPlus { ino, offset, length, kind, name, ..EntryPlus::default() };
        if matches!(&*bare.name, b"." | b"..") {
            return bare;
        }
        self.accounting.account_listed(&file.gfid, &file.fd, &bare.name);
        let details = (|| {
            let object = Object::within(&file.fd, &bare.name);
            let gfid = object.xattr(brick::GFID)?.and_then(|bytes| bytes.try_into().ok());
            let stat = object.stat()?;
            let attributes = attributes::iatt(gfid, &stat, self.store.times(&object)?.as_ref());
            let values = self.filler.xattr_fill(&object, gfid.unwrap_or_default(), &stat, request_xdata);
            rustix::io::Result::Ok((attributes, values))
        })();
        match details {
            Ok((attributes, _)) if self.guard.is_refilling(&attributes.gfid) => bare,
            Ok((attributes, values)) => EntryPlus { ino: attributes.ino, attributes, values, ..bare },
            Err(_) => bare,
        }
    }
}

/// Reads the directory entries after `offset` that fit in `size` bytes. Hides `.glusterfs`, and the base
/// files to which the entries of the heal index are hard links.
fn entries(
    file: &OpenFile,
    offset: u64,
    size: usize,
    is_hidden: impl Fn(&[u8]) -> bool,
) -> rustix::io::Result<Batch> {
    let _listing = file.listing.lock();
    let mut entries = Vec::new();
    let mut remaining = size;
    let mut is_end = true;
    file.fd.list(offset, &mut |entry| {
        let name = entry.name;
        if (file.gfid == ROOT && name == brick::INTERNAL_DIR.as_bytes())
            || Index::is_base(name)
            || is_hidden(name)
        {
            return ControlFlow::Continue(());
        }
        let bytes = ENTRY_BYTES + name.len() + 1;
        if bytes > remaining {
            is_end = false;
            return ControlFlow::Break(());
        }
        remaining -= bytes;
        let kind = match entry.kind {
            FileType::Unknown => {
                file.fd.stat(name).map_or(FileType::Unknown, |stat| FileType::from_raw_mode(stat.st_mode))
            }
            known => known,
        };
        entries.push(Entry {
            ino: entry.ino,
            offset: entry.next,
            length: name.len() as u32,
            // `d_type` is the file type bits of `st_mode`, shifted right (readdir(3)).
            kind: kind.as_raw_mode() >> 12,
            name: name.to_vec().into(),
        });
        ControlFlow::Continue(())
    })?;
    Ok(Batch { entries, is_end })
}
