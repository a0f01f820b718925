//! Writes a file: completes partial stripes, encodes them, and sends each brick its fragment.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use gluster_erasure::CHUNK_BYTES;
use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{PrePost, Reply, Request, Write};
use gluster_format::open_flags::{O_APPEND, O_DSYNC, OpenFlags};
use gluster_format::rpc::Caller;

use super::DisperseSet;
use super::answers::Answers;
use super::claims::{ATTRIBUTES, CONTENTS};
use super::eager_lock::{Access, Joined};
use super::journal::{EXTENT_STRIPES_MAX, Extent};
use super::resize::checked_end;
use super::target::Target;
use super::transaction::Change;
use super::transaction::Transaction;
use crate::brick_set::BrickSet;
use crate::errno::ensure;
use crate::inode::Fds;
use crate::operation::{DataChange, DataOptions};
use crate::{Allocation, Errno, Inode, RawReply, Result};

/// The descriptor, credentials and options of a write's requests to the bricks.
pub struct WriteContext<'a> {
    pub target: &'a Target,
    pub caller: &'a Caller<'a>,
    pub flags: OpenFlags,
    pub xdata: &'a Dict<'a>,
}

/// The number and the former data of each stripe that a write changes in part.
type OldStripes = Vec<(u64, Vec<u8>)>;

impl DisperseSet {
    pub async fn change_data(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        (inode, fds): (&Arc<Inode>, &Fds),
        change: DataChange<'_>,
        options: DataOptions,
        precondition: &(dyn Fn() -> Result<()> + Sync),
    ) -> Result<PrePost> {
        let attempt = || async move {
            precondition()?;
            self.apply_change(caller, (inode.gfid, fds[0]), change, options).await
        };
        self.until_steady(attempt).await
    }

    /// Changes a file's data through DHT's descriptor, and returns its attributes from before and after.
    pub(super) async fn apply_change(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        file: (Gfid, i64),
        change: DataChange<'_>,
        options: DataOptions,
    ) -> Result<PrePost> {
        self.require_connection()?;
        let xdata = &options.extend(Dict::default());
        match change {
            DataChange::Write { offset, bytes } => {
                self.write(caller, file, offset, &bytes, options.open_flags(), xdata).await
            }
            DataChange::Truncate(size) => Box::pin(self.truncate(caller, file, size)).await,
            DataChange::Allocate { what, offset, size } => {
                let bytes = offset..checked_end(offset, size)?;
                match what {
                    Allocation::Allocate { keeps_size } => {
                        Box::pin(self.fallocate(caller, file, bytes, keeps_size, xdata)).await
                    }
                    Allocation::PunchHole => Box::pin(self.discard(caller, file, bytes)).await,
                    Allocation::ZeroRange { .. } => {
                        Box::pin(self.zero_fill(caller, file, bytes, xdata)).await
                    }
                }
            }
            DataChange::Sync { .. } => Box::pin(self.fsync(file)).await,
        }
    }

    async fn write(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        (gfid, fd): (Gfid, i64),
        offset: u64,
        bytes: &[u8],
        write_flags: OpenFlags,
        xdata: &Dict<'_>,
    ) -> Result<PrePost> {
        let target = self.target_of(gfid, fd)?;
        let flags = write_flags | target.flags();
        let length = bytes.len() as u64;
        let end = offset.saturating_add(length);
        let mut in_place = None;
        if !flags.intersects(O_APPEND) {
            let stripes = self.stripes_of(offset..end + u64::from(bytes.is_empty()));
            in_place = Some(self.join(gfid, stripes, Access::Write).await?);
        }
        let transaction = match in_place.filter(|transaction| end <= transaction.size()) {
            Some(transaction) => transaction,
            None => self.join_to_resize(gfid).await?,
        };
        let size = transaction.size();
        let offset = if flags.intersects(O_APPEND) { size } else { offset };
        let end = checked_end(offset, length)?;
        let writer = WriteContext { target: &target, caller, flags: write_flags & !O_APPEND, xdata };
        let reply = transaction.write_bytes(&writer, offset, bytes).await?;
        if end > size && !bytes.is_empty() {
            transaction.store_size(end).await?;
            if flags.intersects(O_DSYNC) {
                transaction.flush_file(&Dict::ABSENT).await?;
            }
        }
        self.sized_attributes(&reply, [size, transaction.size()])
    }

