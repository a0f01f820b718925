//! A session's leases, and the attributes and directory entries cached under them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::FXattrOp;
use gluster_format::iatt::Iatt;
use gluster_format::lease::{Facts, Grant, KERNEL_CACHE_MAX, Statement, Survey};
use gluster_format::rpc::Caller;
use lru::LruCache;
use rustc_hash::FxBuildHasher;

use super::activity::{ActivityTable, LogicalTime, NameChanges};
use super::names::{Names, is_plain_name};
use super::packing::{Packed, Packer};
use super::{InFlightCall, LeaseCoverage};
use crate::detach::Detach;
use crate::keys::DIRTY;
use crate::layout::LINK;

/// Estimated memory overhead of a lease. `DIRECTORY_BYTES` is that of a directory's name table.
const LEASE_BYTES: usize = 128;
const DIRECTORY_BYTES: usize = 512;

/// After this many misses in a directory, its first page is prefetched.
const MISSES_BEFORE_PREFETCH: u32 = 5;
const NAMES_PER_PREFETCH: u32 = 256;
/// Further pages follow at this interval, and grow. Otherwise every create in a large directory would need a lookup.
const MISSES_PER_PAGE: u32 = 64;
/// This many misses without a pause are a walk through a tree, as by `git status`. A directory's first miss then
/// prefetches a small page.
const MISSES_OF_A_WALK: u32 = 16;
const WALK_PAUSE_MAX: Duration = Duration::from_millis(100);
const NAMES_PER_WALK: u32 = 16;
const NAMES_PER_PAGE: u32 = 2048;

/// The least memory that an entry takes with its lease.
const ENTRY_BYTES_MIN: usize = 240;

/// A larger directory would delay the start of its listing too long.
const PREFETCHED_MAX: usize = 128 << 10;

/// The lease on a larger file is kept until it is recalled, because the kernel's pages go with it.
const CHEAP_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, Debug, PartialEq)]
pub struct CachedDirEntry {
    pub name: Vec<u8>,
    pub attributes: Iatt,
    pub has_link: bool,
}

/// The attributes and directory entries that are cached under the lease on one inode.
#[derive(Debug, Default)]
struct Lease {
    is_delegated: bool,
    facts: Option<Packed>,
    names: Option<Box<Names>>,
}

impl Lease {
    fn bytes(&self) -> usize {
        let names = self.names.as_ref().map_or(0, |names| DIRECTORY_BYTES + names.bytes);
        LEASE_BYTES + self.facts.as_ref().map_or(0, Packed::bytes) + names
    }

    fn names(&mut self) -> &mut Names {
        self.names.get_or_insert_default()
    }
}

/// An LRU cache of attributes and directory entries under leases, with a memory limit.
#[derive(Debug)]
pub(super) struct Cache {
    leases: LruCache<Gfid, Lease, FxBuildHasher>,
    packer: Packer,
    bytes: usize,
    pub bytes_max: usize,
    activity: ActivityTable,
    name_changes: NameChanges,
    /// The number of calls in flight that remove a name whose inode is not known here.
    unknown_removals: usize,
    /// The number of lookups that have missed since the last pause, and the time of the latest.
    walk: (u32, Duration),
    /// Leases that the brick has recalled and that are not returned yet.
    recalled: BTreeSet<Gfid>,
    /// Leases that were evicted or unusable but are not returned yet, and since when.
    dropped: BTreeMap<Gfid, Duration>,
}

impl Default for Cache {
    fn default() -> Self {
        Self {
            leases: LruCache::unbounded_with_hasher(FxBuildHasher),
            packer: Packer::default(),
            bytes: 0,
            bytes_max: 16 << 20,
            activity: ActivityTable::default(),
            name_changes: NameChanges::default(),
            unknown_removals: 0,
            walk: (0, Duration::ZERO),
            recalled: BTreeSet::new(),
            dropped: BTreeMap::new(),
        }
    }
}

impl Cache {
    /// Large caches are skipped, to keep the cost of a step constant.
    fn check(&self) {
        if cfg!(debug_assertions) && self.leases.len() <= 64 {
            assert_eq!(self.bytes, self.leases.iter().map(|(_, lease)| lease.bytes()).sum::<usize>());
            let has_ended = |gfid| self.recalled.contains(gfid) || self.dropped.contains_key(gfid);
            assert!(!self.leases.iter().any(|(gfid, _)| has_ended(gfid)), "an ended lease is in use");
        }
    }

    pub fn is_empty(&self) -> bool {
        self.leases.is_empty() && self.dropped.is_empty()
    }

    pub fn is_delegated(&self, gfid: &Gfid) -> bool {
        self.leases.peek(gfid).is_some_and(|lease| lease.is_delegated)
    }

