//! Directory quota. Each brick counts its own files and has a copy of every limit. The client adds up the
//! subvolumes' usage and sets the limits; the bricks enforce them.

use futures_util::future::join_all;
use gluster_format::dict::Value;
use gluster_format::fop::{Lookup, PrePost, Reply, Request};
use gluster_format::iatt::Iatt;
use gluster_format::quota::{Limit, Usage};
use gluster_format::{Gfid, ROOT, quota};
use gluster_sets::brick_set::BrickSet;
use gluster_sets::errno::{ensure, optional};
use gluster_sets::healer_client::HealerClient;

use super::Volume;
use super::entry_ops::is_directory;
use super::subvolume_inode::dht_caller;
use crate::{Errno, Result};

/// The xattrs with a directory's limits.
pub(super) const LIMITS: [&str; 2] = [quota::LIMIT, quota::LIMIT_OBJECTS];

/// A directory's usage and limits, on one brick, one subvolume or the whole volume.
#[derive(Clone, Debug, Default)]
pub struct DirectoryQuota {
    pub attributes: Iatt,
    /// `None` until the directory has been counted.
    pub usage: Option<Usage>,
    /// If the inode is a file, the directories in which it has a name.
    pub parents: Vec<Gfid>,
    /// The values of [`LIMITS`].
    limits: [Option<Limit>; 2],
    /// The transport number of a brick that has the directory.
    brick: usize,
}

impl DirectoryQuota {
    /// The limit that is stored in the xattr `name`.
    pub fn limit(&self, name: &str) -> Option<Limit> {
        self.limits[LIMITS.iter().position(|own| *own == name)?]
    }

    fn merged(self, other: Self, combine: fn(Usage, Usage) -> Usage) -> Self {
        let both = self.usage.zip(other.usage).map(|(own, other)| combine(own, other));
        let limits = [0, 1].map(|at| self.limits[at].or(other.limits[at]));
        let parents = if self.parents.is_empty() { other.parents } else { self.parents };
        Self { usage: both.or(self.usage).or(other.usage), parents, limits, ..self }
    }
}

/// Combines the bricks of one set. They count independently and can lag, so the largest figures are the latest.
fn largest(one: Usage, other: Usage) -> Usage {
    Usage {
        bytes: one.bytes.max(other.bytes),
        files: one.files.max(other.files),
        directories: one.directories.max(other.directories),
    }
}

/// Combines subvolumes. Each has different files, but the same directories.
fn total(one: Usage, other: Usage) -> Usage {
    Usage { directories: one.directories.max(other.directories), ..one + other }
}

/// Merges the successful results. Without one, fails with the most informative error.
fn merge_all(
    results: Vec<Result<DirectoryQuota>>,
    combine: fn(Usage, Usage) -> Usage,
) -> Result<DirectoryQuota> {
    let error =
        results.iter().filter_map(|it| it.as_ref().err().copied()).fold(Errno::NOTCONN, Errno::higher);
    results.into_iter().flatten().reduce(|all, one| all.merged(one, combine)).ok_or(error)
}

/// Merges the results of one set's bricks. A single object that one brick has not counted yet is left out: that brick
/// may be asking whether it can create this very object, which would otherwise count against itself.
fn merge_set(bricks: Vec<Result<DirectoryQuota>>) -> Result<DirectoryQuota> {
    let each: Vec<Usage> = bricks.iter().flatten().filter_map(|brick| brick.usage).collect();
    let merged = merge_all(bricks, largest)?;
    let settled = |most: Usage| {
        let objects = |usage: &Usage| usage.files.saturating_add(usage.directories);
        let lagging = each.iter().find(|usage| objects(usage).saturating_add(1) == objects(&most));
        Usage { bytes: most.bytes, ..*lagging.unwrap_or(&most) }
    };
    Ok(DirectoryQuota { usage: merged.usage.map(settled), ..merged })
}

