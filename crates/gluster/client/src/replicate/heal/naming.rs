//! The changes that a name heal makes on a sink. An inode that may be needed under another name is parked in
//! the anonymous inode directory, in the brick's root.

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    Link, Lookup, MkDir, MkNod, ReadLink, Rename, Reply, Request, RmDir, SymLink, Target, Unlink,
};
use gluster_format::{Gfid, ROOT};
use uuid::Uuid;

use super::names::holders;
use super::{Job, Seen, changelog_value};
use crate::Errno;
use crate::inode::{DIRECTORY, SYMBOLIC_LINK, kind};
use crate::members::Members;
use crate::replicate::{Counter, Place, Replicate, is_link};

pub(crate) use gluster_format::brick::RESCUED;

/// The name and gfid of the anonymous inode directory (`use-anonymous-inode`).
#[derive(Clone, Debug)]
pub(crate) struct Rescue {
    pub name: String,
    pub gfid: Gfid,
}

impl Rescue {
    /// Derives the name and gfid from the volume's UUID, as upstream does.
    pub fn of(volume: Uuid) -> Self {
        let mut gfid = volume.into_bytes();
        gfid[0] ^= 1;
        Self { name: format!("{RESCUED}{volume}"), gfid }
    }
}

/// The name of a parked inode in the anonymous inode directory: its gfid as text.
fn rescued_name(inode: &Seen) -> Vec<u8> {
    Uuid::from_bytes(inode.attributes.gfid).to_string().into_bytes()
}

impl Replicate {
    /// On a sink, removes the name from the `old` inode and gives it to the `new` one, which is given with
    /// its source brick. Either may be absent.
    pub(super) async fn replace(
        &self,
        job: &Job,
        sink: usize,
        name: &[u8],
        old: Option<&Seen>,
        new: Option<(usize, &Seen)>,
    ) -> Result<(), Errno> {
        // Replace atomically if possible: an unblamed sink without the name would suggest that the name was
        // removed.
        if let (Some(rescue), Some(old), Some((source, new))) = (&self.rescue, old, new)
            && old.kind() != DIRECTORY
            && new.kind() != DIRECTORY
        {
            self.spare(job, sink, old).await?;
            self.make_rescue(sink, rescue).await?;
            let (_turn, staged) = (self.linking(new).await, rescued_name(new));
            match self.make(job, sink, source, (rescue.gfid, &staged), new).await {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(errno) => return Err(errno),
            }
            return self.rename_on(job, sink, (rescue.gfid, &staged), (job.gfid, name)).await;
        }
        if let Some(old) = old {
            let _turn = self.linking(old).await;
            self.remove(job, sink, name, old).await?;
        }
        let Some((source, new)) = new else { return Ok(()) };
        let _turn = self.linking(new).await;
        self.make(job, sink, source, (job.gfid, name), new).await
    }

    pub(super) async fn rename_on(
        &self,
        job: &Job,
        member: usize,
        (old_parent, old_name): (Gfid, &[u8]),
        (new_parent, new_name): (Gfid, &[u8]),
    ) -> Result<(), Errno> {
        let (old_name, new_name) = (old_name.into(), new_name.into());
        let request = Rename { old_parent, new_parent, old_name, new_name, ..Rename::default() };
        self.mend(job, member, Request::Rename(request)).await.map(drop)
    }

