//! A node's transient attributes, with the delays that keep short changes from the scheduler.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_manager_api::{Attribute, AttributeUpdate, NodeAttributes};
use cluster_model::Attributes;
use units::Instant;

/// The limit of all names and values together. Every report carries them.
const BYTES_MAX: usize = 128 << 10;

/// Longer delays are shortened to this, so that deadlines cannot overflow.
const DELAY_MAX: Duration = Duration::from_secs(49 * 24 * 3600);

#[derive(Debug, thiserror::Error)]
pub enum AttributeError {
    #[error("`{0}` is not an attribute name: it must not be empty or contain spaces or control characters")]
    Name(String),
    #[error("the value of `{0}` contains a control character")]
    Value(String),
    #[error("cannot set `{0}`: a node's transient attributes are limited to 128 KiB; delete some")]
    Full(String),
}

#[derive(Default)]
pub(super) struct AttributeStore(BTreeMap<String, Entry>);

#[derive(Default)]
struct Entry {
    attribute: Attribute,
    delay: Duration,
    is_private: bool,
    /// When the latest value is published. Further changes do not postpone this.
    due: Option<Instant>,
}

impl AttributeStore {
    pub fn update(&mut self, update: AttributeUpdate, now: Instant) -> Result<(), AttributeError> {
        let AttributeUpdate { name, value, delay_ms, is_private } = update;
        if name.is_empty() || name.contains(|c: char| c.is_whitespace() || c.is_control()) {
            return Err(AttributeError::Name(name));
        }
        // XML cannot represent the others.
        if value.iter().flat_map(|value| value.chars()).any(|c| c.is_control() && !"\t\n\r".contains(c)) {
            return Err(AttributeError::Value(name));
        }
        let bytes = |name: &str, value: &Option<String>| name.len() + value.as_ref().map_or(0, String::len);
        let others = self.0.iter().filter(|(other, _)| **other != name);
        let used: usize = others.map(|(name, entry)| bytes(name, &entry.attribute.value)).sum();
        if value.is_some() && used + bytes(&name, &value) > BYTES_MAX {
            return Err(AttributeError::Full(name));
        }
        let entry = self.0.entry(name).or_default();
        entry.is_private |= is_private;
        entry.delay = delay_ms.map_or(entry.delay, Duration::from_millis).min(DELAY_MAX);
        entry.attribute.value = value;
        let due = now + entry.delay;
        let is_changed = entry.attribute.value != entry.attribute.published;
        entry.due = is_changed.then(|| entry.due.map_or(due, |earlier| earlier.min(due)));
        self.publish(now);
        Ok(())
    }

    /// Publishes the values whose delay is over. Returns whether there were any.
    pub fn publish(&mut self, now: Instant) -> bool {
        let mut is_changed = false;
        for entry in self.0.values_mut() {
            if entry.due.take_if(|due| *due <= now).is_some() {
                entry.attribute.published = entry.attribute.value.clone().filter(|_| !entry.is_private);
                is_changed = true;
            }
        }
        self.0.retain(|_, entry| entry.attribute != Attribute::default());
        is_changed
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.0.values().filter_map(|entry| entry.due).min()
    }

    pub fn get(&self, name: &str) -> Option<&Attribute> {
        self.0.get(name).map(|entry| &entry.attribute)
    }

    pub fn published(&self) -> Attributes {
        self.0
            .iter()
            .filter_map(|(name, entry)| Some((name.clone(), entry.attribute.published.clone()?)))
            .collect()
    }

    /// The updates that would rebuild the store, or the name of an attribute whose delay is running.
    pub fn snapshot(&self) -> Result<Vec<AttributeUpdate>, String> {
        let update = |(name, entry): (&String, &Entry)| match entry.due {
            Some(_) => Err(name.clone()),
            None => Ok(AttributeUpdate {
                name: name.clone(),
                value: entry.attribute.value.clone(),
                delay_ms: Some(entry.delay.as_millis() as u64),
                is_private: entry.is_private,
            }),
        };
        self.0.iter().map(update).collect()
    }

    pub fn all(&self) -> NodeAttributes {
        self.0.iter().map(|(name, entry)| (name.clone(), entry.attribute.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(value: Option<&str>, delay_ms: Option<u64>, is_private: bool) -> AttributeUpdate {
        AttributeUpdate { name: "pingd".to_owned(), value: value.map(str::to_owned), delay_ms, is_private }
    }

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    #[test]
    fn a_change_that_is_undone_within_the_delay_is_never_published() {
        let mut store = AttributeStore::default();
        store.update(update(Some("1"), Some(5000), false), at(0)).unwrap();
        store.update(update(Some("2"), None, false), at(4)).unwrap();
        assert!(store.published().is_empty() && store.publish(at(5)));
        assert_eq!(store.published()["pingd"], "2");
        store.update(update(Some("0"), None, false), at(6)).unwrap();
        store.update(update(Some("2"), None, false), at(8)).unwrap();
        assert_eq!((store.deadline(), store.publish(at(20))), (None, false));
    }

    #[test]
    fn a_private_attribute_can_only_be_queried() {
        let mut store = AttributeStore::default();
        store.update(update(Some("1"), None, true), at(0)).unwrap();
        assert!(store.published().is_empty());
        assert_eq!(store.get("pingd").unwrap().value.as_deref(), Some("1"));
        store.update(update(None, None, false), at(0)).unwrap();
        assert!(store.all().is_empty());
    }

    #[test]
    fn oversized_and_malformed_attributes_are_refused() {
        let mut store = AttributeStore::default();
        assert!(store.update(update(Some(&"x".repeat(BYTES_MAX)), None, false), at(0)).is_err());
        assert!(store.update(update(Some("a\0b"), None, false), at(0)).is_err());
        assert!(
            store.update(AttributeUpdate { name: "a b".into(), ..update(None, None, false) }, at(0)).is_err()
        );
        assert!(store.all().is_empty());
    }
}
