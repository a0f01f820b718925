//! The `attach` command. Upstream: `drbd_adm_attach` (drbd_nl.c).

use drbd_api::admin::{DiskOptions, Refusal};
use drbd_api::code;
use drbd_format::activity_log::CONTEXT_MAX;
use drbd_format::meta::{AlSize, Magic, MetaFlags};
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use units::SectorRange;

use crate::admin::fencing::DONT_CARE;
use crate::admin::refusal::refused;
use crate::device::Device;
use crate::event::{CommandId, FoundDisk, MetaBlock, MetaStep};
use crate::metadata::activity_log::ActivityLog;
use crate::metadata::disk::{Backing, Disk};
use crate::metadata::generations::descends_from;
use crate::metadata::sizes::new_size;
use crate::metadata::waiters::OnDurable;
use crate::request::disk_ops::DiskOpKind;
use crate::resource::Resource;
use crate::state::State;
use crate::state::sync_handshake::Mismatch;

/// `DRBD_AL_EXTENTS_MAX`. The limit exists because slot numbers have 16 bits.
const AL_EXTENTS_MAX: u64 = 65534;

const EXTENT_SECTORS: u64 = drbd_format::activity_log::EXTENT_SECTORS;

/// Limits `al-extents` to what the contexts of all on-disk transactions but one can describe
/// (`drbd_al_extents_max`).
fn al_slots(requested: u32, al: AlSize) -> u16 {
    let describable = (al.blocks() - 1).saturating_mul(CONTEXT_MAX as u64).min(AL_EXTENTS_MAX);
    u64::from(requested).clamp(7, describable) as u16
}

/// Returns the device size for a disk that is being attached, or the reason to refuse it (`drbd_adm_attach`).
fn attach_size(found: &FoundDisk, options: &DiskOptions, device: &Device) -> Result<u64, Refusal> {
    let own = found.layout.usable_sectors;
    let known = found.superblock.la_size_sectors;
    if own < options.size_sectors || own < device.size_sectors() {
        return Err(refused(code::DISK_TOO_SMALL));
    }
    let size = new_size(own, device.peer_disk.sectors(), known, options.size_sectors);
    let is_consistent = found.superblock.flags.has(MetaFlags::CONSISTENT);
    if is_consistent && size < known && size != options.size_sectors {
        let detail = format!(
            "To-be-attached device has last effective > current size, and is consistent\n({known} > {size} sectors). \
             Refusing to attach."
        );
        return Err(Refusal { code: code::IMPLICIT_SHRINK, detail });
    }
    if size == 0 {
        return Err(refused(code::DISK_TOO_SMALL));
    }
    Ok(size)
}

/// Whether the metadata of `found`, or what this node has seen while it had no disk, shows that there is newer data.
fn is_outdated(found: &FoundDisk, device: &Device) -> bool {
    let flags = found.superblock.flags;
    let current = found.superblock.uuids[0];
    // A Primary's applications need nothing that they have not seen.
    let suffices = device.state().role == Role::Primary && device.exposed.is_covered_by(current);
    let is_behind = device.uuid_exchange.is_superseded(current);
    flags.has(MetaFlags::CONSISTENT) && (!flags.has(MetaFlags::WAS_UP_TO_DATE) || is_behind && !suffices)
}

/// Whether the peer has detached a disk that is newer than `found`, which would then pass for UpToDate because
/// nothing is there to compare it with. With a Primary, the data that its applications have seen decides instead.
fn is_behind_detached_peer(found: &FoundDisk, device: &Device) -> bool {
    let state = device.state();
    let is_ancestor =
        device.uuid_exchange.peer().is_some_and(|peer| descends_from(&peer, found.superblock.uuids[0]));
    (state.role, state.peer, state.pdsk) == (Role::Secondary, Role::Secondary, D::Diskless)
        && found.superblock.flags.has(MetaFlags::CONSISTENT)
        && (is_ancestor || is_outdated(found, device))
}

