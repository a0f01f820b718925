//! `server.manage-gids`: a caller's supplementary groups come from this server's user database, not from the client.

use std::collections::HashMap;
use std::mem::MaybeUninit;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The cache size. Clients choose the ids, so a full cache is simply emptied.
const USERS_MAX: usize = 4096;

/// The buffer size for the strings of one passwd entry.
const ENTRY_BYTES_MAX: usize = 64 << 10;

/// `NGROUPS_MAX` of Linux.
const GROUPS_MAX: usize = 65_536;

/// A cache entry: the time at which a user's supplementary groups were looked up, and their gids.
type Entry = (Instant, Vec<u32>);

/// Caches each user's supplementary groups for `server.gid-timeout`.
#[derive(Debug)]
pub struct GroupCache {
    timeout: Duration,
    cache: Mutex<HashMap<(u32, u32), Entry>>,
}

impl GroupCache {
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, cache: Mutex::default() }
    }

    /// The groups of a user with this primary group. A user unknown to this server has none.
    pub fn of(&self, uid: u32, gid: u32) -> Vec<u32> {
        let cache = || self.cache.lock();
        if let Some((_, groups)) = cache().get(&(uid, gid)).filter(|(at, _)| at.elapsed() < self.timeout) {
            return groups.clone();
        }
        // Look up without holding the lock: a directory service can take seconds.
        let groups = look_up(uid, gid).unwrap_or_default();
        let mut cache = cache();
        if cache.len() >= USERS_MAX {
            cache.clear();
        }
        cache.insert((uid, gid), (Instant::now(), groups.clone()));
        groups
    }
}

fn look_up(uid: u32, gid: u32) -> Option<Vec<u32>> {
    let mut entry = MaybeUninit::<libc::passwd>::uninit();
    let mut strings = vec![0; ENTRY_BYTES_MAX];
    let mut found: *mut libc::passwd = std::ptr::null_mut();
    // SAFETY: all pointers are to live, writable memory, and `strings` has the length that is passed.
    unsafe { libc::getpwuid_r(uid, entry.as_mut_ptr(), strings.as_mut_ptr(), strings.len(), &raw mut found) };
    // SAFETY: `found` is null, or points to `entry`, which the call has then filled.
    let name: *const libc::c_char = unsafe { found.as_ref() }?.pw_name;
    let mut groups: Vec<u32> = vec![0; GROUPS_MAX];
    let mut count = GROUPS_MAX as libc::c_int;
    // SAFETY: `name` is a C string inside `strings`, and `groups` can hold `count` ids.
    unsafe { libc::getgrouplist(name, gid, groups.as_mut_ptr(), &raw mut count) };
    groups.get(..usize::try_from(count).ok()?).map(<[u32]>::to_vec)
}
