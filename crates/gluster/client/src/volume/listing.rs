//! Directory listing (readdir), one subvolume after the other.

use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::lock::Mutex;
use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_sets::errno::ensure;
use gluster_sets::inode::{Inode, RequestedXattrs, is_link};
use gluster_sets::layout::Layout;
use gluster_sets::operation::{DT_DIR, ListedEntry, Loc, is_private_name};
use gluster_sets::subvolume::OpenDirectory;

use super::Volume;
use super::entry_ops::is_directory;
use super::listing_dedup::ListingDedup;
use super::lookup::data_file_among;
use super::subvolume_inode::dht_caller;
use crate::{CachedDirEntry, Errno, Result};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct DirEntry {
    pub name: Vec<u8>,
    /// The file type, as `d_type` of readdir(3).
    pub kind: u32,
    /// The entry came from READDIR, and has no attributes.
    is_bare: bool,
    /// From the one subvolume that listed the entry, so incomplete for a directory.
    pub attributes: Iatt,
    /// The entry came from a lease cache, so a lookup of it needs no call.
    pub is_leased: bool,
    /// The entry is on its hashed subvolume. Otherwise it may be a stale copy, which only a lookup can tell.
    is_hashed: bool,
    at: usize,
    is_link: bool,
    /// Empty if the entry `is_leased`.
    pub(crate) requested: RequestedXattrs,
}

/// An open directory stream. Entries are numbered from 0, and exclude `.` and `..`.
#[derive(Debug)]
pub struct DirStream {
    directory: Arc<Inode>,
    cursor: Mutex<Cursor>,
    hidden: Option<&'static [u8]>,
}

impl DirStream {
    pub(crate) fn directory(&self) -> Gfid {
        self.directory.gfid
    }

    pub(crate) fn hiding(self, name: &'static [u8]) -> Self {
        Self { hidden: Some(name), ..self }
    }

    /// Whether a read at this number would list the directory anew, so that the number may stand for another entry.
    pub async fn has_passed(&self, number: u64) -> bool {
        number < self.cursor.lock().await.first
    }

    /// Declares that the reader needs no attributes.
    #[must_use]
    pub fn names_only(mut self) -> Self {
        self.cursor.get_mut().wants_only_names = true;
        self
    }
}

#[derive(Debug, Default)]
struct Cursor {
    subvolume: usize,
    open: Option<OpenDirectory>,
    /// The number of the first entry of `batch`.
    first: u64,
    batch: Vec<DirEntry>,
    dedup: ListingDedup,
    /// The last name that a lease cache has supplied for this subvolume, or nothing.
    cached_up_to: Vec<u8>,
    /// The last batch came from a lease cache, and ended its subvolume.
    was_last: bool,
    wants_only_names: bool,
    /// Why entries are missing. It is reported in place of the end of the directory.
    failure: Option<Errno>,
}

impl Cursor {
    fn on(subvolume: usize) -> Self {
        Self { subvolume, ..Self::default() }
    }
}

impl Volume {
    /// No brick is called until the first read.
    pub(crate) fn open_directory(&self, directory: Arc<Inode>) -> Result<DirStream> {
        ensure(directory.is_directory(), Errno::NOTDIR)?;
        Ok(DirStream { directory, cursor: Mutex::default(), hidden: None })
    }

    /// Passes entries to `take`, starting at entry `number`, until it returns false or the current batch
    /// ends. Returns false at the end of the directory.
    ///
    /// # Errors
    /// The bricks' error. A listing that lacks entries, because a subvolume is down or a brick was lost while it was
    /// being read, fails with ENOTCONN after the other subvolumes' entries.
    pub(crate) async fn read_directory(
        &self,
        caller: &Caller<'_>,
        listing: &DirStream,
        number: u64,
        mut take: impl FnMut(u64, &DirEntry) -> bool,
    ) -> Result<bool> {
        let mut cursor = listing.cursor.lock().await;
        if number < cursor.first || number == 0 {
            self.close_cursor(&mut cursor);
            *cursor = Cursor { wants_only_names: cursor.wants_only_names, ..Cursor::default() };
        }
        let layout = self.layout(caller, &listing.directory).await?;
        while number >= cursor.first + cursor.batch.len() as u64 {
            if !self.advance_listing(caller, &listing.directory, &layout, &mut cursor).await? {
                return Ok(false);
            }
            cursor.batch.retain(|named| Some(&*named.name) != listing.hidden);
        }
        let from = (number - cursor.first) as usize;
        for (at, named) in cursor.batch.iter().enumerate().skip(from) {
            if !take(cursor.first + at as u64, named) {
                break;
            }
        }
        Ok(true)
    }

