//! Dispatches administrative commands, and implements `attach`.

use drbd_format::activity_log::CONTEXT_MAX;
use drbd_format::meta::{AlSize, Magic, MetaFlags};
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use units::SectorRange;

use crate::admin::{DiskOptions, Refusal, ReplicationProtocol};
use crate::device::{Device, Disk, Purpose};
use crate::event::{FoundDisk, Level, MetaBlock, MetaStep, Order, Ticket};
use crate::fencing::{DONT_CARE, STONITH};
use crate::generations::Generations;
use crate::hot_extents::HotExtents;
use crate::link::Configuration;
use crate::net_options;
use crate::resource::{Resource, Then};
use crate::roles::Promotion;
use crate::sizes::new_size;
use crate::state::{State, code, refused};

/// `DRBD_AL_EXTENTS_MAX`. The limit exists because slot numbers have 16 bits.
const AL_EXTENTS_MAX: u64 = 65534;

/// The size of an activity log extent.
const EXTENT_SECTORS: u64 = drbd_format::activity_log::EXTENT_SECTORS;

impl Resource {
    pub(crate) fn order(&mut self, ticket: Ticket, order: Order) {
        if self.is_introducing() && order.waits_for_introduction() {
            return self.delayed.push_back((ticket, order));
        }
        match order {
            Order::Attach { volume, disk, options } => self.attach(ticket, volume, *disk, options),
            Order::Detach { volume } => self.detach(ticket, volume),
            Order::ForceDetach { volume } => self.detach_by_force(ticket, volume),
            Order::Resize { volume, wish } => self.resize(ticket, volume, wish),
            Order::DiskOptions { volume, options } => {
                if let Some(device) = self.devices.get_mut(&volume)
                    && let Some(disk) = &mut device.disk
                {
                    device.state.fences = options.fencing != DONT_CARE;
                    disk.options = options;
                    return self.answer(ticket, Ok(Vec::new()));
                }
                self.answer(ticket, Err(refused(code::IS_DISKLESS)));
            }
            Order::ResourceOptions(options) => {
                self.options = options;
                self.answer(ticket, Ok(Vec::new()));
            }
            Order::Connect { local, peer, options, meeting } => {
                if self.link.configuration.is_some() {
                    return self.answer(ticket, Err(refused(code::NET_CONFIGURED)));
                }
                if let Some(number) = net_options::fault(&options) {
                    return self.answer(ticket, Err(refused(number)));
                }
                let stonith = self.devices.values().any(|d| d.fencing() == STONITH);
                if stonith && options.protocol == ReplicationProtocol::A {
                    return self.answer(ticket, Err(refused(code::STONITH_AND_PROTOCOL_A)));
                }
                let unfenced = self.devices.values().any(|d| d.fencing() == DONT_CARE);
                if options.allow_two_primaries && unfenced {
                    let text = "allow-two-primaries is set without a fencing policy: a lost connection causes a split brain";
                    self.turn.log(Level::Warning, text);
                }
                self.link.fenced = false;
                self.link.configuration = Some(Configuration { local, peer, options, meeting });
                self.start_connecting(true);
                self.answer(ticket, Ok(Vec::new()));
            }
            Order::NetOptions(options) => self.change_net_options(ticket, options),
            Order::SuspendIo => self.suspend_io(ticket),
            Order::GiveUp => self.give_up(ticket),
            Order::ResumeIo { volume } => self.resume_io(ticket, volume),
            Order::Outdate { volume } => self.outdate(ticket, volume),
            Order::Disconnect { force } => self.disconnect(ticket, force),
            Order::Primary { volume, force } => {
                self.promote(Promotion { ticket, volume, force, is_second_try: false })
            }
            Order::Secondary { volume } => self.demote(ticket, volume),
            Order::PauseSync { volume, paused } => self.pause_sync(ticket, volume, paused),
            Order::Invalidate { volume } => self.invalidate(ticket, volume, C::StartingSyncT),
            Order::InvalidateRemote { volume } => self.invalidate(ticket, volume, C::StartingSyncS),
            Order::Verify { volume, start_sector, stop_sector } => {
                self.verify(ticket, volume, start_sector, stop_sector);
            }
            Order::NewCurrentUuid { volume, clear_bitmap } => {
                self.new_current_uuid(ticket, volume, clear_bitmap);
            }
        }
    }

    /// Runs the commands that waited for the initial state exchange, once it is complete.
    pub(crate) fn give_delayed_orders(&mut self) {
        while !self.is_introducing()
            && let Some((ticket, order)) = self.delayed.pop_front()
        {
            self.order(ticket, order);
        }
    }

