//! Lists a brick's inodes by their handles, in the order of their gfids. A walk in that order meets a file with
//! several names once, and can continue from any gfid whatever has been renamed meanwhile.

use gluster_format::{Gfid, brick};
use rustix::io::{Errno, Result};
use uuid::Uuid;

use crate::store::Store;

/// A listing ends with the directory in which it reaches this many.
const BATCH: usize = 1024;

fn sorted_names(store: &Store, path: &str) -> Result<Vec<Vec<u8>>> {
    let mut names = match store.tree().root.fd.open_directory(path.as_bytes()) {
        Err(Errno::NOENT | Errno::NOTDIR) => Vec::new(),
        directory => directory?.names(|_| true, usize::MAX)?,
    };
    names.sort_unstable();
    Ok(names)
}

/// The numbers that name a directory's subdirectories, from `least` on.
fn numbers(store: &Store, path: &str, least: u8) -> Result<Vec<u8>> {
    let number =
        |name: &Vec<u8>| u8::from_str_radix(str::from_utf8(name).ok().filter(|it| it.len() == 2)?, 16).ok();
    Ok(sorted_names(store, path)?.iter().filter_map(number).filter(|number| *number >= least).collect())
}

/// Some of the gfids that follow `last`, without a gap. Empty at the end.
pub fn after(store: &Store, last: &Gfid) -> Result<Vec<Gfid>> {
    let within = |first: u8| -> Result<Vec<Gfid>> {
        let path = format!("{}/{first:02x}", brick::INTERNAL_DIR);
        let mut gfids: Vec<Gfid> = Vec::new();
        for second in numbers(store, &path, if first == last[0] { last[1] } else { 0 })? {
            let names = sorted_names(store, &format!("{path}/{second:02x}"))?;
            let found =
                names.iter().filter_map(|name| Uuid::try_parse_ascii(name).ok()).map(Uuid::into_bytes);
            gfids.extend(found.filter(|gfid| gfid > last && gfid[..2] == [first, second]));
            if gfids.len() >= BATCH {
                break;
            }
        }
        gfids.sort_unstable();
        Ok(gfids)
    };
    for first in numbers(store, brick::INTERNAL_DIR, last[0])? {
        let gfids = within(first)?;
        if !gfids.is_empty() {
            return Ok(gfids);
        }
    }
    Ok(Vec::new())
}
