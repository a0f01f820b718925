//! Online resize, caused by the `resize` command or by a new size from the peer.
//!
//! While the metadata is rewritten, the superblock marks everything as out of sync. The old metadata is not
//! valid for the new size or location, so a crash in between costs a full resync but no data.
//!
//! Upstream: `drbd_adm_resize`, `drbd_determine_dev_size` (drbd_nl.c).

use drbd_api::admin::ResizeParams;
use drbd_api::code;
use drbd_format::meta::{AlSize, Layout, MetaFlags};
use drbd_format::names::{ConnectionState as C, Role};

use crate::device::{Device, DiskOpKind};
use crate::event::{Action, CommandId, IoFault, Level, MetaBlock, MetaStep, Tag};
use crate::link::DeferredPacket;
use crate::resource::Resource;
use crate::sizes::new_size;
use crate::state::refused;

/// The flags of a resize, also sent in `P_SIZES` (`enum dds_flags`).
pub(crate) mod flags {
    /// `--assume-peer-has-space` (`DDSF_FORCED`).
    pub const FORCED: u16 = 1;
    /// `--assume-clean` (`DDSF_NO_RESYNC`).
    pub const NO_RESYNC: u16 = 2;
}

/// The first protocol version that supports `--assume-clean`.
const PROTOCOL_ASSUME_CLEAN: u32 = 93;

/// The size and metadata layout that a resize switches to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResizePlan {
    size: u64,
    layout: Layout,
    /// Mark the added space as out of sync.
    marks_new: bool,
}

/// The fields of the peer's `P_SIZES` that are needed after the resize has finished.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerSizes {
    pub c_size: u64,
    pub flags: u16,
    /// The incarnation of the connection that delivered the packet.
    pub incarnation: u64,
}

/// What triggered a resize.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ResizeCause {
    Command { ticket: CommandId, flags: u16 },
    Peer(PeerSizes),
}

/// A resize in progress.
#[derive(Debug)]
pub struct Resizing {
    plan: ResizePlan,
    cause: ResizeCause,
    before: u64,
    /// The metadata job, once it has been issued.
    job: Option<Tag>,
}

impl Resizing {
    /// Whether new application requests must wait, because the device shrinks and their range may disappear.
    pub fn holds_requests(&self) -> bool {
        self.plan.size < self.before
    }
}

impl Resource {
    /// Handles the `resize` command.
    pub(crate) fn resize(&mut self, ticket: CommandId, volume: u16, params: ResizeParams) {
        let protocol = self.link.agreed.protocol;
        let Some(device) = self.devices.get_mut(&volume) else { return };
        if device.resizing.is_some() {
            // Resizes run one at a time, as they do under upstream's metadata lock.
            return device.queued_resizes.push_back((ticket, params));
        }
        if let Err(error_code) = device.check_resize(&params, protocol) {
            return self.reply(ticket, Err(refused(error_code)));
        }
        let Some(disk) = &mut device.disk else { return };
        disk.known_bytes = disk.sizes.data_bytes;
        let previous_size = std::mem::replace(&mut disk.options.size_sectors, params.size_sectors);
        let al = params.new_al_size(disk.layout.al_size());
        let flags = if params.assume_peer_has_space { flags::FORCED } else { 0 }
            | if params.assume_clean { flags::NO_RESYNC } else { 0 };
        match self.determine_size(volume, flags, al) {
            Ok(Some(plan)) => self.begin_resize(volume, plan, ResizeCause::Command { ticket, flags }),
            Ok(None) => self.finish_resize_command(volume, ticket, flags, false),
            Err(error_code) => {
                if let Some(disk) = self.devices.get_mut(&volume).and_then(|d| d.disk.as_mut()) {
                    disk.options.size_sectors = previous_size;
                }
                self.reply(ticket, Err(refused(error_code)));
            }
        }
    }

