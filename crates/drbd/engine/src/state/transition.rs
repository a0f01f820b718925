//! Applies state changes to a device, with all their side effects. Upstream: `_drbd_set_state`,
//! `after_state_ch`.

use drbd_format::names::{ConnectionState as C, DiskState as D, Role};

use crate::context::Context;
use crate::device::Device;
use crate::event::{Action, Level};
use crate::handlers::Handler;
use crate::resource::Resource;
use crate::state::State;
use crate::verify::run::{is_verifying, supports_stop_sector};

/// Permission to replace a device's state. Only this module can create one, so no state change can bypass
/// the side effects of `Resource::apply_state_change`.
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
    pub(crate) fn apply_state_change(&mut self, volume: u16, next: State) {
        let device = &mut self.devices[volume];
        let os = device.state();
        let (next, unusable) = device.resolve_aborted_negotiation(next);
        let ns = State::sanitized(device.resync_setup.resolve_aborted_full_sync(next));
        if os == ns {
            return;
        }
        device.enter_state(ns, TransitionPermit(()));
        self.suspend_if_due(volume, os, ns);
        let device = &mut self.devices[volume];
        log_state_change(&mut self.ctx, device.minor(), os, ns);
        device.report_resync_activity(&mut self.ctx);
        if os.disk == D::Inconsistent
            && os.pdsk == D::Inconsistent
            && os.peer == Role::Secondary
            && ns.peer == Role::Primary
        {
            device.resync_setup.request_comparison();
        }
        if os.serves_diskless_primary() && !ns.serves_diskless_primary() {
            // The bitmap must be written before the superblock stops saying that the activity log applies.
            self.metadata_writer().write_dirty_bitmap(volume);
        }
        let device = &mut self.devices[volume];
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
        device.uuid_exchange.follow(ns);
        if ns.relies_on_peer_disk() {
            device.exposed.peer_serves_io();
            if !os.relies_on_peer_disk() {
                self.ctx.out.push(Action::DiskLeftBehind { volume });
            }
        }
        if ns.disk < D::UpToDate && ns.pdsk == D::UpToDate {
            // Such a write may be withheld until a resync from the peer has undone it.
            device.requests.fail_local_only_writes();
        }
        let lacks_data = |s: State| s.role == Role::Primary && s.disk < D::UpToDate && s.pdsk < D::UpToDate;
        // The handler usually reboots the node. That is needless once the applications' I/O is failed on purpose.
        if lacks_data(ns) && !lacks_data(os) && !self.suspension.has_failed_io() {
            self.handler_runner().call(Handler::PriOnInconDegr, volume);
        }
        let source = |conn: C| matches!(conn, C::SyncSource | C::PausedSyncS);
        if source(ns.conn) && !source(os.conn) {
            self.send_sync_uuid(volume);
        }
        self.after_connection_change(volume, os, ns);
        self.rotate_generation_if_alone(volume, os, ns);
        self.notify_peer(volume, os, ns);
        if os.role == Role::Primary && ns.role == Role::Secondary && ns.conn <= C::Connected {
            self.metadata_writer().write_dirty_bitmap(volume);
        }
        let syncs = |conn: C| conn > C::Connected && conn < C::Ahead;
        if syncs(os.conn) && !syncs(ns.conn) {
            self.metadata_writer().write_dirty_bitmap(volume);
        }
        self.resync_after_negotiation(volume);
        if unusable {
            self.ctx.log(Level::Error, "lost the connection while negotiating the disk's state");
            self.drop_disk(volume);
        }
    }

    /// Sends the sync UUID, which must reach the peer before the new state.
    fn send_sync_uuid(&mut self, volume: u16) {
        let Self { devices, ctx, connection, .. } = self;
        if let Some(disk) = devices[volume].disk.as_ref() {
            let uuid = disk.uuids.bitmap();
            connection.send(ctx, volume, drbd_format::wire::Packet::SyncUuid(uuid), None);
        }
    }

    fn after_connection_change(&mut self, volume: u16, os: State, ns: State) {
        let Self { devices, ctx, .. } = self;
        let device = &mut devices[volume];
        device.resync_setup.state_changed(os, ns);
        if ns.conn == C::Connected {
            device.catch_up.forget_replies();
        }
        device.resync.connection_changed(ctx.now, ns.conn);
        let starts_sync = |conn: C| matches!(conn, C::StartingSyncS | C::StartingSyncT);
        if starts_sync(ns.conn) && !starts_sync(os.conn) {
            self.prepare_full_resync(volume);
        }
        let pulled_ahead = os.conn != C::Ahead && ns.conn == C::Ahead;
        // From here on writes set bits again, which a late acknowledgement of a resync block must not clear.
        if os.conn > C::Connected && (matches!(ns.conn, C::Connected | C::TearDown) || pulled_ahead) {
            self.step_resync(volume, |resync| resync.abort());
        }
        if is_verifying(os.conn) && !is_verifying(ns.conn) {
            self.step_verify(volume, |verify| verify.clean_up());
        }
        if os.conn == C::Connected && is_verifying(ns.conn) {
            self.step_verify(volume, |verify| verify.begin(ns.conn));
        }
    }

    /// Starts a new generation if this UpToDate disk now receives writes that the peer's disk does not.
    fn rotate_generation_if_alone(&mut self, volume: u16, os: State, ns: State) {
        let device = &self.devices[volume];
        let Some(disk) = &device.disk else { return };
        let alone = disk.uuids.needs_new_generation() && ns.disk >= D::UpToDate;
        let has_primary = ns.has_primary();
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
        if alone && lost && self.suspension.reasons().fencing {
            let device = &mut self.devices[volume];
            device.exposed.postpone_new_uuid();
        } else if alone && (lost || peer_promoted_diskless || got_disk_alone) {
            self.uuid_rotator().new_current_generation(volume);
            let Self { devices, ctx, connection, .. } = self;
            if connection.is_open() {
                let device = &mut devices[volume];
                device.send_uuids(ctx, connection);
            }
        }
    }

    fn notify_peer(&mut self, volume: u16, os: State, ns: State) {
        let Self { devices, ctx, connection, .. } = self;
        if !connection.is_open() || ns.conn < C::Connected {
            return;
        }
        let device = &mut devices[volume];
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
}
