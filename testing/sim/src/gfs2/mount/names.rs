//! System calls on directories.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs2_fs::{
    Attributes, Delivery, DeviceNumber, EntryName, Error, FileRequest, FileType, NewInode, RenameMode,
};
use rustix::io::Errno;

use super::kernel::{Inode, Version};
use super::session::{Outcome, Session};
use crate::gfs2::history::{CallId, Object, Register, Seen, Tag, Value};

/// A name in a directory, by its number.
pub type Name<'a> = (&'a Inode, u32);

/// The number of entries that one READDIR request asks for. It is small, so that listings take several.
const READDIR_BATCH: usize = 4;

fn register((directory, name): Name<'_>) -> Register {
    (Object::Entries(directory.tag), name)
}

/// Counts the lookups of a reply that is about to be sent, and returns whether it is cacheable.
fn count_lookups<'a>(files: &FileRequest<'_>, inodes: impl IntoIterator<Item = &'a Attributes>) -> bool {
    inodes.into_iter().for_each(|inode| files.inc_lookup_count(inode.ino));
    let is_cacheable = files.is_reply_cacheable();
    threads::sleep(Duration::ZERO);
    is_cacheable
}

impl Session {
    fn announce_entry(&self, call: CallId, (directory, name): Name<'_>, value: Value) {
        self.announce(call, Object::Entries(directory.tag), name..name + 1, value);
    }

    fn judge_entry(&self, call: CallId, (directory, name): Name<'_>, tag: Tag) {
        self.judge(|history| history.read(call, Object::Entries(directory.tag), name..name + 1, tag));
    }

    /// Checks what the result of a call implies about a name: it existed if the result is one of `if_present`,
    /// and did not if it is one of `if_absent`. `None` stands for success.
    fn judge_presence<T>(
        &self,
        call: CallId,
        name: Name<'_>,
        result: &Result<T, Error>,
        if_present: &[Option<Errno>],
        if_absent: &[Option<Errno>],
    ) {
        let errno: Option<Errno> = result.as_ref().err().map(Error::errno);
        for (results, seen) in [(if_present, Seen::NotZero), (if_absent, Seen::Is(0))] {
            if results.contains(&errno) {
                self.judge(|history| history.check(call, register(name), seen));
            }
        }
    }

