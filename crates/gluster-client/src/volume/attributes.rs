//! What stat(2) shows, what chmod(2) and its kin change, extended attributes, and room.

use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    Attributes, FSetAttr, FStat, GetXattr, PrePost, RemoveXattr, Reply, Request, SetAttr, SetXattr, Stat,
    StatFs, StatFsOf, Truncate, Values,
};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::moving::COPIED;
use super::{CTIME, MTIME, Volume, as_directory, merge};
use crate::Errno;
use crate::inode::Inode;
use crate::members::Members;
use crate::replicate::{Answers, Counter};

/// `GF_SET_ATTR_*`
const SET_MODE: i32 = 0x1;
const SET_UID: i32 = 0x2;
const SET_GID: i32 = 0x4;
const SET_ATIME: i32 = 0x10;
const SET_MTIME: i32 = 0x20;

const DISTRIBUTION: &str = "trusted.glusterfs.";

/// Attributes that tell GlusterFS itself something: programs neither see nor set them.
const OWN: [&str; 5] = [DISTRIBUTION, "trusted.afr.", "trusted.gfid", "trusted.pgfid.", "trusted.ec."];

/// What is to change of an inode; times in seconds and nanoseconds.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct SetAttributes {
    /// Permissions, without the type.
    pub mode: Option<u32>,
    /// User.
    pub uid: Option<u32>,
    /// Group.
    pub gid: Option<u32>,
    /// Of the last read.
    pub atime: Option<(i64, u32)>,
    /// Of the last write.
    pub mtime: Option<(i64, u32)>,
}

impl SetAttributes {
    pub(super) fn request(&self) -> (Iatt, i32) {
        let mut attributes = Iatt::default();
        let mut valid = 0;
        if let Some(mode) = self.mode {
            (attributes.mode, valid) = (mode, valid | SET_MODE);
        }
        if let Some(uid) = self.uid {
            (attributes.uid, valid) = (uid, valid | SET_UID);
        }
        if let Some(gid) = self.gid {
            (attributes.gid, valid) = (gid, valid | SET_GID);
        }
        if let Some((s, nsec)) = self.atime {
            (attributes.atime, attributes.atime_nsec, valid) = (s, nsec, valid | SET_ATIME);
        }
        if let Some((s, nsec)) = self.mtime {
            (attributes.mtime, attributes.mtime_nsec, valid) = (s, nsec, valid | SET_MTIME);
        }
        (attributes, valid)
    }
}

impl Volume {
    /// Does something with an inode on all its subvolumes; gives its attributes after that.
    async fn everywhere(
        &self,
        inode: &Inode,
        act: impl AsyncFn(usize) -> Result<Iatt, Errno>,
    ) -> Result<Iatt, Errno> {
        if inode.is_directory() {
            return Self::merged(inode, join_all((0..self.subvolumes.len()).map(|at| act(at))).await);
        }
        let act = async |at| act(at).await.map(|found| (found.clone(), Some(found)));
        self.at_its_place(inode, act).await
    }

    /// One directory's attributes of what its subvolumes say.
    fn merged(inode: &Inode, said: Vec<Result<Iatt, Errno>>) -> Result<Iatt, Errno> {
        let owner = inode.layout().and_then(|layout| layout.model());
        let mut error = Errno::NOTCONN;
        let (mut merged, mut owned): (Option<Iatt>, _) = (None, None);
        for (at, said) in said.into_iter().enumerate() {
            match said {
                Ok(attributes) => {
                    if owner == Some(at) {
                        owned = Some((attributes.mode, attributes.uid, attributes.gid));
                    }
                    match &mut merged {
                        Some(merged) => merge(merged, &attributes),
                        None => merged = Some(attributes),
                    }
                }
                Err(errno) => error = error.or(errno),
            }
        }
        let mut merged = merged.ok_or(error)?;
        if let Some(owned) = owned {
            (merged.mode, merged.uid, merged.gid) = owned;
        }
        Ok(as_directory(merged))
    }

    /// An inode's attributes.
    ///
    /// # Errors
    /// NOENT, STALE if it is gone; NOTCONN, IO.
    pub async fn attributes(&self, caller: &Caller<'_>, inode: &Inode) -> Result<Iatt, Errno> {
        let open = &inode.nameless_fds();
        let ask = async |at: usize| {
            let counter = if inode.is_directory() { Counter::Metadata } else { Counter::Data };
            let gfid = inode.gfid;
            let request = |member: usize| match open {
                Some(fds) => Request::FStat(FStat { gfid, fd: fds[member], ..FStat::default() }),
                None => Request::Stat(Stat { gfid, ..Stat::default() }),
            };
            let replicate = &self.subvolumes[at];
            let (member, answer) = match replicate.read_from(inode, caller, counter, request).await {
                Err(Errno::IO) => return Box::pin(replicate.split_brain_attributes(gfid)).await,
                answer => answer?,
            };
            let found = answer.read::<Reply<'_, Attributes>>()?.0.body.attributes;
            if inode.readable(at).is_none_or(|readable| readable.metadata.has(member)) {
                return Ok(found);
            }
            // That brick has the contents, and has missed a change of the permissions.
            let answer = Box::pin(replicate.read(inode, caller, Counter::Metadata, request)).await?;
            let Iatt { mode, uid, gid, .. } = answer.read::<Reply<'_, Attributes>>()?.0.body.attributes;
            Ok(Iatt { mode, uid, gid, ..found })
        };
        self.everywhere(inode, ask).await
    }

