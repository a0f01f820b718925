//! Reads each brick's copy of an inode, with its changelog, for comparison.

use std::collections::BTreeMap;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{PrePost, Reply};
use gluster_format::iatt::Iatt;
use gluster_format::{bitrot, brick, quota};

use super::tombstones;
use crate::brick_set::BrickSet;
use crate::inode::{is_link, kind};
use crate::keys::DIRTY;
use crate::layout::LINK;
use crate::operation::Loc;
use crate::replicate::Replicate;
use crate::replicate::TransactionType;
use crate::{RawReply, Result};

/// One brick's copy of an inode, as a healer's LOOKUP reports it.
#[derive(Clone, Debug, Default)]
pub(super) struct BrickCopy {
    pub attributes: Iatt,
    /// This copy's changelog: the pending counts against each brick, indexed by [`TransactionType`].
    pub pending: Vec<[i32; 3]>,
    /// The dirty mark: transactions that started but have not finished, indexed by [`TransactionType`].
    pub dirty: [i32; 3],
    /// The xattrs of this brick's copy of the inode, limited to those that should be identical on all
    /// replicas.
    pub xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The names of the xattrs that record [removed names](tombstones).
    pub tombstones: Vec<Vec<u8>>,
    /// A client holds an INODELK on the inode in the lock domain that writes use. Only `heal info` asks the
    /// brick for this.
    pub has_writer: bool,
    pub has_healer: bool,
    /// The contents do not match their signature.
    pub is_damaged: bool,
}

impl BrickCopy {
    pub fn pending(&self, replica: usize) -> [i32; 3] {
        self.pending.get(replica).copied().unwrap_or_default()
    }

    pub fn blames(&self, replica: usize, counter: TransactionType) -> bool {
        self.pending(replica)[counter as usize] != 0
    }

    pub const fn kind(&self) -> u32 {
        kind(self.attributes.mode)
    }

    /// Whether this is a DHT link file that holds no data of a migration.
    pub fn is_empty_link_file(&self) -> bool {
        is_link(&self.attributes) && self.attributes.size == 0 && self.xattrs.contains_key(LINK.as_bytes())
    }

    pub const fn mode_and_owner(&self) -> (u32, u32, u32) {
        (self.attributes.mode, self.attributes.uid, self.attributes.gid)
    }

    /// The xattrs to compare between copies. Excludes the timestamps, which every write changes.
    pub fn shared_xattrs(&self) -> Vec<(&Vec<u8>, &Vec<u8>)> {
        self.xattrs.iter().filter(|(name, _)| *name != brick::MDATA.as_bytes()).collect()
    }

    pub const fn mtime(&self) -> (i64, u32) {
        (self.attributes.mtime, self.attributes.mtime_nsec)
    }
}

/// The xdata key that makes LOOKUP report the number of locks in `domain` (`GLUSTERFS_INODELK_DOM_PREFIX`).
pub(super) fn lock_count_key(domain: &str) -> String {
    format!("glusterfs.inodelk-dom-prefix:{domain}")
}

fn counts(changelog: Option<&Value<'_>>) -> [i32; 3] {
    let words = changelog.and_then(Value::as_bytes).unwrap_or_default().as_chunks().0;
    std::array::from_fn(|at| words.get(at).copied().map_or(0, i32::from_be_bytes))
}

/// Whether an xattr is specific to each brick, and therefore never healed (`afr_is_xattr_ignorable`).
fn is_brick_local(name: &[u8]) -> bool {
    const OWN: [&str; 5] =
        ["trusted.afr.", bitrot::PREFIX, "security.selinux", quota::PREFIX, quota::PARENT_PREFIX];
    let is_limit = [quota::LIMIT, quota::LIMIT_OBJECTS].iter().any(|limit| name == limit.as_bytes());
    !is_limit && OWN.iter().any(|own| name.starts_with(own.as_bytes()))
}

pub(super) fn differ<'a, K: PartialEq>(
    copies: &'a [BrickCopy],
    among: BrickSet,
    key: impl Fn(&'a BrickCopy) -> K,
) -> bool {
    among.iter().zip(among.iter().skip(1)).any(|(a, b)| key(&copies[a]) != key(&copies[b]))
}

impl Replicate {
    /// Looks up a name or gfid on every brick, with all xattrs. The results are indexed by replica. Also
    /// feeds the round-trip time to the throttle.
    pub(super) async fn lookup_copies(&self, place: Loc<'_>) -> Vec<Result<BrickCopy>> {
        let mut xdata = self.lookup_xdata.clone();
        xdata.push(&b"list-xattr"[..], Value::Int(1));
        xdata.push(&b"gfidless-lookup"[..], Value::Int(1));
        let start = self.clock();
        let replies = self.lookup_copies_with(place, xdata).await;
        if replies.iter().any(Result::is_ok)
            && let Some(round_trip) = self.clock().checked_sub(start)
        {
            self.self_heal.throttle.lock().observe(round_trip);
        }
        replies
    }

    pub(super) async fn lookup_copies_with(
        &self,
        place: Loc<'_>,
        xdata: Dict<'static>,
    ) -> Vec<Result<BrickCopy>> {
        let request = |_| place.request(xdata.clone());
        let replies = self.call(self.all(), &self.healer_caller(), &[], request).await;
        replies.all.into_iter().map(|(_, reply)| self.decode_copy(&reply?)).collect()
    }

    pub(super) fn decode_copy(&self, answer: &RawReply) -> Result<BrickCopy> {
        let (Reply { xdata, body, .. }, _) = answer.decode::<Reply<'_, PrePost>>()?;
        let shared = xdata.pairs.iter().filter(|(name, _)| !is_brick_local(name));
        let xattrs = shared.filter_map(|(name, value)| Some((name.to_vec(), value.as_bytes()?.to_vec())));
        let names = xdata.pairs.iter().map(|(name, _)| name);
        let tombstones = names.filter(|name| name.starts_with(tombstones::XATTR_PREFIX.as_bytes()));
        let is_locked = |domain| xdata.number(lock_count_key(domain)).is_some_and(|count| count > 0);
        Ok(BrickCopy {
            is_damaged: xdata.contains(bitrot::DAMAGED),
            has_writer: is_locked(&self.name),
            has_healer: is_locked(&self.self_heal.domain),
            pending: self.bricks.iter().map(|brick| counts(xdata.get(&brick.pending_key))).collect(),
            dirty: counts(xdata.get(DIRTY)),
            xattrs: xattrs.collect(),
            tombstones: tombstones.map(|name| name.to_vec()).collect(),
            attributes: body.pre,
        })
    }
}
