//! Answers a WRITE, once the kernel's page cache has nothing older than it.

use std::sync::Arc;

use fuse::{Answer, Call, Operation};
use gfs2_fs::{HandoverKey, HandoverStore, WriteMode};

use super::Handler;
use super::write::{is_append, is_writeback, mode_of};
use crate::kernel_cache::spawn_notification;

impl Handler {
    pub(super) fn answer_write(&self, call: Call) {
        let request = call.request();
        let Operation::Write(write, bytes) = request.operation else { return };
        let node = request.node;
        let ino = self.ino(request.node);
        let number = request.unique.number();
        let size = write.size;
        let thread = request.pid;
        let may_leave_stale_pages = || match self.is_shared {
            _ if is_writeback(write) => false,
            true => self.fs.glocks().has_cached_pages(ino),
            false if mode_of(write) == WriteMode::Direct && self.cached_reads.contains(ino) => true,
            false => self.uncached_files.may_be_stale(ino, write.fh),
        };
        let track = |offset| {
            let may_be_undone = may_leave_stale_pages() && self.mappings.is_mappable(ino);
            may_be_undone.then(|| self.direct_writes.add(number, ino, offset, bytes))
        };
        let unanswered = (!(self.is_shared && is_append(write))).then(|| track(write.offset)).flatten();
        let content = match is_writeback(write) {
            true => self.direct_writes.overlay(ino, write.offset, bytes),
            false => bytes.into(),
        };
        let handover = self.shared.as_ref().map(|shared| Arc::clone(&shared.handover));
        let written = match &handover {
            Some(handover) => self.write_shared(&request, write, &content, handover),
            None => self.write(&request, write, &content),
        };
        // A page may have been read since the first check.
        let unanswered = unanswered.or_else(|| track(written.ok()?));
        let stale = written.ok().filter(|_| may_leave_stale_pages());
        let answer = move || {
            drop(unanswered);
            call.answer(written.map(|_| Answer::Written(size)));
            handover.and_then(|handover| handover.remove(HandoverKey::Written(number)));
        };
        let Some(offset) = stale else { return answer() };
        // A reader may have cached this range since the write began. Invalidate in another thread, because that waits for
        // reads which this thread may have to answer.
        let notifier = self.notifier.clone();
        let invalidate = move || drop(notifier.invalidate_inode(node, offset as i64, size.into()));
        let started = spawn_notification(move || {
            invalidate();
            answer();
        });
        if let (Err(_), Some(shared)) = (started, &self.shared) {
            // The dropped call has been answered with EIO.
            self.failed_writes.add((ino, thread));
            shared.handover.remove(HandoverKey::Written(number));
        }
    }
}
