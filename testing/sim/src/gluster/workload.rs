//! The simulated applications: the calls that the kernel would make for them, on a few shared names.

use std::sync::Arc;

use gluster_client::{Errno, Handle, SetAttributes};
use gluster_format::open_flags::{O_CREAT, O_EXCL, O_RDONLY, O_RDWR, OpenFlags};

use super::blocks::{BLOCKS, contents};
use super::history::{Id, Key, NOTHING, Value, View, id};
use super::locks::LockRequest;
use super::mount::{DIRECTORIES, FILES, Fd, Found, MODE, Mount};
use super::xattrs::Attribute;
use super::{MS, S};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Action {
    /// A simulated application opens or creates a file, then writes, truncates, syncs and reads it, and
    /// closes it.
    Write,
    Read,
    Truncate,
    Unlink,
    Rename,
    Link,
    Chmod,
    SetXattr,
    RemoveXattr,
    SetAcl,
    RemoveAcl,
    GetXattr,
    Stat,
    List,
    Mkdir,
    Rmdir,
    RenameDirectory,
}

impl Action {
    pub const ALL: [Self; 17] = [
        Self::Write,
        Self::Read,
        Self::Truncate,
        Self::Unlink,
        Self::Rename,
        Self::Link,
        Self::Chmod,
        Self::SetXattr,
        Self::RemoveXattr,
        Self::SetAcl,
        Self::RemoveAcl,
        Self::GetXattr,
        Self::Stat,
        Self::List,
        Self::Mkdir,
        Self::Rmdir,
        Self::RenameDirectory,
    ];

    pub const fn is_on_xattrs(self) -> bool {
        matches!(self, Self::SetXattr | Self::RemoveXattr | Self::SetAcl | Self::RemoveAcl | Self::GetXattr)
    }
}

/// A directory entry that was just looked up, and its inode if it exists.
pub struct Entry {
    pub parent: Found,
    pub name: [u8; 1],
    key: Key,
    pub found: Option<Found>,
}

/// An operation that a simulated application performs on an open file. The numbers in `Write` and `Truncate`
/// are block indices.
#[derive(Clone, Copy)]
pub enum FileOp {
    Read,
    Write(u32),
    Truncate(u32),
    Sync {
        data_only: bool,
    },
    /// A simulated application reads or changes the open file's attributes, long after it looked the file up.
    Metadata(Action),
    /// Releases the file's lock if it has one, and otherwise requests one.
    Lock(LockRequest),
    Pause,
    /// Reads a block that must hold zeros, although the history would also allow a failed write's data.
    ExpectZeros(u32),
}

fn truncation(file: &Found, blocks: u32) -> Vec<(Key, Value)> {
    let covered = (0..BLOCKS).map(|at| (Key::Covers(file.id(), at), Value::Is((at < blocks).into())));
    covered.chain((blocks..BLOCKS).map(|at| (Key::Block(file.id(), at), Value::Is(NOTHING)))).collect()
}

impl Mount {
    /// Runs one simulated application, which performs random file operations until the simulation has reached
    /// its total number of operations.
    pub async fn work(&self) {
        loop {
            self.pause_for_rebalance(self.think_time(6 * MS)).await;
            let (action, outage) = {
                let world = &mut *self.world();
                let Some(left) = world.steps_left.checked_sub(1) else { return };
                world.steps_left = left;
                (world.rng.pick(&world.shape.actions), world.shape.outage)
            };
            if let Err(errno) = self.act(action).await {
                self.check_error_has_cause(errno);
                self.pause(outage).await;
            }
        }
    }

    /// Makes a simulated application sleep for a random time, and beyond the end of any sleep of the
    /// rebalance process, so that the application's few operations overlap with migrations.
    pub async fn pause_for_rebalance(&self, longest: u64) {
        let longest = longest + if self.world().shape.rebalance.is_some() { 20 * MS } else { 0 };
        self.pause(longest).await;
        let now = self.now();
        let rebalancer_wakes = self.world().rebalance_wakes_at;
        if rebalancer_wakes > now {
            self.sleep(rebalancer_wakes - now + self.random(longest)).await;
        }
    }

    fn think_time(&self, usual: u64) -> u64 {
        if self.world().shape.is_hasty { usual / 16 } else { usual }
    }

