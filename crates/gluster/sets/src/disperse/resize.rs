//! Changes a file's size and allocation: truncate, fallocate, discard and zerofill.
//!
//! Fragments grow before the stored size does, and shrink after it. A dirty file may therefore have leftovers
//! beyond its end, which are removed before it grows again.

use std::ops::Range;
use std::sync::Arc;

use gluster_erasure::CHUNK_BYTES;
use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{ANONYMOUS_FD, Discard, FTruncate, Fallocate, PrePost, Request, Truncate};
use gluster_format::open_flags::OpenFlags;
use gluster_format::rpc::Caller;

use super::DisperseSet;
use super::claims::CONTENTS;
use super::eager_lock::Access;
use super::fragment::{DATA, SIZE, counters};
use super::journal::{EXTENT_STRIPES_MAX, Extent};
use super::target::Target;
use super::transaction::Change;
use super::transaction::Transaction;
use super::write::WriteContext;
use crate::errno::ensure;
use crate::keys::internal_xdata;
use crate::operation::Reach;
use crate::{Errno, RawReply, Result};

/// The end of a byte range, unless it is beyond the largest file.
pub fn checked_end(offset: u64, length: u64) -> Result<u64> {
    offset.checked_add(length).filter(|end| *end <= i64::MAX as u64).ok_or(Errno::FBIG)
}

/// The request that sets the length of a fragment on the brick with this transport number.
pub fn set_length(target: &Target, number: usize, offset: u64) -> Request<'static> {
    match (target.gfid(), target.fd(number)) {
        (gfid, ANONYMOUS_FD) => Request::Truncate(Truncate { gfid, offset, ..Truncate::default() }),
        (gfid, fd) => Request::FTruncate(FTruncate { gfid, fd, offset, ..FTruncate::default() }),
    }
}

impl Transaction {
    pub(super) async fn store_size(&self, size: u64) -> Result<()> {
        debug_assert!(self.has_marked(DATA), "a new size precedes the dirty mark");
        let values: Dict<'_> =
            Dict::from_iter([(SIZE.as_bytes(), counters(&[size.wrapping_sub(self.size())]))]);
        let request = |target: &Target, number: usize| target.add(number, values.clone(), Dict::ABSENT);
        let answers = self.send_own(self.members(Change::Data), request).await;
        self.confirm_answers(&answers).await.map_err(|errno| self.abandon(errno))?;
        self.contents().size = size;
        Ok(())
    }

    /// Removes what a file has beyond its end. The caller has claimed all of its contents.
    pub(super) async fn trim(&self) -> Result<()> {
        let size = self.size();
        let target = self.set().writable_target(self.gfid());
        let last = size / self.set().stripe_bytes();
        let used = (size % self.set().stripe_bytes()) as usize;
        let is_loose = {
            let contents = self.contents();
            // A torn stripe can only be replaced whole.
            contents.has_loose_tail && used != 0 && !contents.journal.is_torn(&(last..last + 1))
        };
        let is_zero = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
        if is_loose && !is_zero(&self.read_stripe(&target, last).await?[used..]) {
            let caller = &Caller::default();
            let flags = OpenFlags::NONE;
            let writer = WriteContext { target: &target, caller, flags, xdata: &Dict::ABSENT };
            self.write_bytes(&writer, size, &vec![0; self.set().stripe_bytes() as usize - used]).await?;
        }
        self.contents().has_loose_tail = false;
        if self.contents().has_long_fragment {
            self.set_lengths(&target, &Caller::default(), size).await?;
            self.contents().has_long_fragment = false;
        }
        Ok(())
    }

    /// Gives the fragments the length for a file of `size` bytes.
    pub(super) async fn set_lengths(
        &self,
        target: &Target,
        caller: &Caller<'_>,
        size: u64,
    ) -> Result<RawReply> {
        let request =
            |brick: usize| set_length(target, self.set().numbers[brick], self.set().fragment_bytes(size));
        let (answers, agreed) = self.set().apply(&[self], Change::Data, caller, request, |_| Ok(())).await;
        answers.take(agreed?.intersection(self.good()))
    }

    async fn shrink(&self, size: u64) -> Result<()> {
        // The stored journal may describe finished writes to stripes that are about to go.
        self.store_journal().await?;
        let has_fewer_stripes = self.set().fragment_bytes(size) < self.set().fragment_bytes(self.size());
        self.store_size(size).await?;
        {
            let mut contents = self.contents();
            contents.journal.remove_torn(&(self.set().stripes_of(0..size).end..u64::MAX));
            contents.has_loose_tail = true;
            contents.has_long_fragment = has_fewer_stripes;
            contents.needs_flush = true;
            contents.tail = None;
        }
        let clean_up = async {
            self.store_journal().await?;
            self.trim().await
        };
        match clean_up.await {
            // The new size was visible before another client removed the file.
            Err(Errno::NOENT | Errno::STALE) => Ok(()),
            done => done,
        }
    }

    async fn discard_stripes(&self, writer: &WriteContext<'_>, stripes: Range<u64>) -> Result<RawReply> {
        let members = self.prepare(Change::Data).await?;
        let [offset, size] = [stripes.start, stripes.end - stripes.start].map(|it| it * CHUNK_BYTES as u64);
        let new = vec![crc32c::crc32c(&vec![0; size as usize]); self.set().numbers.len()];
        let request = |brick: usize| {
            let gfid = self.gfid();
            let fd = writer.target.fd(self.set().numbers[brick]);
            Request::Discard(Discard { gfid, fd, offset, size, ..Discard::default() })
        };
        let extent = Extent { serial: 0, stripes: stripes.clone(), new, old: None };
        let send = || self.set().send(self.connected(), members, writer.caller, request);
        let (serial, answers) = self.journaled(members, vec![extent], send).await;
        if answers.succeeded().intersection(self.good()).len() < self.set().data_bricks() {
            return Err(Box::pin(self.undo_write(serial, &stripes, &[], &answers)).await);
        }
        self.finish_overwrite(serial, &stripes, answers.succeeded()).await?;
        answers.take(self.good())
    }
}

