//! Accepts application requests, and starts them in order when the state allows it. Upstream: drbd_req.c.

use drbd_format::activity_log::EXTENT_SECTORS;
use drbd_format::names::Role;
use units::{SECTOR_BYTES, SectorRange};

use crate::event::{IoRequest, IoRequestId, Payload, RequestError};
use crate::request::app_requests::QueuedRequest;
use crate::request::fragment::WriteKind;
use crate::request::peer_write::DISCARD_BYTES_MAX;
use crate::request::write::split_at_extents;
use crate::resource::Resource;

impl Resource {
    pub(crate) fn submit(
        &mut self,
        volume: u16,
        request: IoRequestId,
        op: IoRequest,
        payload: Option<Payload>,
    ) {
        if self.suspension.has_failed_io() {
            return self.ctx.fail_request(volume, request, payload, RequestError::Io);
        }
        match self.devices.get_mut(volume).filter(|device| device.state().role == Role::Primary) {
            Some(device) => device.requests.enqueue(QueuedRequest { request, op, payload }),
            None => self.ctx.fail_request(volume, request, payload, RequestError::NotPrimary),
        }
    }

    /// Starts the queued requests, unless the state is transient, I/O is suspended or the write lease has
    /// expired.
    pub(crate) fn start_queued_requests(&mut self, volume: u16) {
        let permitted = self.suspension.lease().allows(self.ctx.now);
        let waits = self.suspension.reasons().any() || self.waiters.is_detaching(&self.connection, volume);
        loop {
            let device = &mut self.devices[volume];
            if !device.is_stable() || waits {
                return;
            }
            let Some(queued) = device.requests.next_queued(permitted) else { return };
            self.begin_request(volume, queued);
        }
    }

    fn begin_request(&mut self, volume: u16, QueuedRequest { request, op, payload }: QueuedRequest) {
        let range = match op {
            IoRequest::Flush => None,
            IoRequest::Read(range)
            | IoRequest::Write { range, .. }
            | IoRequest::Discard(range)
            | IoRequest::WriteZeroes { range, .. } => Some(range),
        };
        // The request may have been submitted before the device shrank.
        let size = self.devices[volume].size_sectors();
        if range.is_some_and(|range| range.end() > size) {
            return self.ctx.fail_request(volume, request, payload, RequestError::Io);
        }
        match op {
            IoRequest::Read(range) => self.reader().begin_read(volume, request, range),
            IoRequest::Write { range, fua } => {
                self.begin_write(volume, request, payload, WriteKind::Write { fua }, [range].into_iter());
            }
            IoRequest::Flush => self.flusher().begin_flush(volume, Some(request)),
            IoRequest::Discard(range) => self.begin_zeroing(volume, request, WriteKind::Discard, range),
            IoRequest::WriteZeroes { range, may_unmap } => {
                self.begin_zeroing(volume, request, WriteKind::Zeroes { may_unmap }, range);
            }
        }
    }

    /// Splits a discard into fragments that need at most half of the activity log. Without a local disk the peer
    /// logs them, and the size of its log is unknown.
    fn begin_zeroing(&mut self, volume: u16, request: IoRequestId, kind: WriteKind, range: SectorRange) {
        let slots: Option<u32> = self.devices[volume].disk.as_ref().map(|disk| disk.superblock.al_extents);
        let extents =
            u64::from(slots.unwrap_or(0) / 2).clamp(1, DISCARD_BYTES_MAX / SECTOR_BYTES / EXTENT_SECTORS);
        self.begin_write(volume, request, None, kind, split_at_extents(range, extents));
    }
}
