//! The thin arbiter of a set of two replicas. It has one file for the set, whose changelog blames the brick that has
//! missed any change, and refuses to blame both.
//!
//! *Invariant:* a change that only one brick has is acknowledged only after the thin arbiter blames the other one.
//! A brick serves alone only while the thin arbiter does not blame it.

mod verdict;

use std::sync::Arc;

use self::verdict::{Verdict, VerdictCache};
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Create, Created, LockKind, Release, Request, Values, XattrOp};
use gluster_format::open_flags::O_RDWR;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT};

use super::{Replicate, TransactionType};
use crate::brick_set::BrickSet;
use crate::errno::ensure;
use crate::healer_client::{HealerClient, PENDING_INDEX};
use crate::lock::LockStep;
use crate::{Errno, Payload, RawReply, Result};

/// The lock domain in which clients hold a lock while they cache the verdict (`AFR_TA_DOM_NOTIFY`).
const NOTIFY_DOMAIN: &str = "afr.ta.dom-notify";

/// The lock domain that protects the changelog (`AFR_TA_DOM_MODIFY`).
const MODIFY_DOMAIN: &str = "afr.ta.dom-modify";

/// The thin arbiter's pending counts against each of the two bricks, indexed by [`TransactionType`].
pub(super) type Counts = [[i32; 3]; 2];

const NO_COUNTS: Counts = [[0; 3]; 2];

pub(super) struct ThinArbiter {
    /// The transport number.
    pub number: usize,
    /// The name of the replica set's file in the thin arbiter's root.
    pub file: String,
    cache: Arc<VerdictCache>,
}

impl ThinArbiter {
    pub fn new(number: usize, file: String) -> Self {
        Self { number, file, cache: Arc::default() }
    }
}

/// A replica set's file on the thin arbiter, with the lock owner of one operation on it.
struct ArbiterFile<'a> {
    set: &'a Replicate,
    number: usize,
    gfid: Gfid,
    owner: Caller<'static>,
}

impl ArbiterFile<'_> {
    async fn call(&self, request: Request<'_>) -> Result<RawReply> {
        RawReply::receive(self.set.transport.call(self.number, &self.owner, &request, Payload::default()))
            .await
    }

    /// Adds to the counts, and returns the sums.
    async fn add(&self, counts: Counts) -> Result<Counts> {
        let keys = || self.set.bricks.iter().map(|brick| brick.pending_key.as_bytes());
        let encoded = counts.map(|counts| Value::Binary(counts.map(i32::to_be_bytes).concat().into()));
        let values: Dict<'_> = keys().zip(encoded).collect();
        let answer =
            self.call(Request::XattrOp(XattrOp { gfid: self.gfid, values, ..XattrOp::default() })).await?;
        let values = answer.body::<Values<'_>>()?.values;
        let mut sums = NO_COUNTS;
        for (sum, key) in sums.iter_mut().zip(keys()) {
            let words = values.get(key).and_then(Value::as_bytes).map(<[u8]>::as_chunks);
            let Some((&[data, metadata, entry], [])) = words else { return Err(Errno::IO) };
            *sum = [data, metadata, entry].map(i32::from_be_bytes);
        }
        Ok(sums)
    }

    async fn with_lock<T>(&self, domain: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
        let request = |step: LockStep| step.on_range(domain.as_bytes(), self.gfid, None, 0, 0);
        let connection = self.set.transport.connection(self.number);
        self.call(request(LockStep::Wait(LockKind::Write))).await?;
        let outcome = work.await;
        self.call(request(LockStep::Unlock)).await?;
        // A reconnect has dropped the lock.
        if self.set.transport.connection(self.number) == connection { outcome } else { Err(Errno::NOTCONN) }
    }

    /// Runs `work` under a cached verdict. The thin arbiter may have dropped the connection unnoticed, so a call
    /// before and one after prove that the lock was held.
    async fn under<T>(&self, verdict: &Verdict, work: impl Future<Output = T>) -> Result<T> {
        self.confirm(verdict).await?;
        let outcome = work.await;
        self.confirm(verdict).await.map(|()| outcome)
    }

    async fn confirm(&self, verdict: &Verdict) -> Result<()> {
        self.add(NO_COUNTS).await?;
        ensure(verdict.is_locked(), Errno::NOTCONN)
    }

    /// Runs `work` while no client can change the counts or has a cached verdict.
    async fn exclusively<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        self.with_lock(NOTIFY_DOMAIN, self.with_lock(MODIFY_DOMAIN, work)).await
    }
}

