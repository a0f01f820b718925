//! Decides whether a request fits the limits of the directories above it. The limits are on this brick, and the
//! usage of the whole volume comes from `quotad`. So do the directories of a shard's base file, whose limits apply to
//! the shard.

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Instant;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{ChangedFile, Request, StatFs, StatFsOf, Write};
use gluster_format::quota::{self, Limit, Usage};
use gluster_format::{Gfid, ROOT, shard, write_delegation};
use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{OFlags, SeekFrom};
use rustix::io::{Errno, Result};

use super::ledger::{FRAGMENT_CONFIG, data_bricks, file_usage, is_directory};
use super::warnings::Warnings;
use crate::client::Call;
use crate::handle::DEPTH_MAX;
use crate::outcome::Success;
use crate::policy::{CurrentPolicy, QuotaPolicy};
use crate::request::{INTERNAL_FOP, gfid_request};
use crate::store::Store;

/// The number of inodes whose report is cached.
const CACHED_MAX: NonZeroUsize = NonZeroUsize::new(16 << 10).expect("the constant is nonzero");

/// A report is renewed once this brick has admitted this share of the room that it showed, because other bricks do the same.
const SHARE_PER_REPORT: i64 = 8;
const BYTES_PER_REPORT_MIN: i64 = 1 << 20;

/// With less room, mounts must not buffer writes. It is several times what one mount can buffer.
const AMPLE_BYTES: i64 = 64 << 20;

/// What a fragment holds of each stripe.
const FRAGMENT_CHUNK_BYTES: u32 = 512;

/// The xdata key with the flags of an internal operation. Bit 0 marks a MKDIR with which DHT heals a directory.
const INTERNAL_CONTEXT: &str = "glusterfs.internal-ctx";

/// What `quotad` knows of an inode in the whole volume.
#[derive(Clone, Debug, Default)]
pub struct QuotaReport {
    /// The usage of a directory.
    pub usage: Usage,
    /// The directories in which a file has a name. Upstream's `quotad` reports none.
    pub parents: Vec<Gfid>,
}

/// What `quotad` has just answered for each inode.
pub type VolumeUsage = HashMap<Gfid, Result<QuotaReport>>;

/// What to do with a request.
#[derive(Debug)]
pub enum Verdict {
    Allow,
    /// The request fits, but one that a mount has already acknowledged might not.
    AllowNearLimit,
    /// Only this many bytes of a WRITE fit.
    Shorten(u32),
    Reject(Errno),
    /// The decision needs a current report on these inodes.
    Ask(Vec<Gfid>),
}

#[derive(Debug)]
struct Cached {
    report: QuotaReport,
    reported_at: Instant,
    /// The bytes that have been admitted below the directory since.
    admitted: i64,
    /// A request has come near the directory's limit since.
    is_tight: bool,
    alerted_at: Option<Instant>,
}

/// What `quotad` last reported for each inode.
#[derive(Debug)]
struct UsageCache(Mutex<LruCache<Gfid, Cached>>);

impl Default for UsageCache {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(CACHED_MAX)))
    }
}

impl UsageCache {
    fn all(&self) -> MutexGuard<'_, LruCache<Gfid, Cached>> {
        self.0.lock()
    }

    fn record(&self, gfid: Gfid, report: QuotaReport) {
        let mut all = self.all();
        let alerted_at = all.get(&gfid).and_then(|cached| cached.alerted_at);
        all.put(
            gfid,
            Cached { report, reported_at: Instant::now(), admitted: 0, is_tight: false, alerted_at },
        );
    }

    /// Returns whether that is news since the last report.
    fn note_tight(&self, gfid: &Gfid) -> bool {
        self.all().get_mut(gfid).is_none_or(|cached| !std::mem::replace(&mut cached.is_tight, true))
    }

    fn admit(&self, gfid: &Gfid, bytes: i64) {
        if let Some(cached) = self.all().get_mut(gfid) {
            cached.admitted = cached.admitted.saturating_add(bytes);
        }
    }
}

