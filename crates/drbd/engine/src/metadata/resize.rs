//! Online resize, caused by the `resize` command or by a new size from the peer.
//!
//! While the metadata is rewritten, the superblock marks everything as out of sync. The old metadata is not
//! valid for the new size or location, so a crash in between costs a full resync but no data. The old superblock is
//! erased as soon as the new one is durable, because it would be taken for the current one after another growth.
//!
//! Upstream: `drbd_adm_resize`, `drbd_determine_dev_size` (drbd_nl.c).

use drbd_api::admin::{Refusal, ResizeParams};
use drbd_api::code;
use drbd_format::meta::{AlSize, Layout, MetaFlags, SUPER_BLOCK_BYTES};
use drbd_format::names::{ConnectionState as C, Role};

use crate::admin::refusal::refused;
use crate::device::Device;
use crate::event::{Action, CommandId, IoFault, Level, MetaBlock, MetaStep, Tag};
use crate::metadata::resize_state::{ResizeCause, ResizePlan, Resizing, flags};
use crate::metadata::sizes::new_size;
use crate::request::disk_ops::DiskOpKind;
use crate::resource::Resource;

/// The first protocol version that supports `--assume-clean`.
const PROTOCOL_ASSUME_CLEAN: u32 = 93;

impl Device {
    /// Checks the preconditions of `resize`, in upstream's order.
    fn check_resize(&self, params: &ResizeParams, protocol: u32) -> Result<(), i32> {
        let Some(disk) = &self.disk else { return Err(code::NO_DISK) };
        if self.state().conn > C::Connected {
            return Err(code::RESIZE_RESYNC);
        }
        if self.state().role == Role::Secondary && self.state().peer == Role::Secondary {
            return Err(code::NO_PRIMARY);
        }
        if params.assume_clean && protocol < PROTOCOL_ASSUME_CLEAN {
            return Err(code::NEED_APV_93);
        }
        if let Some(al) = params.new_al_size(disk.layout.al_size()) {
            if al.is_too_large() {
                return Err(code::MD_LAYOUT_TOO_BIG);
            }
            if al.is_too_small() {
                return Err(code::MD_LAYOUT_TOO_SMALL);
            }
            if self.state().conn != C::Connected && !params.assume_peer_has_space {
                return Err(code::MD_LAYOUT_CONNECTED);
            }
        }
        Ok(())
    }

    /// Answers [`ResizeOutcome`](crate::event::AdminCommand::ResizeOutcome).
    pub(crate) fn resize_outcome(
        &self,
        incarnation: u64,
        former_sectors: u64,
    ) -> Result<Vec<String>, Refusal> {
        if self.resize.is_unsettled(incarnation) {
            let detail = "the peer has not reported its size, so the outcome is unknown; compare the device's size \
                          on both nodes";
            return Err(Refusal { code: code::IN_TRANSIENT_STATE, detail: detail.to_owned() });
        }
        let size = self.size_sectors();
        if size != former_sectors {
            return Ok(Vec::new());
        }
        let Some(disk) = &self.disk else { return Err(refused(code::NO_DISK)) };
        let own = disk.capacity_sectors();
        let peer = self.peer_disk.sectors();
        let why = if disk.options.size_sectors == size {
            "that is the configured `size`"
        } else if self.state().conn < C::Connected {
            "the peer is not connected"
        } else if peer == 0 {
            "the peer has no disk"
        } else if own > size {
            "the peer's disk has no room for more; enlarge it too"
        } else if peer > size {
            "this node's disk has no room for more; enlarge it too"
        } else {
            "neither disk has room for more"
        };
        Ok(vec![format!("drbd{}: the size is unchanged at {size} sectors: {why}", self.minor())])
    }