    /// Computes the size and layout that both disks and the configured size allow. Returns `None` if nothing
    /// changes.
    pub(crate) fn determine_size(
        &mut self,
        volume: u16,
        flags: u16,
        al: Option<AlSize>,
    ) -> Result<Option<ResizePlan>, i32> {
        let Self { devices, turn, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return Ok(None) };
        let (state, known) = (device.state, device.size_sectors);
        let Some(disk) = &device.disk else { return Ok(None) };
        let layout = match al {
            Some(al) => Layout::of(disk.placement, disk.sizes, al).map_err(|_| code::MD_LAYOUT_NO_FIT)?,
            None => disk.present_layout(),
        };
        let own = layout.usable_sectors;
        let mut peer = device.peer_disk_sectors;
        if state.conn < C::Connected && flags & flags::FORCED != 0 {
            turn.log(Level::Warning, "Resize while not connected was forced by the user!");
            peer = own;
        }
        let requested = disk.options.size_sectors;
        let size = new_size(own, peer, known, requested);
        if size < known && al.is_some() && requested == 0 {
            let text = format!("Implicit shrink not allowed. Use --size={size}s for explicit shrink.");
            turn.log(Level::Warning, text);
            return Err(code::IMPLICIT_SHRINK);
        }
        if requested > size {
            let (requested, size) = (requested / 2, size / 2);
            turn.log(Level::Error, format_args!("Requested disk size is too big ({requested} > {size})"));
        }
        if size < known && requested > size {
            return Err(code::MD_LAYOUT_NO_FIT);
        }
        let plan = ResizePlan { size, layout, marks_new: flags & flags::NO_RESYNC == 0 };
        Ok((size != 0 && device.needs_resize(size, &layout)).then_some(plan))
    }

    pub(crate) fn begin_resize(&mut self, volume: u16, plan: ResizePlan, cause: ResizeCause) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let before = device.size_sectors;
        device.resizing = Some(Resizing { plan, cause, before, job: None });
        self.resize_if_drained(volume);
    }

    /// Writes the metadata for the new size. A shrinking device first waits until no request is in flight.
    pub(crate) fn resize_if_drained(&mut self, volume: u16) {
        let Self { devices, turn, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        let Some(resizing) = device.resizing.as_ref().filter(|r| r.job.is_none()) else { return };
        let quiet = device.fragments.is_empty()
            && device.reads.is_empty()
            && device.peer_writes.is_empty()
            && device.peer_reads.is_empty();
        if resizing.holds_requests() && !quiet {
            return;
        }
        let plan = resizing.plan;
        let Some(steps) = device.apply_resize(plan) else { return self.finish_resize(volume, false) };
        let job = device.meta_job(turn, DiskOpKind::Resize, steps);
        if let Some(resizing) = &mut device.resizing {
            resizing.job = Some(job);
        }
        turn.info(format_args!("Writing the whole bitmap, size changed or md moved ({} sectors)", plan.size));
    }

    /// Handles the completion of a resize's metadata job.
    pub(crate) fn resize_written(&mut self, volume: u16, tag: Tag, outcome: Result<(), IoFault>) {
        if outcome.is_err() {
            self.disk_failed(volume);
        }
        let awaited = |d: &Device| d.resizing.as_ref().is_some_and(|r| r.job == Some(tag));
        if self.devices.get(&volume).is_some_and(awaited) {
            self.finish_resize(volume, outcome.is_ok());
        }
    }

    fn finish_resize(&mut self, volume: u16, is_written: bool) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let Some(Resizing { plan, cause, before, .. }) = device.resizing.take() else { return };
        let is_written = is_written && device.disk.is_some();
        if is_written && before != plan.size {
            self.report_size(volume);
        }
        let grew = is_written && before != 0 && plan.size > before;
        match cause {
            ResizeCause::Command { ticket, flags } if is_written => {
                self.finish_resize_command(volume, ticket, flags, grew)
            }
            ResizeCause::Command { ticket, .. } => self.reply(ticket, Err(refused(code::IO_MD_DISK))),
            ResizeCause::Peer(peer_sizes) => self.peer_size_applied(volume, peer_sizes, grew),
        }
        let next = self.devices.get_mut(&volume).and_then(|d| d.queued_resizes.pop_front());
        if let Some((ticket, params)) = next {
            self.resize(ticket, volume, params);
        }
    }

    /// Finishes a `resize` command and sends the new size to the peer, which replies with its own.
    fn finish_resize_command(&mut self, volume: u16, ticket: CommandId, flags: u16, grew: bool) {
        let Self { devices, turn, link, .. } = self;
        if let Some(device) = devices.get_mut(&volume).filter(|d| d.state.conn == C::Connected) {
            device.resize_pending |= grew;
            device.send_uuids(turn, link);
            let mut sizes = device.sizes(&link.agreed, flags);
            // A current size of 0 makes the peer reply with its own size.
            sizes.c_size = 0;
            link.send(turn, volume, drbd_format::wire::Packet::Sizes(sizes), None);
        }
        self.reply(ticket, Ok(Vec::new()));
    }

    /// Whether packets from the data socket must be queued, behind a resize that the peer caused or behind
    /// other queued packets.
    pub(crate) fn is_deferring_packets(&self) -> bool {
        let is_peer_resize =
            |d: &Device| d.resizing.as_ref().is_some_and(|r| matches!(r.cause, ResizeCause::Peer(_)));
        !self.link.deferred.is_empty() || self.devices.values().any(is_peer_resize)
    }

    /// Processes the packets that were queued during a resize.
    pub(crate) fn process_deferred_packets(&mut self) {
        let is_peer_resize =
            |d: &Device| d.resizing.as_ref().is_some_and(|r| matches!(r.cause, ResizeCause::Peer(_)));
        while !self.devices.values().any(is_peer_resize) {
            let Some(DeferredPacket { volume, packet, payload }) = self.link.deferred.pop_front() else {
                return;
            };
            self.on_data_socket(volume, packet, payload);
        }
    }

    /// Discards the queued packets and pending resize notifications of a lost connection.
    pub(crate) fn drop_deferred_packets(&mut self) {
        for payload in std::mem::take(&mut self.link.deferred).into_iter().filter_map(|d| d.payload) {
            self.turn.out.push(Action::Release { payload: payload.0 });
        }
        for device in self.devices.values_mut() {
            device.resize_pending = false;
        }
    }
}

