//! The Raft log on disk: one small file, replaced atomically on every change.
//!
//! The file starts with a magic number and a version. Raft's hard state, the snapshot and the entries after
//! it follow, each as a length-prefixed protobuf message. A CRC-32C of all preceding bytes ends the file.

mod invariants;

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gluster_api::Refusal;
use gluster_engine::pool::{Change, Peer, Pool};
use os::atomic_file::{self, Durability};
use prost::Message as _;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot, SnapshotMetadata};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use uuid::Uuid;

use super::{Proposal, raft_id};
pub(super) use invariants::StepCheck;

const MAGIC: &[u8; 8] = b"LKSTpool";

/// The format version of the file that stores `glusterd`'s Raft log. The previous Lockstep release must
/// remain able to read the file.
const VERSION: u32 = 1;

/// The log is compacted into a new snapshot when it has more entries than this.
const ENTRIES_MAX: usize = 64;

/// Identifies an entry. Raft compares logs by the position of their last entries: by term, then by index.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Position {
    pub term: u64,
    pub index: u64,
}

impl From<&Entry> for Position {
    fn from(entry: &Entry) -> Self {
        Self { term: entry.term, index: entry.index }
    }
}

/// Raft's persistent state, together with the configuration that results from the applied entries.
///
/// `pool` and `members` always equal the snapshot plus the entries up to `applied`, except in a non-voter that
/// has no snapshot yet. Changes reach the disk only in [`RaftStorage::write`].
#[derive(Debug)]
pub struct RaftStorage {
    path: PathBuf,
    raft_id: u64,
    hard_state: HardState,
    /// The latest Raft snapshot. Its data is the pool's configuration as of the snapshot's log index, as
    /// JSON.
    snapshot: Snapshot,
    is_snapshot_handed_back: bool,
    entries: Vec<Entry>,
    pool: Arc<Pool>,
    members: ConfState,
    /// The last entry that was applied to `pool`.
    applied: Position,
}

fn corrupt(reason: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_string())
}

fn snapshot(pool: &Pool, members: &ConfState, Position { term, index }: Position) -> Snapshot {
    Snapshot {
        data: serde_json::to_vec(pool).expect("a pool always serializes"),
        metadata: Some(SnapshotMetadata { conf_state: Some(members.clone()), index, term }),
    }
}

impl RaftStorage {
    /// Creates the log of a new pool that has only this server and no volumes.
    pub fn alone(path: &Path, id: Uuid, op_version: Option<u32>) -> Self {
        let peers = vec![Peer { id, names: Vec::new() }];
        Self::founded(path, id, Pool { peers, op_version, ..Pool::default() })
    }

    /// Creates a log that starts with `pool` and has this server as its only voter.
    pub fn founded(path: &Path, id: Uuid, pool: Pool) -> Self {
        Self::founded_in_term(path, id, pool, 1)
    }

    pub(super) fn founded_in_term(path: &Path, id: Uuid, pool: Pool, term: u64) -> Self {
        let members = ConfState { voters: vec![raft_id(id)], ..ConfState::default() };
        // The log starts at index 1, so every server that joins later receives a snapshot.
        let applied = Position { term, index: 1 };
        Self {
            hard_state: HardState { term, commit: 1, ..HardState::default() },
            snapshot: snapshot(&pool, &members, applied),
            pool: Arc::new(pool),
            members,
            applied,
            ..Self::empty(path, raft_id(id))
        }
    }

    /// Creates an empty log for a server that is not a voter yet. The server serves `pool` until a leader
    /// sends it a snapshot.
    pub fn non_voter(path: &Path, id: Uuid, pool: Pool) -> Self {
        Self { pool: Arc::new(pool), ..Self::empty(path, raft_id(id)) }
    }

    fn empty(path: &Path, raft_id: u64) -> Self {
        Self {
            path: path.to_owned(),
            raft_id,
            hard_state: HardState::default(),
            snapshot: Snapshot::default(),
            is_snapshot_handed_back: false,
            entries: Vec::new(),
            pool: Arc::default(),
            members: ConfState::default(),
            applied: Position::default(),
        }
    }

