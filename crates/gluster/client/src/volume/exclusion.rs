//! What the bricks know of the one mount that may write to a directory: a lock, and a record in an xattr.
//!
//! The lock shows that the holder is alive, and ends with its connection. The record decides who the holder is. It is
//! stored on a quorum of every subvolume, so a quorum of any one subvolume shows whether it has been replaced.

use std::collections::HashMap;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{LockKind, PrePost, Reply, Request};
use gluster_format::rpc::Caller;
use gluster_sets::errno::optional;
use gluster_sets::lock::LockStep;
use gluster_sets::operation::Loc;

use super::Volume;
use super::subvolume_inode::dht_caller;
use crate::{Errno, Payload, RawReply, Result};

const DOMAIN: &[u8] = b"lockstep.exclusive";
const XATTR: &str = "trusted.glusterfs.exclusive";

/// A brick that takes longer counts as unreachable, so that it does not hold up the others' answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The value of the xattr: the generation, and the host unless the holder has released the directory.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct HolderRecord {
    /// Each holder's is higher than its predecessor's.
    pub generation: u64,
    pub host: Option<String>,
}

impl HolderRecord {
    fn encode(&self) -> String {
        match &self.host {
            Some(host) => format!("{} {host}", self.generation),
            None => self.generation.to_string(),
        }
    }

    /// A damaged value is the record of an unknown holder, which every other record replaces.
    fn decode(value: &[u8]) -> Self {
        let text = String::from_utf8_lossy(value);
        let (number, host) =
            text.split_once(' ').map_or((&*text, None), |(number, host)| (number, Some(host)));
        match number.parse() {
            Ok(generation) => Self { generation, host: host.map(str::to_owned) },
            Err(_) => Self { generation: 0, host: Some("an unknown host".to_owned()) },
        }
    }

    fn replaces(&self, own: &Self) -> bool {
        self.generation > own.generation
            || self.generation == own.generation && self.host.is_some() && self.host != own.host
    }
}

/// Whether a record is still the directory's.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Standing {
    /// No other record had been stored completely when the check began.
    Confirmed,
    /// Too few bricks have answered.
    Unknown,
    Replaced(HolderRecord),
    /// No brick has the record, because the directory was deleted or the volume restored.
    Gone,
}

/// The answer of each brick, by transport number. A brick without the directory has no record.
type Answers = HashMap<usize, Result<Option<HolderRecord>>>;

/// One client's part in the exclusion on a directory. It outlives graph switches.
pub struct Exclusion {
    directory: Gfid,
    /// The connection on which each brick has granted the lock, by transport number.
    locked: HashMap<usize, u32>,
}

fn all_bricks(volume: &Volume) -> Vec<usize> {
    volume.subvolumes.iter().flat_map(|subvolume| subvolume.brick_numbers()).collect()
}

/// Whether the `bricks` are a quorum of subvolume `at`. A thin arbiter has neither the lock nor the record.
fn is_quorum(volume: &Volume, at: usize, bricks: impl Fn(usize) -> bool) -> bool {
    let subvolume = &volume.subvolumes[at];
    let members = subvolume.brick_numbers();
    subvolume.is_served_by(|brick| bricks(brick) || !members.contains(&brick))
}

async fn call(volume: &Volume, brick: usize, request: &Request<'_>) -> Result<RawReply> {
    let caller = Caller { lock_owner: DOMAIN.into(), ..dht_caller() };
    let reply = pin!(RawReply::receive(volume.transport.call(brick, &caller, request, Payload::default())));
    match select(reply, volume.transport.sleep(ANSWER_TIMEOUT)).await {
        Either::Left((reply, _)) => reply,
        Either::Right(_) => Err(Errno::NOTCONN),
    }
}

impl Exclusion {
    pub fn new(directory: Gfid) -> Self {
        Self { directory, locked: HashMap::new() }
    }

    fn has_lock(&self, volume: &Volume, brick: usize) -> bool {
        self.locked.get(&brick).is_some_and(|granted| volume.transport.connection(brick) == Some(*granted))
    }

    /// Asks the bricks that lack the lock for it. Returns false if another client has it on one of them.
    pub async fn lock(&mut self, volume: &Volume) -> bool {
        let request = LockStep::Try(LockKind::Write).on_range(DOMAIN, self.directory, None, 0, 0);
        let missing = all_bricks(volume).into_iter().filter(|brick| !self.has_lock(volume, *brick));
        let ask = async |brick: usize| {
            let connection = volume.transport.connection(brick).ok_or(Errno::NOTCONN)?;
            call(volume, brick, &request).await.map(|_| (brick, connection))
        };
        let grants = join_all(missing.map(&ask)).await;
        self.locked.extend(grants.iter().flatten().copied());
        !grants.contains(&Err(Errno::AGAIN))
    }

