//! Decides whether an operation is certain to succeed on the bricks, and if so defers it. Each method returns `None` if
//! the caller must execute the operation itself.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::deferral::{Amendment, Header, Kind};
use gluster_format::iatt::{BASIC, Iatt};
use gluster_format::open_flags::{O_APPEND, O_DIRECT, O_DSYNC, OpenFlags};
use gluster_format::rpc::Caller;
use gluster_format::write_delegation::Timestamp;

use super::record::{Record, amendment};
use super::{Deferral, State};
use crate::inode::{DIRECTORY, FILE, SPECIAL_MODE_BITS};
use crate::layout::Layout;
use crate::volume::as_directory;
use crate::{Handle, Inode, SetAttributes};

const SET_GID: u32 = 0o2000;
const STICKY: u32 = 0o1000;

/// Whether a brick permits the operation to a user and group, whatever other groups and capabilities the caller has.
fn is_permitted(header: &Header<'_>, directory: &Iatt) -> bool {
    let needed: u32 = match header.uid {
        0 => 0,
        uid if uid == directory.uid => 0o300,
        _ if directory.mode & STICKY != 0 && matches!(header.kind, Kind::Unlink | Kind::RmDir) => {
            return false;
        }
        _ if header.gid == directory.gid => 0o030,
        _ => 0o033,
    };
    directory.mode & needed == needed
}

/// The attributes that the bricks will give a new inode.
fn initial_attributes(header: &Header<'_>, directory: &Iatt) -> Iatt {
    let Timestamp { s, nsec } = header.time;
    let file = Iatt {
        gfid: header.gfid,
        flags: BASIC,
        ino: u128::from_be_bytes(header.gfid) as u64,
        mode: FILE | header.mode,
        nlink: 1,
        uid: header.uid,
        gid: if directory.mode & SET_GID == 0 { header.gid } else { directory.gid },
        blksize: directory.blksize,
        atime: s,
        mtime: s,
        ctime: s,
        atime_nsec: nsec,
        mtime_nsec: nsec,
        ctime_nsec: nsec,
        ..Iatt::default()
    };
    if header.kind == Kind::Create {
        return file;
    }
    as_directory(Iatt {
        mode: DIRECTORY | directory.mode & SET_GID | header.mode,
        nlink: directory.nlink.min(2),
        ..file
    })
}

impl Deferral {
    fn time(&self, caller: &Caller<'_>) -> Timestamp {
        let (s, nsec) = caller.time.map_or_else(|| self.volume.transport().now(), |it| (it.s, it.nsec));
        Timestamp { s: s.cast_signed(), nsec }
    }