    /// Reads the log file. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// If the file cannot be read or is corrupt.
    pub fn read(path: &Path, id: Uuid) -> io::Result<Option<Self>> {
        match std::fs::read(path) {
            Ok(bytes) => Self::decode(path, id, &bytes).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Decodes the bytes of a log file. Later writes go to `path`.
    pub(super) fn decode(path: &Path, id: Uuid, bytes: &[u8]) -> io::Result<Self> {
        let Some((rest, sum)) = bytes.split_last_chunk::<4>() else {
            return Err(corrupt("the Raft log is too short"));
        };
        if crc32c::crc32c(rest) != u32::from_le_bytes(*sum) {
            return Err(corrupt("the Raft log has a wrong checksum"));
        }
        let body = rest.strip_prefix(MAGIC).ok_or_else(|| corrupt("the file is not a pool's Raft log"))?;
        let (version, body) = body.split_first_chunk().ok_or_else(|| corrupt("the Raft log is too short"))?;
        if u32::from_le_bytes(*version) != VERSION {
            return Err(corrupt(format!(
                "the Raft log has version {}, but this release reads only version 1",
                u32::from_le_bytes(*version)
            )));
        }
        let mut parts = Records(body);
        let hard_state = HardState::decode(parts.next()?).map_err(corrupt)?;
        let snapshot = Snapshot::decode(parts.next()?).map_err(corrupt)?;
        let mut entries = Vec::new();
        while !parts.0.is_empty() {
            entries.push(Entry::decode(parts.next()?).map_err(corrupt)?);
        }
        let mut storage = Self { hard_state, entries, ..Self::empty(path, raft_id(id)) };
        storage.restore(snapshot).map_err(corrupt)?;
        Ok(storage)
    }

    /// Replaces the log file atomically and durably.
    pub fn write(&self) -> io::Result<()> {
        atomic_file::replace(&self.path, &self.encode(&self.snapshot), 0o600, Durability::Synced)
    }

    /// Encodes the log as if it had just been compacted.
    pub(super) fn compacted(&self) -> Vec<u8> {
        self.encode(&self.current_snapshot())
    }

    fn encode(&self, snapshot: &Snapshot) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.extend(VERSION.to_le_bytes());
        let entries = self.entries.iter().filter(|entry| entry.index > snapshot.get_metadata().index);
        let head = [self.hard_state.encode_to_vec(), snapshot.encode_to_vec()];
        for part in head.into_iter().chain(entries.map(Entry::encode_to_vec)) {
            bytes.extend((part.len() as u32).to_le_bytes());
            bytes.extend(part);
        }
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    pub(super) fn last_position(&self) -> Position {
        self.entries.last().map_or(self.snapshot_position(), Position::from)
    }

    /// Restores the configuration, the voters and the applied index from a snapshot.
    fn restore(&mut self, snapshot: Snapshot) -> Result<(), serde_json::Error> {
        let metadata = snapshot.get_metadata();
        if metadata.index > 0 {
            self.pool = Arc::new(serde_json::from_slice(&snapshot.data)?);
        }
        self.members = metadata.get_conf_state().clone();
        self.applied = Position { term: metadata.term, index: metadata.index };
        self.snapshot = snapshot;
        self.is_snapshot_handed_back = self.pool.is_handed_back;
        Ok(())
    }

    /// Replaces this server's whole Raft log with a snapshot of the pool's configuration that the Raft leader
    /// has sent.
    pub(super) fn install_snapshot(&mut self, snapshot: Snapshot) -> Result<(), serde_json::Error> {
        self.restore(snapshot)?;
        self.entries.clear();
        self.hard_state.commit = self.hard_state.commit.max(self.applied.index);
        self.hard_state.term = self.hard_state.term.max(self.applied.term);
        Ok(())
    }

    /// Appends entries, first dropping any uncommitted entries that they supersede.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        if let Some(first) = entries.first() {
            self.entries.retain(|entry| entry.index < first.index);
            self.entries.extend_from_slice(entries);
        }
    }

    /// Records the term, vote and commit index that Raft has reached.
    pub(super) fn record_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    pub(super) const fn commit_to(&mut self, index: u64) {
        self.hard_state.commit = index;
    }

    /// Enters the Raft term `term` as if this server had already voted in it, because the log that it lost
    /// may have recorded such a vote.
    pub(super) const fn resume_in_term(&mut self, term: u64) {
        self.hard_state.term = term;
        self.hard_state.vote = self.raft_id;
    }

