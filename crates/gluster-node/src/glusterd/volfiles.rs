//! Volfiles by the names under which they are asked for.

use gluster_engine::graph::{self, Reader};
use gluster_engine::pool::Pool;

/// The volfile of a client or of a self-heal daemon. User and password are told to root on this server only.
pub fn of(pool: &Pool, key: &str, is_local: bool) -> Option<String> {
    let key = key.trim_start_matches('/');
    if let Some(name) = key.strip_prefix("shd/") {
        let volume = pool.volume(name).ok().filter(|volume| is_local && volume.is_replicated())?;
        return Some(graph::self_heal(volume));
    }
    let name = key.strip_suffix(".tcp-fuse").unwrap_or(key);
    let reader = if is_local { Reader::Trusted } else { Reader::Anybody };
    pool.volume(name).ok().map(|volume| graph::client(volume, reader))
}