impl Volume {
    /// A directory's limits, and its usage on the subvolumes that reply. Takes no lock and repairs nothing,
    /// because the brick that asks may be holding up a locked operation.
    /// Fails with ENOENT or ESTALE if the directory does not exist; ENOTCONN if no brick replies.
    pub async fn directory_quota(&self, gfid: Gfid) -> Result<DirectoryQuota> {
        merge_all(join_all((0..self.subvolumes.len()).map(|at| self.subvolume_quota(at, gfid))).await, total)
    }

    async fn brick_quotas(&self, at: usize, gfid: Gfid) -> Vec<Result<DirectoryQuota>> {
        let bricks = self.subvolumes[at].brick_numbers();
        join_all(bricks.into_iter().map(|brick| self.brick_quota(brick, gfid))).await
    }

    async fn subvolume_quota(&self, at: usize, gfid: Gfid) -> Result<DirectoryQuota> {
        let mut bricks = self.brick_quotas(at, gfid).await;
        if self.subvolumes[at].hides_bricks() {
            let found = merge_set(bricks)?;
            let usage = found.usage.map(|usage| self.subvolumes[at].whole_usage(usage));
            return Ok(DirectoryQuota { usage, ..found });
        }
        // An ordinary lookup of a file would wait for its buffered writes, which may be waiting for this answer.
        if !bricks.iter().flatten().any(|it| is_directory(&it.attributes)) {
            return merge_set(bricks);
        }
        let found = self.inode_on(at, gfid).lookup().await;
        // A replica that has missed deletions still counts the deleted files.
        let current = found.map_or(BrickSet::NONE, |found| found.readable.data);
        if current.iter().any(|replica| bricks[replica].is_ok()) {
            bricks = current.iter().map(|replica| bricks[replica].clone()).collect();
        }
        merge_set(bricks)
    }

    /// A directory's limits and usage on the brick with this transport number.
    pub async fn brick_quota(&self, brick: usize, gfid: Gfid) -> Result<DirectoryQuota> {
        let names = quota::PUBLIC.iter().chain(&[quota::PARENTS]);
        let xdata = names.map(|name| (name.as_bytes(), Value::Uint(1))).collect();
        let request = Request::Lookup(Lookup { gfid, xdata, ..Lookup::default() });
        let answer = HealerClient::new(&self.transport, brick).call(request).await?;
        let (reply, _) = answer.decode::<Reply<'_, PrePost>>()?;
        let value = |name: &str| reply.xdata.get(name).and_then(Value::as_bytes);
        let damaged = |why| {
            tracing::warn!(gfid = %uuid::Uuid::from_bytes(gfid), %why, "a brick has a malformed quota xattr");
            Errno::IO
        };
        let [space, objects] = LIMITS.map(|name| value(name).map(Limit::decode).transpose().map_err(damaged));
        Ok(DirectoryQuota {
            usage: value(quota::SIZE).map(Usage::decode).transpose().map_err(damaged)?,
            parents: value(quota::PARENTS).map(quota::decode_parents).unwrap_or_default(),
            limits: [space?, objects?],
            attributes: reply.body.pre.clone(),
            brick,
        })
    }

    /// The path of a directory that [`Self::directory_quota`] has found.
    pub async fn quota_path(&self, directory: &DirectoryQuota) -> Vec<u8> {
        HealerClient::new(&self.transport, directory.brick).path(directory.attributes.gfid).await
    }

    /// Whether every connected brick has loaded a volfile with quota, and so stores limits under the right names.
    pub async fn is_counted(&self) -> bool {
        let bricks = (0..self.subvolumes.len()).flat_map(|at| self.subvolumes[at].brick_numbers());
        let roots = join_all(bricks.map(|brick| self.brick_quota(brick, ROOT))).await;
        roots.iter().flatten().all(|root| root.usage.is_some())
    }

    pub(crate) async fn is_counted_on(&self, at: usize) -> bool {
        self.brick_quotas(at, ROOT).await.iter().flatten().any(|root| root.usage.is_some())
    }