/// A limit with its soft limit resolved.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    soft: i64,
    hard: i64,
}

/// A directory that has a limit.
#[derive(Debug)]
struct Limited {
    gfid: Gfid,
    bytes: Option<Bounds>,
    objects: Option<Bounds>,
}

/// What a request adds below some directories.
#[derive(Debug, Default)]
struct Demand {
    /// The directories whose usage grows.
    directories: Vec<Gfid>,
    bytes: i64,
    adds_object: bool,
    /// A directory that is moved. Its usage in the whole volume replaces `bytes`.
    moved: Option<Gfid>,
    /// For a shard, its base file. The directories above that grow too.
    base: Option<Gfid>,
    /// The request is a write that may be cut short. A client would not add such a part to a sharded file's block count,
    /// and would take part of a fragment for a full disk.
    is_divisible: bool,
    /// For a fragment, the number of other bricks that get as much of the file's data.
    other_data_bricks: u8,
    /// The request is never refused, but shows that a mount buffers the file's writes or wants to.
    is_advisory: bool,
}

impl Demand {
    fn volume_bytes(&self) -> i64 {
        self.bytes.saturating_mul(i64::from(self.other_data_bricks) + 1)
    }

    fn leaves_ample(&self, room: i64) -> bool {
        self.volume_bytes() < room.saturating_sub(AMPLE_BYTES)
    }

    fn exceeds_soft_limit(&self, limited: &Limited, usage: Usage) -> bool {
        limited.bytes.is_some_and(|bounds| usage.bytes.saturating_add(self.bytes) > bounds.soft)
            || self.adds_object && limited.objects.is_some_and(|bounds| objects(usage) >= bounds.soft)
    }
}

/// Upstream's `features/quota`.
#[derive(Debug)]
pub struct Limits {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    warnings: Arc<Warnings>,
    cache: UsageCache,
    /// The directories for [`Self::take_tight`].
    tight: Mutex<Vec<Gfid>>,
}