    /// Picks a random existing directory of the simulated volume, by walking down from the root.
    async fn directory(&self) -> Result<Found, Errno> {
        let mut directory = self.root().await?;
        while self.world().shape.actions.contains(&Action::Mkdir) && self.random(2) == 0 {
            let name = self.world().rng.pick(&DIRECTORIES);
            let Some(below) = self.lookup(&directory, name).await? else { break };
            directory = below;
        }
        Ok(directory)
    }

    async fn entry(&self, is_directory: bool) -> Result<Entry, Errno> {
        let parent = self.directory().await?;
        let names = if is_directory { &DIRECTORIES[..] } else { &FILES[..self.world().shape.names] };
        let name = self.world().rng.pick(names);
        self.entry_in(parent, name).await
    }

    pub async fn entry_in(&self, parent: Found, name: char) -> Result<Entry, Errno> {
        let found = self.lookup(&parent, name).await?;
        Ok(Entry { key: Key::Name(parent.id(), name), parent, name: [name as u8], found })
    }

    /// Makes a simulated application perform `action` on a random name. If the name does not exist, it is
    /// created instead.
    pub async fn act(&self, action: Action) -> Result<(), Errno> {
        let is_directory = match action {
            Action::List if self.random(2) == 0 => {
                return self.list(&self.look_up_root().await?).await.map(drop);
            }
            Action::List => return self.list(&self.directory().await?).await.map(drop),
            Action::Mkdir | Action::Rmdir | Action::RenameDirectory => true,
            Action::Chmod | Action::Stat => self.random(4) == 0,
            _ => action.is_on_xattrs() && self.random(4) == 0,
        };
        let mut entry = self.entry(is_directory).await?;
        if self.world().shape.change.is_some() && self.random(2) == 0 {
            // The kernel uses a cached name, which may be older than the graph.
            self.pause(6 * MS).await;
            entry.parent = self.refresh(&entry.parent).await?;
            if let Some(found) = &mut entry.found {
                *found = self.refresh(found).await?;
            }
        }
        self.act_on(action, &entry, None, None).await
    }

    /// Makes a simulated application perform `action` on `entry`. `second` is the new name for a link or
    /// rename, and `uses` lists the operations on an opened file. Both are chosen at random if `None`.
    pub async fn act_on(
        &self,
        action: Action,
        entry: &Entry,
        second: Option<Entry>,
        uses: Option<&[FileOp]>,
    ) -> Result<(), Errno> {
        let volume = &self.volume();
        let caller = &self.caller;
        let is_directory = DIRECTORIES.contains(&entry.name[0].into());
        let Some(found) = &entry.found else {
            return if is_directory { self.mkdir(entry).await } else { self.create(entry, uses).await };
        };
        let second = async {
            match second {
                Some(second) => Ok(second),
                None => self.entry(is_directory).await,
            }
        };
        let removal = vec![(entry.key, Value::Is(NOTHING))];
        match action {
            Action::Write => {
                let (file, handle) = self.open_name(entry, found, O_RDWR).await?;
                self.use_file(&file, handle, uses).await
            }
            Action::Read => {
                let (file, handle) = self.open_name(entry, found, O_RDONLY).await?;
                let read = self.read(&file, &handle).await;
                self.volume().release(&handle).await;
                read.inspect_err(|errno| self.check_file_error_has_cause(file.id(), *errno))
            }
            Action::Unlink => {
                let unlink = volume.unlink(caller, &entry.parent.inode, &entry.name);
                self.record(removal, async |_| unlink.await).await.map(drop)
            }
            Action::Rmdir => self
                .record(removal, async |_| volume.rmdir(caller, &entry.parent.inode, &entry.name).await)
                .await
                .map(drop),
            Action::Rename | Action::RenameDirectory => self.rename(entry, found, second.await?).await,
            Action::Link => self.link(found, second.await?).await,
            _ => self.act_on_inode(action, found).await,
        }
    }