    /// Resolves a directory's path, without symbolic links, and creates it on subvolumes that lack it.
    pub async fn directory_quota_at(&self, path: &[u8]) -> Result<Gfid> {
        let mut inodes = vec![self.root(&dht_caller()).await?.0];
        for name in path.split(|byte| *byte == b'/') {
            match (name, &inodes[..]) {
                (b"" | b".", _) | (b"..", [_]) | (_, []) => {}
                (b"..", _) => drop(inodes.pop()),
                (_, [.., parent]) => inodes.push(self.lookup(&dht_caller(), parent, name).await?.0),
            }
        }
        inodes.pop().filter(|inode| inode.is_directory()).map(|inode| inode.gfid).ok_or(Errno::NOTDIR)
    }

    /// Stores a directory's limit in the xattr `name` on every subvolume, or removes it.
    /// Fails with ENODATA if there is no limit to remove; ENOTCONN if a subvolume is down, which would keep the old
    /// limit.
    pub async fn set_quota_limit(&self, gfid: Gfid, name: &str, limit: Option<Limit>) -> Result<()> {
        ensure(self.subvolumes.iter().all(|subvolume| subvolume.is_connected()), Errno::NOTCONN)?;
        let mut outcome = Err(if limit.is_some() { Errno::NOENT } else { Errno::NODATA });
        for at in 0..self.subvolumes.len() {
            let changed = match limit {
                Some(limit) => self.inode_on(at, gfid).set_xattr(name, &limit.encode()).await,
                None => self.inode_on(at, gfid).remove_xattr(name).await,
            };
            // A subvolume that lacks the directory gets the limit when the directory is healed.
            if changed != Err(Errno::NODATA) && optional(changed)?.is_some() {
                outcome = Ok(());
            }
        }
        outcome
    }

    /// Copies the root's limits to a new subvolume. Other directories get theirs when they are created there.
    pub async fn heal_root_limits(&self) -> Result<()> {
        let whole = self.directory_quota(ROOT).await?;
        for (name, limit) in LIMITS.into_iter().filter_map(|name| Some((name, whole.limit(name)?))) {
            for at in 0..self.subvolumes.len() {
                if self.subvolume_quota(at, ROOT).await?.limit(name).is_none() {
                    self.inode_on(at, ROOT).set_xattr(name, &limit.encode()).await?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted(bytes: i64, files: i64, directories: i64) -> Result<DirectoryQuota> {
        Ok(DirectoryQuota { usage: Some(Usage { bytes, files, directories }), ..DirectoryQuota::default() })
    }

    #[test]
    fn subvolumes_add_up_and_replicas_do_not() {
        let limit = Limit { hard: 9, soft_percent: -1 };
        let uncounted = Ok(DirectoryQuota { limits: [None, Some(limit)], ..DirectoryQuota::default() });
        let results = vec![counted(512, 3, 2), Err(Errno::NOTCONN), uncounted, counted(1024, 1, 4)];
        let volume = merge_all(results.clone(), total).unwrap();
        assert_eq!(volume.usage, Some(Usage { bytes: 1536, files: 4, directories: 4 }));
        assert_eq!(LIMITS.map(|name| volume.limit(name)), [None, Some(limit)]);
        let set = merge_all(results, largest).unwrap();
        assert_eq!(set.usage, Some(Usage { bytes: 1024, files: 3, directories: 4 }));
        assert_eq!(merge_all(vec![Err(Errno::STALE), Err(Errno::NOTCONN)], total).unwrap_err(), Errno::STALE);
    }

    fn files(counts: [i64; 3]) -> i64 {
        let usage = |files| Some(Usage { bytes: 0, files, directories: 1 });
        let bricks = counts.map(|files| Ok(DirectoryQuota { usage: usage(files), ..Default::default() }));
        merge_set(bricks.into()).unwrap().usage.unwrap().files
    }

    #[test]
    fn a_file_that_is_being_created_is_not_counted() {
        assert_eq!([[9, 9, 9], [9, 8, 9], [9, 2, 9], [9, 2, 8]].map(files), [9, 8, 9, 8]);
    }
}
