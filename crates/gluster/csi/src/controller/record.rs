//! The record that makes a directory a claim of the driver.
//!
//! It is an empty directory of the same name, in a directory beside the claims, because pods could change anything on the
//! claim itself. Its xattrs are `user` ones, because GlusterFS copies no others to a new brick.
//!
//! *Invariant:* each attempt to create a claim makes a new record, and all changes address it by gfid. The attempt is
//! either completed or abandoned, by the one call that creates the link [`OUTCOME`]. Terms are stored only for a completed
//! one, and before the link goes.

use std::io;

use gluster_connections::directories::Directory;
use serde::{Deserialize, Serialize};

const RECORDS: &[u8] = b".lockstep-records";
const MODE: u32 = 0o700;

const TERMS: &str = "user.lockstep.claim";
const VERSION: u32 = 1;

/// An expansion adds an xattr with its size after this prefix, so that a late one cannot overwrite a larger size.
const SIZE_PREFIX: &str = "user.lockstep.size.";

/// A counter that rises while the claim is being filled.
const HEARTBEAT: &str = "user.lockstep.heartbeat";

/// A symbolic link to the terms, or to [`ABANDONED`].
const OUTCOME: &[u8] = b"outcome";
const ABANDONED: &[u8] = b"abandoned";

/// What a claim was completed with.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Terms {
    /// Before any expansion. 0 is unlimited.
    pub capacity_bytes: i64,
    pub has_quota: bool,
    pub mode: u32,
    /// A hash of the ID of the snapshot that it was filled from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<u64>,
    /// The access mode that permits most, if the claim has several and that is not the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub widest_access_mode: Option<i32>,
}

#[derive(Deserialize, Serialize)]
struct Versioned {
    version: u32,
    #[serde(flatten)]
    terms: Terms,
}

