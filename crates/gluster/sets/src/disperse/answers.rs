//! Sends a request to several bricks of a disperse set, and compares their answers.

use bytes::Bytes;
use futures_channel::oneshot::Receiver;
use futures_util::future::BoxFuture;
use gluster_format::dict::Value;
use gluster_format::fop::{FXattrOp, Request, Write, XattrOp};
use gluster_format::lease::NO_FACTS_KEY;
use gluster_format::rpc::Caller;
use gluster_format::xdr::Xdr;

use super::DisperseSet;
use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::{Errno, Payload, RawReply, Result};

/// Errors that a sound brick gives for an inode that exists.
const REFUSALS: [Errno; 4] = [Errno::NODATA, Errno::EXIST, Errno::PERM, Errno::ACCES];

/// Groups bricks by equal keys, the largest group first. Groups of one size keep the order of their first
/// bricks.
pub fn groups<K: PartialEq>(keys: impl IntoIterator<Item = (usize, K)>) -> Vec<(K, BrickSet)> {
    let mut groups: Vec<(K, BrickSet)> = Vec::new();
    for (brick, key) in keys {
        match groups.iter_mut().find(|(other, _)| *other == key) {
            Some((_, bricks)) => *bricks = bricks.with(brick),
            None => groups.push((key, BrickSet::one(brick))),
        }
    }
    groups.sort_by_key(|(_, bricks)| std::cmp::Reverse(bricks.len()));
    groups
}

/// Bricks differ in which of ENOENT and ESTALE they give for a missing inode.
fn unified(errno: Errno) -> Errno {
    errno.replace(Errno::STALE, Errno::NOENT)
}

/// Each brick's reply or error for one request. A brick that could not be reached has ENOTCONN.
#[derive(Debug, Default)]
pub struct Answers(Vec<(usize, Result<RawReply>)>);

impl Answers {
    pub fn iter(&self) -> impl Iterator<Item = (usize, Result<&RawReply>)> {
        self.0.iter().map(|(brick, answer)| (*brick, answer.as_ref().map_err(|errno| *errno)))
    }

    pub fn extend(&mut self, more: Self) {
        self.0.extend(more.0);
    }

    pub fn succeeded(&self) -> BrickSet {
        self.iter().filter(|(_, answer)| answer.is_ok()).map(|(brick, _)| brick).collect()
    }

    pub fn failed_with(&self, errno: Errno) -> BrickSet {
        self.iter().filter(|(_, answer)| answer.err() == Some(errno)).map(|(brick, _)| brick).collect()
    }

    /// The successful replies that are well-formed.
    pub fn decoded<'a, T: Xdr<'a>>(&'a self) -> Vec<(usize, T)> {
        self.iter().filter_map(|(brick, answer)| Some((brick, answer.ok()?.decode().ok()?.0))).collect()
    }

    /// The most common error other than ENOTCONN, with the bricks that gave it.
    fn commonest_error(&self) -> Option<(Errno, BrickSet)> {
        let errors = || self.iter().filter_map(|(brick, answer)| Some((brick, answer.err()?)));
        let replied = errors().filter(|(_, errno)| *errno != Errno::NOTCONN);
        let bricks = groups(replied.map(|(brick, errno)| (brick, unified(errno)))).first()?.1;
        errors().find(|(brick, _)| bricks.contains(*brick)).map(|(_, errno)| (errno, bricks))
    }

    /// The error of a request that succeeded on fewer than `needed` bricks.
    pub fn error(&self, needed: usize) -> Errno {
        let is_reachable = self.failed_with(Errno::NOTCONN).is_empty();
        match self.commonest_error() {
            Some((errno, bricks)) if bricks.len() >= needed => errno,
            Some((errno @ (Errno::NOSPC | Errno::DQUOT), _)) => errno,
            _ if self.is_overtaken_by_unlink() => Errno::STALE,
            _ if is_reachable && self.0.len() >= needed => Errno::IO,
            _ => Errno::NOTCONN,
        }
    }

