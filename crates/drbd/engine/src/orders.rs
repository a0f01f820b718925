//! Dispatches administrative commands, and implements `attach`.

use drbd_api::admin::{DiskOptions, Refusal, ReplicationProtocol};
use drbd_api::code;
use drbd_format::activity_log::CONTEXT_MAX;
use drbd_format::meta::{AlSize, Magic, MetaFlags};
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use units::SectorRange;

use crate::device::{Device, Disk, DiskOpKind};
use crate::event::{AdminCommand, CommandId, FoundDisk, Level, MetaBlock, MetaStep};
use crate::fencing::{DONT_CARE, STONITH};
use crate::generations::Generations;
use crate::hot_extents::ActivityLog;
use crate::link::NetConfig;
use crate::net_options;
use crate::resource::{OnDurable, Resource};
use crate::roles::Promotion;
use crate::sizes::new_size;
use crate::state::{State, refused};

/// `DRBD_AL_EXTENTS_MAX`. The limit exists because slot numbers have 16 bits.
const AL_EXTENTS_MAX: u64 = 65534;

/// The size of an activity log extent.
const EXTENT_SECTORS: u64 = drbd_format::activity_log::EXTENT_SECTORS;

impl Resource {
    pub(crate) fn run_command(&mut self, ticket: CommandId, command: AdminCommand) {
        if self.is_exchanging_state() && command.waits_for_state_exchange() {
            return self.delayed.push_back((ticket, command));
        }
        match command {
            AdminCommand::Attach { volume, disk, options } => self.attach(ticket, volume, *disk, options),
            AdminCommand::Detach { volume } => self.detach(ticket, volume),
            AdminCommand::ForceDetach { volume } => self.force_detach(ticket, volume),
            AdminCommand::Resize { volume, resize_params } => self.resize(ticket, volume, resize_params),
            AdminCommand::DiskOptions { volume, options } => {
                if let Some(device) = self.devices.get_mut(&volume)
                    && let Some(disk) = &mut device.disk
                {
                    device.state.fences = options.fencing != DONT_CARE;
                    disk.options = options;
                    return self.reply(ticket, Ok(Vec::new()));
                }
                self.reply(ticket, Err(refused(code::IS_DISKLESS)));
            }
            AdminCommand::ResourceOptions(options) => {
                self.options = options;
                self.reply(ticket, Ok(Vec::new()));
            }
            AdminCommand::Connect { local, peer, options, connect_params } => {
                if self.link.configuration.is_some() {
                    return self.reply(ticket, Err(refused(code::NET_CONFIGURED)));
                }
                if let Some(error_code) = net_options::validation_error(&options) {
                    return self.reply(ticket, Err(refused(error_code)));
                }
                let stonith = self.devices.values().any(|d| d.fencing() == STONITH);
                if stonith && options.protocol == ReplicationProtocol::A {
                    return self.reply(ticket, Err(refused(code::STONITH_AND_PROTOCOL_A)));
                }
                let unfenced = self.devices.values().any(|d| d.fencing() == DONT_CARE);
                if options.allow_two_primaries && unfenced {
                    let text = "allow-two-primaries is set without a fencing policy: a lost connection causes a split brain";
                    self.turn.log(Level::Warning, text);
                }
                self.link.fenced = false;
                self.link.configuration = Some(NetConfig { local, peer, options, params: connect_params });
                self.start_connecting(true);
                self.reply(ticket, Ok(Vec::new()));
            }
            AdminCommand::NetOptions(options) => self.change_net_options(ticket, options),
            AdminCommand::SuspendIo => self.suspend_io(ticket),
            AdminCommand::FailSuspendedIo => self.fail_suspended_io(ticket),
            AdminCommand::ResumeIo { volume } => self.resume_io(ticket, volume),
            AdminCommand::Outdate { volume } => self.outdate(ticket, volume),
            AdminCommand::Disconnect { force } => self.disconnect(ticket, force),
            AdminCommand::Primary { volume, force } => {
                self.promote(Promotion { ticket, volume, force, is_retry: false })
            }
            AdminCommand::Secondary { volume } => self.demote(ticket, volume),
            AdminCommand::PauseSync { volume, paused } => self.pause_sync(ticket, volume, paused),
            AdminCommand::Invalidate { volume } => self.invalidate(ticket, volume, C::StartingSyncT),
            AdminCommand::InvalidateRemote { volume } => self.invalidate(ticket, volume, C::StartingSyncS),
            AdminCommand::Verify { volume, start_sector, stop_sector } => {
                self.verify(ticket, volume, start_sector, stop_sector);
            }
            AdminCommand::NewCurrentUuid { volume, clear_bitmap } => {
                self.new_current_uuid(ticket, volume, clear_bitmap);
            }
        }
    }

    /// Runs the commands that waited for the initial state exchange, once it is complete.
    pub(crate) fn run_delayed_commands(&mut self) {
        while !self.is_exchanging_state()
            && let Some((ticket, command)) = self.delayed.pop_front()
        {
            self.run_command(ticket, command);
        }
    }