impl Device {
    /// Answers [`AttachOutcome`](crate::event::AdminCommand::AttachOutcome).
    pub(super) fn attach_outcome(&self) -> Result<(), Refusal> {
        let (code, detail) = match (self.state().disk, self.attach_mismatch) {
            (D::Negotiating, _) => (
                code::IN_TRANSIENT_STATE,
                "the peer has not answered the comparison of the disks, so the outcome is unknown; `drbdadm dstate` \
                 shows it. If the disk stays Negotiating, read the peer's log, and run `drbdadm detach --force`",
            ),
            (D::Diskless, Some(Mismatch::SplitBrain)) => (
                code::STATE_NOT_ALLOWED,
                "split brain: this disk and the peer's both have changes of their own, so it was detached again; \
                 disconnect, attach it, and then connect one of the nodes with --discard-my-data",
            ),
            (D::Diskless, Some(Mismatch::Unrelated)) => (
                code::STATE_NOT_ALLOWED,
                "the disk's data is unrelated to the peer's, so it was detached again; check that it is the right \
                 disk, and run create-md on it to have it overwritten",
            ),
            (D::Diskless, Some(Mismatch::Superseded | Mismatch::Other)) => (
                code::STATE_NOT_ALLOWED,
                "no resync with the peer's disk is possible in these roles and disk states, so the disk was \
                 detached again; remove the cause that the log names, and attach it again",
            ),
            (D::Diskless, None) => (
                code::STATE_NOT_ALLOWED,
                "the disk has failed, or lacks data that this Primary has served, so it was detached again; the log \
                 says which. Repair the disk or demote this node, and attach it again",
            ),
            _ => return Ok(()),
        };
        Err(Refusal { code, detail: detail.to_owned() })
    }
}