    /// Sends a request that makes a name, and that must be executed only once.
    fn make_name(
        &self,
        at: Name<'_>,
        make: impl Fn(&FileRequest<'_>, &[u8]) -> Result<Attributes, Error>,
    ) -> Result<Inode, Error> {
        let (directory, name) = at;
        let since = self.kernel.version();
        self.kernel.change(&[directory], || {
            self.kernel.drop_dentry(directory, name);
            self.supervisor.request(|request| {
                let files = &request.files;
                let name = self.site.plan.name(name);
                let made = match request.delivery {
                    Delivery::Begun => files.lookup(directory.ino, &name)?,
                    _ => make(files, &name)?,
                };
                Ok(self.enter(at, &made, count_lookups(files, [&made]).then_some(since)))
            })
        })
    }

    /// Sends a request that removes or replaces `names`, of which the last led to `victim`. `remove` returns the
    /// inode that has lost its last link.
    fn remove_name(
        &self,
        names: &[Name<'_>],
        victim: Option<&Inode>,
        remove: impl Fn(&FileRequest<'_>) -> Result<Option<u64>, Error>,
    ) -> Result<(), Error> {
        let directories: Vec<&Inode> = names.iter().map(|(directory, _)| *directory).collect();
        let drop_dentries =
            || names.iter().for_each(|(directory, name)| self.kernel.drop_dentry(directory, *name));
        self.change_once(&directories, |request| {
            drop_dentries();
            if let Some(ino) = remove(&request.files)? {
                request.server.fs.unlinked().add(ino);
                victim.into_iter().for_each(|victim| self.kernel.mark_unlinked(victim));
            }
            Ok(())
        })
    }

    /// Enters the inode of a reply into the kernel's caches. `since` is `None` if the reply is not cacheable.
    fn enter(&self, (directory, name): Name<'_>, attributes: &Attributes, since: Option<Version>) -> Inode {
        let inode = self.kernel.instantiate(attributes);
        self.judge_identity(&inode, attributes);
        if let Some(since) = since {
            self.kernel.cache_attributes(attributes, since);
            self.kernel.cache_dentry(directory, name, Some(&inode), since);
        }
        inode
    }

    pub fn lookup(&self, (directory, name): Name<'_>) -> Outcome<Option<Inode>> {
        self.call(format_args!("lookup({directory:?}, {name})"), &[], |call| {
            let found = match self.kernel.dentry(directory, name) {
                Some(cached) => cached,
                None => self
                    .supervisor
                    .request(|request| self.request_lookup(&request.files, (directory, name)))?,
            };
            self.judge_entry(call, (directory, name), found.as_ref().map_or(0, |inode| inode.tag));
            Ok(found)
        })
    }

    fn request_lookup(
        &self,
        files: &FileRequest<'_>,
        (directory, name): Name<'_>,
    ) -> Result<Option<Inode>, Error> {
        let since = self.kernel.version();
        match files.lookup(directory.ino, &self.site.plan.name(name)) {
            Ok(attributes) => Ok(Some(self.enter(
                (directory, name),
                &attributes,
                count_lookups(files, [&attributes]).then_some(since),
            ))),
            Err(Error::Refused(Errno::NOENT)) => {
                if count_lookups(files, []) {
                    self.kernel.cache_dentry(directory, name, None, since);
                }
                Ok(None)
            }
            Err(why) => Err(why),
        }
    }

    pub fn create(&self, at: Name<'_>, kind: FileType, owner: u32) -> Outcome<Inode> {
        let (directory, name) = at;
        let tag = self.new_stamp();
        let new = NewInode {
            mode: kind as u32,
            umask: 0,
            uid: owner,
            gid: owner,
            device: DeviceNumber { major: tag, minor: 0 },
            target: b"",
            label: None,
        };
        let allowed = [Errno::EXIST, Errno::NOENT];
        self.call(format_args!("create({directory:?}, {name}, {kind:?} #{tag})"), &allowed, |call| {
            self.announce_entry(call, at, Value::Is(tag));
            let result = self.make_name(at, |files, name| files.create(directory.ino, name, &new));
            self.judge_presence(call, at, &result, &[Some(Errno::EXIST)], &[None, Some(Errno::NOENT)]);
            result
        })
    }

    pub fn link(&self, file: &Inode, at: Name<'_>) -> Outcome<Inode> {
        let (directory, name) = at;
        self.call(
            format_args!("link({file:?}, {directory:?}, {name})"),
            &[Errno::EXIST, Errno::NOENT],
            |call| {
                self.announce_entry(call, at, Value::Is(file.tag));
                let result = self.make_name(at, |files, name| files.link(file.ino, directory.ino, name));
                self.judge_presence(call, at, &result, &[Some(Errno::EXIST)], &[None]);
                result
            },
        )
    }

    /// Removes a name, which led to `victim` when the kernel looked it up.
    pub fn unlink(&self, at: Name<'_>, victim: &Inode) -> Outcome {
        let (directory, name) = at;
        let allowed = [Errno::NOENT, Errno::ISDIR, Errno::NOTDIR, Errno::NOTEMPTY];
        self.call(format_args!("unlink({directory:?}, {name})"), &allowed, |call| {
            self.announce_entry(call, at, Value::Is(0));
            let result = self.remove_name(&[at], Some(victim), |files| {
                let (ino, was_last) =
                    files.unlink(directory.ino, &self.site.plan.name(name), victim.is_directory)?;
                Ok(was_last.then_some(ino))
            });
            self.judge_presence(call, at, &result, &[None, Some(Errno::NOTEMPTY)], &[Some(Errno::NOENT)]);
            result
        })
    }

    /// Renames `from` to `to`, which led to `victim` when the kernel looked it up.
    pub fn rename(&self, from: Name<'_>, to: Name<'_>, victim: Option<&Inode>, how: RenameMode) -> Outcome {
        let allowed =
            [Errno::NOENT, Errno::EXIST, Errno::ISDIR, Errno::NOTDIR, Errno::NOTEMPTY, Errno::INVAL];
        self.call(format_args!("rename({from:?}, {to:?}, {how:?})"), &allowed, |call| {
            let left: fn(Register) -> Value =
                if how == RenameMode::Exchange { Value::CopyOf } else { Value::MovedTo };
            self.announce_entry(call, to, Value::CopyOf(register(from)));
            self.announce_entry(call, from, left(register(to)));
            let [old, new] = [from.1, to.1].map(|name| self.site.plan.name(name));
            let result = self.remove_name(&[from, to], victim, |files| {
                files.rename(EntryName::new(from.0.ino, &old), EntryName::new(to.0.ino, &new), how)
            });
            self.judge_presence(call, from, &result, &[None], &[]);
            self.judge_presence(call, to, &result, &[Some(Errno::EXIST)], &[]);
            result
        })
    }

    /// Lists a directory with READDIRPLUS, and returns the tag for each name whose entry had attributes.
    pub fn list(&self, directory: &Inode) -> Outcome<BTreeMap<u32, Option<Tag>>> {
        self.call(format_args!("list({directory:?})"), &[], |call| {
            let mut found: BTreeMap<u32, Option<Tag>> = BTreeMap::new();
            let mut from: Option<u64> = Some(0);
            while let Some(cookie) = from {
                from = self
                    .supervisor
                    .request(|request| self.request_entries(&request.files, directory, cookie, &mut found))?;
            }
            for name in 0..self.site.plan.names {
                match found.get(&name).copied().unwrap_or(Some(0)) {
                    Some(tag) => self.judge_entry(call, (directory, name), tag),
                    None => {
                        self.judge(|history| history.check(call, register((directory, name)), Seen::NotZero))
                    }
                }
            }
            Ok(found)
        })
    }

    /// Adds the entries from `cookie` on to `found`, and returns the next cookie unless there were none.
    fn request_entries(
        &self,
        files: &FileRequest<'_>,
        directory: &Inode,
        cookie: u64,
        found: &mut BTreeMap<u32, Option<Tag>>,
    ) -> Result<Option<u64>, Error> {
        let since = self.kernel.version();
        let entries = files.list_with_attributes(directory.ino, cookie, READDIR_BATCH)?;
        let is_cacheable = count_lookups(files, entries.iter().filter_map(|(_, inode)| inode.as_ref()));
        for (entry, attributes) in
            entries.iter().filter(|(entry, _)| !matches!(&entry.name[..], b"." | b".."))
        {
            match self.site.plan.number_of(&entry.name).filter(|name| !found.contains_key(name)) {
                Some(name) => {
                    let enter = |attributes| {
                        self.enter((directory, name), attributes, is_cacheable.then_some(since)).tag
                    };
                    found.insert(name, attributes.as_ref().map(enter));
                }
                None => self
                    .judge(|_| Err(format!("lists an unknown or repeated name in {directory:?}: {entry:?}"))),
            }
        }
        Ok(entries.last().map(|(entry, _)| entry.next))
    }
}
