//! Applies state changes to a device, with all their side effects. Upstream: `_drbd_set_state`,
//! `after_state_ch`.

use drbd_format::names::{ConnectionState as C, DiskState as D, Role};

use crate::context::Context;
use crate::device::Device;
use crate::event::{Action, Level};
use crate::handlers::Handler;
use crate::metadata::generations::Generations;
use crate::request::disk_ops::DiskOpKind;
use crate::resource::Resource;
use crate::state::State;
use crate::verify::run::{is_verifying, supports_stop_sector};

/// Permission to replace a device's state. Only this module can create one, so no state change can bypass
/// the side effects of `Resource::transition`.
#[derive(Debug)]
pub struct TransitionPermit(());

/// Whether a change of the peer's disk state means that its data is no longer reachable
/// (`lost_contact_to_peer_data`).
fn lost_contact(before: D, after: D) -> bool {
    let had = before >= D::Inconsistent && before != D::DUnknown && before != D::Outdated;
    let gone = after < D::Inconsistent || after == D::DUnknown || after == D::Outdated;
    had && gone
}

/// Logs a state change in the kernel's format.
fn log_state_change(ctx: &mut Context, minor: u32, os: State, ns: State) {
    let mut text = String::new();
    let mut field = |name: &str, a: &dyn std::fmt::Display, b: &dyn std::fmt::Display| {
        text.push_str(&format!("{name}( {a} -> {b} ) "));
    };
    if os.role != ns.role {
        field("role", &os.role, &ns.role);
    }
    if os.peer != ns.peer {
        field("peer", &os.peer, &ns.peer);
    }
    if os.conn != ns.conn {
        field("conn", &os.conn, &ns.conn);
    }
    if os.disk != ns.disk {
        field("disk", &os.disk, &ns.disk);
    }
    if os.pdsk != ns.pdsk {
        field("pdsk", &os.pdsk, &ns.pdsk);
    }
    for (name, a, b) in [
        ("aftr_isp", os.aftr_isp, ns.aftr_isp),
        ("peer_isp", os.peer_isp, ns.peer_isp),
        ("user_isp", os.user_isp, ns.user_isp),
    ] {
        if a != b {
            field(name, &u8::from(a), &u8::from(b));
        }
    }
    if !text.is_empty() {
        ctx.info(format_args!("drbd{minor}: {}", text.trim_end()));
    }
}

impl Device {
    /// Decides the state of a Negotiating disk when the connection is lost: the disk gets the state that its
    /// metadata implies. The returned flag is set if this node is Primary and its applications have seen a
    /// data generation (current UUID) that the disk does not hold. The disk is then Failed and must be
    /// detached.
    fn resolve_aborted_negotiation(&self, next: State) -> (State, bool) {
        let Some(disk) =
            self.disk.as_ref().filter(|_| next.conn < C::Connected && next.disk == D::Negotiating)
        else {
            return (next, false);
        };
        if next.role == Role::Primary && !self.exposed.is_covered_by(disk.uuids.current()) {
            return (State { disk: D::Failed, ..next }, true);
        }
        (State { disk: disk.negotiated(), ..next }, false)
    }
}

impl Resource {
    /// Sanitizes `next`, makes it the volume's state, and performs the side effects of the change.
    pub(crate) fn transition(&mut self, volume: u16, next: State) {
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let os = device.state();
        let (next, unusable) = device.resolve_aborted_negotiation(next);
        let ns = State::sanitized(device.resync_setup.resolve_aborted_full_sync(next));
        if os == ns {
            return;
        }
        device.enter_state(ns, TransitionPermit(()));
        self.suspend_if_due(volume, os, ns);
        let Some(device) = self.devices.get_mut(&volume) else { return };
        log_state_change(&mut self.ctx, device.minor(), os, ns);
        if os.resync_activity() != ns.resync_activity() {
            self.ctx.out.push(Action::ResyncActivityChanged {
                minor: device.minor(),
                activity: ns.resync_activity(),
            });
        }
        if os.disk == D::Inconsistent
            && os.pdsk == D::Inconsistent
            && os.peer == Role::Secondary
            && ns.peer == Role::Primary
        {
            device.resync_setup.request_comparison();
        }
        if os.serves_diskless_primary() && !ns.serves_diskless_primary() {
            // The bitmap must be written before the superblock stops saying that the activity log applies.
            self.write_dirty_bitmap(volume);
        }
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let both = |s: State| s.disk == D::UpToDate && s.pdsk == D::UpToDate;
        if both(ns)
            && !both(os)
            && let Some(disk) = &mut device.disk
        {
            disk.clear_crashed_primary();
        }
        if os.disk < D::Consistent
            && ns.disk >= D::Consistent
            && let Some(disk) = &device.disk
        {
            device.exposed.disk_became_consistent(disk.uuids.current());
        }
        if ns.disk == D::Diskless && ns.conn >= C::Connected && ns.pdsk == D::UpToDate {
            device.exposed.peer_serves_io();
        }
        if ns.disk < D::UpToDate && ns.pdsk == D::UpToDate {
            // Such a write may be withheld until a resync from the peer has undone it.
            device.requests.fail_local_only_writes();
        }
        let lacks_data = |s: State| s.role == Role::Primary && s.disk < D::UpToDate && s.pdsk < D::UpToDate;
        if lacks_data(ns) && !lacks_data(os) {
            self.call_handler(Handler::PriOnInconDegr, volume);
        }
        let source = |conn: C| matches!(conn, C::SyncSource | C::PausedSyncS);
        if source(ns.conn) && !source(os.conn) {
            self.send_sync_uuid(volume);
        }
        self.after_connection_change(volume, os, ns);
        self.rotate_generation_if_alone(volume, os, ns);
        self.notify_peer(volume, os, ns);
        if os.role == Role::Primary && ns.role == Role::Secondary && ns.conn <= C::Connected {
            self.write_dirty_bitmap(volume);
        }
        let syncs = |conn: C| conn > C::Connected && conn < C::Ahead;
        if syncs(os.conn) && !syncs(ns.conn) {
            self.write_dirty_bitmap(volume);
        }
        self.resync_after_negotiation(volume);
        if unusable {
            self.ctx.log(Level::Error, "lost the connection while negotiating the disk's state");
            self.drop_disk(volume);
        }
    }

