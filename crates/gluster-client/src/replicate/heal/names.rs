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
use crate::inode::{DIRECTORY, FILE, SYMBOLIC_LINK, kind};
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

/// What a brick has under a name, unless it has died before it gave that a gfid.
fn identified(reply: &Result<Seen, Errno>) -> Option<&Seen> {
    reply.as_ref().ok().filter(|seen| seen.attributes.gfid != Gfid::default())
}

/// The bricks on which a name leads to this inode.
fn holders(there: &[Result<Seen, Errno>], inode: &Seen) -> Members {
    (0..there.len())
        .filter(|place| {
            there[*place].as_ref().is_ok_and(|seen| seen.attributes.gfid == inode.attributes.gfid)
        })
        .collect()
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
        let found = |place: usize| identified(&there[place]);
        let mut copies = self.claims(job, &parent, &there, resolution.is_some())?;
        if self.return_strays(job, name, &there, &mut copies).await? {
            return Box::pin(self.heal_name_locked(job, name, resolution)).await;
        }
        let source = match self.name_source(job, &parent, &copies, resolution) {
            Ok(source) => source,
            Err(why) => {
                self.report_split_brain(directory, name).await;
                return Err(why);
            }
        };
        let wanted = source.and_then(found);
        let have = wanted.map_or(Members::NONE, |wanted| holders(&there, wanted));
        for sink in job.members.minus(have).iter() {
            if let Ok(found) = &there[sink] {
                // It may have been put on the brick by hand: a client's lookup gives it a gfid.
                if identified(&there[sink]).is_none()
                    && wanted.is_none()
                    && self.entry_sources(job, &parent)?.has(sink)
                {
                    continue;
                }
                let _turn = self.linking(found).await;
                self.remove(job, sink, name, found).await?;
            }
            if let Some((source, wanted)) = source.zip(wanted) {
                let _turn = self.linking(wanted).await;
                self.make(job, sink, source, name, wanted).await?;
            }
        }
        Ok(())
    }

    /// The copies that may keep a name: those of the directory's sources, as a rule.
    fn claims<'a>(
        &self,
        job: &Job,
        parent: &[Seen],
        there: &'a [Result<Seen, Errno>],
        is_chosen: bool,
    ) -> Result<Vec<(usize, &'a Seen)>, Errno> {
        let sources = self.entry_sources(job, parent)?;
        let mut copies: Vec<_> =
            job.members.iter().filter_map(|place| Some((place, identified(&there[place])?))).collect();
        // What a majority still has was never removed with an acknowledgement. The source has lost it to a power cut or an interrupted change.
        let has_majority = |members: Members| self.outvote(members) && 2 * members.len() > self.size();
        if !is_chosen && let Some(copy) = copies.iter().find(|(_, copy)| has_majority(holders(there, copy))) {
            return Ok(vec![*copy]);
        }
        let may_have_majority = |(_, copy): &(usize, &Seen)| {
            let have = holders(there, copy);
            // An fsync would have left it so, while the sources were away and lost the name.
            let is_ahead = sources.iter().all(|source| copy.blames(source, Counter::Data));
            is_ahead && have.and(sources).is_empty() && has_majority(have.or(job.absent))
        };
        if copies.iter().any(may_have_majority) {
            return Err(Errno::NOTCONN);
        }
        // An arbiter alone would bring back a file without its contents.
        let is_hollow =
            |copy: &Seen| copy.kind() == FILE && holders(there, copy).and(self.with_contents()).is_empty();
        let is_unmarked = !job.is_partial() && !sources.and(self.with_contents()).is_empty();
        copies.retain(|(place, copy)| sources.has(*place) && !(is_unmarked && is_hollow(copy)));
        Ok(copies)
    }

    /// A directory cannot have two names. Moves back one that an interrupted rename has brought here on too few bricks, and tells whether
    /// there was one. If its place is taken, it loses its claim.
    async fn return_strays(
        &self,
        job: &Job,
        name: &[u8],
        there: &[Result<Seen, Errno>],
        copies: &mut Vec<(usize, &Seen)>,
    ) -> Result<bool, Errno> {
        for (member, copy) in copies.clone().into_iter().filter(|(_, copy)| copy.kind() == DIRECTORY) {
            let gfid = copy.attributes.gfid;
            let Some(home) =
                Box::pin(self.place_by_quorum(job.members.minus(holders(there, copy)), gfid)).await
            else {
                continue;
            };
            match Box::pin(self.move_directory(job, member, gfid, (job.gfid, name), (home.0, &home.1), &home))
                .await
            {
                Err(Errno::AGAIN) => copies.retain(|(other, _)| *other != member),
                moved => return moved.map(|()| true),
            }
        }
        Ok(false)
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
    async fn remove(&self, job: &Job, sink: usize, name: &[u8], found: &Seen) -> Result<(), Errno> {
        let parent = job.gfid;
        let Iatt { gfid, mode, .. } = found.attributes;
        let is_directory = kind(mode) == DIRECTORY;
        if let Some(rescue) = self.rescue.as_ref().filter(|_| gfid != Gfid::default()) {
            let elsewhere = async {
                let there = self.look(Place::Inode(gfid)).await;
                there.iter().filter(|seen| !matches!(seen, Err(Errno::NOENT | Errno::STALE))).count() > 1
            };
            if is_directory || elsewhere.await {
                self.make_rescue(sink, rescue).await?;
                let new_name = Uuid::from_bytes(gfid).to_string().into_bytes().into();
                let new_parent = rescue.gfid;
                if is_directory {
                    let old_name = name.into();
                    let request =
                        Rename { old_parent: parent, new_parent, old_name, new_name, ..Rename::default() };
                    return self.mend(job, sink, Request::Rename(request)).await.map(drop);
                }
                // It may be there already, and rename(2) does nothing with two names of one file.
                let request = Link { gfid, new_parent, new_name, ..Link::default() };
                match self.mend(job, sink, Request::Link(request)).await {
                    Ok(_) | Err(Errno::EXIST) => {}
                    Err(errno) => return Err(errno),
                }
            }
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
            // A crash may have left it without its gfid or its handle.
            Err(Errno::EXIST) => {
                let request =
                    Lookup { parent: ROOT, name: rescue.name.as_bytes().into(), xdata, ..Lookup::default() };
                self.one(member, Request::Lookup(request)).await.map(drop)
            }
            made => made.map(drop),
        }
    }

    /// Before a sink gets an empty copy of an inode: the other `copies` blame it, and `xdata` gets the changelog that it starts with.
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
        // The others may be away later, and be the only ones that know what it misses, and which other bricks do.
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

    /// A brick gets a name for what others have.
    async fn make(
        &self,
        job: &Job,
        sink: usize,
        source: usize,
        name: &[u8],
        wanted: &Seen,
    ) -> Result<(), Errno> {
        let attributes = &wanted.attributes;
        let (gfid, mode) = (attributes.gfid, attributes.mode);
        let (parent, copies) = (job.gfid, self.look(Place::Inode(gfid)).await);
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
                if let Some(link) = wanted.xattrs.get(crate::layout::LINK.as_bytes()) {
                    // Until its metadata is healed, a link file without this would pass for an empty data file.
                    xdata.push(crate::layout::LINK.as_bytes(), Value::Binary(link.clone().into()));
                }
                let dev = attributes.device_number().into();
                Request::MkNod(MkNod { parent, dev, mode, name: name.into(), xdata, ..MkNod::default() })
            }
        };
        self.mend(job, sink, request).await.map(drop)
    }
}