    /// Returns `None` while this client has a change to the inode in flight. Other clients may see such a change
    /// before its reply arrives here.
    pub fn facts(&mut self, gfid: &Gfid) -> Option<Facts<'_>> {
        let lease = self.leases.get(gfid)?;
        if self.activity[gfid].changing > 0 {
            return None;
        }
        self.packer.unpack(gfid, lease.facts.as_ref()?)
    }

    /// The inode's cached attributes and xattrs, unless the brick might refuse this caller because of an ACL.
    /// The kernel has already checked the mode bits.
    pub fn facts_for(&mut self, caller: &Caller<'_>, gfid: &Gfid) -> Option<Facts<'_>> {
        self.facts(gfid).filter(|facts| caller.uid == 0 || !facts.has_other_xattrs)
    }

    /// `Some(None)` means that the name does not exist; `None` is a miss.
    pub fn name(&mut self, caller: &Caller<'_>, directory: &Gfid, name: &[u8]) -> Option<Option<Gfid>> {
        self.facts_for(caller, directory)?;
        if !is_plain_name(directory, name) {
            return None;
        }
        self.names(directory)?.get(name)
    }

    pub fn names(&self, directory: &Gfid) -> Option<&Names> {
        self.leases.peek(directory)?.names.as_deref()
    }

    /// Like [`Self::name`], but also while other names are being changed, and without regard to permissions.
    pub fn steady_name(&self, directory: &Gfid, name: &[u8]) -> Option<Option<Gfid>> {
        if self.name_changes.contains(directory, name) {
            return None;
        }
        self.names(directory)?.get(name)
    }

    /// Whether any cached inode may be gone before the next call reaches the brick.
    pub const fn is_removing_unknown_inode(&self) -> bool {
        self.unknown_removals > 0
    }

    pub fn is_leased(&self, gfid: &Gfid) -> bool {
        self.leases.contains(gfid)
    }

    pub fn listing(
        &mut self,
        caller: &Caller<'_>,
        directory: &Gfid,
        after: &[u8],
        count: usize,
    ) -> Option<Vec<CachedDirEntry>> {
        self.facts_for(caller, directory)?;
        let Self { leases, packer, activity, .. } = self;
        let listed = |(name, gfid): (&[u8], Gfid)| {
            let lease = leases.peek(&gfid)?;
            if activity[&gfid].changing > 0 {
                return None;
            }
            let facts = packer.unpack(&gfid, lease.facts.as_ref()?)?;
            let has_link = facts.xattrs.contains(LINK);
            Some(CachedDirEntry { name: name.to_vec(), has_link, attributes: facts.attributes })
        };
        leases.peek(directory)?.names.as_ref()?.all_after(after)?.take(count).map(listed).collect()
    }

    /// Where the prefetch of a directory continues. `None` if it is complete, or would evict its own first entries.
    fn next_offset(&self, names: &Names) -> Option<u64> {
        if self.can_hold(names) { names.next_offset() } else { None }
    }

    fn can_hold(&self, names: &Names) -> bool {
        names.len() < PREFETCHED_MAX.min(self.bytes_max / ENTRY_BYTES_MIN)
    }

    pub fn next_page(&mut self, directory: &Gfid, is_first: bool) -> Option<Survey> {
        let page = |offset| Survey { directory: *directory, offset, names_max: NAMES_PER_PAGE };
        let Some(names) = self.names(directory) else { return is_first.then(|| page(0)) };
        let is_unknown = |gfid: Gfid| self.leases.peek(&gfid).is_none_or(|lease| lease.facts.is_none());
        if is_first
            && self.can_hold(names)
            && names
                .all_after(b"")
                .is_some_and(|all| all.map(|(_, gfid)| gfid).chain([*directory]).any(is_unknown))
        {
            self.edit(directory, |lease| lease.names().restart_prefetch());
            return Some(page(0));
        }
        self.next_offset(names).map(page)
    }

    /// Counts a lookup in `directory` that missed the cache. After enough misses, returns a request to
    /// prefetch the directory's entries, which the caller sends along with the lookup.
    pub fn note_miss(&mut self, now: Duration, directory: &Gfid) -> Option<Survey> {
        self.walk = (if now > self.walk.1 + WALK_PAUSE_MAX { 1 } else { self.walk.0.saturating_add(1) }, now);
        self.edit(directory, |lease| lease.names().misses = lease.names().misses.saturating_add(1));
        let names = self.names(directory)?;
        let names_max: u32 = match names.misses {
            1 if self.walk.0 > MISSES_OF_A_WALK => NAMES_PER_WALK,
            MISSES_BEFORE_PREFETCH => NAMES_PER_PREFETCH,
            misses if misses.is_multiple_of(MISSES_PER_PAGE) => misses.min(NAMES_PER_PAGE),
            _ => return None,
        };
        Some(Survey { directory: *directory, offset: self.next_offset(names)?, names_max })
    }

    /// Applies an AFR pre-op or post-op to the cached dirty xattr, and returns the changelog counters that
    /// the brick will have afterwards. Does so only if no brick is blamed and the inode is delegated to this
    /// client, which means that no other client can lock it.
    pub fn add_to_dirty_mark(&mut self, mark: &FXattrOp<'_>) -> Option<Dict<'static>> {
        const ADD: u32 = 0;
        (self.is_delegated(&mark.gfid) && mark.flags == ADD && mark.xdata.pairs.is_empty()).then_some(())?;
        let Facts { attributes, xattrs, has_other_xattrs } = self.facts(&mark.gfid)?;
        let mut facts = Facts { attributes, xattrs: xattrs.detach(), has_other_xattrs };
        let mut sums = Dict::default();
        for (key, change) in &mark.values.pairs {
            let change = <[u8; 12]>::try_from(change.as_bytes()?).ok()?;
            let mut sum =
                facts.xattrs.get(key).map_or(Some([0; 12]), |old| old.as_bytes()?.try_into().ok())?;
            if change != [0; 12] {
                (**key == *DIRTY.as_bytes()).then_some(())?;
                for (word, change) in sum.as_chunks_mut().0.iter_mut().zip(change.as_chunks().0) {
                    *word = u32::from_be_bytes(*word).wrapping_add(u32::from_be_bytes(*change)).to_be_bytes();
                }
                facts.xattrs.set(key.to_vec(), Value::Binary(sum.to_vec().into()));
            }
            sums.push(key.to_vec(), Value::Binary(sum.to_vec().into()));
        }
        let facts = self.packer.pack(&mark.gfid, facts);
        self.edit(&mark.gfid, |lease| lease.facts = Some(facts));
        self.activity[&mark.gfid].changed = LogicalTime::now();
        Some(sums)
    }

    pub fn forget_facts(&mut self, gfid: &Gfid) {
        self.edit(gfid, |lease| lease.facts = None);
    }

    fn edit(&mut self, gfid: &Gfid, edit: impl FnOnce(&mut Lease)) {
        if let Some(lease) = self.leases.get_mut(gfid) {
            self.bytes -= lease.bytes();
            edit(lease);
            self.bytes += lease.bytes();
        }
    }

    /// The inodes that the call changes are not served from the cache until it completes.
    pub fn note_call(&mut self, sent: &mut InFlightCall) {
        let named = |(directory, name): &(Gfid, Vec<u8>)| self.names(directory)?.get(name)?;
        sent.inodes.extend(sent.names.iter().filter_map(named));
        sent.names.iter().for_each(|name| self.name_changes.begin(name));
        self.unknown_removals += usize::from(sent.removes_unknown_inode);
        if sent.is_change {
            for gfid in sent.inodes.iter() {
                self.activity[gfid].changing += 1;
            }
        }
    }

    /// Completes the call `sent`, with the leases and cacheable data in its reply.
    pub fn apply_statement(&mut self, now: Duration, sent: &InFlightCall, statement: &Statement<'_>) {
        let Statement { grants, names, page } = statement;
        let changed = || {
            let touched = sent.inodes.iter().chain(grants.0.iter().map(|grant| &grant.gfid));
            touched.take_while(|_| sent.is_change)
        };
        if sent.is_change {
            for gfid in sent.inodes.iter() {
                self.activity[gfid].changing -= 1;
            }
        }
        self.unknown_removals -= usize::from(sent.removes_unknown_inode);
        changed().for_each(|gfid| self.edit(gfid, |lease| lease.facts = None));
        // The brick reads a page's inodes by name. If the directory changed meanwhile, the facts may be
        // another inode's.
        let is_steady =
            page.as_ref().is_none_or(|page| self.activity[&page.directory].is_quiet_since(sent.moment));
        grants.0.iter().for_each(|grant| self.accept(now, sent.moment, grant, is_steady));
        let is_leased = |directory: &Gfid| {
            grants.0.iter().find(|grant| grant.gfid == *directory).is_some_and(|grant| grant.is_leased)
        };
        let is_stated = |cache: &Self, directory: &Gfid| {
            is_leased(directory) && cache.activity[directory].is_quiet_since(sent.moment)
        };
        for entry @ (directory, name) in &sent.names {
            let is_current = self.name_changes.end(entry)
                && is_leased(directory)
                && self.activity[directory].ended < sent.moment;
            match names.0.iter().find(|it| is_current && (&it.directory, &*it.name) == (directory, name)) {
                Some(binding) => self.edit(directory, |lease| lease.names().set(name, binding.gfid)),
                None => self.edit(directory, |lease| lease.names().invalidate(name)),
            }
        }
        if !sent.is_change {
            for binding in names.0.iter() {
                if is_stated(self, &binding.directory) {
                    self.edit(&binding.directory, |lease| lease.names().set(&binding.name, binding.gfid));
                }
            }
        }
        if sent.is_flushed_on_reuse {
            for (directory, name) in sent.names.iter() {
                self.edit(directory, |lease| lease.names().mark_unflushed(name));
            }
        }
        if let Some(page) = page.as_ref().filter(|page| is_stated(self, &page.directory)) {
            self.edit(&page.directory, |lease| lease.names().add(page));
        }
        changed().for_each(|gfid| self.activity[gfid].changed = LogicalTime::now());
        self.evict(now, sent, statement);
        self.check();
    }

    fn accept(&mut self, now: Duration, sent: LogicalTime, grant: &Grant<'_>, is_steady: bool) {
        let gfid = &grant.gfid;
        if !grant.is_leased || self.activity[gfid].ended > sent || self.recalled.contains(gfid) {
            self.activity[gfid].uncovered = LogicalTime::now();
            if grant.is_leased && !self.leases.contains(gfid) {
                self.dropped.insert(*gfid, now);
            }
            return;
        }
        if !self.leases.contains(gfid) {
            self.dropped.remove(gfid);
            self.leases.put(*gfid, Lease::default());
            self.bytes += LEASE_BYTES;
        }
        let facts = match &grant.facts {
            Some(facts) if is_steady && self.activity[gfid].is_quiet_since(sent) => {
                Some(self.packer.pack(gfid, facts.clone()))
            }
            _ => None,
        };
        self.edit(gfid, |lease| {
            lease.is_delegated |= grant.is_delegated;
            lease.facts = facts.or(lease.facts.take());
        });
    }

    /// Drops the inodes that `sent` has removed, and then the oldest until the cache fits its limit.
    fn evict(&mut self, now: Duration, sent: &InFlightCall, statement: &Statement<'_>) {
        let is_named =
            |gfid| statement.names.0.iter().any(|name| name.directory == gfid || name.gfid == Some(gfid));
        for grant in statement.grants.0.iter().filter(|grant| !sent.names.is_empty() && grant.is_leased) {
            if grant.facts.is_none() && !is_named(grant.gfid) {
                self.remove(&grant.gfid);
                self.dropped.insert(grant.gfid, now);
            }
        }
        while let Some((&gfid, _)) = self.leases.peek_lru()
            && self.bytes > self.bytes_max
        {
            self.remove(&gfid);
            self.dropped.insert(gfid, now);
        }
    }

    fn remove(&mut self, gfid: &Gfid) {
        self.bytes -= self.leases.pop(gfid).map_or(0, |lease| lease.bytes());
    }

    /// The dropped leases under which the kernel caches nothing any more.
    pub fn returnable(&self, now: Duration, count_max: usize) -> Vec<Gfid> {
        let is_spent = |gfid, since| now > since + 2 * KERNEL_CACHE_MAX && !self.recalled.contains(gfid);
        let spent = self.dropped.iter().filter(|(gfid, since)| is_spent(*gfid, **since));
        spent.map(|(gfid, _)| *gfid).take(count_max).collect()
    }

    /// The inodes that the cached entries of a directory refer to.
    pub fn entries(&self, directory: &Gfid) -> impl DoubleEndedIterator<Item = Gfid> {
        self.names(directory).into_iter().flat_map(Names::inodes)
    }

    pub fn is_cheap_to_refetch(&mut self, gfid: &Gfid) -> bool {
        let packed = self.leases.peek(gfid).and_then(|lease| lease.facts.as_ref());
        packed
            .and_then(|packed| self.packer.unpack(gfid, packed))
            .is_some_and(|it| it.attributes.size <= CHEAP_BYTES_MAX)
    }

    pub fn recall(&mut self, gfid: Gfid) -> bool {
        self.invalidate(&gfid);
        self.recalled.insert(gfid)
    }

    pub fn note_returned(&mut self, gfid: Gfid) {
        self.invalidate(&gfid);
        self.recalled.remove(&gfid);
    }

    fn invalidate(&mut self, gfid: &Gfid) {
        self.remove(gfid);
        self.dropped.remove(gfid);
        self.activity[gfid].ended = LogicalTime::now();
        self.check();
    }

    pub fn is_quiet_since(&self, gfid: &Gfid, since: LogicalTime) -> bool {
        self.activity[gfid].is_quiet_since(since)
    }

    pub fn coverage(&self, gfid: &Gfid, since: LogicalTime, until: Duration) -> LeaseCoverage {
        let slot = &self.activity[gfid];
        if slot.ended.max(slot.uncovered) > since || self.dropped.contains_key(gfid) {
            LeaseCoverage::Uncovered
        } else if self.leases.contains(gfid) {
            LeaseCoverage::Until(until)
        } else {
            LeaseCoverage::NotInvolved
        }
    }
}
