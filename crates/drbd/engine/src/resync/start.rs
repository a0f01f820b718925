//! Starts a resync: the `before-resync-*` handlers, the sync UUID and the first metadata writes.

use drbd_format::names::{ConnectionState as C, DiskState as D};

use crate::admin::running_handlers::Continuation;
use crate::event::{IoFault, Tag};
use crate::handlers::{Handler, HandlerRun};
use crate::metadata::disk::Disk;
use crate::metadata::waiters::OnDurable;
use crate::request::disk_ops::DiskOpKind;
use crate::resource::Resource;
use crate::resync::savings::Savings;
use crate::resync::session::Resync;
use crate::state::State;

impl Resource {
    /// Runs the `before-resync-source` or `before-resync-target` handler. The resync starts if the handler
    /// allows it.
    pub(crate) fn begin_resync(&mut self, volume: u16, side: C) {
        let handler = match side {
            C::SyncTarget => Handler::BeforeResyncTarget,
            _ => Handler::BeforeResyncSource,
        };
        let request = self.handler_runner().call_then(handler, Some(volume), Continuation::Resync { volume });
        match request {
            Some(run) => self.devices[volume].resync_setup.await_handler(run),
            None => self.lose_connection(C::ProtocolError),
        }
    }

    /// Starts the resync or drops the connection, according to the exit status of the `before-resync-*`
    /// handler (`drbd_start_resync`).
    pub(crate) fn before_resync_handler_exited(
        &mut self,
        volume: u16,
        run: HandlerRun,
        handler: Handler,
        status: u8,
    ) {
        // The volume may have been removed while the handler ran.
        if !self.devices.get_mut(volume).is_some_and(|device| device.resync_setup.handler_exited(run)) {
            return;
        }
        let name = handler.name();
        match (handler, status) {
            (_, 0) => {}
            (Handler::BeforeResyncSource, 3) => {
                let text = format!("{name} handler returned 3, ignoring. Old userland tools?");
                self.ctx.info(text);
            }
            _ => {
                let text = format!("{name} handler returned {status}, dropping connection.");
                self.ctx.info(text);
                return self.go_standalone();
            }
        }
        if handler == Handler::BeforeResyncTarget {
            self.enter_resync(volume, C::SyncTarget);
        } else {
            self.generate_sync_uuid(volume);
        }
    }

    /// Generates the sync UUID on the source, and makes it durable before the target gets it
    /// (`drbd_gen_and_send_sync_uuid`). A source that lost the UUID in a crash would otherwise see a split
    /// brain.
    fn generate_sync_uuid(&mut self, volume: u16) {
        let random = self.ctx.random_u64();
        let attempt = self.ctx.tag();
        let device = &mut self.devices[volume];
        let Some(disk) = &mut device.disk else { return };
        disk.uuids.begin_sync(random, device.uuid_exchange.begin_sync());
        disk.mark_dirty();
        device.resync_setup.await_sync_uuid(attempt);
        self.metadata_writer().when_durable(volume, OnDurable::BeginResync { attempt });
    }

    /// Starts the resync now that its sync UUID is durable, unless the connection state has changed since.
    pub(crate) fn sync_uuid_durable(&mut self, volume: u16, attempt: Tag) {
        let device = &mut self.devices[volume];
        if device.resync_setup.sync_uuid_durable(attempt) && device.disk.is_some() {
            self.enter_resync(volume, C::SyncSource);
            self.metadata_writer().write_superblock(volume);
        }
    }

    fn enter_resync(&mut self, volume: u16, side: C) {
        // An earlier resync may be left over from before the source pulled ahead.
        self.step_resync(volume, |resync| resync.abort());
        let now = self.ctx.now;
        let device = &mut self.devices[volume];
        let left = device.dirty_blocks();
        let target_disk: Option<&Disk> = device.disk.as_ref().filter(|_| side == C::SyncTarget);
        let savings =
            target_disk.map(|disk| Savings::of(disk, self.connection.options(), self.connection.agreed()));
        device.resync.running = Some(Resync::new(now, left, savings.unwrap_or_default()));
        let mut next = State { conn: side, ..device.state() };
        match side {
            C::SyncTarget => next.disk = D::Inconsistent,
            _ => next.pdsk = D::Inconsistent,
        }
        self.apply_state_change(volume, next);
        let device = &mut self.devices[volume];
        let conn = device.state().conn;
        let kib = left * 4;
        self.ctx.info(format_args!("Began resync as {conn} (will sync {kib} KB [{left} bits set])."));
        if matches!(conn, C::SyncTarget | C::PausedSyncT) {
            let device = &mut self.devices[volume];
            let job = device.write_bitmap(&mut self.ctx, DiskOpKind::BitmapBeforeResync);
            if let Some(resync) = &mut device.resync.running {
                resync.await_initial_bitmap(job);
            }
        }
    }

    /// Handles the completion of the bitmap write with which a sync target prepares a resync. The target may
    /// request data only once its on-disk superblock says Inconsistent.
    pub(crate) fn bitmap_written_before_resync(
        &mut self,
        volume: u16,
        tag: Tag,
        outcome: Result<(), IoFault>,
    ) {
        if outcome.is_err() {
            return self.disk_failed(volume);
        }
        // This superblock version includes the change to Inconsistent.
        self.metadata_writer().write_superblock(volume);
        let device = &mut self.devices[volume];
        let version = device.disk.as_ref().map_or(0, |disk| disk.sync.version());
        if let Some(resync) = &mut device.resync.running {
            resync.initial_bitmap_written(tag, version);
        }
    }

    /// Sets all bits and writes the bitmap, which must be durable before an agreed full resync starts.
    pub(crate) fn prepare_full_resync(&mut self, volume: u16) {
        let Self { devices, ctx, .. } = self;
        let device = &mut devices[volume];
        device.set_all_out_of_sync();
        let job = device.write_bitmap(ctx, DiskOpKind::BitmapBeforeFullSync);
        device.resync_setup.await_bitmap_write(job);
    }

    /// Continues a full resync once its bitmap is durable. The source starts it, and the target waits for the
    /// sync UUID.
    pub(crate) fn bitmap_written_before_full_resync(
        &mut self,
        volume: u16,
        tag: Tag,
        outcome: Result<(), IoFault>,
    ) {
        if outcome.is_err() {
            return self.disk_failed(volume);
        }
        let device = &mut self.devices[volume];
        if !device.resync_setup.awaits_bitmap_write(tag) {
            return;
        }
        match device.state().conn {
            C::StartingSyncS => self.begin_resync(volume, C::SyncSource),
            C::StartingSyncT => {
                let early = device.resync_setup.take_postponed_sync_uuid();
                let next = State { conn: C::WFSyncUUID, ..device.state() };
                self.apply_state_change(volume, next);
                if let Some(uuid) = early {
                    self.sync_uuid_received(volume, uuid);
                }
            }
            _ => {}
        }
    }
}
