//! Name heal. A name that no source has is removed, and one that any source has is created on the other bricks.

use futures_util::future::join;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    Link, Lookup, MkDir, MkNod, ReadLink, Rename, Reply, Request, RmDir, SymLink, Target, Unlink,
};
use gluster_format::iatt::Iatt;
use gluster_format::{Gfid, ROOT};
use uuid::Uuid;

use super::{Job, Resolution, Seen, Unresolved, changelog_value};
use crate::Errno;
use crate::inode::{DIRECTORY, SYMBOLIC_LINK, kind};
use crate::members::Members;
use crate::replicate::{Counter, Lock, Place, Replicate};

pub(crate) use gluster_format::brick::RESCUED;

/// That folder: its name in the root, and its gfid.
#[derive(Clone, Debug)]
pub(crate) struct Rescue {
    pub name: String,
    pub gfid: Gfid,
}

impl Rescue {
    /// Of a volume.
    pub fn of(volume: Uuid) -> Self {
        let mut gfid = volume.into_bytes();
        gfid[0] ^= 1;
        Self { name: format!("{RESCUED}{volume}"), gfid }
    }
}

impl Replicate {
    /// Makes the bricks agree on a name.
    ///
    /// # Errors
    /// IO in a gfid or type split brain; NOTCONN; AGAIN if another name has to be healed first.
    pub(in crate::replicate) async fn heal_name(&self, directory: Gfid, name: &[u8]) -> Result<(), Errno> {
        self.heal_name_by(&self.job(directory)?, name, None).await.map_err(Unresolved::errno)
    }

    pub(super) fn name_lock<'a>(&'a self, job: &Job, name: &'a [u8]) -> Lock<'a> {
        Lock::Name { domain: &self.name, directory: job.gfid, name }
    }

    /// The same, with a `resolution` for the case of a split brain.
    pub(super) async fn heal_name_by(
        &self,
        job: &Job,
        name: &[u8],
        resolution: Option<Resolution<'_>>,
    ) -> Result<(), Unresolved> {
        let heal = async { Ok(self.heal_name_locked(job, name, resolution).await) };
        self.under(job, self.name_lock(job, name), heal).await?
    }

    pub(super) async fn heal_name_locked(
        &self,
        job: &Job,
        name: &[u8],
        resolution: Option<Resolution<'_>>,
    ) -> Result<(), Unresolved> {
        let directory = job.gfid;
        if directory == ROOT && name.starts_with(RESCUED.as_bytes()) {
            return Ok(());
        }
        let (parent, there) = join(self.inspect(job), self.look(Place::Name(directory, name))).await;
        let parent = parent?;
        let error =
            |place: usize| there[place].as_ref().err().copied().filter(|errno| *errno != Errno::NOENT);
        if let Some(errno) = job.members.iter().find_map(error) {
            return Err(errno.into());
        }
        let found =
            |place: usize| there[place].as_ref().ok().filter(|seen| seen.attributes.gfid != Gfid::default());
        let sources = self.entry_sources(job, &parent)?;
        let copies: Vec<_> = sources.iter().filter_map(|place| Some((place, found(place)?))).collect();
        let source = match self.name_source(job, &parent, &copies, resolution) {
            Ok(source) => source,
            Err(why) => {
                self.report_split_brain(directory, name).await;
                return Err(why);
            }
        };
        let wanted = source.and_then(found);
        let is_right = |place: &usize| {
            found(*place).zip(wanted).is_some_and(|(a, b)| a.attributes.gfid == b.attributes.gfid)
        };
        let have: Members = job.members.iter().filter(is_right).collect();
        for sink in job.members.minus(have).iter() {
            if let Ok(found) = &there[sink] {
                let _turn = self.linking(found).await;
                self.check(job)?;
                self.remove(sink, directory, name, found).await?;
            }
            if let Some((source, wanted)) = source.zip(wanted) {
                let _turn = self.linking(wanted).await;
                self.check(job)?;
                self.make(sink, (source, have), directory, name, wanted).await?;
            }
        }
        Ok(())
    }

    /// Which of the sources' `copies` keeps the name; none if no source has it.
    fn name_source(
        &self,
        job: &Job,
        parent: &[Seen],
        copies: &[(usize, &Seen)],
        resolution: Option<Resolution<'_>>,
    ) -> Result<Option<usize>, Unresolved> {
        let Some(&(first, copy)) = copies.first() else { return Ok(None) };
        if copies.iter().all(|(_, other)| other.attributes.gfid == copy.attributes.gfid) {
            return Ok(Some(first));
        }
        if job.is_partial() {
            return Err(Errno::NOTCONN.into());
        }
        // Under a majority quorum every source has every acknowledged name. If they disagree, none of these was acknowledged.
        let is_unacknowledged =
            2 * self.majority() > self.size() && !self.direction(parent, Counter::Entry).sources.is_empty();
        if is_unacknowledged && resolution.is_none() {
            return Ok(Some(first));
        }
        // Sizes and times must not decide between a file and a directory tree.
        let is_same_type = copies.iter().all(|(_, other)| other.kind() == copy.kind());
        if !is_same_type && !matches!(resolution, Some(Resolution::SourceBrick(_))) {
            return Err(Errno::IO.into());
        }
        self.choose_copy(copies, resolution).map(Some)
    }