    /// Attaches a disk whose metadata the driver has read.
    fn attach(&mut self, ticket: Ticket, volume: u16, found: FoundDisk, options: DiskOptions) {
        let connected = self.link.state >= C::Connected;
        let Some(device) = self.devices.get_mut(&volume) else { return };
        if device.disk.is_some() || device.resizing.is_some() {
            return self.answer(ticket, Err(refused(code::DISK_CONFIGURED)));
        }
        let flags = found.superblock.flags;
        let size = match attach_size(&found, &options, device) {
            Ok(size) => size,
            Err(refusal) => return self.answer(ticket, Err(refusal)),
        };
        // The device may have grown while this disk was detached. Then the new space needs a resync.
        let grew = found.superblock.la_size_sectors != 0 && size > found.superblock.la_size_sectors;
        device.resync_after_negotiation |= grew;
        let own_generation = found.superblock.uuids[0];
        if device.state.role == Role::Primary
            && device.state.pdsk != D::UpToDate
            && !device.holds_what_was_seen(own_generation)
        {
            return self.answer(ticket, Err(refused(code::DATA_NOT_CURRENT)));
        }
        // If the disk belonged to a Primary that did not shut down cleanly, its active extents may differ
        // from the peer's.
        let was_primary = flags.has(MetaFlags::PRIMARY_IND) || flags.has(MetaFlags::CRASHED_PRIMARY);
        // This Primary did not crash: its I/O was suspended until the disk came back.
        let serves_on = device.state.role == Role::Primary && self.suspended.no_data;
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
        let pdsk = if flags.has(MetaFlags::PEER_OUT_DATED) { D::Outdated } else { device.state.pdsk };
        // Consistent data counts as UpToDate if the peer is outdated, or if there is no fencing policy.
        if decided == D::Consistent && (pdsk == D::Outdated || options.fencing == DONT_CARE) {
            decided = D::UpToDate;
        }
        let slots = al_slots(options.al_extents, found.layout.al_size());
        let mut hot = HotExtents::new(slots, found.next_transaction);
        let mut superblock = found.superblock;
        superblock.magic = Magic::V84_UNCLEAN;
        superblock.al_extents = u32::from(slots);
        superblock.flags = superblock.flags.without(MetaFlags::AL_CLEAN).without(MetaFlags::FULL_SYNC);
        let ring = found.layout.al_size().blocks() as u32;
        let fresh = hot.fresh_ring(ring);
        device.counters.al_writes += u64::from(ring);
        let generations = Generations(superblock.uuids);
        device.disk = Some(Disk {
            generations,
            bitmap,
            hot,
            placement: found.placement,
            layout: found.layout,
            sizes: found.sizes,
            known_bytes: found.sizes.data_bytes,
            options,
            logical_block_bytes: found.logical_block_bytes,
            discard_granularity_bytes: found.discard_granularity_bytes,
            has_unnamed_extents: false,
            crashed_primary: was_primary && (!serves_on || flags.has(MetaFlags::CRASHED_PRIMARY)),
            negotiated: decided,
            version: 1,
            writing: None,
            stable: 0,
            completions_after: 0,
            exposed_until_then: 0,
            superblock,
        });
        device.state.fences = device.fencing() != DONT_CARE;
        let role = device.state.role;
        if let Some(disk) = &mut device.disk {
            let current = disk.generations.current();
            disk.generations.set_current(current, role);
        }
        let minor = device.minor;
        let state = device.state;
        self.transition(volume, State { disk: D::Attaching, ..state });
        if marked_kib != 0 {
            self.turn.info(format_args!(
                "drbd{minor}: Marked additional {marked_kib} KB as out-of-sync based on AL."
            ));
        }
        // The bits taken from the activity log must be durable before the log is reinitialized.
        let Self { devices, turn, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        device.write_bitmap(turn, Purpose::BitmapPages);
        let blocks = fresh.into_iter().map(MetaBlock::ActivityLog).collect();
        device.meta_job(
            turn,
            Purpose::FreshActivityLog,
            vec![MetaStep::Flush, MetaStep::Write(blocks), MetaStep::Flush],
        );
        self.set_size(volume, size);
        let Some(state) = self.devices.get(&volume).map(|d| d.state) else { return };
        if let Some(device) = self.devices.get_mut(&volume) {
            device.peer_uuids_answer = false;
        }
        let next = if connected {
            State { disk: D::Negotiating, ..state }
        } else {
            State { disk: decided, pdsk, ..state }
        };
        self.transition(volume, next);
        self.begin_generation_alone(volume);
        self.when_stable(volume, Then::Answer { ticket, warnings: Vec::new() });
    }

    /// Starts a new generation on a disconnected Primary that gets its disk back. The peer that served its
    /// I/O meanwhile may have started a generation that this node never learned of.
    fn begin_generation_alone(&mut self, volume: u16) {
        let Some(device) = self.devices.get(&volume) else { return };
        let state = device.state;
        let needs_another = device.disk.as_ref().is_some_and(|d| d.generations.needs_another());
        let alone = state.conn < C::Connected && state.disk == D::UpToDate;
        if state.role == Role::Primary && alone && needs_another {
            self.new_generation(volume);
        }
    }
}

/// Limits `al-extents` to what the contexts of all on-disk transactions but one can describe
/// (`drbd_al_extents_max`).
fn al_slots(asked: u32, al: AlSize) -> u16 {
    let told = (al.blocks() - 1).saturating_mul(CONTEXT_MAX as u64).min(AL_EXTENTS_MAX);
    u64::from(asked).clamp(7, told) as u16
}

/// Returns the device size for a disk that is being attached, or the reason to refuse it (`drbd_adm_attach`).
fn attach_size(found: &FoundDisk, options: &DiskOptions, device: &Device) -> Result<u64, Refusal> {
    let (own, known) = (found.layout.usable_sectors, found.superblock.la_size_sectors);
    if own < options.size_sectors || own < device.size_sectors {
        return Err(refused(code::DISK_TOO_SMALL));
    }
    let size = new_size(own, device.peer_disk_sectors, known, options.size_sectors);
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