    /// Applies the new size and layout in memory, and returns the metadata job that makes them durable.
    /// Returns `None` without a disk.
    fn apply_resize(&mut self, plan: ResizePlan) -> Option<Vec<MetaStep>> {
        self.disk.as_ref()?;
        self.set_size(plan.size);
        let flags = self.meta_flags();
        let disk = self.disk.as_mut()?;
        disk.bitmap = if plan.marks_new {
            disk.bitmap.resized(plan.size)
        } else {
            disk.bitmap.resized_clean(plan.size)
        };
        disk.truncate_bad_sectors(plan.size);
        let former = std::mem::replace(&mut disk.layout, plan.layout);
        // A crash may leave the old superblock beside the new one, so it must not claim to be the only one.
        let mut leaving = disk.superblock.clone();
        leaving.extension.is_erased_on_move = false;
        let block = &mut disk.superblock;
        block.la_size_sectors = plan.size;
        block.md_size_sectors = plan.layout.md_size_sectors;
        block.al_offset_sectors = plan.layout.al_offset_sectors();
        block.bm_offset_sectors = plan.layout.bm_offset_sectors();
        block.al_stripes = plan.layout.al_stripes;
        block.al_stripe_size_4k = plan.layout.al_stripe_size_4k;
        block.uuids = disk.uuids.0;
        block.flags = flags;
        let final_superblock = MetaBlock::SuperBlock(block.clone());
        let unreliable = flags.with(MetaFlags::FULL_SYNC).with(MetaFlags::AL_DISABLED);
        let mut interim_superblock = block.clone();
        interim_superblock.flags = unreliable;
        let ring = disk.activity_log.fresh_ring(plan.layout.al_size().blocks() as u32);
        self.counters.al_writes += ring.len() as u64;
        let ring = ring.into_iter().map(MetaBlock::ActivityLog).collect();
        let pages = disk.take_dirty_pages();
        self.counters.bm_writes += pages.len() as u64;
        disk.mark_dirty();
        // The old position is beyond the end of a disk that has shrunk.
        let erases = former.md_offset_bytes < plan.layout.md_offset_bytes;
        let mut steps = vec![MetaStep::Flush];
        if erases {
            steps.extend([MetaStep::Write(vec![MetaBlock::SuperBlock(leaving)]), MetaStep::Flush]);
        }
        if former != plan.layout {
            steps.push(MetaStep::Move(plan.layout));
        }
        steps.extend([MetaStep::Write(vec![MetaBlock::SuperBlock(interim_superblock)]), MetaStep::Flush]);
        if erases {
            // This precedes the log and the bitmap, whose new positions may include the old superblock's.
            steps.push(MetaStep::Write(vec![MetaBlock::ErasedSuperBlock {
                offset_bytes: former.md_offset_bytes,
            }]));
        }
        steps.extend([
            MetaStep::Write(ring),
            MetaStep::Write(pages),
            MetaStep::Flush,
            MetaStep::Write(vec![final_superblock]),
            MetaStep::Flush,
        ]);
        Some(steps)
    }
}

impl Resource {
    /// Validates and starts a `resize` command, or queues it behind the resize in progress.
    pub(crate) fn resize(&mut self, ticket: CommandId, volume: u16, params: ResizeParams) {
        let protocol = self.connection.agreed().protocol;
        let device = &mut self.devices[volume];
        if device.resize.is_active() {
            return device.resize.queue_command(ticket, params);
        }
        if let Err(error_code) = device.check_resize(&params, protocol) {
            return self.ctx.reply(ticket, Err(refused(error_code)));
        }
        if device.has_differences() {
            let detail = "a verify has found blocks that differ, and the resync after a resize would overwrite one \
                          disk's copy of them; repair them first, as \"The copies differ\" in failures-drbd.md describes";
            return self
                .ctx
                .reply(ticket, Err(Refusal { code: code::RESIZE_RESYNC, detail: detail.to_owned() }));
        }
        let Some(disk) = &mut device.disk else { return };
        let capacity = disk.present_layout().usable_sectors;
        if params.size_sectors > capacity {
            let detail =
                format!("the size is {} sectors, and this disk has room for {capacity}", params.size_sectors);
            return self.ctx.reply(ticket, Err(Refusal { code: code::DISK_TOO_SMALL, detail }));
        }
        let previous_bytes = std::mem::replace(&mut disk.known_bytes, disk.sizes.data_bytes);
        let previous_size = std::mem::replace(&mut disk.options.size_sectors, params.size_sectors);
        let al = params.new_al_size(disk.layout.al_size());
        let flags = if params.assume_peer_has_space { flags::FORCED } else { 0 }
            | if params.assume_clean { flags::NO_RESYNC } else { 0 };
        match self.determine_size(volume, flags, al) {
            Ok(Some(plan)) => self.begin_resize(volume, plan, ResizeCause::Command { ticket, flags }),
            Ok(None) => self.finish_resize_command(volume, ticket, flags, false),
            Err(error_code) => {
                if let Some(disk) = self.devices[volume].disk.as_mut() {
                    disk.known_bytes = previous_bytes;
                    disk.options.size_sectors = previous_size;
                }
                self.ctx.reply(ticket, Err(refused(error_code)));
            }
        }
    }