    pub async fn unlock(&mut self, volume: &Volume) {
        let request = LockStep::Unlock.on_range(DOMAIN, self.directory, None, 0, 0);
        // A brick that does not answer drops the lock with the connection.
        join_all(self.locked.drain().map(|(brick, _)| call(volume, brick, &request))).await;
    }

    async fn read(&self, volume: &Volume) -> Answers {
        let wanted = Dict::from_iter([(XATTR.as_bytes(), Value::Uint(0))]);
        let request = Loc::Inode(self.directory).request(wanted);
        let read = async |brick: usize| {
            let Some(answer) = optional(call(volume, brick, &request).await)? else { return Ok(None) };
            let (reply, _) = answer.decode::<Reply<'_, PrePost>>()?;
            Ok(reply.xdata.get(XATTR).and_then(Value::as_bytes).map(HolderRecord::decode))
        };
        let bricks = all_bricks(volume);
        let answers = join_all(bricks.iter().copied().map(&read)).await;
        bricks.into_iter().zip(answers).collect()
    }

    /// The latest record. Fails with ENOTCONN unless a quorum of every subvolume answers.
    pub async fn latest(&self, volume: &Volume) -> Result<Option<HolderRecord>> {
        let answers = self.read(volume).await;
        let has_answered = |brick| matches!(answers.get(&brick), Some(Ok(_)));
        if !(0..volume.subvolumes.len()).all(|at| is_quorum(volume, at, has_answered)) {
            return Err(Errno::NOTCONN);
        }
        let records = answers.into_values().flatten().flatten();
        Ok(records.max_by_key(|record| (record.generation, record.host.is_none())))
    }

    /// Stores a record durably on every subvolume. Fails with ENOTCONN unless a quorum of each has granted the lock.
    pub async fn store(&self, volume: &Volume, record: &HolderRecord) -> Result<()> {
        for at in 0..volume.subvolumes.len() {
            self.store_on(volume, at, record).await?;
        }
        volume.flush_directory(self.directory).await
    }

    async fn store_on(&self, volume: &Volume, at: usize, record: &HolderRecord) -> Result<()> {
        if !is_quorum(volume, at, |brick| self.has_lock(volume, brick)) {
            return Err(Errno::NOTCONN);
        }
        volume.inode_on(at, self.directory).set_xattr(XATTR, record.encode().as_bytes()).await
    }

    /// Checks the holder's `own` record, and gives it to subvolumes that are new.
    pub async fn check(&self, volume: &Volume, own: &HolderRecord) -> Standing {
        let answers = self.read(volume).await;
        let records = || answers.values().flatten().flatten();
        if let Some(later) = records().find(|record| record.replaces(own)) {
            return Standing::Replaced(later.clone());
        }
        if answers.values().all(Result::is_ok) && !records().any(|record| record == own) {
            return Standing::Gone;
        }
        let has_own = |brick| matches!(answers.get(&brick), Some(Ok(Some(record))) if record == own);
        let has_answered = |brick| matches!(answers.get(&brick), Some(Ok(_)));
        let (confirming, lacking): (Vec<usize>, Vec<usize>) =
            (0..volume.subvolumes.len()).partition(|at| is_quorum(volume, *at, has_own));
        // A replica set that has grown has the record on too few bricks, and a later one on none.
        let completed = lacking.into_iter().filter(|at| {
            is_quorum(volume, *at, has_answered)
                && (!confirming.is_empty() || volume.subvolumes[*at].brick_numbers().into_iter().any(has_own))
        });
        for at in completed {
            // The next check tries again.
            let _ = self.store_on(volume, at, own).await;
        }
        if confirming.is_empty() { Standing::Unknown } else { Standing::Confirmed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(generation: u64, host: Option<&str>) -> HolderRecord {
        HolderRecord { generation, host: host.map(str::to_owned) }
    }

    #[test]
    fn a_record_is_read_as_it_was_stored() {
        for stored in [record(7, Some("node 1")), record(u64::MAX, None)] {
            assert_eq!(HolderRecord::decode(stored.encode().as_bytes()), stored);
        }
        assert_eq!(HolderRecord::decode(b"\xff x"), record(0, Some("an unknown host")));
    }

    #[test]
    fn only_a_later_holder_replaces_a_record() {
        let own = record(7, Some("a"));
        for later in [record(8, Some("a")), record(8, None), record(7, Some("b"))] {
            assert!(later.replaces(&own), "{later:?}");
        }
        for other in [record(6, Some("b")), record(7, None), own.clone()] {
            assert!(!other.replaces(&own), "{other:?}");
        }
    }
}