    fn header<'n>(
        &self,
        caller: &Caller<'_>,
        kind: Kind,
        gfid: Gfid,
        (parent, name): (Gfid, &'n [u8]),
    ) -> Header<'n> {
        let (time, &Caller { uid, gid, .. }) = (self.time(caller), caller);
        Header { gfid, kind, parent, name: name.into(), time, uid, gid, ..Header::default() }
    }

    /// The parent's layout, and the subvolume to which it hashes a name.
    fn place(&self, parent: &Gfid, name: &[u8]) -> Option<(Arc<Layout>, usize)> {
        let layout = Arc::clone(self.state().views.get(parent)?.layout()?);
        layout.hashed_subvolume(name).map(|hashed| (layout, hashed))
    }

    /// Checks the creation or removal of a name, which was placed by `layout`, and records it. Returns the record and the
    /// parent's attributes. The caller must then submit the operation.
    fn record_entry(
        &self,
        state: &mut State,
        header: &mut Header<'_>,
        layout: &Arc<Layout>,
    ) -> Option<(Record, Iatt)> {
        let expected = matches!(header.kind, Kind::Unlink | Kind::RmDir).then_some(header.gfid);
        let parent = state.views.get(&header.parent)?;
        let mut sets = self.volume.replica_sets();
        let is_certain = state.views.resolve(&header.parent, &header.name) == Some(expected)
            && parent.layout() == Some(layout)
            && is_permitted(header, parent.attributes())
            && header.mode & SPECIAL_MODE_BITS == 0
            && self.admission.may_defer(&header.parent)
            && self.admission.may_defer(&header.gfid)
            && (expected.is_some()
                || sets.all(|set| set.delegations().may_request_delegation(&header.parent)));
        let directory = is_certain.then(|| parent.attributes().clone())?;
        header.sequence = state.log.next_sequence();
        let group = (header.kind == Kind::Create && directory.mode & SET_GID != 0)
            .then(|| Amendment { gid: Some(directory.gid), ..Amendment::default() });
        let record = Record::new(&*self.store, header, group.as_ref())?;
        state.views.note_entry(header);
        Some((record, directory))
    }

    pub async fn create(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        (parent, name): (Gfid, &[u8]),
        flags: OpenFlags,
        (mode, umask): (u32, u32),
    ) -> Option<(Arc<Handle>, Iatt)> {
        (!flags.intersects(O_DSYNC | O_DIRECT) && self.volume.explicit_placement(name).is_none())
            .then_some(())?;
        self.prepare(caller, parent).await?;
        let (layout, hashed) = self.place(&parent, name)?;
        (self.volume.space().has_ample_space().await
            && self.volume.space().placement_of_new(&layout, hashed).await == hashed)
            .then_some(())?;
        let mut header = Header {
            mode: mode & !umask & 0o7777,
            targets: self.volume.deferred().file_targets(hashed),
            ..self.header(caller, Kind::Create, self.volume.transport().new_gfid(), (parent, name))
        };
        let state = &mut self.state();
        let (record, directory) = self.record_entry(state, &mut header, &layout)?;
        let attributes = initial_attributes(&header, &directory);
        let handle = self.volume.deferred().register_file(hashed, &attributes, flags);
        state.views.insert(Arc::clone(&handle.inode), attributes.clone(), true);
        self.submit(state, record, Some(Arc::clone(&handle)));
        Some((handle, attributes))
    }

    pub async fn mkdir(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        (parent, name): (Gfid, &[u8]),
        (mode, umask): (u32, u32),
    ) -> Option<(Arc<Inode>, Iatt)> {
        self.prepare(caller, parent).await?;
        let (layout, hashed) = self.place(&parent, name)?;
        self.volume.space().has_ample_space().await.then_some(())?;
        let gfid = self.volume.transport().new_gfid();
        let own = self.volume.directories().child_layout(&[], gfid, (parent, name), hashed).await;
        let mut header = Header {
            mode: mode & !umask & 0o7777,
            targets: self.volume.deferred().directory_targets(hashed, Some(&own)),
            ..self.header(caller, Kind::MkDir, gfid, (parent, name))
        };
        let state = &mut self.state();
        let (record, directory) = self.record_entry(state, &mut header, &layout)?;
        let attributes = initial_attributes(&header, &directory);
        let inode = self.volume.deferred().register_directory((parent, name), &attributes, own);
        state.views.insert(Arc::clone(&inode), attributes.clone(), true);
        self.submit(state, record, None);
        Some((inode, attributes))
    }

    /// Removes the only name of a file that this mount does not have open.
    pub async fn unlink(self: &Arc<Self>, caller: &Caller<'_>, (parent, name): (Gfid, &[u8])) -> Option<()> {
        self.prepare(caller, parent).await?;
        let (layout, hashed) = self.place(&parent, name)?;
        let state = &mut self.state();
        let file = self.volume.cached_inode(&state.views.resolve(&parent, name)??)?;
        let is_simple = !file.is_directory()
            && file.handles().iter().all(|handle| handle.is_closed())
            && (state.views.valid(&file.gfid).is_some()
                || self.volume.subvolumes()[hashed].replicas()?.leases().has_one_name(&file.gfid));
        let mut header = Header {
            targets: is_simple.then(|| self.volume.deferred().file_targets(hashed))?,
            ..self.header(caller, Kind::Unlink, file.gfid, (parent, name))
        };
        let (record, _) = self.record_entry(state, &mut header, &layout)?;
        file.note_unlink(1);
        self.submit(state, record, None);
        Some(())
    }

    pub async fn rmdir(self: &Arc<Self>, caller: &Caller<'_>, (parent, name): (Gfid, &[u8])) -> Option<()> {
        self.prepare(caller, parent).await?;
        let gfid = self.state().views.resolve(&parent, name)??;
        self.volume.cached_inode(&gfid).filter(|inode| inode.is_directory())?;
        self.delegate(gfid).await?;
        let (layout, hashed) = self.place(&parent, name)?;
        let state = &mut self.state();
        state.views.is_empty_directory(&gfid).then_some(())?;
        let mut header = Header {
            targets: self.volume.deferred().directory_targets(hashed, None),
            ..self.header(caller, Kind::RmDir, gfid, (parent, name))
        };
        let (record, _) = self.record_entry(state, &mut header, &layout)?;
        self.submit(state, record, None);
        Some(())
    }

    /// Changes a directory, or a new file that has not been sent yet.
    pub async fn set_attributes(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        inode: &Inode,
        changes: &SetAttributes,
    ) -> Option<Iatt> {
        let gfid = inode.gfid;
        // Getting a delegation takes as many calls as the change itself.
        self.state().views.valid(&gfid).filter(|_| *changes != SetAttributes::default())?;
        if inode.is_directory() {
            self.prepare(caller, gfid).await?;
        } else if changes.mode.is_some_and(|mode| mode & SPECIAL_MODE_BITS != 0) {
            return None;
        }
        let state: &mut State = &mut self.state();
        let view = state.views.valid(&gfid)?;
        (changes.is_permitted(caller, view.attributes()) && self.admission.may_defer(&gfid)).then_some(())?;
        let added: Amendment<'_> = amendment(self.time(caller), changes, &[]);
        if !state.log.amendable(&gfid).is_some_and(|record| record.amend(&added)) {
            let header = Header {
                sequence: state.log.next_sequence(),
                time: added.time.clone(),
                targets: self.volume.deferred().directory_targets(view.layout()?.heal_source()?, None),
                ..self.header(&Caller::default(), Kind::SetAttr, gfid, (gfid, &[]))
            };
            self.submit(state, Record::new(&*self.store, &header, Some(&added))?, None);
        }
        state.views.note_amendment(&gfid, added.time.into(), changes, 0)
    }

    /// Appends to a new file that has not been sent yet.
    pub fn write(&self, caller: &Caller<'_>, handle: &Handle, offset: u64, bytes: &[u8]) -> Option<Iatt> {
        let (gfid, state) = (&handle.inode.gfid, &mut self.state());
        let file = state.views.valid(gfid).filter(|_| self.admission.may_defer(gfid))?.attributes();
        (offset == file.size || handle.flags.intersects(O_APPEND)).then_some(())?;
        let time = self.time(caller);
        let changes = SetAttributes { mtime: Some(time.clone().into()), ..SetAttributes::default() };
        state.log.amendable(gfid)?.amend(&amendment(time.clone(), &changes, bytes)).then_some(())?;
        state.views.note_amendment(gfid, time.into(), &changes, bytes.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_that_may_depend_on_supplementary_groups_is_left_to_the_bricks() {
        for (kind, uid, gid, mode, expected) in [
            (Kind::Unlink, 0, 0, 0o1000, true),
            (Kind::Unlink, 5, 9, 0o1700, true),
            (Kind::Create, 5, 6, 0o577, false),
            (Kind::Create, 9, 6, 0o770, true),
            (Kind::Create, 9, 9, 0o770, false),
            (Kind::Create, 9, 9, 0o707, false),
            (Kind::Create, 9, 9, 0o1777, true),
            (Kind::Unlink, 9, 9, 0o1777, false),
        ] {
            let directory = Iatt { uid: 5, gid: 6, mode, ..Iatt::default() };
            let header = Header { kind, uid, gid, ..Header::default() };
            assert_eq!(is_permitted(&header, &directory), expected, "{mode:o}");
        }
    }
}