    /// Waits until no other name of this inode is being created or removed by this healer.
    async fn linking(&self, inode: &Seen) -> futures_util::lock::MutexGuard<'_, ()> {
        let stripes = &self.self_heal.linking;
        stripes[usize::from(inode.attributes.gfid[15]) % stripes.len()].lock().await
    }

    /// A brick does not have this name any more. What has other names stays.
    async fn remove(&self, sink: usize, parent: Gfid, name: &[u8], found: &Seen) -> Result<(), Errno> {
        let Iatt { gfid, mode, .. } = found.attributes;
        let is_directory = kind(mode) == DIRECTORY;
        if let Some(rescue) = &self.rescue {
            let elsewhere = async {
                let there = self.look(Place::Inode(gfid)).await;
                there.iter().filter(|seen| seen.is_ok()).count() > 1
            };
            if is_directory || elsewhere.await {
                self.make_rescue(sink, rescue).await?;
                let new_name = Uuid::from_bytes(gfid).to_string().into_bytes().into();
                let new_parent = rescue.gfid;
                if is_directory {
                    let old_name = name.into();
                    let request =
                        Rename { old_parent: parent, new_parent, old_name, new_name, ..Rename::default() };
                    return self.one(sink, Request::Rename(request)).await.map(drop);
                }
                // It may be there already, and rename(2) does nothing with two names of one file.
                let request = Link { gfid, new_parent, new_name, ..Link::default() };
                match self.one(sink, Request::Link(request)).await {
                    Ok(_) | Err(Errno::EXIST) => {}
                    Err(errno) => return Err(errno),
                }
            }
        }
        let name = name.into();
        let request = if is_directory {
            Request::RmDir(RmDir { parent, flags: 1, name, ..RmDir::default() })
        } else {
            Request::Unlink(Unlink { parent, name, ..Unlink::default() })
        };
        self.one(sink, request).await.map(drop)
    }

    async fn make_rescue(&self, member: usize, rescue: &Rescue) -> Result<(), Errno> {
        let xdata = Dict::from_iter([(&b"gfid-req"[..], Value::Gfid(rescue.gfid))]);
        let name = rescue.name.as_bytes().into();
        let request = MkDir { parent: ROOT, mode: 0o755, name, xdata, ..MkDir::default() };
        match self.one(member, Request::MkDir(request)).await {
            Ok(_) | Err(Errno::EXIST) => Ok(()),
            Err(errno) => Err(errno),
        }
    }

    /// A brick gets a name for what others have.
    async fn make(
        &self,
        sink: usize,
        (source, have): (usize, Members),
        parent: Gfid,
        name: &[u8],
        wanted: &Seen,
    ) -> Result<(), Errno> {
        let attributes = &wanted.attributes;
        let (gfid, mode) = (attributes.gfid, attributes.mode);
        let is_known = match self.one(sink, Request::Lookup(Lookup { gfid, ..Lookup::default() })).await {
            Ok(_) => true,
            Err(Errno::NOENT | Errno::STALE) => false,
            Err(errno) => return Err(errno),
        };
        if !is_known {
            // Before it is there: it will have nothing of what it has to have.
            self.blame_for_all(&self.healer(), have, Members::one(sink), gfid, kind(mode)).await;
        } else if kind(mode) == DIRECTORY {
            // A directory cannot have two names.
            let Some(rescue) = &self.rescue else { return Err(Errno::AGAIN) };
            let old_name = Uuid::from_bytes(gfid).to_string().into_bytes().into();
            let (old_parent, new_name) = (rescue.gfid, name.into());
            let request = Rename { old_parent, new_parent: parent, old_name, new_name, ..Rename::default() };
            return match self.one(sink, Request::Rename(request)).await {
                // It still has its old name there, which is to be healed first.
                Err(Errno::NOENT | Errno::STALE) => Err(Errno::AGAIN),
                done => done.map(drop),
            };
        }
        let mut xdata = Dict::from_iter([(b"gfid-req".to_vec(), Value::Gfid(gfid))]);
        if !is_known {
            // Others who are not there later may be the only ones that know what it misses, and who else does.
            for (place, brick) in self.bricks.iter().enumerate() {
                let mut counts = wanted.pending[place];
                let own = self.all_of(kind(mode)).iter().filter(|_| place == sink);
                own.for_each(|counter| counts[*counter as usize] += 1);
                if counts != [0; 3] {
                    xdata.push(brick.key.clone().into_bytes(), changelog_value(counts));
                }
            }
        }
        let request = match kind(mode) {
            DIRECTORY => Request::MkDir(MkDir { parent, mode, name: name.into(), xdata, ..MkDir::default() }),
            SYMBOLIC_LINK if is_known => {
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
                let dev = attributes.device_number().into();
                Request::MkNod(MkNod { parent, dev, mode, name: name.into(), xdata, ..MkNod::default() })
            }
        };
        self.one(sink, request).await.map(drop)
    }
}
