//! The record that makes a directory a claim of the driver.
//!
//! It is a `user` xattr, because GlusterFS copies no others to a new brick. Pods could change that on the claim, so it is on
//! an empty directory of the same name, in a directory beside the claims.

use std::io;

use gluster_mount::directories::Directory;
use serde::{Deserialize, Serialize};

const RECORDS: &[u8] = b".lockstep-records";
const XATTR: &str = "user.lockstep.claim";
const VERSION: u32 = 1;
const MODE: u32 = 0o700;

/// What a claim was completed with.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub struct Terms {
    /// 0 is unlimited.
    pub capacity_bytes: i64,
    pub has_quota: bool,
    pub mode: u32,
    /// A hash of the ID of the snapshot that it was filled from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<u64>,
}

#[derive(Deserialize, Serialize)]
struct Versioned {
    version: u32,
    #[serde(flatten)]
    terms: Terms,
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

    /// Creates a record without terms, unless there is one, and makes it durable.
    pub fn begin(parent: &Directory, name: &str) -> io::Result<Self> {
        let records = parent.child_or_new(RECORDS, MODE)?;
        let own = records.child_or_new(name.as_bytes(), MODE)?;
        records.sync()?;
        Ok(Self { records, own, name: name.to_owned() })
    }

    pub fn terms(&self) -> io::Result<Option<Terms>> {
        let Some(bytes) = self.own.xattr(XATTR)? else { return Ok(None) };
        let known = serde_json::from_slice(&bytes).ok().filter(|it: &Versioned| it.version == VERSION);
        let unknown = || {
            io::Error::new(io::ErrorKind::InvalidData, format!("{XATTR} is damaged or of a later release"))
        };
        known.map(|it| Some(it.terms)).ok_or_else(unknown)
    }

    pub fn store(&self, terms: Terms) -> io::Result<()> {
        self.own.set_xattr(XATTR, &serde_json::to_vec(&Versioned { version: VERSION, terms })?)?;
        self.own.sync()
    }

    pub fn remove(self) -> io::Result<()> {
        self.records.remove_child(self.name.as_bytes())?;
        self.records.sync()
    }
}
