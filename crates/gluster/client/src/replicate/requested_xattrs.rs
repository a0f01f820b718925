//! The xattrs that a layer above DHT has asked for, as the replicas report them.

use gluster_format::dict::{Dict, Value};

/// The requested xattrs of one inode, from each replica whose metadata is not blamed. These replicas can still
/// differ, because a metadata transaction sets no dirty mark while all bricks are up.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RequestedXattrs {
    /// Replica index, name and value. The value is `None` if the replica lacks the xattr.
    values: Vec<(usize, &'static str, Option<Vec<u8>>)>,
    /// Every replica has either replied or is blamed.
    is_complete: bool,
}

impl RequestedXattrs {
    /// Extracts the xattrs `keys` from the xdata of each replica in `replies`.
    pub fn new<'a>(
        keys: &[&'static str],
        replies: impl IntoIterator<Item = (usize, &'a Dict<'a>)>,
        is_complete: bool,
    ) -> Self {
        let of_replica = |(at, xdata): (usize, &'a Dict<'a>)| {
            keys.iter()
                .map(move |key| (at, *key, xdata.get(key).and_then(Value::as_bytes).map(<[u8]>::to_vec)))
        };
        Self { values: replies.into_iter().flat_map(of_replica).collect(), is_complete }
    }

    /// Each replica's index and its value of the xattr `key`.
    pub fn values(&self, key: &str) -> impl Iterator<Item = (usize, Option<&[u8]>)> {
        self.values.iter().filter(move |value| value.1 == key).map(|(at, _, value)| (*at, value.as_deref()))
    }

    /// Whether no other replica can become a source for the inode's metadata.
    pub const fn is_complete(&self) -> bool {
        self.is_complete
    }
}