impl Limits {
    pub fn new(store: &Arc<Store>, policy: &Arc<CurrentPolicy>, warnings: &Arc<Warnings>) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            warnings: Arc::clone(warnings),
            cache: UsageCache::default(),
            tight: Mutex::default(),
        }
    }

    /// Gets a report on each inode from `ask`, and caches it.
    pub fn refresh(
        &self,
        inodes: Vec<Gfid>,
        mut ask: impl FnMut(&Gfid) -> Result<QuotaReport>,
    ) -> VolumeUsage {
        let mut fresh = VolumeUsage::new();
        for gfid in inodes {
            fresh
                .entry(gfid)
                .or_insert_with(|| ask(&gfid).inspect(|report| self.cache.record(gfid, report.clone())));
        }
        fresh
    }

    /// Judges a request by the `fresh` usage, and by the cached usage while that has not timed out.
    pub fn judge(
        &self,
        policy: &QuotaPolicy,
        call: &Call<'_>,
        request: &Request<'_>,
        fresh: &VolumeUsage,
    ) -> Verdict {
        if let Request::StatFs(request) = request {
            let limited = self.deemed_limit(policy, request).map(|(gfid, _)| gfid);
            let stale = limited.filter(|gfid| !fresh.contains_key(gfid));
            return stale.map_or(Verdict::Allow, |gfid| Verdict::Ask(vec![gfid]));
        }
        // Self-heal and rebalance only move what is already counted.
        if call.caller.pid < 0 {
            return Verdict::Allow;
        }
        let verdict = self.demand(request).and_then(|demand| {
            let is_advisory = demand.is_advisory;
            match self.check(policy, request, demand, fresh) {
                Err(_) | Ok(Verdict::Shorten(_)) if is_advisory => Ok(Verdict::AllowNearLimit),
                verdict => verdict,
            }
        });
        match verdict {
            Ok(verdict) => verdict,
            // The file is unlinked, or the request is about to fail with its own error.
            Err(Errno::NOENT | Errno::STALE | Errno::NOTDIR) => Verdict::Allow,
            Err(errno) => Verdict::Reject(errno),
        }
    }

    /// Takes the directories whose limits have come near. No write below them should be buffered.
    pub fn take_tight(&self) -> Vec<Gfid> {
        std::mem::take(&mut self.tight.lock())
    }

    pub fn is_below(&self, file: &Gfid, directories: &[Gfid]) -> bool {
        let above = self.parents_of(file).and_then(|parents| self.ancestry(parents));
        above.is_ok_and(|above| directories.iter().any(|directory| above.contains(directory)))
    }

    fn check(
        &self,
        policy: &QuotaPolicy,
        request: &Request<'_>,
        mut demand: Demand,
        fresh: &VolumeUsage,
    ) -> Result<Verdict> {
        let mut knows_directories = true;
        if let Some(base) = demand.base {
            let parents;
            (parents, knows_directories) = self.parents_of_base(policy, &base, fresh)?;
            demand.directories = self.ancestry([parents, demand.directories].concat())?;
        }
        let mut limited: Vec<Limited> = Vec::new();
        for gfid in &demand.directories {
            let found = self.limits(policy, gfid)?;
            if found.bytes.is_some() || found.objects.is_some() && demand.adds_object {
                limited.push(found);
            }
        }
        if limited.is_empty() && knows_directories {
            return Ok(Verdict::Allow);
        }
        // Asking for all of them at once keeps one from timing out while another is awaited.
        let ask = Verdict::Ask(
            limited.iter().map(|limited| limited.gfid).chain(demand.moved).chain(demand.base).collect(),
        );
        if !knows_directories {
            return Ok(ask);
        }
        if let Some(moved) = demand.moved {
            let Some(report) = fresh.get(&moved) else { return Ok(ask) };
            demand.bytes = report.clone()?.usage.bytes;
        }
        let mut room = i64::MAX;
        for limited in &limited {
            let usage = match fresh.get(&limited.gfid) {
                Some(report) => Some(report.clone()?.usage),
                None => self.cached_usage(policy, limited, &demand),
            };
            let Some(usage) = usage else { return Ok(ask) };
            if demand.adds_object && limited.objects.is_some_and(|bounds| objects(usage) >= bounds.hard) {
                return Err(Errno::DQUOT);
            }
            let Some(bounds) = limited.bytes else { continue };
            let own_room = bounds.hard.saturating_sub(usage.bytes);
            if !demand.leaves_ample(own_room) && self.cache.note_tight(&limited.gfid) {
                self.tight.lock().push(limited.gfid);
            }
            room = room.min(own_room);
            if room <= 0 {
                return Err(Errno::DQUOT);
            }
            self.alert(policy, &limited.gfid, bounds.soft, usage.bytes, demand.bytes);
        }
        limited.iter().for_each(|limited| self.cache.admit(&limited.gfid, demand.volume_bytes()));
        match request {
            _ if demand.leaves_ample(room) => Ok(Verdict::Allow),
            _ if demand.bytes < room => Ok(Verdict::AllowNearLimit),
            Request::Write(_) if demand.is_divisible || demand.bytes == room => {
                Ok(Verdict::Shorten(room as u32))
            }
            _ => Err(Errno::DQUOT),
        }
    }

    /// The directories of a base file as `quotad` has last reported them, and whether that is recent enough.
    fn parents_of_base(
        &self,
        policy: &QuotaPolicy,
        base: &Gfid,
        fresh: &VolumeUsage,
    ) -> Result<(Vec<Gfid>, bool)> {
        if let Some(report) = fresh.get(base) {
            return Ok((report.clone()?.parents, true));
        }
        let mut all = self.cache.all();
        let known = |it: &Cached| (it.report.parents.clone(), it.reported_at.elapsed() < policy.hard_timeout);
        Ok(all.get(base).map(known).unwrap_or_default())
    }

    fn cached_usage(&self, policy: &QuotaPolicy, limited: &Limited, demand: &Demand) -> Option<Usage> {
        let (usage, reported_at, admitted) =
            self.cache.all().get(&limited.gfid).map(|it| (it.report.usage, it.reported_at, it.admitted))?;
        let is_close = demand.exceeds_soft_limit(limited, usage);
        let timeout = if is_close { policy.hard_timeout } else { policy.soft_timeout };
        let room = limited.bytes.map_or(i64::MAX, |bounds| bounds.hard.saturating_sub(usage.bytes));
        let has_share = admitted < (room / SHARE_PER_REPORT).max(BYTES_PER_REPORT_MIN);
        (has_share && reported_at.elapsed() < timeout).then_some(usage)
    }

    /// Logs that a directory crosses its soft limit, or is still above it. The wording is upstream's, for the sake
    /// of existing log monitors.
    fn alert(&self, policy: &QuotaPolicy, gfid: &Gfid, soft: i64, used: i64, added: i64) {
        let total = used.saturating_add(added);
        if soft <= 0 || total < soft {
            return;
        }
        let crosses = used < soft;
        {
            let mut all = self.cache.all();
            let Some(cached) = all.get_mut(gfid) else { return };
            let is_due = |at: Instant| match crosses {
                true => at < cached.reported_at,
                false => at.elapsed() >= policy.alert_interval,
            };
            if !cached.alerted_at.is_none_or(is_due) {
                return;
            }
            cached.alerted_at = Some(Instant::now());
        }
        let path = self.store.tree().path(gfid).unwrap_or_default();
        let size = human_size(total);
        let path = String::from_utf8_lossy(&path);
        if crosses {
            tracing::warn!("Usage crossed soft limit: {size} used by {}", path.escape_debug());
        } else {
            tracing::warn!("Usage is above soft limit: {size} used by {}", path.escape_debug());
        }
    }

    /// What a request adds. The demand of one that no limit applies to has no directories.
    fn demand(&self, request: &Request<'_>) -> Result<Demand> {
        let entry = |parent: &Gfid, bytes: usize| -> Result<Demand> {
            let directories = self.ancestry(vec![*parent])?;
            Ok(Demand { directories, bytes: bytes as i64, adds_object: true, ..Demand::default() })
        };
        let data = |gfid: &Gfid, bytes: u64| self.demand_of_data(gfid, bytes);
        let advisory = |gfid: &Gfid, bytes: u64| Ok(Demand { is_advisory: true, ..data(gfid, bytes)? });
        let wants_delegation = |xdata: &Dict<'_>| xdata.contains(write_delegation::KEY);
        match request {
            // A shard is judged when it is written, and a removal must be able to leave a marker.
            Request::MkNod(r) if shard::is_internal_directory(r.parent) => Ok(Demand::default()),
            Request::MkDir(r) if gfid_request(&r.xdata).is_some_and(shard::is_internal_directory) => {
                Ok(Demand::default())
            }
            Request::Create(r) if !r.xdata.contains(INTERNAL_FOP) => entry(&r.parent, 0),
            Request::MkNod(r) if !r.xdata.contains(INTERNAL_FOP) => entry(&r.parent, 0),
            Request::MkDir(r) if !heals_directory(&r.xdata) => entry(&r.parent, 0),
            Request::SymLink(r) => entry(&r.parent, r.target.len()),
            Request::Write(r) if self.rewrites_one_stripe(r)? => match wants_delegation(&r.xdata) {
                true => advisory(&r.gfid, 0),
                false => Ok(Demand::default()),
            },
            Request::Lease(r) if wants_delegation(&r.xdata) && self.store.directory(&r.gfid).is_err() => {
                advisory(&r.gfid, 0)
            }
            // The delegation of a sharded file is on the bricks of its base file, which see only that it grows.
            Request::XattrOp(r) if let Some(bytes) = growth(&r.values) => advisory(&r.gfid, bytes),
            Request::FXattrOp(r) if let Some(bytes) = growth(&r.values) => advisory(&r.gfid, bytes),
            _ if let Some(change) = request.data_change()
                && change.may_take_space()
                && let ChangedFile::Inode(gfid) = change.file =>
            {
                data(&gfid, change.size)
            }
            Request::Link(r) => {
                let parents = self.parents_of(&r.gfid)?;
                if parents.contains(&r.new_parent) {
                    return Ok(Demand::default());
                }
                // DHT's own LINK is the first half of a rename. Any other is counted a second time.
                let left = if r.xdata.contains(INTERNAL_FOP) { parents } else { Vec::new() };
                self.demand_of_move(r.gfid, left, r.new_parent)
            }
            Request::Rename(r) if r.old_parent != r.new_parent => {
                let Ok(Some(gfid)) = self.store.resolve(&r.old_parent, &r.old_name) else {
                    return Err(Errno::NOENT);
                };
                self.demand_of_move(gfid, vec![r.old_parent], r.new_parent)
            }
            _ => Ok(Demand::default()),
        }
    }

    /// Whether a write to a fragment covers at most one stripe, and allocates nothing. A disperse set needs such writes
    /// to truncate a file or punch a hole, which must be possible at the limit.
    fn rewrites_one_stripe(&self, write: &Write<'_>) -> Result<bool> {
        if write.size > FRAGMENT_CHUNK_BYTES {
            return Ok(false);
        }
        let object = self.store.tree().object(&write.gfid)?;
        if object.xattr(FRAGMENT_CONFIG)?.is_none() {
            return Ok(false);
        }
        let hole = object.pin()?.open(OFlags::RDONLY)?.seek(SeekFrom::Hole(write.offset));
        Ok(write.size == 0 || hole.is_ok_and(|hole| hole >= write.offset.saturating_add(write.size.into())))
    }

    fn demand_of_data(&self, gfid: &Gfid, bytes: u64) -> Result<Demand> {
        let object = self.store.tree().object(gfid)?;
        let stat = object.stat()?;
        let parents = self.store.parents(&object, gfid, &stat)?;
        let base = match parents[..] {
            [shard::DIRECTORY] => {
                self.store.names(&object, &stat)?.first().and_then(|it| shard::base_of(&it.name))
            }
            _ => None,
        };
        Ok(Demand {
            directories: self.ancestry(parents)?,
            bytes: i64::try_from(bytes).unwrap_or(i64::MAX),
            base,
            other_data_bricks: data_bricks(&object)? - 1,
            is_divisible: base.is_none()
                && object.xattr(shard::FILE_SIZE)?.is_none()
                && object.xattr(FRAGMENT_CONFIG)?.is_none(),
            ..Demand::default()
        })
    }

    /// The demand of an inode that leaves the directories `left` for `parent`. Their common ancestors do not grow.
    fn demand_of_move(&self, gfid: Gfid, left: Vec<Gfid>, parent: Gfid) -> Result<Demand> {
        let unchanged = self.ancestry(left)?;
        let mut directories = self.ancestry(vec![parent])?;
        directories.retain(|directory| !unchanged.contains(directory));
        let object = self.store.inode(&gfid)?;
        let stat = object.stat()?;
        // A limit applies to whole files, not to this brick's fragments.
        let bytes = file_usage(&object, &stat)?
            .unwrap_or_default()
            .bytes
            .saturating_mul(data_bricks(&object)?.into());
        let moved = is_directory(&stat).then_some(gfid);
        Ok(Demand { directories, bytes, adds_object: true, moved, ..Demand::default() })
    }

    fn parents_of(&self, gfid: &Gfid) -> Result<Vec<Gfid>> {
        let object = self.store.tree().object(gfid)?;
        self.store.parents(&object, gfid, &object.stat()?)
    }

    /// These directories and their ancestors, each once. A directory comes before its own ancestors.
    fn ancestry(&self, directories: Vec<Gfid>) -> Result<Vec<Gfid>> {
        let mut all: Vec<Gfid> = Vec::new();
        for mut gfid in directories {
            let known = all.len();
            while !all[..known].contains(&gfid) {
                all.push(gfid);
                if gfid == ROOT {
                    break;
                }
                if all.len() - known > DEPTH_MAX {
                    return Err(Errno::LOOP);
                }
                gfid = self.store.tree().location(&gfid)?.parent;
            }
        }
        Ok(all)
    }

    /// Reads a directory's limits. Fails with EIO if one is damaged.
    fn limits(&self, policy: &QuotaPolicy, gfid: &Gfid) -> Result<Limited> {
        let directory = self.store.directory(gfid)?.object();
        let read = |name: &str| -> Result<Option<Bounds>> {
            let Some(value) = directory.xattr(&quota::versioned(name, policy.version))? else {
                return Ok(None);
            };
            let Limit { hard, soft_percent } = Limit::decode(&value).map_err(|error| {
                self.warnings
                    .warn(gfid, format_args!("refusing new data, because {name} is damaged: {error}"));
                Errno::IO
            })?;
            let percent = if soft_percent < 0 { policy.default_soft_percent } else { soft_percent };
            let soft = (i128::from(hard) * i128::from(percent.min(100)) / 100) as i64;
            Ok((hard > 0).then_some(Bounds { soft, hard }))
        };
        Ok(Limited { gfid: *gfid, bytes: read(quota::LIMIT)?, objects: read(quota::LIMIT_OBJECTS)? })
    }

    /// The nearest directory with a limit in bytes, and that limit, if STATFS is to report it.
    fn deemed_limit(&self, policy: &QuotaPolicy, request: &StatFsOf<'_>) -> Option<(Gfid, i64)> {
        let is_ignored = request.xdata.number(quota::IGNORE_DEEM_STATFS).is_some_and(|flag| flag != 0);
        if !policy.is_enforced || !policy.deems_statfs || is_ignored {
            return None;
        }
        let start = match self.store.directory(&request.gfid) {
            Ok(_) => vec![request.gfid],
            Err(_) => self.parents_of(&request.gfid).ok()?,
        };
        let limit = |gfid: Gfid| Some((gfid, self.limits(policy, &gfid).ok()?.bytes?.hard));
        self.ancestry(start).ok()?.into_iter().find_map(limit)
    }

    /// Replaces the disk's size and free space by those of the nearest limit (`deem-statfs`).
    pub fn deem_statfs(&self, request: &StatFsOf<'_>, mut disk: StatFs) -> Success<StatFs> {
        let Some((gfid, hard)) = self.deemed_limit(&self.policy.get().quota, request) else {
            return disk.into();
        };
        let used = self.cache.all().get(&gfid).map_or(0, |cached| cached.report.usage.bytes.max(0));
        disk.blocks = hard as u64 / disk.bsize.max(1);
        disk.bfree = disk.blocks.saturating_sub(used as u64 / disk.bsize.max(1));
        disk.bavail = disk.bfree;
        Success::with_xdata(disk, Dict::from_iter([(quota::DEEM_STATFS.as_bytes(), Value::Int(1))]))
    }
}

/// The bytes that an XATTROP adds to the size of a sharded file, if it adds any.
fn growth(values: &Dict<'_>) -> Option<u64> {
    let size = i64::from_be_bytes(*values.get(shard::FILE_SIZE)?.as_bytes()?.first_chunk()?);
    u64::try_from(size).ok().filter(|bytes| *bytes > 0)
}

fn objects(usage: Usage) -> i64 {
    usage.files.saturating_add(usage.directories)
}

fn heals_directory(xdata: &Dict<'_>) -> bool {
    let flags = xdata.get(INTERNAL_CONTEXT).and_then(Value::as_bytes);
    flags.and_then(<[u8]>::first).is_some_and(|flags| flags & 1 != 0)
}

/// Formats a size as upstream's log does, such as `1.5MB`.
fn human_size(bytes: i64) -> String {
    let units = [("PB", 50), ("TB", 40), ("GB", 30), ("MB", 20), ("KB", 10)];
    match units.into_iter().find(|(_, shift)| bytes >> shift > 0) {
        Some((unit, shift)) => format!("{:.1}{unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => format!("{bytes}Bytes"),
    }
}