    /// Performs a simulated application's chmod or xattr operation on an inode. Any action that would need a
    /// name is replaced by a stat.
    pub async fn act_on_inode(&self, action: Action, found: &Found) -> Result<(), Errno> {
        match action {
            Action::Read => self.cat(found).await,
            Action::Truncate => {
                let blocks = self.random(BLOCKS.into()) as u32;
                let run =
                    async |_| self.volume().truncate(&self.caller, &found.inode, self.offset(blocks)).await;
                self.record(truncation(found, blocks), run).await.map(drop)
            }
            Action::Chmod => self.chmod(found).await,
            Action::SetXattr => self.set_xattr(found, Attribute::User).await,
            Action::RemoveXattr => self.remove_xattr(found, Attribute::User).await,
            Action::SetAcl => self.set_xattr(found, Attribute::Acl).await,
            Action::RemoveAcl => self.remove_xattr(found, Attribute::Acl).await,
            Action::GetXattr => self.get_xattrs(found).await,
            _ => self.stat(found).await,
        }
    }

    async fn create(&self, entry: &Entry, uses: Option<&[FileOp]>) -> Result<(), Errno> {
        let flags = O_CREAT | O_RDWR | self.world().rng.pick(&[O_EXCL, OpenFlags::NONE]);
        let at = self.now();
        let run = async |_| {
            self.volume().create(&self.caller, &entry.parent.inode, &entry.name, flags, (MODE, 0)).await
        };
        let (own, (handle, _)) = self.record(vec![(entry.key, Value::Own)], run).await?;
        let mut before = NOTHING;
        if id(&handle.inode.gfid) != own {
            assert!(!flags.intersects(O_EXCL), "O_EXCL opens a file that was there");
            self.fail(own);
            before = id(&handle.inode.gfid);
        }
        self.observe("create", entry.key, View::since(at), before);
        self.use_file(&self.cache_inode(Arc::clone(&handle.inode), at), handle, uses).await
    }

    async fn mkdir(&self, entry: &Entry) -> Result<(), Errno> {
        let at = self.now();
        let run =
            async |_| self.volume().mkdir(&self.caller, &entry.parent.inode, &entry.name, (MODE, 0)).await;
        let (_, (inode, _)) = self.record(vec![(entry.key, Value::Own)], run).await?;
        self.observe("mkdir", entry.key, View::since(at), NOTHING);
        self.cache_inode(inode, at);
        Ok(())
    }

    async fn link(&self, file: &Found, new: Entry) -> Result<(), Errno> {
        let Entry { parent, name, key, found: None } = new else { return Ok(()) };
        let at = self.now();
        let run = async |_| self.volume().link(&self.caller, &file.inode, &parent.inode, &name).await;
        self.record(vec![(key, Value::Is(file.id()))], run).await?;
        self.observe("link", key, View::since(at), NOTHING);
        Ok(())
    }

    async fn rename(&self, old: &Entry, moved: &Found, new: Entry) -> Result<(), Errno> {
        // The kernel answers these itself.
        let replaced = new.found.as_ref().map(Found::id);
        if new.key == old.key || new.parent.id() == moved.id() || replaced == Some(old.parent.id()) {
            return Ok(());
        }
        let run = async |_| {
            self.volume()
                .rename(&self.caller, (&old.parent.inode, &old.name), (&new.parent.inode, &new.name))
                .await
        };
        let writes = vec![(old.key, Value::MovedTo(new.key)), (new.key, Value::MovedFrom(old.key))];
        self.record(writes, run).await.map(drop)
    }

    async fn chmod(&self, found: &Found) -> Result<(), Errno> {
        let run = async |own| {
            let changes = SetAttributes { mode: Some(MODE ^ own), ..SetAttributes::default() };
            self.volume().set_attributes(&self.caller, &found.inode, &changes).await
        };
        self.record(vec![(Key::Mode(found.id()), Value::Own)], run).await.map(drop)
    }

    fn random_use(&self) -> FileOp {
        if self.world().shape.takes_locks && self.random(3) == 0 {
            return FileOp::Lock(LockRequest {
                is_exclusive: self.random(4) != 0,
                waits: self.random(2) == 0,
            });
        }
        let at = self.random(BLOCKS.into()) as u32;
        let action = {
            let world = &mut *self.world();
            world.rng.pick(&world.shape.actions)
        };
        match self.random(10) {
            5.. if action.is_on_xattrs() => FileOp::Metadata(action),
            7.. if matches!(action, Action::Chmod | Action::Stat) => FileOp::Metadata(action),
            0 | 1 => FileOp::Read,
            2 => FileOp::Truncate(at),
            3 | 4 => FileOp::Sync { data_only: at == 0 },
            _ => FileOp::Write(at),
        }
    }