    /// Computes the size and layout that both disks and the configured size allow. Returns `None` if nothing
    /// changes.
    pub(super) fn determine_size(
        &mut self,
        volume: u16,
        flags: u16,
        al: Option<AlSize>,
    ) -> Result<Option<ResizePlan>, i32> {
        let Self { devices, ctx, .. } = self;
        let device = &mut devices[volume];
        let state = device.state();
        let known = device.size_sectors();
        let Some(disk) = &device.disk else { return Ok(None) };
        let layout = match al {
            Some(al) => Layout::of(disk.placement, disk.sizes, al).map_err(|_| code::MD_LAYOUT_NO_FIT)?,
            // The peer computes the size from the capacity that the handshake has offered, and is told no other.
            None if state.conn == C::WFReportParams
                && disk.present_layout().usable_sectors > disk.capacity_sectors() =>
            {
                disk.layout
            }
            None => disk.present_layout(),
        };
        let own = layout.usable_sectors;
        let mut peer = device.peer_disk.sectors();
        if state.conn < C::Connected && flags & flags::FORCED != 0 {
            ctx.log(Level::Warning, "Resize while not connected was forced by the user!");
            peer = own;
        }
        let requested = disk.options.size_sectors;
        let size = new_size(own, peer, known, requested);
        if size < known && al.is_some() && requested == 0 {
            let text = format!("Implicit shrink not allowed. Use --size={size}s for explicit shrink.");
            ctx.log(Level::Warning, text);
            return Err(code::IMPLICIT_SHRINK);
        }
        if requested > size {
            let requested = requested / 2;
            let size = size / 2;
            ctx.log(Level::Error, format_args!("Requested disk size is too big ({requested} > {size})"));
        }
        if size < known && requested > size {
            return Err(code::MD_LAYOUT_NO_FIT);
        }
        let plan = ResizePlan { size, layout, marks_new: flags & flags::NO_RESYNC == 0 };
        Ok((size != 0 && device.needs_resize(size, &layout)).then_some(plan))
    }

    pub(super) fn begin_resize(&mut self, volume: u16, plan: ResizePlan, cause: ResizeCause) {
        let device = &mut self.devices[volume];
        let before = device.size_sectors();
        let moves = device
            .disk
            .as_ref()
            .is_some_and(|disk| disk.layout.md_offset_bytes != plan.layout.md_offset_bytes);
        device.resize.begin(Resizing { plan, cause, before, moves });
        self.resize_if_drained(volume);
    }

    /// Writes the metadata for the new size. A shrinking device first waits for the requests on its disk, because
    /// the metadata may move into their range. It must not wait for any other: such a request may need a packet that
    /// is deferred behind the resize.
    pub(crate) fn resize_if_drained(&mut self, volume: u16) {
        let Self { devices, ctx, .. } = self;
        let device = &mut devices[volume];
        let Some(plan) = device.resize.unwritten_plan() else { return };
        let is_drained = !device.requests.is_using_disk()
            && device.peer_writes.count() == 0
            && device.peer_reads.count() == 0;
        if device.resize.is_shrinking() && !is_drained {
            return;
        }
        let Some(steps) = device.apply_resize(plan) else { return self.finish_resize(volume, false) };
        let job = device.meta_job(ctx, DiskOpKind::Resize, steps);
        device.resize.await_job(job);
        ctx.info(format_args!("Writing the whole bitmap, size changed or md moved ({} sectors)", plan.size));
    }

    /// Handles the completion of a resize's metadata job.
    pub(crate) fn resize_written(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        if outcome.is_err() {
            self.disk_failed(volume);
        }
        if self.devices[volume].resize.awaits_job(tag) {
            self.finish_resize(volume, outcome.is_ok());
        }
    }

    fn finish_resize(&mut self, volume: u16, is_written: bool) {
        let device = &mut self.devices[volume];
        let Some(Resizing { plan, cause, before, moves }) = device.resize.finish() else { return };
        let is_written = is_written && device.disk.is_some();
        if is_written
            && moves
            && let Some(disk) = &device.disk
        {
            self.ctx.out.push(Action::MetadataMoved {
                volume,
                minor: device.minor(),
                disk_bytes: plan.layout.md_offset_bytes + SUPER_BLOCK_BYTES as u64,
                device_uuid: disk.superblock.device_uuid,
            });
        }
        if is_written && before != plan.size {
            self.report_size(volume);
        }
        let grew = is_written && before != 0 && plan.size > before;
        match cause {
            ResizeCause::Command { ticket, flags } if is_written => {
                self.finish_resize_command(volume, ticket, flags, grew)
            }
            ResizeCause::Command { ticket, .. } => self.ctx.reply(ticket, Err(refused(code::IO_MD_DISK))),
            ResizeCause::Peer(peer_sizes) => self.peer_size_applied(volume, peer_sizes, grew),
        }
        let next = self.devices[volume].resize.next_command();
        if let Some((ticket, params)) = next {
            self.resize(ticket, volume, params);
        }
    }

    /// Finishes a `resize` command and sends the new size to the peer, which replies with its own.
    fn finish_resize_command(&mut self, volume: u16, ticket: CommandId, flags: u16, grew: bool) {
        let Self { devices, ctx, connection, .. } = self;
        let device = &mut devices[volume];
        if device.state().conn == C::Connected {
            if grew {
                device.resize.resync_after_peer_size();
            }
            device.send_uuids(ctx, connection);
            let mut sizes = device.sizes(&connection.agreed(), flags);
            // A current size of 0 makes the peer reply with its own size.
            sizes.c_size = 0;
            device.resize.peer_asked(connection.incarnation());
            connection.send(ctx, volume, drbd_format::wire::Packet::Sizes(sizes), None);
        }
        self.ctx.reply(ticket, Ok(Vec::new()));
    }
}