    /// Changes attributes.
    ///
    /// # Errors
    /// From the bricks.
    pub async fn set_attributes(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        changes: &SetAttributes,
    ) -> Result<Iatt, Errno> {
        let has_owner = changes.mode.or(changes.uid).or(changes.gid).is_some();
        let caller = &self.at_this_time(caller, if has_owner { CTIME } else { 0 });
        let (attributes, valid) = &changes.request();
        let open = &inode.nameless_fds();
        let set = async |at: usize, attributes: &Iatt| {
            let request = |member: usize| {
                let (gfid, attributes, valid) = (inode.gfid, attributes.clone(), *valid);
                match open {
                    Some(fds) => {
                        let fd = fds[member];
                        Request::FSetAttr(FSetAttr { gfid, fd, attributes, valid, ..FSetAttr::default() })
                    }
                    None => Request::SetAttr(SetAttr { gfid, attributes, valid, ..SetAttr::default() }),
                }
            };
            let (replicate, mut change) =
                (&self.subvolumes[at], self.metadata_change(at, inode.gfid, open.as_ref()));
            let current = inode.readable(at).map_or(Members::NONE, |readable| readable.metadata);
            let body =
                |answers: Answers| Ok(answers.into_best(current)?.read::<Reply<'_, PrePost>>()?.0.body);
            if changes.mode.is_none() || inode.is_directory() || !self.is_distributed() {
                return body(replicate.change(caller, change, request).await?);
            }
            // With another mode, what a migration has left behind would pass for the file. A mover switches under this lock.
            let held = replicate.lock(std::mem::take(&mut change.locks)).await?;
            let done = match Box::pin(self.confirm_place(inode, at)).await {
                Ok(()) => replicate.change_under(&held, caller, &change, request).await,
                Err(errno) => Err(errno),
            };
            replicate.unlock(held);
            body(done?)
        };
        let set_all = async |at: usize| {
            self.subvolumes[at].refuse_split_brain(inode).await?;
            let done = set(at, attributes).await?;
            if !inode.is_directory() && self.has_left(inode, at, &done.pre).await {
                // With another mode it would pass for the file.
                self.instance(at, inode.gfid).chmod(done.pre.mode).await?;
                return Ok(done.pre);
            }
            if changes.mode.is_some() && self.is_copied_by_upstream(inode, at, &done.pre).await? {
                // Whoever changes it has to go on seeing that it is copied.
                let marked = Iatt { mode: attributes.mode | COPIED, ..attributes.clone() };
                return Ok(set(at, &marked).await?.post);
            }
            Ok(done.post)
        };
        if inode.is_directory() && self.is_distributed() {
            let said = join_all((0..self.subvolumes.len()).map(&set_all)).await;
            // The metadata subvolume would undo what only the others have. If it is not known, it may be any that has failed.
            let owner = inode.layout().and_then(|layout| layout.metadata);
            for (at, said) in
                said.iter().enumerate().filter(|_| has_owner && inode.gfid != gluster_format::ROOT)
            {
                if owner.is_none_or(|owner| owner == at) {
                    super::instance::optional(said.clone())?;
                }
            }
            return Self::merged(inode, said);
        }
        self.everywhere(inode, set_all).await
    }

    /// Gives a file another length.
    ///
    /// # Errors
    /// From the bricks.
    pub async fn truncate(&self, caller: &Caller<'_>, inode: &Arc<Inode>, size: u64) -> Result<Iatt, Errno> {
        let caller = &self.at_this_time(caller, CTIME | MTIME);
        let request =
            |_, _| Request::Truncate(Truncate { gfid: inode.gfid, offset: size, ..Truncate::default() });
        self.change_contents(caller, (inode, None), &[], request).await
    }

    /// All extended attributes that programs may see, with their values; or one.
    ///
    /// # Errors
    /// NODATA if there is none of that name; from the bricks.
    pub async fn xattrs(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        name: &[u8],
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>, Errno> {
        if is_own(name) {
            return Err(Errno::NODATA);
        }
        if let Some(value) = self.replica_xattr(inode, name).await? {
            return Ok(vec![(name.to_vec(), value)]);
        }
        let owner = inode.layout().and_then(|layout| layout.model());
        let request = |_| {
            let name_bytes = name.len() as u32;
            Request::GetXattr(GetXattr {
                gfid: inode.gfid,
                name_bytes,
                name: name.into(),
                ..GetXattr::default()
            })
        };
        let ask = async |at: usize| {
            let at = owner.filter(|_| inode.is_directory()).unwrap_or(at);
            Ok((self.subvolumes[at].read(inode, caller, Counter::Metadata, request).await?, None))
        };
        let answer = self.at_its_place(inode, ask).await?;
        let values = answer.read::<Reply<'_, Values<'_>>>()?.0.body.values;
        let visible = values.pairs.iter().filter(|(key, _)| !is_own(key));
        Ok(visible.filter_map(|(key, value)| Some((key.to_vec(), value.as_bytes()?.to_vec()))).collect())
    }

    /// Sets an extended attribute, or removes it; `flags` as setxattr(2) has them.
    ///
    /// # Errors
    /// PERM for one that is GlusterFS's own; EXIST, NODATA; from the bricks.
    pub async fn set_xattr(
        &self,
        caller: &Caller<'_>,
        inode: &Inode,
        name: &[u8],
        value: Option<&[u8]>,
        flags: u32,
    ) -> Result<(), Errno> {
        if let Some(value) = value.filter(|_| Self::is_split_brain_command(name)) {
            return Box::pin(self.split_brain_command(inode, name, value)).await;
        }
        let is_of_distribution = name.starts_with(DISTRIBUTION.as_bytes());
        if is_own(name) && (self.is_distributed() || !is_of_distribution) {
            return Err(Errno::PERM);
        }
        let caller = &self.at_this_time(caller, CTIME);
        let set = async |at: usize| {
            self.subvolumes[at].refuse_split_brain(inode).await?;
            let gfid = inode.gfid;
            let request = |_| match value {
                Some(value) => {
                    let values = Dict::from_iter([(name, Value::Binary(value.into()))]);
                    Request::SetXattr(SetXattr { gfid, flags, values, xdata: self.wish_for_attributes() })
                }
                None => Request::RemoveXattr(RemoveXattr {
                    gfid,
                    name: name.into(),
                    xdata: self.wish_for_attributes(),
                }),
            };
            let (replicate, mut change) = (&self.subvolumes[at], self.metadata_change(at, gfid, None));
            let done = if self.is_distributed() && !inode.is_directory() {
                // Also on a single brick: a mover copies the attributes and switches under this lock.
                let held = replicate.lock(std::mem::take(&mut change.locks)).await?;
                let done = replicate.change_under(&held, caller, &change, request).await;
                replicate.unlock(held);
                done
            } else {
                replicate.change(caller, change, request).await
            };
            Ok(((), super::moving::attributes_in(&done?)))
        };
        if inode.is_directory() {
            let all = join_all((0..self.subvolumes.len()).map(&set)).await;
            return all.into_iter().try_for_each(|done| done.map(drop));
        }
        let mirrored = async |at: usize| {
            let ((), seen) = set(at).await?;
            // A mover that has died while it switched has copied the attributes already. An access list would set the copy's mode,
            // and what fails the second time cannot be repeated if the file has moved meanwhile.
            if let Some(seen) =
                seen.as_ref().filter(|_| flags == 0 && value.is_some() && !name.starts_with(b"system."))
                && let Some(copy) =
                    super::instance::optional(Box::pin(self.copied_to(inode, at, seen)).await)?.flatten()
                && let Err(Errno::NOTCONN) = Box::pin(set(copy)).await
            {
                return Err(Errno::NOTCONN);
            }
            Ok(((), seen))
        };
        self.at_its_place(inode, mirrored).await
    }

    /// The room of all subvolumes together.
    ///
    /// # Errors
    /// From the bricks.
    pub async fn room(&self, caller: &Caller<'_>, inode: &Inode) -> Result<StatFs, Errno> {
        let asked = self.subvolumes.iter().map(|subvolume| async move {
            let request = |_| Request::StatFs(StatFsOf { gfid: gluster_format::ROOT, ..StatFsOf::default() });
            let answer = subvolume.read(inode, caller, Counter::Metadata, request).await?;
            Ok(answer.read::<Reply<'_, StatFs>>()?.0.body)
        });
        let mut total: Option<StatFs> = None;
        let mut error = Errno::NOTCONN;
        for said in join_all(asked).await {
            match (said, &mut total) {
                (Err(errno), _) => error = errno,
                (Ok(first), None) => total = Some(first),
                (Ok(other), Some(total)) => {
                    // In blocks of the same size.
                    let scale = |blocks: u64| {
                        (u128::from(blocks) * u128::from(other.frsize) / u128::from(total.frsize.max(1)))
                            as u64
                    };
                    total.blocks += scale(other.blocks);
                    total.bfree += scale(other.bfree);
                    total.bavail += scale(other.bavail);
                    total.files += other.files;
                    total.ffree += other.ffree;
                    total.favail += other.favail;
                }
            }
        }
        total.ok_or(error)
    }
}

pub(super) fn is_own(name: &[u8]) -> bool {
    OWN.iter().any(|own| name.starts_with(own.as_bytes()))
}