    pub async fn use_file(
        &self,
        file: &Found,
        handle: Arc<Handle>,
        uses: Option<&[FileOp]>,
    ) -> Result<(), Errno> {
        let fd = self.add_file(handle);
        // The first write is never buffered.
        let uses_max: u64 =
            if self.world().shape.buffers_writes() || self.world().shape.takes_locks { 8 } else { 4 };
        let is_hasty = self.world().shape.is_hasty;
        let random_count =
            || if is_hasty && self.random(2) == 0 { self.random(2) } else { 1 + self.random(uses_max) };
        let mut unconfirmed: Vec<Id> = Vec::new();
        for turn in 0..uses.map_or_else(|| random_count() as usize, <[FileOp]>::len) {
            let how = uses.map_or_else(|| self.random_use(), |uses| uses[turn]);
            match self.use_once((fd, file.at), how, &mut unconfirmed).await {
                Err(Errno::NODATA | Errno::EXIST) if matches!(how, FileOp::Metadata(_)) => {}
                Err(errno) => self.check_file_error_has_cause(file.id(), errno),
                Ok(()) => {}
            }
            // Occasionally pause for longer than a client keeps an idle eager lock.
            self.pause(if self.random(30) == 0 { 3 * S } else { self.think_time(3 * MS) }).await;
        }
        let flushed = self.volume().flush(&self.caller, &*self.handle(fd)?).await;
        self.unlock(fd).await;
        self.volume().release(&*self.remove_file(fd)?).await;
        flushed.map(|()| self.confirm(&unconfirmed))
    }

    /// Checks that an fsync or close has not succeeded after the loss of one of these writes.
    fn confirm(&self, writes: &[Id]) {
        for write in writes {
            assert!(
                self.world().history.is_acknowledged(*write),
                "the loss of write {write} is not reported"
            );
        }
    }

    async fn use_once(
        &self,
        (fd, found_at): (Fd, u64),
        how: FileOp,
        unconfirmed: &mut Vec<Id>,
    ) -> Result<(), Errno> {
        let volume = &self.volume();
        let caller = &self.caller;
        let handle = &self.handle(fd)?;
        let file = &Found { inode: Arc::clone(&handle.inode), at: found_at };
        let offset = |at| self.offset(at);
        match how {
            FileOp::Lock(request) => self.toggle_lock(fd, request).await,
            FileOp::Read => self.read(file, handle).await,
            FileOp::Pause => {
                self.sleep(200 * MS).await;
                Ok(())
            }
            FileOp::ExpectZeros(at) => {
                self.read(file, handle).await?;
                assert_eq!(self.seen.borrow()[&Key::Block(file.id(), at)], NOTHING, "block {at}");
                Ok(())
            }
            FileOp::Metadata(action) => self.act_on_inode(action, file).await,
            FileOp::Truncate(at) => self
                .record(truncation(file, at), async |_| {
                    volume.truncate_open(caller, handle, offset(at)).await
                })
                .await
                .map(drop),
            FileOp::Sync { data_only } => {
                let begun = self.now();
                let writes = std::mem::take(unconfirmed);
                volume.fsync(caller, handle, data_only).await?;
                self.confirm(&writes);
                self.world().note(|| format!("-- #{} is synced", file.id()));
                // A client flushes only the shards that it has written.
                let only_by = self.world().shape.shard_bytes.map(|_| self.client());
                self.world().history.synced(file.id(), begun, only_by);
                Ok(())
            }
            FileOp::Write(at) => {
                let mut writes = vec![(Key::Block(file.id(), at), Value::Own)];
                writes.extend((0..=at).map(|at| (Key::Covers(file.id(), at), Value::Is(1))));
                let block_bytes = self.world().shape.block_bytes;
                self.record(writes, async |own| {
                    volume
                        .write_buffered(caller, handle, offset(at), contents(own, block_bytes)[..].into())
                        .await
                })
                .await
                .map(|(write, _)| unconfirmed.push(write))
            }
        }
    }
}
