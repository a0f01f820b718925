//! Stores a transaction's journal on the bricks, and flushes the overwrites that it describes.

use gluster_format::dict::Dict;
use gluster_format::fop::{Fsync, Request};
use gluster_format::rpc::Caller;

use super::{Change, Transaction};
use crate::brick_set::BrickSet;
use crate::disperse::answers::Answers;
use crate::disperse::fragment::DATA;
use crate::disperse::journal::Extent;
use crate::disperse::target::Target;
use crate::{RawReply, Result};

impl Transaction {
    /// Sends the journal with `extents` added, and directly behind it the change that `send` makes. A brick that
    /// receives the change has therefore received the journal. Returns the extents' serial number, if any.
    pub async fn journaled<F: Future<Output = Answers>>(
        &self,
        members: BrickSet,
        extents: Vec<Extent>,
        send: impl FnOnce() -> F,
    ) -> (Option<u64>, Answers) {
        debug_assert!(self.has_marked(DATA), "a write precedes the dirty mark");
        if extents.is_empty() {
            return (None, send().await);
        }
        let mut turn = Some(self.journaling.lock().await);
        let target = self.set.target(self.gfid());
        let (serial, has_room, stored) = {
            let mut contents = self.contents();
            let serial = contents.journal.begin(members, extents);
            contents.is_journal_stored = true;
            let journal = contents.journal.encode();
            let request = |brick: usize| target.set_journal(self.set.numbers[brick], Some(&journal));
            let stored = self.set.send(self.connected(), members, &Caller::default(), request);
            (serial, contents.journal.has_room(), stored)
        };
        let sent = send();
        // A brick without the journal still has the change, or is dropped for missing it.
        stored.await;
        turn.take_if(|_| has_room);
        (Some(serial), sent.await)
    }

    /// Replaces the bricks' journal with the current one, or removes it if that is empty.
    pub async fn store_journal(&self) -> Result<()> {
        let _turn = self.journaling.lock().await;
        let members = self.members(Change::Data);
        let journal = {
            let mut contents = self.contents();
            let is_needed = !contents.journal.extents().is_empty() || !contents.journal.torn().is_empty();
            if !std::mem::replace(&mut contents.is_journal_stored, is_needed) && !is_needed {
                return Ok(());
            }
            contents.journal.begin(members, Vec::new());
            is_needed.then(|| contents.journal.encode())
        };
        let answers =
            self.send_own(members, |target, number| target.set_journal(number, journal.as_deref())).await;
        self.confirm_answers(&answers).await
    }

    /// Confirms a change of a file's contents on the bricks that have answered with success.
    pub async fn confirm_answers(&self, answers: &Answers) -> Result<()> {
        let done = answers.require(self.set.data_bricks()).map_err(|errno| self.abandon(errno))?;
        self.confirm(Change::Data, done).await
    }

    /// Flushes a file on the bricks, and returns a good brick's reply. The size is an xattr, so fdatasync(2)
    /// would not do.
    pub async fn flush_file(&self, xdata: &Dict<'_>) -> Result<RawReply> {
        let gfid = self.gfid();
        self.require_decodable()?;
        self.contents().needs_flush = false;
        let request = |target: &Target, number: usize| {
            Request::Fsync(Fsync { gfid, fd: target.fd(number), data_only: 0, xdata: xdata.clone() })
        };
        let answers = self.send_own(self.members(Change::Data), request).await;
        // A brick that has not flushed may lose the data, even if it has missed no write.
        if answers.succeeded() != self.set.all() {
            self.confirm_answers(&answers).await?;
        }
        answers.take(self.good())
    }

    /// Flushes what a transaction has overwritten, after which its journal entries are not needed.
    pub async fn settle_contents(&self) -> Result<()> {
        self.require_decodable()?;
        if self.contents().needs_flush {
            self.flush_file(&Dict::ABSENT).await?;
        }
        self.store_journal().await
    }
}