    pub(crate) async fn close_directory(&self, listing: &DirStream) {
        let mut cursor = listing.cursor.lock().await;
        self.close_cursor(&mut cursor);
    }

    fn close_cursor(&self, cursor: &mut Cursor) {
        if let Some(open) = cursor.open.take() {
            self.subvolumes[cursor.subvolume].close_directory(open);
        }
    }

    /// Loads the next batch of visible entries. Returns false at the end of the directory.
    async fn advance_listing(
        &self,
        caller: &Caller<'_>,
        directory: &Inode,
        layout: &Layout,
        cursor: &mut Cursor,
    ) -> Result<bool> {
        cursor.first += cursor.batch.len() as u64;
        cursor.batch.clear();
        cursor.dedup.observe(layout);
        while cursor.subvolume < self.subvolumes.len() {
            match self.next_batch(caller, directory, cursor).await {
                Ok(Some(mut names)) => {
                    for link in names.iter().filter(|named| named.is_link) {
                        cursor.dedup.note_link_file(&link.name);
                    }
                    names.retain(|named| {
                        self.is_shown(layout, named, &cursor.dedup)
                            && (!self.is_distributed() || cursor.dedup.admit(&named.name))
                    });
                    for named in &mut names {
                        named.is_hashed =
                            !self.is_distributed() || layout.hashed_subvolume(&named.name) == Some(named.at);
                    }
                    cursor.batch = names;
                    if !cursor.batch.is_empty() {
                        return Ok(true);
                    }
                    continue;
                }
                Ok(None) => {}
                Err(errno) if errno == Errno::NOTCONN || cursor.open.is_some() => {
                    self.close_cursor(cursor);
                    cursor.failure = Some(errno);
                }
                // A new subvolume does not have every directory yet.
                Err(Errno::NOENT | Errno::STALE) if layout.ranges[cursor.subvolume].is_none() => {}
                Err(errno) => return Err(errno),
            }
            cursor.subvolume += 1;
            cursor.open = None;
            cursor.cached_up_to.clear();
            if self.is_distributed()
                && cursor.subvolume == self.subvolumes.len()
                && cursor.dedup.start_second_pass()
            {
                cursor.subvolume = 0;
            }
        }
        while cursor.failure.is_none()
            && let Some(name) = cursor.dedup.next_unresolved()
        {
            let found = Box::pin(self.lookup_on_all(caller, Loc::Name(directory.gfid, &name))).await;
            let file = data_file_among(&found, layout.hashed_subvolume(&name));
            if file.is_none() && found.iter().any(|found| matches!(found, Err(Errno::NOTCONN))) {
                cursor.failure = Some(Errno::NOTCONN);
            }
            cursor.batch.extend(file.map(|(at, file)| DirEntry {
                name: name.into(),
                kind: file.attributes.mode >> 12,
                attributes: file.attributes.clone(),
                at,
                requested: file.requested.clone(),
                ..DirEntry::default()
            }));
        }
        if cursor.batch.is_empty() { cursor.failure.map_or(Ok(false), Err) } else { Ok(true) }
    }

    /// Like [`Self::fetch_batch`], but prefers a complete lease cache.
    async fn next_batch(
        &self,
        caller: &Caller<'_>,
        directory: &Inode,
        cursor: &mut Cursor,
    ) -> Result<Option<Vec<DirEntry>>> {
        let at = cursor.subvolume;
        if std::mem::take(&mut cursor.was_last) {
            return Ok(None);
        }
        let set = match self.subvolumes[at].replicas() {
            Some(set) if cursor.open.is_none() && !self.lists_bare(cursor) => set,
            _ => return self.fetch_batch(caller, directory, cursor).await,
        };
        if at == 0 && cursor.cached_up_to.is_empty() {
            let sets = self.replica_sets();
            join_all(sets.map(|set| set.prefetch_directory(caller, &directory.gfid))).await;
        }
        let Some(all) = set.cached_listing(caller, directory, &cursor.cached_up_to).await else {
            return self.fetch_batch(caller, directory, cursor).await;
        };
        cursor.was_last = all.len() < self.transport.listing_batch();
        all.last().inspect(|last| cursor.cached_up_to.clone_from(&last.name));
        let named = |CachedDirEntry { name, attributes, has_link }| DirEntry {
            name,
            kind: attributes.mode >> 12,
            is_link: has_link && is_link(&attributes),
            attributes,
            is_leased: true,
            at,
            ..DirEntry::default()
        };
        Ok(Some(all.into_iter().map(named).collect()))
    }

    /// Whether a listing uses READDIR, which reads no inodes. It cannot tell a link file from its data file, so it
    /// relies on the record of listed names.
    fn lists_bare(&self, cursor: &Cursor) -> bool {
        cursor.wants_only_names
            && !self.options.forces_readdirp
            && self.subvolumes[cursor.subvolume].can_list_bare()
    }