    async fn fsync(self: &Arc<Self>, (gfid, fd): (Gfid, i64)) -> Result<PrePost> {
        self.target_of(gfid, fd)?;
        let transaction = self.join(gfid, ATTRIBUTES, Access::Sync).await?;
        ensure(transaction.contents().undecided.is_empty(), Errno::NOTCONN)?;
        let reply = transaction.flush_file(&Dict::default()).await?;
        self.sized_attributes(&reply, [transaction.size(); 2])
    }

    /// Joins a transaction in order to change a file's size, once nothing is left beyond the present one.
    pub(super) async fn join_to_resize(self: &Arc<Self>, gfid: Gfid) -> Result<Joined> {
        let transaction = self.join(gfid, CONTENTS, Access::Write).await?;
        transaction.require_readable().await?;
        Box::pin(transaction.trim()).await?;
        Ok(transaction)
    }

    /// The attributes in a brick's reply to a change of a file, given the file's size before and after.
    pub(super) fn sized_attributes(&self, reply: &RawReply, [before, after]: [u64; 2]) -> Result<PrePost> {
        let PrePost { pre, mut post } = reply.body()?;
        if after < before {
            // The brick has answered before its fragment was cut.
            post.blocks = post.blocks.min(self.fragment_bytes(after).div_ceil(512));
        }
        Ok(PrePost { pre: self.file_attributes(pre, before), post: self.file_attributes(post, after) })
    }
}

impl Transaction {
    /// Writes `bytes` without changing the stored size. Returns a good brick's reply.
    pub(super) async fn write_bytes(
        &self,
        writer: &WriteContext<'_>,
        offset: u64,
        bytes: &[u8],
    ) -> Result<RawReply> {
        let end = offset + bytes.len() as u64;
        let stripes = self.begin_write(offset..end).await?;
        let size = self.size();
        let mut old = Vec::new();
        let edges = [stripes.clone().next(), (stripes.start + 1..stripes.end).next_back()];
        for stripe in edges.into_iter().flatten() {
            let stored =
                stripe * self.set().stripe_bytes()..size.min((stripe + 1) * self.set().stripe_bytes());
            if !stored.is_empty() && (stored.start < offset || end < stored.end) {
                old.push((stripe, self.read_stripe(writer.target, stripe).await?));
            }
        }
        let data = self.complete_stripes(&stripes, &old, offset, bytes);
        let reply = self.write_stripes(writer, &stripes, &data, &old).await?;
        if end >= size && !bytes.is_empty() && !end.is_multiple_of(self.set().stripe_bytes()) {
            let last = data[data.len() - self.set().stripe_bytes() as usize..].to_vec();
            self.contents().tail = Some((stripes.end - 1, last));
        }
        Ok(reply)
    }

    /// Returns the stripes that hold `bytes`, if they can be written.
    async fn begin_write(&self, bytes: Range<u64>) -> Result<Range<u64>> {
        self.require_readable().await?;
        let stripes: Range<u64> = if bytes.is_empty() { 0..0 } else { self.set().stripes_of(bytes) };
        ensure(stripes.end - stripes.start <= EXTENT_STRIPES_MAX, Errno::INVAL).map(|()| stripes)
    }

