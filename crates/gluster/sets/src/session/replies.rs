//! Builds the replies that a session gives from its cache instead of calling the brick.

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{Attributes, Lookup, PrePost, Reply, Request, Values};
use gluster_format::lease::{DISPERSE_XATTR_PREFIX, Facts, SHARD_XATTR_PREFIX, is_in_facts};
use gluster_format::rpc::Caller;
use gluster_format::xdr::Xdr;

use super::cache::Cache;
use super::fragments;
use crate::{Errno, RawReply};

/// Prefixes of application xattrs, which a brick stores but never synthesizes.
const APPLICATION_XATTRS: [&[u8]; 3] = [b"user.", b"system.posix_acl_", b"security."];

pub(super) fn success<'a>(body: impl Xdr<'a>) -> RawReply {
    RawReply::encode(&Reply { result: 0, errno: 0, xdata: Dict::ABSENT, body })
}

fn failure<'a, B: Xdr<'a> + Default>(errno: Errno) -> RawReply {
    RawReply::encode(&Reply { result: -1, errno: errno.0, xdata: Dict::ABSENT, body: B::default() })
}

/// The inode's cached state, unless the layer above needs the brick's own answer to this request.
pub(super) fn usable<'a>(
    facts: Option<Facts<'a>>,
    caller: &Caller<'_>,
    request: &Request<'_>,
) -> Option<Facts<'a>> {
    facts.filter(|facts| !fragments::needs_brick(caller, request, &facts.xattrs))
}

pub(super) fn from_cache(cache: &mut Cache, caller: &Caller<'_>, request: &Request<'_>) -> Option<RawReply> {
    match request {
        Request::Lookup(named) => match resolve(cache, caller, named)? {
            Some(gfid) => found(named, usable(cache.facts(&gfid), caller, request)?),
            None => Some(failure::<PrePost>(Errno::NOENT)),
        },
        Request::Stat(stat) if stat.xdata.pairs.is_empty() => Some(success(Attributes {
            attributes: usable(cache.facts(&stat.gfid), caller, request)?.attributes,
        })),
        // The inode has only internal xattrs, which applications cannot see.
        Request::GetXattr(get)
            if caller.pid > 0 && !usable(cache.facts(&get.gfid), caller, request)?.has_other_xattrs =>
        {
            if get.name.is_empty() {
                return Some(success(Values::default()));
            }
            let is_plain = APPLICATION_XATTRS.iter().any(|prefix| get.name.starts_with(prefix));
            is_plain.then(|| failure::<Values<'_>>(Errno::NODATA))
        }
        _ => None,
    }
}

/// The inode that a lookup finds. `Some(None)` means that there is none, and `None` that the brick must be asked.
fn resolve(cache: &mut Cache, caller: &Caller<'_>, request: &Lookup<'_>) -> Option<Option<Gfid>> {
    let is_known = |key: &[u8]| {
        is_in_facts(key) && !key.contains(&b'*') || fragments::is_dispensable(&request.xdata, key)
    };
    request.xdata.pairs.iter().all(|(key, _)| is_known(key)).then_some(())?;
    if request.name.is_empty() {
        Some(Some(request.gfid))
    } else {
        cache.name(caller, &request.parent, &request.name)
    }
}

fn found(request: &Lookup<'_>, mut facts: Facts<'_>) -> Option<RawReply> {
    // Bricks of earlier releases count these xattrs among the others.
    let is_missing = |key: &[u8]| {
        [SHARD_XATTR_PREFIX, DISPERSE_XATTR_PREFIX].iter().any(|it| key.starts_with(it.as_bytes()))
            && !facts.xattrs.contains(key)
    };
    if facts.has_other_xattrs && request.xdata.pairs.iter().any(|(key, _)| is_missing(key)) {
        return None;
    }
    facts.xattrs.pairs.retain(|(key, _)| request.xdata.contains(key));
    let body = PrePost { pre: facts.attributes, ..PrePost::default() };
    Some(RawReply::encode(&Reply { result: 0, errno: 0, xdata: facts.xattrs, body }))
}
