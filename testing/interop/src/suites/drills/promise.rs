//! Which files the storage owes, and whether a set of copies covers them.

use std::collections::BTreeMap;
use std::fmt::Write;

use anyhow::bail;

/// How many missing files an error lists.
const EXAMPLES: usize = 5;

/// A directory or disk on which Lockstep says that it keeps data.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Place {
    /// The volume, snapshot or DRBD volume that the place belongs to.
    pub owner: String,
    pub server: &'static str,
    pub path: String,
}

/// A selection of places.
#[derive(Clone, Debug)]
pub enum Places {
    OwnedBy(String),
    /// The places of a server whose path starts with this text.
    Below(&'static str, String),
}

impl Places {
    pub fn contains(&self, place: &Place) -> bool {
        match self {
            Self::OwnedBy(owner) => place.owner == *owner,
            Self::Below(server, prefix) => place.server == *server && place.path.starts_with(prefix),
        }
    }
}

/// A version of one of the load's files, with all its bytes, as found on a disk.
#[derive(Clone, Debug)]
pub struct WholeCopy {
    pub place: Place,
    pub name: String,
    /// The time at which the load wrote the file. A later version replaces an earlier one.
    pub version: u64,
    /// False for a copy that has been set aside, or still has a temporary name.
    pub has_its_name: bool,
    /// Whether it is in `.lockstep-geo-kept`.
    pub is_kept: bool,
    /// Geo-replication and rebalance give a copy its mode once its contents are durable. Before that, a power cut may
    /// take it, so it keeps a promise but is no reason for one.
    pub is_finished: bool,
}

/// The files that must have a whole copy, each with the oldest version that will do.
#[derive(Clone, Debug, Default)]
pub struct Promise(BTreeMap<String, u64>);

impl Promise {
    pub fn add(&mut self, name: &str, version: u64) {
        let owed = self.0.entry(name.to_owned()).or_default();
        *owed = version.max(*owed);
    }

    pub fn file_count(&self) -> usize {
        self.0.len()
    }

    /// The part of the promise that `copies` can keep.
    pub fn limited_to<'a>(&self, copies: impl IntoIterator<Item = &'a WholeCopy>) -> Self {
        let newest = newest_versions(copies);
        let kept = self.0.iter().filter_map(|(name, owed)| {
            let found = newest.get(name.as_str())?;
            Some((name.clone(), *owed.min(found)))
        });
        Self(kept.collect())
    }

    /// The part of the promise about the files whose name starts with `prefix`.
    pub fn named(&self, prefix: &str) -> Self {
        let mut part = self.clone();
        part.0.retain(|name, _| name.starts_with(prefix));
        part
    }

    /// Fails, with examples, unless `copies` keep the promise.
    pub fn check<'a>(&self, copies: impl IntoIterator<Item = &'a WholeCopy>) -> anyhow::Result<()> {
        let newest = newest_versions(copies);
        let is_missing = |(name, owed): &(&String, &u64)| newest.get(name.as_str()) < Some(owed);
        let missing: Vec<_> = self.0.iter().filter(is_missing).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let mut message = format!("{} of {} synced files have no whole copy:", missing.len(), self.0.len());
        for (name, _) in missing.iter().take(EXAMPLES) {
            let detail = if newest.contains_key(name.as_str()) { " (only an older version)" } else { "" };
            write!(message, " {name}{detail}")?;
        }
        bail!(message)
    }
}

fn newest_versions<'a>(copies: impl IntoIterator<Item = &'a WholeCopy>) -> BTreeMap<&'a str, u64> {
    let mut newest = BTreeMap::new();
    for copy in copies {
        let version = newest.entry(copy.name.as_str()).or_default();
        *version = copy.version.max(*version);
    }
    newest
}

#[cfg(test)]
mod tests {
    use super::{Place, Promise, WholeCopy};

    fn copy(name: &str, version: u64) -> WholeCopy {
        let place = Place { owner: "data".into(), server: "a", path: "/disk1/brick".into() };
        WholeCopy { place, name: name.into(), version, has_its_name: true, is_kept: false, is_finished: true }
    }

    fn promise() -> Promise {
        let mut promise = Promise::default();
        promise.add("page", 5);
        promise.add("page", 3);
        promise.add("file", 1);
        promise
    }

    #[test]
    fn a_later_version_keeps_a_promise_and_an_earlier_one_does_not() {
        promise().check(&[copy("page", 2), copy("page", 6), copy("file", 1)]).unwrap();
        let error = promise().check(&[copy("page", 4)]).unwrap_err().to_string();
        assert_eq!(error, "2 of 2 synced files have no whole copy: file page (only an older version)");
    }

    #[test]
    fn a_discard_excuses_only_what_no_other_copy_has() {
        let rest = promise().limited_to(&[copy("page", 4), copy("unsynced", 9)]);
        rest.check(&[copy("page", 4)]).unwrap();
        assert!(rest.check(&[copy("page", 3)]).is_err());
    }
}