    /// Pads `bytes` to whole stripes, with old data or zeros.
    fn complete_stripes<'a>(
        &self,
        stripes: &Range<u64>,
        old: &OldStripes,
        offset: u64,
        bytes: &'a [u8],
    ) -> Cow<'a, [u8]> {
        let position = |stripe: u64| ((stripe - stripes.start) * self.set().stripe_bytes()) as usize;
        if bytes.len() == position(stripes.end) {
            return bytes.into();
        }
        let mut data: Vec<u8> = vec![0; position(stripes.end)];
        for (stripe, old) in old {
            data[position(*stripe)..][..old.len()].copy_from_slice(old);
        }
        data[(offset % self.set().stripe_bytes()) as usize..][..bytes.len()].copy_from_slice(bytes);
        data.into()
    }

    async fn write_stripes(
        &self,
        writer: &WriteContext<'_>,
        stripes: &Range<u64>,
        data: &[u8],
        old: &OldStripes,
    ) -> Result<RawReply> {
        self.contents().tail.take_if(|(cached, _)| stripes.contains(cached));
        let members = self.prepare(Change::Data).await?;
        let fragments = self.set().encode_shared(members, data);
        let overwritten = self.within_file(stripes);
        let extents = self.journal_extents(&overwritten, members, &fragments, old);
        let offset = stripes.start * CHUNK_BYTES as u64;
        let length = fragments[0].len();
        let request = |brick: usize| {
            let gfid = self.gfid();
            let fd = writer.target.fd(self.set().numbers[brick]);
            let size = length as u32;
            let flags = writer.flags;
            let xdata = writer.xdata.clone();
            Request::Write(Write { gfid, fd, offset, size, flags, xdata })
        };
        let send = || self.set().send_with(self.connected(), members, writer.caller, &fragments, request);
        let (serial, answers) = self.journaled(members, extents, send).await;
        let replies = answers.decoded::<Reply<'_, ()>>().into_iter();
        let done: BrickSet =
            replies.filter(|(_, it)| it.result as usize == length).map(|(brick, _)| brick).collect();
        if done.intersection(self.good()).len() < self.set().data_bricks() {
            return Err(Box::pin(self.undo_write(serial, &overwritten, old, &answers)).await);
        }
        self.finish_overwrite(serial, stripes, done).await?;
        answers.take(done.intersection(self.good()))
    }

    /// Confirms an overwrite of whole stripes on the bricks `done`, and removes it from the journal.
    pub(super) async fn finish_overwrite(
        &self,
        serial: Option<u64>,
        stripes: &Range<u64>,
        done: BrickSet,
    ) -> Result<()> {
        let confirmed = self.confirm(Change::Data, done).await;
        confirmed.map_err(|errno| self.abandon(errno))?;
        if let Some(serial) = serial {
            let mut contents = self.contents();
            contents.journal.finish(serial);
            contents.journal.remove_torn(stripes);
            contents.needs_flush = true;
        }
        Ok(())
    }

    /// The journal entries for the `overwritten` stripes, with which `fragments` begin. A stripe whose old data is
    /// known gets its own.
    fn journal_extents(
        &self,
        overwritten: &Range<u64>,
        members: BrickSet,
        fragments: &[Bytes],
        old: &OldStripes,
    ) -> Vec<Extent> {
        let checksums = |fragments: &[Bytes], bytes: Range<usize>| -> Vec<u32> {
            let mut sums: Vec<u32> = vec![0; self.set().numbers.len()];
            for (brick, it) in members.iter().zip(fragments) {
                sums[brick] = crc32c::crc32c(&it[bytes.clone()]);
            }
            sums
        };
        let mut bounds = vec![overwritten.start, overwritten.end.max(overwritten.start)];
        bounds.extend(old.iter().flat_map(|(stripe, _)| [*stripe, stripe + 1]));
        bounds.sort_unstable();
        bounds.dedup();
        let position = |stripe: u64| (stripe - overwritten.start) as usize * CHUNK_BYTES;
        let extent = |pair: &[u64]| Extent {
            serial: 0,
            stripes: pair[0]..pair[1],
            new: checksums(fragments, position(pair[0])..position(pair[1])),
            old: old
                .iter()
                .find(|(stripe, _)| *stripe == pair[0])
                .map(|(_, data)| checksums(&self.set().encode_shared(members, data), 0..CHUNK_BYTES)),
        };
        bounds.windows(2).map(extent).collect()
    }

    /// Restores what it can of the stripes that a failed write has changed on some bricks, and returns the write's
    /// error. Where a brick's answer is unknown, the next transaction decides from the journal.
    pub(super) async fn undo_write(
        &self,
        serial: Option<u64>,
        overwritten: &Range<u64>,
        old: &[(u64, Vec<u8>)],
        answers: &Answers,
    ) -> Errno {
        let changed = answers.succeeded();
        if !answers.failed_with(Errno::NOTCONN).is_empty() {
            return self.abandon(Errno::NOTCONN);
        }
        let unchanged = self.good().difference(changed);
        let mut is_restored = old.len() == overwritten.clone().count() || changed.is_empty();
        if !is_restored && unchanged.len() >= self.set().data_bricks() {
            is_restored = self.restore_from(unchanged, overwritten, changed).await;
        } else {
            for (stripe, data) in old {
                is_restored &= self.rewrite_stripes(*stripe, data, changed).await == changed;
            }
        }
        if let Some(serial) = serial
            && is_restored
        {
            self.contents().journal.finish(serial);
            // On failure the transaction is abandoned, and the journal stays.
            let _ = self.store_journal().await;
        }
        // Only a full disk makes a brick write less than it was given.
        let errno = answers.iter().find_map(|(_, answer)| answer.err()).unwrap_or(Errno::NOSPC);
        if changed.is_empty() { errno } else { self.abandon(errno) }
    }
}