impl Resource {
    /// Attaches a disk whose metadata the driver has read.
    pub(super) fn attach(&mut self, ticket: CommandId, volume: u16, found: FoundDisk, options: DiskOptions) {
        let connected = self.connection.state() >= C::Connected;
        let device = &mut self.devices[volume];
        if device.disk.is_some() || device.resize.is_active() {
            return self.ctx.reply(ticket, Err(refused(code::DISK_CONFIGURED)));
        }
        let mut flags = found.superblock.flags;
        if is_outdated(&found, device) {
            flags = flags.without(MetaFlags::WAS_UP_TO_DATE);
        }
        let size = match attach_size(&found, &options, device) {
            Ok(size) => size,
            Err(refusal) => return self.ctx.reply(ticket, Err(refusal)),
        };
        if is_behind_detached_peer(&found, device) {
            let detail = "the peer's detached disk has newer data; attach that one first. To use this one \
                          without that data, disconnect, attach it, and run `primary --force`";
            return self
                .ctx
                .reply(ticket, Err(Refusal { code: code::DATA_NOT_CURRENT, detail: detail.to_owned() }));
        }
        // The device may have grown while this disk was detached. Then the new space needs a resync.
        let grew = found.superblock.la_size_sectors != 0 && size > found.superblock.la_size_sectors;
        if grew {
            device.resize.resync_after_negotiation();
        }
        let own_generation = found.superblock.uuids[0];
        if device.state().role == Role::Primary
            && device.state().pdsk != D::UpToDate
            && !device.exposed.is_covered_by(own_generation)
        {
            return self.ctx.reply(ticket, Err(refused(code::DATA_NOT_CURRENT)));
        }
        // If the disk belonged to a Primary that did not shut down cleanly, its active extents may differ
        // from the peer's.
        let was_primary = flags.has(MetaFlags::PRIMARY_IND) || flags.has(MetaFlags::CRASHED_PRIMARY);
        // This Primary did not crash: its I/O was suspended until the disk came back.
        let was_suspended = device.state().role == Role::Primary && self.suspension.reasons().no_data;
        let mut bitmap = found.bitmap.resized(size);
        if flags.has(MetaFlags::FULL_SYNC) || (was_primary && flags.has(MetaFlags::AL_DISABLED)) {
            bitmap.set_all();
        }
        let before = bitmap.count();
        // The activity log matters only if the node was still Primary when it stopped (`need_to_apply_al`).
        if flags.has(MetaFlags::PRIMARY_IND) {
            for &extent in &found.hot_extents {
                let start = u64::from(extent) * EXTENT_SECTORS;
                if start < size {
                    bitmap.set_range(SectorRange::new(start, EXTENT_SECTORS.min(size - start)));
                }
            }
        }
        let marked_kib = (bitmap.count() - before) * 4;
        let consistent = flags.has(MetaFlags::CONSISTENT);
        let mut decided = match (consistent, flags.has(MetaFlags::WAS_UP_TO_DATE)) {
            (true, true) => D::Consistent,
            (true, false) => D::Outdated,
            (false, _) => D::Inconsistent,
        };
        let pdsk = if flags.has(MetaFlags::PEER_OUT_DATED) { D::Outdated } else { device.state().pdsk };
        // Consistent data counts as UpToDate if the peer is outdated, or if there is no fencing policy.
        if decided == D::Consistent && (pdsk == D::Outdated || options.fencing == DONT_CARE) {
            decided = D::UpToDate;
        }
        let slots = al_slots(options.al_extents, found.layout.al_size());
        let mut activity_log = ActivityLog::new(slots, found.next_transaction);
        let mut superblock = found.superblock;
        superblock.magic = Magic::V84_UNCLEAN;
        superblock.extension.is_erased_on_move = true;
        superblock.al_extents = u32::from(slots);
        superblock.flags = flags.without(MetaFlags::AL_CLEAN).without(MetaFlags::FULL_SYNC);
        let ring = found.layout.al_size().blocks() as u32;
        let fresh = activity_log.fresh_ring(ring);
        device.counters.al_writes += u64::from(ring);
        let backing = Backing {
            placement: found.placement,
            layout: found.layout,
            sizes: found.sizes,
            logical_block_bytes: found.logical_block_bytes,
            discard_granularity_bytes: found.discard_granularity_bytes,
        };
        let crashed_primary = was_primary && (!was_suspended || flags.has(MetaFlags::CRASHED_PRIMARY));
        let block_bytes = device.block_bytes();
        device.disk =
            Some(Disk::new(backing, superblock, bitmap, activity_log, options, crashed_primary, decided));
        device.attach_mismatch = None;
        device.warn_if_blocks_grew(&mut self.ctx, block_bytes);
        device.set_fences(device.fencing() != DONT_CARE);
        let role = device.state().role;
        if let Some(disk) = &mut device.disk {
            let current = disk.uuids.current();
            disk.uuids.set_current(current, role);
            disk.truncate_bad_sectors(size);
            // A crash may have come between the bitmap and the superblock that record the arrival of a lost sector.
            for &range in disk.lost.ranges() {
                disk.bitmap.set_range(range);
            }
        }
        let minor = device.minor();
        let state = device.state();
        self.apply_state_change(volume, State { disk: D::Attaching, ..state });
        if marked_kib != 0 {
            self.ctx.info(format_args!(
                "drbd{minor}: Marked additional {marked_kib} KB as out-of-sync based on AL."
            ));
        }
        // The bits taken from the activity log must be durable before the log is reinitialized.
        let Self { devices, ctx, .. } = self;
        let device = &mut devices[volume];
        device.write_bitmap(ctx, DiskOpKind::BitmapPages);
        let blocks = fresh.into_iter().map(MetaBlock::ActivityLog).collect();
        device.meta_job(
            ctx,
            DiskOpKind::FreshActivityLog,
            vec![MetaStep::Flush, MetaStep::Write(blocks), MetaStep::Flush],
        );
        self.set_size(volume, size);
        let state = self.devices[volume].state();
        let device = &mut self.devices[volume];
        device.uuid_exchange.disk_attached();
        let next = if connected {
            State { disk: D::Negotiating, ..state }
        } else {
            State { disk: decided, pdsk, ..state }
        };
        self.apply_state_change(volume, next);
        self.uuid_rotator().new_uuid_if_disconnected(volume);
        self.metadata_writer().when_durable(volume, OnDurable::Reply { ticket, warnings: Vec::new() });
    }
}