    /// Whether some bricks have executed or refused a request alike, and an unlink has overtaken it on the rest.
    fn is_overtaken_by_unlink(&self) -> bool {
        let stale = self.failed_with(Errno::STALE);
        let mut outcomes =
            REFUSALS.into_iter().map(|errno| self.failed_with(errno)).chain([self.succeeded()]);
        let gone = stale.union(self.failed_with(Errno::NOENT)).len();
        !stale.is_empty() && outcomes.any(|alike| alike.len() + gone == self.0.len())
    }

    /// The bricks that succeeded, if they are at least `needed`.
    pub fn require(&self, needed: usize) -> Result<BrickSet> {
        Some(self.succeeded()).filter(|bricks| bricks.len() >= needed).ok_or_else(|| self.error(needed))
    }

    /// Groups the bricks that replied by their error or by the `key` of their reply.
    pub fn vote<'a, K: PartialEq>(
        &'a self,
        key: impl Fn(&'a RawReply) -> Result<K>,
    ) -> Vec<(Result<K>, BrickSet)> {
        let keys = self.iter().map(|(brick, answer)| (brick, answer.and_then(&key).map_err(unified)));
        groups(keys.filter(|(_, key)| !matches!(key, Err(Errno::NOTCONN))))
    }

    /// The answer of the first of `bricks`.
    pub fn take(self, bricks: BrickSet) -> Result<RawReply> {
        let first = self.0.into_iter().find(|(brick, _)| bricks.contains(*brick));
        first.ok_or(Errno::NOTCONN)?.1
    }
}

impl DisperseSet {
    /// Sends a request to each of `bricks` at once. A brick that has reconnected since the snapshot has lost
    /// the locks and descriptors of that time, so it is skipped and answers ENOTCONN.
    pub(super) fn send<'r>(
        &self,
        connected: &ConnectionSnapshot,
        bricks: BrickSet,
        caller: &Caller<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> BoxFuture<'static, Answers> {
        self.send_with(connected, bricks, caller, &[], request)
    }

    /// Spares a brick the reading of a fragment's attributes after each call, while its file has buffered writes. Only
    /// their start needs any.
    fn without_facts<'r>(&self, mut request: Request<'r>) -> Request<'r> {
        if let Request::Write(Write { gfid, xdata, .. })
        | Request::XattrOp(XattrOp { gfid, xdata, .. })
        | Request::FXattrOp(FXattrOp { gfid, xdata, .. }) = &mut request
            && self.delegations.is_confined(gfid)
        {
            xdata.push(NO_FACTS_KEY.as_bytes(), Value::Int(1));
        }
        request
    }

    /// Like [`Self::send`], with a payload for each of `bricks` in order.
    pub(super) fn send_with<'r>(
        &self,
        connected: &ConnectionSnapshot,
        bricks: BrickSet,
        caller: &Caller<'_>,
        payloads: &[Bytes],
        request: impl Fn(usize) -> Request<'r>,
    ) -> BoxFuture<'static, Answers> {
        let call = |(turn, brick): (usize, usize)| {
            let payload = payloads.get(turn).map(Payload::from).unwrap_or_default();
            let request = connected.is_still_connected(brick).then(|| self.without_facts(request(brick)));
            let request = request.filter(|request| !self.delegations.lacks_delegation(brick, request));
            (
                brick,
                request.map(|request| self.transport.call(self.numbers[brick], caller, &request, payload)),
            )
        };
        let calls: Vec<(usize, Option<Receiver<RawReply>>)> = bricks.iter().enumerate().map(call).collect();
        Box::pin(async move {
            let mut answers = Answers(Vec::with_capacity(calls.len()));
            for (brick, call) in calls {
                let reply = match call {
                    Some(call) => RawReply::receive(call).await,
                    None => Err(Errno::NOTCONN),
                };
                answers.0.push((brick, reply));
            }
            answers
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(errors: [Errno; 2]) -> Errno {
        Answers(errors.repeat(3).into_iter().map(Err).enumerate().collect()).error(4)
    }

    #[test]
    fn an_unlink_that_overtakes_a_refused_request_is_no_io_error() {
        assert_eq!(error([Errno::STALE, Errno::NODATA]), Errno::STALE);
        assert_eq!(error([Errno::EXIST, Errno::STALE]), Errno::STALE);
        assert_eq!(error([Errno::STALE, Errno::IO]), Errno::IO);
        assert_eq!(error([Errno::NODATA, Errno::EXIST]), Errno::IO);
    }
}