    /// Attaches a disk whose metadata the driver has read.
    fn attach(&mut self, ticket: CommandId, volume: u16, found: FoundDisk, options: DiskOptions) {
        let connected = self.link.state >= C::Connected;
        let Some(device) = self.devices.get_mut(&volume) else { return };
        if device.disk.is_some() || device.resizing.is_some() {
            return self.reply(ticket, Err(refused(code::DISK_CONFIGURED)));
        }
        let flags = found.superblock.flags;
        let size = match attach_size(&found, &options, device) {
            Ok(size) => size,
            Err(refusal) => return self.reply(ticket, Err(refusal)),
        };
        // The device may have grown while this disk was detached. Then the new space needs a resync.
        let grew = found.superblock.la_size_sectors != 0 && size > found.superblock.la_size_sectors;
        device.resync_after_negotiation |= grew;
        let own_generation = found.superblock.uuids[0];
        if device.state.role == Role::Primary
            && device.state.pdsk != D::UpToDate
            && !device.covers_exposed_data(own_generation)
        {
            return self.reply(ticket, Err(refused(code::DATA_NOT_CURRENT)));
        }
        // If the disk belonged to a Primary that did not shut down cleanly, its active extents may differ
        // from the peer's.
        let was_primary = flags.has(MetaFlags::PRIMARY_IND) || flags.has(MetaFlags::CRASHED_PRIMARY);
        // This Primary did not crash: its I/O was suspended until the disk came back.
        let was_suspended = device.state.role == Role::Primary && self.suspended.no_data;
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
        let mut activity_log = ActivityLog::new(slots, found.next_transaction);
        let mut superblock = found.superblock;
        superblock.magic = Magic::V84_UNCLEAN;
        superblock.al_extents = u32::from(slots);
        superblock.flags = superblock.flags.without(MetaFlags::AL_CLEAN).without(MetaFlags::FULL_SYNC);
        let ring = found.layout.al_size().blocks() as u32;
        let fresh = activity_log.fresh_ring(ring);
        device.counters.al_writes += u64::from(ring);
        let uuids = Generations(superblock.uuids);
        device.disk = Some(Disk {
            uuids,
            bitmap,
            activity_log,
            placement: found.placement,
            layout: found.layout,
            sizes: found.sizes,
            known_bytes: found.sizes.data_bytes,
            options,
            logical_block_bytes: found.logical_block_bytes,
            discard_granularity_bytes: found.discard_granularity_bytes,
            has_unlogged_extents: false,
            crashed_primary: was_primary && (!was_suspended || flags.has(MetaFlags::CRASHED_PRIMARY)),
            negotiated: decided,
            version: 1,
            writing: None,
            stable: 0,
            completions_after: 0,
            previous_exposed_uuid: 0,
            superblock,
        });
        device.state.fences = device.fencing() != DONT_CARE;
        let role = device.state.role;
        if let Some(disk) = &mut device.disk {
            let current = disk.uuids.current();
            disk.uuids.set_current(current, role);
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
        device.write_bitmap(turn, DiskOpKind::BitmapPages);
        let blocks = fresh.into_iter().map(MetaBlock::ActivityLog).collect();
        device.meta_job(
            turn,
            DiskOpKind::FreshActivityLog,
            vec![MetaStep::Flush, MetaStep::Write(blocks), MetaStep::Flush],
        );
        self.set_size(volume, size);
        let Some(state) = self.devices.get(&volume).map(|d| d.state) else { return };
        if let Some(device) = self.devices.get_mut(&volume) {
            device.has_peer_uuids_since_attach = false;
        }
        let next = if connected {
            State { disk: D::Negotiating, ..state }
        } else {
            State { disk: decided, pdsk, ..state }
        };
        self.transition(volume, next);
        self.new_uuid_if_disconnected(volume);
        self.when_durable(volume, OnDurable::Reply { ticket, warnings: Vec::new() });
    }

    /// Starts a new generation on a disconnected Primary that gets its disk back. The peer that served its
    /// I/O meanwhile may have started a generation that this node never learned of.
    fn new_uuid_if_disconnected(&mut self, volume: u16) {
        let Some(device) = self.devices.get(&volume) else { return };
        let state = device.state;
        let needs_another = device.disk.as_ref().is_some_and(|d| d.uuids.needs_new_generation());
        let alone = state.conn < C::Connected && state.disk == D::UpToDate;
        if state.role == Role::Primary && alone && needs_another {
            self.new_current_generation(volume);
        }
    }
}

/// Limits `al-extents` to what the contexts of all on-disk transactions but one can describe
/// (`drbd_al_extents_max`).
fn al_slots(requested: u32, al: AlSize) -> u16 {
    let describable = (al.blocks() - 1).saturating_mul(CONTEXT_MAX as u64).min(AL_EXTENTS_MAX);
    u64::from(requested).clamp(7, describable) as u16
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