    fn write_dirty_bitmap(&mut self, volume: u16) {
        let Self { devices, ctx, .. } = self;
        if let Some(device) = devices.get_mut(&volume) {
            device.write_bitmap(ctx, DiskOpKind::BitmapPages);
        }
    }

    /// Sends the sync UUID, which must reach the peer before the new state.
    fn send_sync_uuid(&mut self, volume: u16) {
        let Self { devices, ctx, connection, .. } = self;
        if let Some(disk) = devices.get(&volume).and_then(|device| device.disk.as_ref()) {
            let uuid = disk.uuids.bitmap();
            connection.send(ctx, volume, drbd_format::wire::Packet::SyncUuid(uuid), None);
        }
    }

    fn after_connection_change(&mut self, volume: u16, os: State, ns: State) {
        let Self { devices, ctx, .. } = self;
        let Some(device) = devices.get_mut(&volume) else { return };
        device.resync_setup.state_changed(os, ns);
        if ns.conn == C::Connected {
            device.catch_up.forget_replies();
        }
        if let Some(resync) = &mut device.resync {
            resync.connection_changed(ctx.now, ns.conn);
        }
        let starts_sync = |conn: C| matches!(conn, C::StartingSyncS | C::StartingSyncT);
        if starts_sync(ns.conn) && !starts_sync(os.conn) {
            self.prepare_full_resync(volume);
        }
        let pulled_ahead = os.conn != C::Ahead && ns.conn == C::Ahead;
        // From here on writes set bits again, which a late acknowledgement of a resync block must not clear.
        if os.conn > C::Connected && (matches!(ns.conn, C::Connected | C::TearDown) || pulled_ahead) {
            self.abort_resync(volume);
        }
        if is_verifying(os.conn) && !is_verifying(ns.conn) {
            self.clean_up_verify(volume);
        }
        if os.conn == C::Connected && is_verifying(ns.conn) {
            self.begin_verify(volume, ns.conn);
        }
    }

    /// Starts a new generation if this UpToDate disk now receives writes that the peer's disk does not.
    fn rotate_generation_if_alone(&mut self, volume: u16, os: State, ns: State) {
        let Some(device) = self.devices.get(&volume) else { return };
        let Some(disk) = &device.disk else { return };
        let alone = disk.uuids.needs_new_generation() && ns.disk >= D::UpToDate;
        let has_primary = ns.role == Role::Primary || ns.peer == Role::Primary;
        // Another Primary may keep writing whatever its disk state is here: it may never have learned that it
        // was to become a sync target. (Upstream relies on the disk state, and mistakes a split brain for an
        // old copy.)
        let disconnects = |a: State, b: State| a.conn >= C::Connected && b.conn < C::Connected;
        let leaves_primary = os.role == Role::Primary && os.peer == Role::Primary && disconnects(os, ns);
        let lost = (lost_contact(os.pdsk, ns.pdsk) || leaves_primary) && has_primary;
        let peer_promoted_diskless =
            ns.pdsk < D::Inconsistent && os.peer != Role::Primary && ns.peer == Role::Primary;
        // A disk is attached while the other one is missing, and a Primary on either node uses this disk
        // alone. The same applies if the connection was lost first and the peer's disk is unknown.
        let is_only_disk = ns.pdsk < D::Inconsistent || ns.conn < C::Connected;
        let got_disk_alone = os.disk == D::Negotiating && has_primary && is_only_disk;
        if alone && lost && self.suspended.fencing {
            if let Some(device) = self.devices.get_mut(&volume) {
                device.exposed.postpone_new_uuid();
            }
        } else if alone && (lost || peer_promoted_diskless || got_disk_alone) {
            self.new_current_generation(volume);
            let Self { devices, ctx, connection, .. } = self;
            if let Some(device) = devices.get_mut(&volume).filter(|_| connection.is_open()) {
                device.send_uuids(ctx, connection);
            }
        }
    }