    /// Reads the next batch from the cursor's subvolume. Returns `None` at the subvolume's end.
    async fn fetch_batch(
        &self,
        caller: &Caller<'_>,
        directory: &Inode,
        cursor: &mut Cursor,
    ) -> Result<Option<Vec<DirEntry>>> {
        let at = cursor.subvolume;
        let subvolume = &self.subvolumes[at];
        let is_bare = self.lists_bare(cursor);
        let open = match &mut cursor.open {
            Some(open) => open,
            closed => closed.insert(subvolume.open_directory(caller, directory).await?),
        };
        let entries = subvolume.read_directory(caller, open, is_bare).await?;
        if entries.is_empty() {
            self.close_cursor(cursor);
            return Ok(None);
        }
        let named = |entry: ListedEntry| DirEntry {
            is_link: entry.is_link_file(),
            name: entry.name,
            kind: entry.kind,
            is_bare,
            requested: entry.requested,
            attributes: entry.attributes,
            at,
            ..DirEntry::default()
        };
        // The cache may have ended in the middle of the listing.
        let rest = entries.into_iter().filter(|entry| entry.name > cursor.cached_up_to);
        Ok(Some(rest.map(named).collect()))
    }

    /// Whether an entry belongs in a directory listing. Link files do not. A subdirectory is listed from the
    /// first subvolume on which it is seen, since a new subvolume may lack it. Once the listing has too many
    /// names to remember, a subdirectory is listed only from its hashed subvolume.
    fn is_shown(&self, layout: &Layout, named: &DirEntry, once: &ListingDedup) -> bool {
        if is_private_name(&named.name) {
            return false;
        }
        if (named.is_directory() || named.is_bare) && !once.has_room() {
            let belongs =
                layout.hashed_subvolume(&named.name).filter(|at| self.subvolumes[*at].is_connected());
            return belongs.unwrap_or_default() == named.at;
        }
        !named.is_link
    }

    /// Whether one subvolume's copy of a directory has no entry.
    pub(super) async fn is_empty_on(&self, at: usize, directory: &Inode) -> Result<bool> {
        let mut cursor = Cursor::on(at);
        while let Some(names) = self.fetch_batch(&dht_caller(), directory, &mut cursor).await? {
            if !names.iter().all(DirEntry::is_dot) {
                self.close_cursor(&mut cursor);
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) async fn remove_stale_link_files(&self, caller: &Caller<'_>, directory: &Inode) -> Result<()> {
        // Removing a directory needs no right to read it, and root may be squashed.
        let links = match self.link_files_in(caller, directory).await {
            Err(Errno::ACCES) => Box::pin(self.link_files_in(&Caller::default(), directory)).await?,
            links => links?,
        };
        for link in links {
            // Repair under the name's lock: the data file may be about to be created, or may have replaced
            // the link file.
            if Box::pin(self.repair_link_file(directory.gfid, &link.name)).await? {
                return Err(Errno::NOTEMPTY);
            }
        }
        Ok(())
    }

    /// Lists a directory's link files. Fails with ENOTEMPTY if it has any other entry.
    async fn link_files_in(&self, caller: &Caller<'_>, directory: &Inode) -> Result<Vec<DirEntry>> {
        let mut links = Vec::new();
        for subvolume in 0..self.subvolumes.len() {
            let mut cursor = Cursor::on(subvolume);
            while let Some(names) = self.next_batch(caller, directory, &mut cursor).await? {
                let mut rest = names.into_iter().filter(|named| !named.is_dot()).peekable();
                if rest.peek().is_some_and(|named| !named.is_link) {
                    self.close_cursor(&mut cursor);
                    return Err(Errno::NOTEMPTY);
                }
                links.extend(rest);
            }
        }
        if links.iter().all(|named| named.is_link) { Ok(links) } else { Err(Errno::NOTEMPTY) }
    }
}

impl DirEntry {
    /// The subvolume, if the attributes can be trusted without a LOOKUP. That requires a non-directory that has a gfid
    /// and is on its hashed subvolume.
    pub(super) fn trusted_subvolume(&self) -> Option<usize> {
        // A disperse set clears the validity flags of attributes that one fragment cannot prove.
        let is_valid = self.attributes.flags != 0 && self.attributes.gfid != [0; 16];
        (self.is_hashed && is_valid && !is_directory(&self.attributes)).then_some(self.at)
    }

    fn is_directory(&self) -> bool {
        self.kind == DT_DIR || is_directory(&self.attributes)
    }

    fn is_dot(&self) -> bool {
        matches!(&*self.name, b"." | b"..")
    }
}