    /// Waits until this healer is not creating or removing another name of the inode.
    async fn linking(&self, inode: &Seen) -> futures_util::lock::MutexGuard<'_, ()> {
        let stripes = &self.self_heal.linking;
        stripes[usize::from(inode.attributes.gfid[15]) % stripes.len()].lock().await
    }

    /// Links a file into the anonymous inode directory before it loses a name, if other bricks may have the
    /// file.
    async fn spare(&self, job: &Job, sink: usize, file: &Seen) -> Result<(), Errno> {
        let gfid = file.attributes.gfid;
        let Some(rescue) = self.rescue.as_ref().filter(|_| gfid != Gfid::default()) else { return Ok(()) };
        let there = self.look(Place::Inode(gfid)).await;
        if there.iter().filter(|seen| !matches!(seen, Err(Errno::NOENT | Errno::STALE))).count() < 2 {
            return Ok(());
        }
        self.make_rescue(sink, rescue).await?;
        // Use link, not rename: the file may be parked already, and rename(2) does nothing for two names of
        // one file.
        let request =
            Link { gfid, new_parent: rescue.gfid, new_name: rescued_name(file).into(), ..Link::default() };
        match self.mend(job, sink, Request::Link(request)).await {
            Ok(_) | Err(Errno::EXIST) => Ok(()),
            Err(errno) => Err(errno),
        }
    }

    /// Removes a name from a sink. The inode is parked if it may be needed under another name.
    async fn remove(&self, job: &Job, sink: usize, name: &[u8], found: &Seen) -> Result<(), Errno> {
        let (parent, gfid, is_directory) = (job.gfid, found.attributes.gfid, found.kind() == DIRECTORY);
        if !is_directory {
            self.spare(job, sink, found).await?;
        } else if let Some(rescue) = self.rescue.as_ref().filter(|_| gfid != Gfid::default()) {
            self.make_rescue(sink, rescue).await?;
            return self.rename_on(job, sink, (parent, name), (rescue.gfid, &rescued_name(found))).await;
        }
        let name = name.into();
        let request = if is_directory {
            Request::RmDir(RmDir {
                parent,
                flags: (gfid != Gfid::default()).into(),
                name,
                ..RmDir::default()
            })
        } else {
            Request::Unlink(Unlink { parent, name, ..Unlink::default() })
        };
        self.mend(job, sink, request).await.map(drop)
    }

    async fn make_rescue(&self, member: usize, rescue: &Rescue) -> Result<(), Errno> {
        let xdata = Dict::from_iter([(&b"gfid-req"[..], Value::Gfid(rescue.gfid))]);
        let name = rescue.name.as_bytes().into();
        let request = MkDir { parent: ROOT, mode: 0o755, name, xdata: xdata.clone(), ..MkDir::default() };
        match self.one(member, Request::MkDir(request)).await {
            // A crash may have left the directory without its gfid or handle. A lookup repairs that.
            Err(Errno::EXIST) => {
                let request =
                    Lookup { parent: ROOT, name: rescue.name.as_bytes().into(), xdata, ..Lookup::default() };
                self.one(member, Request::Lookup(request)).await.map(drop)
            }
            made => made.map(drop),
        }
    }

    /// Prepares for creating an empty copy on a sink: the other `copies` blame the sink, and `xdata` gets the
    /// new copy's initial changelog.
    async fn announce_copy(
        &self,
        job: &Job,
        sink: usize,
        inode: &Seen,
        copies: &[Result<Seen, Errno>],
        xdata: &mut Dict<'static>,
    ) -> Result<(), Errno> {
        let (have, gfid) = (holders(copies, inode), inode.attributes.gfid);
        self.check(job)?;
        if have.is_empty()
            || self.blame_for_all(&self.healer(), have, Members::one(sink), gfid, inode.kind()).await != have
        {
            return Err(Errno::AGAIN);
        }
        // The new copy inherits the others' blame, because they may be down when that knowledge is needed.
        for (place, brick) in self.bricks.iter().enumerate() {
            let is_blamed = |counter| {
                place == sink && self.all_of(inode.kind()).contains(&counter)
                    || copies.iter().flatten().any(|copy| copy.blames(place, counter))
            };
            let counts =
                [Counter::Data, Counter::Metadata, Counter::Entry].map(|counter| is_blamed(counter).into());
            if counts != [0; 3] {
                xdata.push(brick.key.clone().into_bytes(), changelog_value(counts));
            }
        }
        Ok(())
    }

    /// Creates a name on a sink for an inode of the source. Links or moves the inode if the sink already has
    /// it.
    async fn make(
        &self,
        job: &Job,
        sink: usize,
        source: usize,
        (parent, name): (Gfid, &[u8]),
        wanted: &Seen,
    ) -> Result<(), Errno> {
        let attributes = &wanted.attributes;
        let (gfid, mode) = (attributes.gfid, attributes.mode);
        let copies = self.look(Place::Inode(gfid)).await;
        let is_known = match copies[sink] {
            Ok(_) => true,
            Err(Errno::NOENT | Errno::STALE) => false,
            Err(errno) => return Err(errno),
        };
        let mut xdata = Dict::from_iter([(b"gfid-req".to_vec(), Value::Gfid(gfid))]);
        if !is_known {
            self.announce_copy(job, sink, wanted, &copies, &mut xdata).await?;
        } else if kind(mode) == DIRECTORY {
            return Box::pin(self.fetch_directory(job, sink, gfid, name)).await;
        }
        let request = match kind(mode) {
            DIRECTORY => Request::MkDir(MkDir { parent, mode, name: name.into(), xdata, ..MkDir::default() }),
            // Use LINK: if the inode has lost its other names meanwhile, MKNOD would create an empty,
            // unblamed file.
            _ if is_known && !is_link(attributes) => {
                Request::Link(Link { gfid, new_parent: parent, new_name: name.into(), ..Link::default() })
            }
            SYMBOLIC_LINK => {
                let request = ReadLink { gfid, size: 4096, ..ReadLink::default() };
                let answer = self.one(source, Request::ReadLink(request)).await?;
                let target = answer.read::<Reply<'_, Target<'_>>>()?.0.body.path.into_owned().into();
                Request::SymLink(SymLink { parent, name: name.into(), target, xdata, ..SymLink::default() })
            }
            _ => {
                xdata.push(&b"glusterfs-internal-fop"[..], Value::Int(1));
                if let Some(link) = wanted.xattrs.get(crate::layout::LINK.as_bytes()) {
                    // Without this xattr a link file would look like an empty data file until its metadata is
                    // healed.
                    xdata.push(crate::layout::LINK.as_bytes(), Value::Binary(link.clone().into()));
                }
                let dev = attributes.device_number().into();
                Request::MkNod(MkNod { parent, dev, mode, name: name.into(), xdata, ..MkNod::default() })
            }
        };
        self.mend(job, sink, request).await.map(drop)
    }
}