impl Terms {
    fn encode(self) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(&Versioned { version: VERSION, terms: self })?)
    }

    fn decode(bytes: &[u8]) -> io::Result<Self> {
        let known = serde_json::from_slice(bytes).ok().filter(|it: &Versioned| it.version == VERSION);
        let unknown = || {
            io::Error::new(io::ErrorKind::InvalidData, format!("{TERMS} is damaged or of a later release"))
        };
        known.map(|it| it.terms).ok_or_else(unknown)
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum State {
    /// The claim is being filled or deleted, or the call that did so has ended.
    Unfinished,
    /// No call will return the claim.
    Abandoned,
    Complete(Terms),
}

impl State {
    /// `outcome` must have been read before `terms`. The terms win, because a late call may have made a new link.
    fn of(outcome: Option<&[u8]>, terms: Option<&[u8]>) -> io::Result<Self> {
        match terms.or(outcome) {
            None => Ok(Self::Unfinished),
            Some(ABANDONED) => Ok(Self::Abandoned),
            Some(terms) => Terms::decode(terms).map(Self::Complete),
        }
    }
}

pub struct Record {
    records: Directory,
    own: Directory,
    name: String,
}

impl Record {
    /// The record of the claim `name` in `parent`.
    pub fn find(parent: &Directory, name: &str) -> io::Result<Option<Self>> {
        let Some(records) = parent.child(RECORDS)? else { return Ok(None) };
        Ok(records.child(name.as_bytes())?.map(|own| Self { records, own, name: name.to_owned() }))
    }

    /// Creates a durable, unfinished record. Returns `None` if there is one.
    pub fn begin(parent: &Directory, name: &str) -> io::Result<Option<Self>> {
        let records = parent.child_or_new(RECORDS, MODE)?;
        let own = match records.new_child(name.as_bytes(), MODE) {
            Err(why) if why.kind() == io::ErrorKind::AlreadyExists => return Ok(None),
            own => own?,
        };
        parent.sync()?;
        records.sync()?;
        Ok(Some(Self { records, own, name: name.to_owned() }))
    }

    /// Whether the record has been neither removed nor replaced.
    pub fn is_current(&self) -> io::Result<bool> {
        Ok(self.records.child(self.name.as_bytes())?.is_some_and(|found| found.is(&self.own)))
    }

    pub fn state(&self) -> io::Result<State> {
        let outcome = self.own.link_target(OUTCOME)?;
        State::of(outcome.as_deref(), self.own.xattr(TERMS)?.as_deref())
    }

    pub fn heartbeat(&self) -> io::Result<Option<Vec<u8>>> {
        self.own.xattr(HEARTBEAT)
    }

    pub fn beat(&self, count: u64) -> io::Result<()> {
        self.own.set_xattr(HEARTBEAT, count.to_string().as_bytes())
    }

    /// Completes the claim, unless it has been abandoned. [`Self::state`] tells which.
    pub fn complete(&self, terms: Terms) -> io::Result<()> {
        self.decide(&terms.encode()?)
    }

    /// Abandons the claim, unless it has been completed. [`Self::state`] tells which.
    pub fn abandon(&self) -> io::Result<()> {
        self.decide(ABANDONED)
    }

    fn decide(&self, outcome: &[u8]) -> io::Result<()> {
        match self.own.new_link(OUTCOME, outcome) {
            Err(why) if why.kind() != io::ErrorKind::AlreadyExists => Err(why),
            _ => self.own.sync(),
        }
    }

    /// Makes the `terms` of a complete claim durable, and leaves the record empty.
    pub fn settle(&self, terms: Terms) -> io::Result<()> {
        self.own.set_xattr(TERMS, &terms.encode()?)?;
        self.own.sync()?;
        self.own.remove_file(OUTCOME)
    }

    fn sizes(&self) -> io::Result<Vec<i64>> {
        let size = |name: &Vec<u8>| str::from_utf8(name).ok()?.strip_prefix(SIZE_PREFIX)?.parse().ok();
        Ok(self.own.xattr_names()?.iter().filter_map(size).collect())
    }

    /// The capacity of a complete claim with these `terms`, after all expansions.
    pub fn capacity_bytes(&self, terms: Terms) -> io::Result<i64> {
        Ok(self.sizes()?.into_iter().fold(terms.capacity_bytes, i64::max))
    }

    /// Durably raises the capacity to at least `bytes`.
    pub fn expand(&self, bytes: i64) -> io::Result<()> {
        self.own.set_xattr(&format!("{SIZE_PREFIX}{bytes}"), b"1")?;
        self.own.sync()?;
        for smaller in self.sizes()?.into_iter().filter(|size| *size < bytes) {
            self.own.remove_xattr(&format!("{SIZE_PREFIX}{smaller}"))?;
        }
        Ok(())
    }

    /// Makes a complete claim unfinished, before its first file is deleted. That needs no free space.
    pub fn retract(&self) -> io::Result<()> {
        self.own.remove_file(OUTCOME)?;
        self.own.remove_xattr(TERMS)?;
        self.own.sync()
    }

    pub fn remove(&self) -> io::Result<()> {
        self.own.remove_file(OUTCOME)?;
        self.records.remove_exactly(self.name.as_bytes(), &self.own)?;
        self.records.sync()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &[u8] = br#"{"version":1,"capacity_bytes":8,"has_quota":true,"mode":511}"#;
    const COMPLETE: State = State::Complete(Terms {
        capacity_bytes: 8,
        has_quota: true,
        mode: 0o777,
        snapshot: None,
        widest_access_mode: None,
    });

    #[test]
    fn a_claim_with_terms_is_complete_whatever_a_late_call_has_decided() {
        for (outcome, terms, expected) in [
            (None, None, State::Unfinished),
            (Some(ABANDONED), None, State::Abandoned),
            (Some(STORED), None, COMPLETE),
            (None, Some(STORED), COMPLETE),
            (Some(ABANDONED), Some(STORED), COMPLETE),
        ] {
            assert_eq!(State::of(outcome, terms).unwrap(), expected);
        }
    }

    #[test]
    fn unknown_terms_are_an_error_and_not_an_unfinished_claim() {
        for terms in [&b""[..], br#"{"version":2,"capacity_bytes":8,"has_quota":true,"mode":511}"#] {
            assert_eq!(State::of(None, Some(terms)).unwrap_err().kind(), io::ErrorKind::InvalidData);
        }
    }
}