    /// Generates a new current UUID (`drbd_uuid_new_current`). Application writes do not complete until it is
    /// durable.
    pub(crate) fn new_current_generation(&mut self, volume: u16) {
        let random = self.ctx.random_u64();
        let Some(device) = self.devices.get_mut(&volume) else { return };
        let role = device.state().role;
        let Some(disk) = &mut device.disk else { return };
        if disk.uuids.counts_from_resync() {
            disk.uuids.rotate_during_resync(random, role, device.uuid_exchange.last_target());
        } else {
            disk.uuids.rotate(random, role);
        }
        let Generations([current, bitmap, h0, h1]) = disk.uuids;
        // If applications have seen writes that the peer may lack, only the new generation can serve them.
        disk.sync.new_uuid(if disk.bitmap.count() == 0 { device.exposed.uuid() } else { current });
        device.exposed.new_generation(current);
        let minor = device.minor();
        self.ctx.info(format_args!(
            "drbd{minor}: new current UUID {current:016X}:{bitmap:016X}:{h0:016X}:{h1:016X}"
        ));
        self.write_superblock(volume);
    }

    fn notify_peer(&mut self, volume: u16, os: State, ns: State) {
        let Self { devices, ctx, connection, .. } = self;
        if !connection.is_open() || ns.conn < C::Connected {
            return;
        }
        let Some(device) = devices.get_mut(&volume) else { return };
        let peer_attached = os.pdsk == D::Diskless && ns.pdsk > D::Diskless && ns.pdsk != D::DUnknown;
        let attaching = os.disk == D::Attaching && ns.disk == D::Negotiating;
        let pulled_ahead = os.conn != C::Ahead && ns.conn == C::Ahead;
        let target_done = os.disk < D::UpToDate && os.conn >= C::SyncSource && ns.conn == C::Connected;
        let disk_gone = (os.disk != D::Failed && ns.disk == D::Failed)
            || (os.disk != D::Diskless && ns.disk == D::Diskless);
        // A target that was still preparing may count as UpToDate on its source, whose disk has failed.
        let left_old = os.disk > D::Inconsistent && os.conn > C::Connected && ns.conn == C::Connected;
        let damaged = ns.disk == D::Inconsistent && (os.disk == D::UpToDate || left_old);
        let was_exchanging_state = os.conn == C::WFReportParams;
        let paused = (os.user_isp, os.aftr_isp) != (ns.user_isp, ns.aftr_isp);
        // The target does not know the verify's stop sector, which may also have changed since the start.
        let verified = os.conn == C::VerifyS && ns.conn == C::Connected && supports_stop_sector(connection);
        if attaching {
            device.send_sizes(ctx, connection);
        }
        if attaching || peer_attached {
            device.send_uuids(ctx, connection);
        }
        if attaching
            || peer_attached
            || target_done
            || disk_gone
            || damaged
            || was_exchanging_state
            || paused
            || verified
            || pulled_ahead
        {
            device.send_state(ctx, connection);
        }
    }

    /// Detaches a volume's disk, through the states Failed and Diskless, and continues the writes that waited
    /// for its activity log.
    pub(crate) fn drop_disk(&mut self, volume: u16) {
        let attached = self.devices.get(&volume).filter(|d| d.disk.is_some());
        let Some(state) = attached.map(|d| d.state()) else { return };
        self.transition(volume, State { disk: D::Failed, ..state });
        self.abort_resync(volume);
        self.connection.transfer_log.clear_extents(volume);
        for sent in self.frozen.iter_mut().filter(|sent| sent.volume == volume) {
            sent.extents.clear();
        }
        let Some(device) = self.devices.get_mut(&volume) else { return };
        device.requests.clear_extents();
        device.peer_writes.clear_extents();
        if let Some(disk) = &device.disk
            && let Some(fallback) = disk.sync.fallback_uuid()
        {
            device.exposed.roll_back(disk.uuids.current(), fallback);
        }
        if device.state().role == Role::Primary
            && device.state().conn >= C::Connected
            && device.state().pdsk == D::UpToDate
            && let Some(peer) = &device.uuid_exchange.peer()
        {
            device.exposed.switch_to_peer(peer.current);
            if device.state().peer == Role::Primary {
                device.exposed.mark_overtaken();
            }
        }
        let waiting = device.disk.as_mut().map(|disk| disk.activity_log.withdraw()).unwrap_or_default();
        let admitted = device.disk.as_mut().map(|disk| disk.activity_log.committed()).unwrap_or_default();
        device.disk = None;
        device.set_fences(false);
        let state = device.state();
        self.transition(volume, State { disk: D::Diskless, ..state });
        self.ctx.out.push(Action::DropDisk { volume });
        for tag in waiting.into_iter().chain(admitted) {
            self.extents_acquired(volume, tag);
        }
        self.resume_parked_writes(volume);
        if self.connection.peer_epochs.has_unconfirmed_writes() {
            // The peer's writes can no longer be flushed. Its barriers must not be confirmed, but its flushes
            // must not wait forever. Losing the connection makes it mark those writes out of sync.
            self.lose_connection(C::NetworkFailure);
        }
    }
}
