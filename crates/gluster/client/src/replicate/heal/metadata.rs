//! Metadata heal: owners, permissions, times and extended attributes.

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{RemoveXattr, Request, SetAttr, SetXattr};

use super::{Healed, Job, Seen};
use crate::Errno;
use crate::inode::DIRECTORY;
use crate::members::Members;
use crate::replicate::{Counter, METADATA_START, Replicate};

/// The SETATTR mask for mode and ownership: `GF_SET_ATTR_MODE | GF_SET_ATTR_UID | GF_SET_ATTR_GID`.
const OWNER: i32 = 0x1 | 0x2 | 0x4;

impl Replicate {
    /// Waits for any metadata transaction on the inode, and heals one that was interrupted.
    pub(in crate::replicate) async fn agree_on_metadata(&self, gfid: Gfid) -> Result<Healed, Errno> {
        self.heal_metadata(&self.job(gfid)?).await
    }

    pub(super) async fn heal_metadata(&self, job: &Job) -> Result<Healed, Errno> {
        self.under(job, self.bytes(job.gfid, METADATA_START, 0), self.heal_metadata_locked(job)).await
    }

    async fn heal_metadata_locked(&self, job: &Job) -> Result<Healed, Errno> {
        let seen = self.inspect(job).await?;
        let sources = self.metadata_sources(job, &seen);
        let source = sources.iter().next().ok_or(job.no_source())?;
        let sinks = job.members.minus(sources);
        if sinks.is_empty() {
            return Ok(Healed::InUse);
        }
        let failed = self.copy_metadata(job, &seen, source, sinks).await;
        self.set_times(sinks.minus(failed), job.gfid, &seen[source].attributes).await;
        self.settle(job, &seen, &[Counter::Metadata], failed, &Dict::default()).await?;
        if failed.is_empty() { Ok(Healed::DONE) } else { Err(Errno::NOTCONN) }
    }

    /// The sources for an inode's metadata, which is identical on all of them; empty in split-brain.
    pub(super) fn metadata_sources(&self, job: &Job, seen: &[Seen]) -> Members {
        let direction = self.direction_of(job, seen, Counter::Metadata);
        let is_same =
            |a: usize, b: usize| seen[a].owner() == seen[b].owner() && seen[a].xattrs == seen[b].xattrs;
        let Some(first) = direction.sources.iter().next() else {
            if job.is_partial() || !(1..seen.len()).all(|place| is_same(0, place)) {
                return Members::NONE;
            }
            // The bricks blame each other but agree, except perhaps on a directory's timestamps.
            let newest = (0..seen.len()).max_by_key(|place| seen[*place].mtime());
            return Members::one(newest.filter(|_| seen[0].kind() == DIRECTORY).unwrap_or(0));
        };
        match direction.sources.iter().find(|place| direction.witness[*place] != 0) {
            Some(witness) => Members::one(witness),
            None => direction.sources.iter().filter(|place| is_same(first, *place)).collect(),
        }
    }

    /// Copies mode, ownership and xattrs, but not timestamps. Returns the sinks on which that failed.
    pub(super) async fn copy_metadata(
        &self,
        job: &Job,
        seen: &[Seen],
        source: usize,
        sinks: Members,
    ) -> Members {
        let mut failed = Members::NONE;
        for sink in sinks.iter() {
            if self.give_metadata(job, sink, &seen[sink], &seen[source]).await.is_err() {
                failed = failed.with(sink);
            }
        }
        failed
    }

    async fn give_metadata(&self, job: &Job, sink: usize, there: &Seen, wanted: &Seen) -> Result<(), Errno> {
        let gfid = job.gfid;
        if there.owner() != wanted.owner() {
            let attributes = wanted.attributes.clone();
            self.mend(
                job,
                sink,
                Request::SetAttr(SetAttr { gfid, attributes, valid: OWNER, ..SetAttr::default() }),
            )
            .await?;
        }
        for name in there.xattrs.keys() {
            if wanted.xattrs.contains_key(name) {
                continue;
            }
            let request = RemoveXattr { gfid, name: (&**name).into(), ..RemoveXattr::default() };
            match self.mend(job, sink, Request::RemoveXattr(request)).await {
                Ok(_) | Err(Errno::NODATA) => {}
                Err(errno) => return Err(errno),
            }
        }
        // Set all xattrs, not only those that differ: a write or chown drops `security.capability`.
        let values: Dict<'_> =
            wanted.xattrs.iter().map(|(name, value)| (&**name, Value::Binary((&**value).into()))).collect();
        if !values.pairs.is_empty() {
            self.mend(job, sink, Request::SetXattr(SetXattr { gfid, values, ..SetXattr::default() })).await?;
        }
        Ok(())
    }
}
