//! Lists a directory from one good brick, and continues on another if that one disconnects.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::Value;
use gluster_format::fop::{
    EntryPlus, Fsync, Listing, Lookup, OpenDir, OpenedFd, ReadDir, Release, Reply, Request,
};
use gluster_format::rpc::Caller;
use rustc_hash::FxHashSet;

use super::DisperseSet;
use super::answers::Answers;
use super::claims::ATTRIBUTES;
use super::eager_lock::Access;
use super::fragment::{self, DATA, SIZE};
use super::health::Health;
use super::transaction::Change;
use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::errno::ensure;
use crate::inode::{FILE, kind};
use crate::operation::{ListedEntry, READDIR_BYTES, listing_xdata};
use crate::{Errno, Inode, Result};

/// The xdata key by which LOOKUP tells whether a brick's index has entries.
const HAS_PENDING: &str = "link-count";

/// The most names that a listing remembers. A longer one fails with EIO if its brick disconnects.
const NAMES_MAX: usize = 1 << 20;

/// A directory that DHT reads from start to end.
#[derive(Debug, Default)]
pub struct OpenDirectory {
    gfid: Gfid,
    /// The set's connection on which the listing began.
    connection: u32,
    /// `None` before the first read.
    source: Option<Source>,
    /// The hashes of the names returned so far.
    returned: FxHashSet<u64>,
    /// The listing has started again on another brick, and skips the names in `returned`.
    is_repeating: bool,
    /// The brick that has been read to its end, if a second one is being read.
    finished: BrickSet,
}

#[derive(Debug)]
struct Source {
    brick: BrickSet,
    connected: ConnectionSnapshot,
    fd: i64,
    offset: u64,
    /// No inode awaits healing, so the brick's attributes of the entries are current.
    is_current: bool,
    /// A healer cannot replace a directory atomically, so it may have left a name unused on this brick.
    may_lack_name: bool,
}

impl DisperseSet {
    /// No brick is called until the first read, which also checks the caller's permission.
    pub fn open_directory(&self, directory: &Inode) -> Result<OpenDirectory> {
        Ok(OpenDirectory {
            gfid: directory.gfid,
            connection: self.require_connection()?,
            ..OpenDirectory::default()
        })
    }

    pub fn close_directory(&self, mut directory: OpenDirectory) {
        self.close_source(&mut directory);
    }

    fn close_source(&self, directory: &mut OpenDirectory) {
        if let Some(source) = directory.source.take() {
            self.release_directory(directory.gfid, &source.connected, source.brick, source.fd);
        }
    }

    fn release_directory(&self, gfid: Gfid, connected: &ConnectionSnapshot, brick: BrickSet, fd: i64) {
        let request = |_| Request::ReleaseDir(Release { gfid, fd, ..Release::default() });
        drop(self.send(connected, brick, &Caller::default(), request));
    }

    /// Opens a directory on a brick that has all its entries, other than `except`.
    async fn choose_listing_source(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        gfid: Gfid,
        except: BrickSet,
    ) -> Result<Source> {
        let mut lookup = Lookup { gfid, ..Lookup::default() };
        fragment::request_state(&mut lookup.xdata, &self.name);
        lookup.xdata.push(HAS_PENDING.as_bytes(), Value::Int(1));
        let answers = self.ask_all(&Caller::default(), gfid, &Request::Lookup(lookup)).await;
        let replies = answers.decoded::<Reply<'_, ()>>();
        let is_current = replies.iter().all(|(_, reply)| reply.xdata.number(HAS_PENDING) == Some(0));
        let directory = Health::new(self.fragments(&answers), self.data_bricks());
        let mut sources = directory.sources(DATA);
        if sources.is_empty() || directory.needs_recovery() {
            let transaction = self.join(gfid, ATTRIBUTES, Access::Read).await?;
            sources = transaction.require_readable().await?;
        }
        // One mark is that of an interrupted change, and another that of its repair.
        let may_lack_name = except.is_empty() && !directory.select(|it| it.dirty[DATA] > 1).is_empty();
        for brick in self.read_order(&gfid, sources.difference(except)).into_iter().map(BrickSet::one) {
            let connected = self.snapshot();
            let request = |_| Request::OpenDir(OpenDir { gfid, ..OpenDir::default() });
            match self.send(&connected, brick, caller, request).await.take(brick) {
                Err(Errno::NOTCONN) => {}
                opened => {
                    let fd = opened?.body::<OpenedFd>()?.fd;
                    return Ok(Source { brick, connected, fd, offset: 0, is_current, may_lack_name });
                }
            }
        }
        Err(Errno::NOTCONN)
    }