impl Replicate {
    /// Finds the set's file, and creates it if it is missing.
    async fn thin_arbiter_file<'s>(&'s self, arbiter: &ThinArbiter) -> Result<ArbiterFile<'s>> {
        let client = HealerClient::new(&self.transport, arbiter.number);
        let name = arbiter.file.as_bytes();
        let mut found = client.lookup(ROOT, name).await;
        if matches!(found, Err(Errno::NOENT)) {
            let xdata = Dict::from_iter([(&b"gfid-req"[..], Value::Gfid(self.transport.new_gfid()))]);
            let create =
                Create { parent: ROOT, flags: O_RDWR, mode: 0o664, umask: 0, name: name.into(), xdata };
            // If another client has been faster, the lookup finds its file.
            if let Ok(answer) = client.call(Request::Create(create)).await {
                let Created { attributes, fd, .. } = answer.body::<Created>()?;
                let release =
                    Request::Release(Release { gfid: attributes.gfid, fd: fd as i64, ..Release::default() });
                drop(self.transport.call(arbiter.number, &Caller::default(), &release, Payload::default()));
            }
            found = client.lookup(ROOT, name).await;
        }
        // ENOENT or ESTALE would be taken for an answer about the application's file.
        let gfid = found.map_err(|_| Errno::NOTCONN)?.gfid;
        Ok(ArbiterFile { set: self, number: arbiter.number, gfid, owner: self.healer_caller() })
    }

    /// Creates the set's file at mount time, as upstream does (`afr_ta_id_file_check`). Administrators take it as
    /// the sign that the thin arbiter works.
    pub async fn prepare_thin_arbiter(&self) {
        if let Some(arbiter) = &self.thin_arbiter {
            // If this fails, the first change that needs the file creates it.
            let _ = Box::pin(self.thin_arbiter_file(arbiter)).await;
        }
    }

    /// Whether only the thin arbiter can tell if the connected brick is up to date.
    pub fn needs_thin_arbiter(&self) -> bool {
        self.thin_arbiter.is_some() && self.up() != self.all()
    }

    /// Handles a notice that a healer wants this client's lock in `domain`.
    pub fn yield_verdict(&self, domain: &[u8]) {
        if let Some(arbiter) = self.thin_arbiter.as_ref()
            && domain == NOTIFY_DOMAIN.as_bytes()
        {
            arbiter.cache.recall();
        }
    }

    /// Fails if `replied` is one brick, and the thin arbiter blames it (EIO) or cannot be asked (ENOTCONN).
    pub(super) async fn check_thin_arbiter(&self, replied: BrickSet) -> Result<()> {
        let Some(arbiter) = &self.thin_arbiter else { return Ok(()) };
        if replied.len() != 1 {
            return Ok(());
        }
        if arbiter.cache.against(self.all().difference(replied)).is_some() {
            return Ok(());
        }
        let read = async { self.thin_arbiter_file(arbiter).await?.add(NO_COUNTS).await };
        let counts = Box::pin(read).await.map_err(|_| Errno::NOTCONN)?;
        if replied.iter().any(|brick| counts[brick] != [0; 3]) { Err(Errno::IO) } else { Ok(()) }
    }

    /// Makes the thin arbiter blame the brick `missed`, and then runs `record`, in which the remaining brick does the
    /// same. Fails with EIO if the thin arbiter blames that one, so a stale brick never blames the good one.
    ///
    /// The lock covers both steps. A healer that came between them would find the brick's index empty, and clear the counts.
    pub(super) async fn blame_on_thin_arbiter<T>(
        &self,
        missed: BrickSet,
        kinds: &[TransactionType],
        record: impl Future<Output = T>,
    ) -> Result<T> {
        let Some(arbiter) = &self.thin_arbiter else { return Ok(record.await) };
        if missed.len() != 1 {
            return Ok(record.await);
        }
        let mut counts = NO_COUNTS;
        for brick in missed.iter() {
            kinds.iter().for_each(|kind| counts[brick][*kind as usize] = 1);
        }
        let blame = async {
            if let Some(verdict) = arbiter.cache.against(missed) {
                let number = arbiter.number;
                let owner = self.healer_caller();
                let file = ArbiterFile { set: self, number, gfid: verdict.gfid(), owner };
                return file.under(&verdict, record).await.inspect_err(|_| arbiter.cache.recall());
            }
            let file = self.thin_arbiter_file(arbiter).await?;
            let recalls = arbiter.cache.recalls();
            let verdict = Verdict::lock(&file, missed).await;
            let both = async {
                file.add(counts).await?;
                Ok(record.await)
            };
            let recorded = file.with_lock(MODIFY_DOMAIN, both).await?;
            verdict.into_iter().for_each(|verdict| arbiter.cache.keep(verdict, recalls));
            Ok(recorded)
        };
        Box::pin(blame).await.map_err(|errno| if errno == Errno::INVAL { Errno::IO } else { Errno::NOTCONN })
    }

    /// Reads the counts before a crawl of the brick `source`. Returns `None` unless they blame the other brick.
    pub(super) async fn thin_arbiter_counts(&self, source: usize) -> Option<Counts> {
        let file = self.thin_arbiter_file(self.thin_arbiter.as_ref()?).await.ok()?;
        let blames_sink = |counts: &Counts| counts[source] == [0; 3] && *counts != NO_COUNTS;
        file.add(NO_COUNTS).await.ok().filter(blames_sink)?;
        file.exclusively(file.add(NO_COUNTS)).await.ok().filter(blames_sink)
    }

    /// Clears the counts if the brick `source` has nothing left to heal, and they still equal those from `before`
    /// its crawl.
    pub(super) async fn clear_thin_arbiter(&self, source: usize, before: Counts) -> Result<()> {
        let Some(arbiter) = &self.thin_arbiter else { return Ok(()) };
        let brick = self.brick(source);
        let mut index = brick.open_directory(brick.index_gfid(PENDING_INDEX).await?).await?;
        while let Some(names) = index.next_names().await? {
            if names.iter().any(|name| uuid::Uuid::try_parse_ascii(name).is_ok()) {
                return Ok(());
            }
        }
        let file = self.thin_arbiter_file(arbiter).await?;
        let clear = async {
            if file.add(NO_COUNTS).await? == before {
                file.add(before.map(|counts| counts.map(i32::wrapping_neg))).await?;
            }
            Ok(())
        };
        file.exclusively(clear).await
    }
}
