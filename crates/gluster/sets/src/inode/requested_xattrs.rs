//! The xattrs that a layer above DHT has asked for, as the replicas report them.

use gluster_format::dict::{Dict, Value};

use crate::brick_set::BrickSet;

/// The requested xattrs of one inode, from each replica. Even replicas whose metadata is not blamed can
/// differ, because a metadata transaction sets no dirty mark while all bricks are up.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RequestedXattrs {
    /// Replica index, name and value. The value is `None` if the replica lacks the xattr.
    values: Vec<(usize, &'static str, Option<Vec<u8>>)>,
    /// The replicas among `values` whose metadata is blamed.
    blamed: BrickSet,
    /// Every replica is either a source or blamed by a quorum.
    is_complete: bool,
}

impl RequestedXattrs {
    pub fn new<'a>(
        keys: &[&'static str],
        replies: impl IntoIterator<Item = (usize, &'a Dict<'a>)>,
        is_complete: bool,
    ) -> Self {
        let of_replica = |(at, xdata): (usize, &'a Dict<'a>)| {
            keys.iter()
                .map(move |key| (at, *key, xdata.get(key).and_then(Value::as_bytes).map(<[u8]>::to_vec)))
        };
        let values = replies.into_iter().flat_map(of_replica).collect();
        Self { values, blamed: BrickSet::NONE, is_complete }
    }

    /// Leaves the replicas `blamed` out of [`Self::values`].
    pub fn without(self, blamed: BrickSet) -> Self {
        Self { blamed, ..self }
    }

    /// Each unblamed replica's index and its value of the xattr `key`.
    pub fn values(&self, key: &str) -> impl Iterator<Item = (usize, Option<&[u8]>)> {
        self.all_values(key).filter(|(at, _)| !self.blamed.contains(*at))
    }

    /// The same for all replicas that have replied.
    pub fn all_values(&self, key: &str) -> impl Iterator<Item = (usize, Option<&[u8]>)> {
        self.values.iter().filter(move |value| value.1 == key).map(|(at, _, value)| (*at, value.as_deref()))
    }

    /// Whether no other replica can become a source for the inode's metadata.
    pub const fn is_complete(&self) -> bool {
        self.is_complete
    }
}