    /// Applies a committed change to the configuration. [`RaftStorage::applied_to`] must follow.
    pub(super) fn apply_change(&mut self, change: &Change) -> Result<(), Refusal> {
        Arc::make_mut(&mut self.pool).apply(change)
    }

    /// Records the voters that result from a committed change of membership.
    pub(super) fn apply_members(&mut self, members: ConfState) {
        self.members = members;
    }

    /// Records the last applied entry, and compacts the log if it is long. Also compacts it when the pool is handed back
    /// or adopted again, because a starting daemon decides from the snapshot alone whether the log still counts.
    pub(super) fn applied_to(&mut self, applied: Position) {
        self.applied = applied;
        if self.entries.len() > ENTRIES_MAX || self.pool.is_handed_back || self.is_snapshot_handed_back {
            self.snapshot = self.current_snapshot();
            self.is_snapshot_handed_back = self.pool.is_handed_back;
            self.entries.retain(|entry| entry.index > applied.index);
        }
    }

    fn current_snapshot(&self) -> Snapshot {
        snapshot(&self.pool, &self.members, self.applied)
    }

    pub(super) const fn raft_id(&self) -> u64 {
        self.raft_id
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn unapplied_entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.index > self.applied.index)
    }

    pub(super) const fn current_term(&self) -> u64 {
        self.hard_state.term
    }

    pub const fn pool(&self) -> &Arc<Pool> {
        &self.pool
    }

    pub(super) const fn applied(&self) -> u64 {
        self.applied.index
    }

    /// The Raft ids of the voting servers.
    pub(super) fn voters(&self) -> &[u64] {
        &self.members.voters
    }

    /// Whether this server is the only voter.
    pub(super) fn is_alone(&self) -> bool {
        self.members.voters == [self.raft_id]
    }

    /// Whether this server is a voter.
    pub fn is_member(&self) -> bool {
        self.members.voters.contains(&self.raft_id)
    }

    /// Whether the pool was handed back to GlusterFS's `glusterd`, which may have changed the store since.
    pub fn is_handed_back(&self) -> bool {
        self.pool.is_handed_back
    }

    /// The highest version that each volume has anywhere in this log, by its id. Lockstep stores no higher one.
    pub fn highest_versions(&self) -> HashMap<Uuid, u32> {
        let mut pool = Pool::clone(&self.pool);
        let mut versions: HashMap<Uuid, u32> = HashMap::new();
        let mut proposals = self.entries.iter().filter_map(Proposal::decode);
        loop {
            for volume in &pool.volumes {
                let highest = versions.entry(volume.id).or_default();
                *highest = volume.version.max(*highest);
            }
            let Some(proposal) = proposals.next() else { return versions };
            // A refused change has no effect.
            let _ = pool.apply(&proposal.change);
        }
    }

    fn snapshot_position(&self) -> Position {
        let metadata = self.snapshot.get_metadata();
        Position { term: metadata.term, index: metadata.index }
    }
}

/// The unread part of `glusterd`'s Raft log file, which consists of length-prefixed records.
struct Records<'a>(&'a [u8]);

impl<'a> Records<'a> {
    fn next(&mut self) -> io::Result<&'a [u8]> {
        let cut = || corrupt("the Raft log ends in the middle of a record");
        let (length, rest) = self.0.split_first_chunk().ok_or_else(cut)?;
        let (part, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or_else(cut)?;
        self.0 = rest;
        Ok(part)
    }
}

impl Storage for RaftStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.members.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.snapshot_position().index {
            return Err(StorageError::Compacted.into());
        }
        let in_range = self.entries.iter().filter(|entry| (low..high).contains(&entry.index));
        let mut entries: Vec<Entry> = in_range.cloned().collect();
        raft::util::limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let Position { term, index: base } = self.snapshot_position();
        if index == base {
            return Ok(term);
        }
        if index < base {
            return Err(StorageError::Compacted.into());
        }
        let entry = self.entries.iter().find(|entry| entry.index == index);
        entry.map(|entry| entry.term).ok_or_else(|| StorageError::Unavailable.into())
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.snapshot_position().index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last_position().index)
    }

    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        if self.applied.index < request_index {
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        Ok(self.current_snapshot())
    }
}