impl DisperseSet {
    /// The set's only copy always has the change, so it meets any `Reach`.
    pub async fn truncate_alone(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        gfid: Gfid,
        size: u64,
        _: Reach,
    ) -> Result<()> {
        self.require_connection()?;
        self.truncate(caller, (gfid, ANONYMOUS_FD), size).await.map(drop)
    }

    pub(super) async fn truncate(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        (gfid, fd): (Gfid, i64),
        size: u64,
    ) -> Result<PrePost> {
        checked_end(size, 0)?;
        let target = self.target_of(gfid, fd)?;
        let connection = self.connection();
        let transaction = self.join(gfid, CONTENTS, Access::Write).await?;
        transaction.require_readable().await?;
        // The caller's own locks may have been lost while this one was awaited.
        ensure(self.connection() == connection, Errno::NOTCONN)?;
        let old = transaction.size();
        if size > old {
            transaction.trim().await?;
        }
        // Before a file shrinks, this only checks the caller's permission and sets the times.
        let reply = transaction.set_lengths(&target, caller, size.max(old)).await?;
        if size < old {
            transaction.shrink(size).await?;
        } else if size > old {
            transaction.store_size(size).await?;
        }
        self.sized_attributes(&reply, [old, size])
    }

    pub(super) async fn fallocate(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        (gfid, fd): (Gfid, i64),
        bytes: Range<u64>,
        keeps_size: bool,
        xdata: &Dict<'_>,
    ) -> Result<PrePost> {
        ensure(!bytes.is_empty(), Errno::INVAL)?;
        let end = bytes.end;
        let target = self.target_of(gfid, fd)?;
        let transaction = self.join_to_resize(gfid).await?;
        let old = transaction.size();
        let stripes = self.stripes_of(bytes);
        let [offset, size] = [stripes.start, stripes.end - stripes.start].map(|it| it * CHUNK_BYTES as u64);
        let request = |brick: usize| {
            let fd = target.fd(self.numbers[brick]);
            Request::Fallocate(Fallocate {
                gfid,
                fd,
                flags: keeps_size.into(),
                offset,
                size,
                xdata: xdata.clone(),
            })
        };
        let (answers, agreed) = self.apply(&[&transaction], Change::Data, caller, request, |_| Ok(())).await;
        let reply = answers.take(agreed?.intersection(transaction.good()));
        if reply.is_err() {
            // A brick that ran out of space may have allocated a part.
            transaction.contents().has_long_fragment = true;
            transaction.trim().await?;
        } else if end > old && !keeps_size {
            transaction.store_size(end).await?;
        }
        self.sized_attributes(&reply?, [old, transaction.size()])
    }

    /// Zeroes a range and leaves it allocated. The first allocation fails before any data has changed.
    pub(super) async fn zero_fill(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        file: (Gfid, i64),
        bytes: Range<u64>,
        xdata: &Dict<'_>,
    ) -> Result<PrePost> {
        let mut first = self.fallocate(caller, file, bytes.clone(), false, xdata).await?;
        let punched = self.discard(caller, file, bytes.clone()).await;
        // This takes only the space that has just been freed.
        let last = punched.and(self.fallocate(caller, file, bytes, true, &internal_xdata()).await)?;
        // The first allocation has the file's net growth, but only the last shows a migration that has begun meanwhile.
        first.post.mode = last.post.mode;
        Ok(first)
    }

    /// Punches a hole. The stripes at its edges are overwritten with zeros instead. That comes first, because at its
    /// reserve a brick refuses any write to a file with a hole.
    pub(super) async fn discard(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        (gfid, fd): (Gfid, i64),
        bytes: Range<u64>,
    ) -> Result<PrePost> {
        let target = self.target_of(gfid, fd)?;
        let transaction = self.join(gfid, self.stripes_of(bytes.start..bytes.end + 1), Access::Write).await?;
        let size = transaction.size();
        let start = bytes.start.min(size);
        let end = bytes.end.min(size);
        let whole_start = start.next_multiple_of(self.stripe_bytes()).min(end);
        let whole_end = (end - end % self.stripe_bytes()).max(whole_start);
        let writer = WriteContext { target: &target, caller, flags: OpenFlags::NONE, xdata: &Dict::ABSENT };
        let zeros = |bytes: Range<u64>| vec![0; (bytes.end - bytes.start) as usize];
        let mut reply = transaction.write_bytes(&writer, start, &zeros(start..whole_start)).await?;
        if whole_end < end {
            reply = transaction.write_bytes(&writer, whole_end, &zeros(whole_end..end)).await?;
        }
        let whole = whole_start / self.stripe_bytes()..whole_end / self.stripe_bytes();
        for first in whole.clone().step_by(EXTENT_STRIPES_MAX as usize) {
            let part = first..whole.end.min(first + EXTENT_STRIPES_MAX);
            reply = transaction.discard_stripes(&writer, part).await?;
        }
        self.sized_attributes(&reply, [size; 2])
    }
}