    /// The entries always have attributes, from which the set finds the damaged ones.
    pub async fn read_directory(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        directory: &mut OpenDirectory,
    ) -> Result<Vec<ListedEntry>> {
        ensure(self.connection() == Some(directory.connection), Errno::NOTCONN)?;
        let page = self.next_page(caller, directory).await;
        if page.is_err() {
            // A listing cannot continue after an error.
            self.close_source(directory);
        }
        page
    }

    async fn next_page(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        directory: &mut OpenDirectory,
    ) -> Result<Vec<ListedEntry>> {
        let gfid = directory.gfid;
        let mut xdata = listing_xdata(self.requested_xattrs);
        xdata.set(SIZE.as_bytes(), Value::Uint(0));
        loop {
            let source = match &mut directory.source {
                Some(source) => source,
                empty => empty
                    .insert(self.choose_listing_source(caller, directory.gfid, directory.finished).await?),
            };
            let fd = source.fd;
            let offset = source.offset;
            let request = |_| {
                Request::ReadDirP(ReadDir { gfid, fd, offset, size: READDIR_BYTES, xdata: xdata.clone() })
            };
            let answers = self.send(&source.connected, source.brick, caller, request);
            let page = match answers.await.take(source.brick) {
                Err(Errno::NOTCONN) if directory.returned.len() < NAMES_MAX => {
                    directory.source = None;
                    directory.is_repeating = true;
                    continue;
                }
                page => page?,
            };
            let Listing(mut entries) = page.body::<Listing<EntryPlus<'_>>>()?;
            let Some(last) = entries.last() else {
                if !source.may_lack_name || directory.returned.len() >= NAMES_MAX {
                    return Ok(Vec::new());
                }
                directory.finished = source.brick;
                self.close_source(directory);
                directory.is_repeating = true;
                continue;
            };
            source.offset = last.offset;
            entries.retain(|entry| {
                let mut hasher = DefaultHasher::new();
                hasher.write(&entry.name);
                let is_repeated = directory.is_repeating && directory.returned.contains(&hasher.finish());
                directory.returned.extend((directory.returned.len() < NAMES_MAX).then(|| hasher.finish()));
                !is_repeated
            });
            for entry in &mut entries {
                self.present_entry(entry, source.is_current);
            }
            if !entries.is_empty() {
                let listed = |entry| ListedEntry::new(entry, 0, self.requested_xattrs);
                return Ok(entries.into_iter().map(listed).collect());
            }
        }
    }

    /// Gives an entry the file's size. Attributes that may be stale are marked as not valid.
    fn present_entry(&self, entry: &mut EntryPlus<'_>, is_current: bool) {
        let stored = entry.values.get(SIZE).and_then(Value::as_bytes);
        let size: Option<u64> = stored.and_then(|bytes| bytes.try_into().ok()).map(u64::from_be_bytes);
        let is_file = kind(entry.attributes.mode) == FILE;
        if !is_current || is_file && size.is_none_or(|size| size > i64::MAX as u64) {
            entry.attributes.flags = 0;
        }
        if is_file {
            entry.attributes = self.file_attributes(entry.attributes.clone(), size.unwrap_or_default());
        }
    }

    pub(super) async fn flush_directory(
        &self,
        connected: &ConnectionSnapshot,
        gfid: Gfid,
        bricks: BrickSet,
    ) -> Answers {
        let caller = &Caller::default();
        let open = |_| Request::OpenDir(OpenDir { gfid, ..OpenDir::default() });
        let opened = self.send(connected, bricks, caller, open).await;
        let fd_of = |(brick, reply): (usize, Reply<'_, OpenedFd>)| (brick, reply.body.fd);
        let fds: BTreeMap<usize, i64> = opened.decoded().into_iter().map(fd_of).collect();
        let flush = |brick: usize| Request::FsyncDir(Fsync { gfid, fd: fds[&brick], ..Fsync::default() });
        let answers = self.send(connected, fds.keys().copied().collect(), caller, flush).await;
        fds.iter()
            .for_each(|(brick, fd)| self.release_directory(gfid, connected, BrickSet::one(*brick), *fd));
        answers
    }

    pub(super) async fn sync_entries(self: &Arc<Self>, gfid: Gfid) -> Result<()> {
        self.require_connection()?;
        let transaction = self.join(gfid, ATTRIBUTES, Access::Sync).await?;
        let good = transaction.require_readable().await?;
        let answers = self.flush_directory(transaction.connected(), gfid, good).await;
        let done = answers.require(self.data_bricks())?;
        // A brick that has not flushed may lose entries, even if it has missed none.
        if done != self.all() {
            transaction.confirm(Change::Data, done).await?;
        }
        Ok(())
    }
}
