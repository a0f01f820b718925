//! Entry heal: repairs all names of a directory or, with `granular-entry-heal`, only those in the bricks'
//! indices.

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{ANONYMOUS_FD, Fsync, Lookup, Request};
use uuid::Uuid;

use super::sweep::NAMES_INDEX;
use super::{Healed, Job, Seen, blamed};
use crate::Errno;
use crate::members::Members;
use crate::replicate::{Counter, Lock, Replicate};

/// The XATTROP xdata key that makes a brick purge the directory's granular index once its changelog is zero.
const FORGETS_NAMES: &str = "glusterfs.xattrop-purge-index";

impl Replicate {
    pub(super) async fn heal_entries(&self, job: &Job) -> Result<Healed, Errno> {
        let lock = Lock::Name { domain: &self.healing, directory: job.gfid, name: b"" };
        let alone = self.lock_if_free(job.members, lock).await?;
        let healed = self.heal_entries_alone(job).await;
        self.unlock(alone);
        healed
    }

    fn names(&self, directory: Gfid) -> Lock<'_> {
        Lock::Name { domain: &self.name, directory, name: b"" }
    }

    /// The bricks that are sources for a directory's entries. If all are blamed, all are sources and their
    /// entries are merged; that fails with ENOTCONN unless every brick is connected.
    pub(super) fn entry_sources(&self, job: &Job, seen: &[Seen]) -> Result<Members, Errno> {
        let sources = self.direction_of(job, seen, Counter::Entry).sources;
        let sources = if sources.is_empty() { job.members } else { sources };
        if job.is_partial() && sources == job.members { Err(Errno::NOTCONN) } else { Ok(sources) }
    }

    async fn heal_entries_alone(&self, job: &Job) -> Result<Healed, Errno> {
        let directory = job.gfid;
        let seen = self.under(job, self.names(directory), self.inspect(job)).await?;
        let sources = self.entry_sources(job, &seen)?;
        // A data count on a directory means that the granular index is incomplete. So may be the connected
        // bricks' indices while a brick is down.
        let is_whole = !self.keeps_names || job.is_partial() || !blamed(&seen, Counter::Data).is_empty();
        match self.heal_names(job, sources, is_whole).await {
            // The new name of a renamed directory was visited before its old name. A second pass resolves
            // that.
            Err(Errno::AGAIN) => self.heal_names(job, sources, is_whole).await?,
            outcome => outcome?,
        }
        // Flush first: a sink must not lose its new entries in a power failure once it is unblamed. A sink
        // that disconnects here fails the job later.
        let flush = |_| Request::FsyncDir(Fsync { gfid: directory, fd: ANONYMOUS_FD, ..Fsync::default() });
        self.ask(job.members.minus(sources), &self.healer(), &[], flush).await;
        let finish = async {
            let now = self.inspect(job).await?;
            if let Some(source) = sources.iter().max_by_key(|place| now[*place].mtime()) {
                self.set_times(job.members, directory, &now[source].attributes).await;
            }
            let counters: &[Counter] =
                if is_whole { &[Counter::Entry, Counter::Data] } else { &[Counter::Entry] };
            let mut xdata = Dict::default();
            if !job.is_partial() {
                xdata.push(FORGETS_NAMES.as_bytes(), Value::Int(1));
            }
            self.settle(job, &seen, counters, Members::NONE, &xdata).await
        };
        self.under(job, self.names(directory), finish).await.map(|()| Healed::DONE)
    }

    /// Heals every name that any brick lists, or has in its granular index. A failure on one name does not
    /// stop the others.
    async fn heal_names(&self, job: &Job, sources: Members, is_whole: bool) -> Result<(), Errno> {
        let mut outcome = Ok(());
        // Sinks first: an inode that they must unlink may have another name on the sources.
        for member in job.members.minus(sources).iter().chain(sources.iter()) {
            let index = if is_whole { None } else { self.missed_names(member, job.gfid).await? };
            if !is_whole && index.is_none() {
                continue;
            }
            let mut list = self.list(member, index.unwrap_or(job.gfid)).await?;
            while let Some(names) = self.next_names(&mut list).await? {
                let steps: Vec<_> =
                    names.into_iter().map(|name| self.heal_listed(job, member, index, name)).collect();
                outcome = self.throttled(steps, 1).await.into_iter().fold(outcome, Result::and);
            }
        }
        outcome
    }

    async fn heal_listed(
        &self,
        job: &Job,
        member: usize,
        index: Option<Gfid>,
        name: Vec<u8>,
    ) -> Result<(), Errno> {
        let heal = async {
            self.heal_name_locked(job, &name, None).await.map_err(|why| why.errno())?;
            // Remove the index entry under the lock, so that a later change of the name stays recorded.
            if let Some(index) = index {
                self.forget(member, index, &name, false).await;
            }
            Ok(())
        };
        self.under(job, self.name_lock(job, &name), heal).await
    }

    /// The gfid of a brick's granular index for `directory`, if the brick has one.
    async fn missed_names(&self, member: usize, directory: Gfid) -> Result<Option<Gfid>, Errno> {
        let parent = self.index(member, NAMES_INDEX).await?;
        let name = Uuid::from_bytes(directory).to_string();
        let request =
            |_| Request::Lookup(Lookup { parent, name: name.as_bytes().into(), ..Lookup::default() });
        let one = Members::one(member);
        match self.ask(one, &self.healer(), &[], request).await.into_best(one) {
            Ok(answer) => Ok(Some(self.seen(&answer)?.attributes.gfid)),
            Err(Errno::NOENT) => Ok(None),
            Err(errno) => Err(errno),
        }
    }
}