impl Device {
    /// Checks the preconditions of `resize`, in upstream's order.
    fn check_resize(&self, params: &ResizeParams, protocol: u32) -> Result<(), i32> {
        let Some(disk) = &self.disk else { return Err(code::NO_DISK) };
        if self.state.conn > C::Connected {
            return Err(code::RESIZE_RESYNC);
        }
        if self.state.role == Role::Secondary && self.state.peer == Role::Secondary {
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
            if self.state.conn != C::Connected && !params.assume_peer_has_space {
                return Err(code::MD_LAYOUT_CONNECTED);
            }
        }
        Ok(())
    }

    /// Applies the new size and layout in memory, and returns the metadata job that makes them durable.
    /// Returns `None` without a disk.
    fn apply_resize(&mut self, plan: ResizePlan) -> Option<Vec<MetaStep>> {
        self.disk.as_ref()?;
        self.size_sectors = plan.size;
        let flags = self.meta_flags();
        let disk = self.disk.as_mut()?;
        disk.bitmap = if plan.marks_new {
            disk.bitmap.resized(plan.size)
        } else {
            disk.bitmap.resized_clean(plan.size)
        };
        let moved = disk.layout != plan.layout;
        disk.layout = plan.layout;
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
        let pages = crate::durability::take_dirty_pages(&mut disk.bitmap);
        self.counters.bm_writes += pages.len() as u64;
        disk.mark_dirty();
        let mut steps = vec![MetaStep::Flush];
        steps.extend(moved.then_some(MetaStep::Move(plan.layout)));
        steps.extend([
            MetaStep::Write(vec![MetaBlock::SuperBlock(interim_superblock)]),
            MetaStep::Flush,
            MetaStep::Write(ring),
            MetaStep::Write(pages),
            MetaStep::Flush,
            MetaStep::Write(vec![final_superblock]),
            MetaStep::Flush,
        ]);
        Some(steps)
    }
}
