//! Builds the replies that a session gives from its cache instead of calling the brick.

use gluster_format::dict::Dict;
use gluster_format::fop::{Attributes, Lookup, PrePost, Reply, Request, Values};
use gluster_format::lease::{DISPERSE_XATTR_PREFIX, Facts, SHARD_XATTR_PREFIX, is_in_facts};
use gluster_format::rpc::Caller;
use gluster_format::xdr::Xdr;

use super::cache::Cache;
use crate::keys::LOCKS_IN_DOMAIN;
use crate::{Errno, RawReply};

/// Prefixes of application xattrs, which a brick stores but never synthesizes.
const APPLICATION_XATTRS: [&[u8]; 3] = [b"user.", b"system.posix_acl_", b"security."];

/// A dispersed inode's xattrs that show a transaction, unless they are zeros.
const DISPERSE_MARKS: [&str; 2] = ["trusted.ec.dirty", "trusted.ec.journal"];

pub(super) fn success<'a>(body: impl Xdr<'a>) -> RawReply {
    RawReply::encode(&Reply { result: 0, errno: 0, xdata: Dict::ABSENT, body })
}

fn failure<'a, B: Xdr<'a> + Default>(errno: Errno) -> RawReply {
    RawReply::encode(&Reply { result: -1, errno: errno.0, xdata: Dict::ABSENT, body: B::default() })
}

pub(super) fn from_cache(cache: &mut Cache, caller: &Caller<'_>, request: &Request<'_>) -> Option<RawReply> {
    match request {
        Request::Lookup(request) => lookup(cache, caller, request),
        Request::Stat(request) if request.xdata.pairs.is_empty() => {
            Some(success(Attributes { attributes: cache.facts(&request.gfid)?.attributes }))
        }
        // The inode has only internal xattrs, which applications cannot see.
        Request::GetXattr(request) if caller.pid > 0 && !cache.facts(&request.gfid)?.has_other_xattrs => {
            if request.name.is_empty() {
                // A disperse set compares its bricks' lists, with the internal xattrs.
                let is_dispersed = has_dispersal_key(&cache.facts(&request.gfid)?.xattrs);
                return (!is_dispersed).then(|| success(Values::default()));
            }
            let is_plain = APPLICATION_XATTRS.iter().any(|prefix| request.name.starts_with(prefix));
            is_plain.then(|| failure::<Values<'_>>(Errno::NODATA))
        }
        _ => None,
    }
}

pub(super) fn has_dispersal_key(xattrs: &Dict<'_>) -> bool {
    xattrs.pairs.iter().any(|(key, _)| key.starts_with(DISPERSE_XATTR_PREFIX.as_bytes()))
}

fn is_in_transaction(facts: &Facts<'_>) -> bool {
    let mut marks = DISPERSE_MARKS.iter().filter_map(|key| facts.xattrs.get(key)?.as_bytes());
    marks.any(|mark| mark.iter().any(|byte| *byte != 0))
}

fn lookup(cache: &mut Cache, caller: &Caller<'_>, request: &Lookup<'_>) -> Option<RawReply> {
    // A disperse set also asks for the number of locks, which matters only during a transaction.
    let is_dispersed = has_dispersal_key(&request.xdata);
    let is_known = |key: &[u8]| {
        is_in_facts(key) && !key.contains(&b'*') || is_dispersed && key == LOCKS_IN_DOMAIN.as_bytes()
    };
    request.xdata.pairs.iter().all(|(key, _)| is_known(key)).then_some(())?;
    let gfid = if request.name.is_empty() {
        Some(request.gfid)
    } else {
        cache.name(caller, &request.parent, &request.name)?
    };
    let Some(gfid) = gfid else { return Some(failure::<PrePost>(Errno::NOENT)) };
    let mut facts = cache.facts(&gfid).filter(|facts| !is_in_transaction(facts))?;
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
