//! Handles the peer's UUIDs and state (`receive_uuids`, `receive_state`).

use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use drbd_format::wire::{StateWord, UuidFlags, Uuids};

use crate::connection::protocol_version::PROTOCOL_SKIP_INITIAL_SYNC;
use crate::event::Level;
use crate::metadata::generations::JUST_CREATED;
use crate::request::disk_ops::DiskOpKind;
use crate::resource::Resource;
use crate::state::State;
use crate::state::sync_handshake::Mismatch;

/// Whether `word` describes a node that is about to be a sync target and still has its stale data.
fn is_stale_target(word: StateWord) -> bool {
    let is_target =
        matches!(word.conn(), C::StartingSyncT | C::WFBitMapT | C::WFSyncUUID | C::PausedSyncT | C::Behind);
    is_target && matches!(word.disk(), D::Outdated | D::Consistent)
}

impl Resource {
    /// Disconnects a diskless Primary from a peer whose data is not the generation that applications have
    /// seen.
    fn refuse_wrong_generation(&mut self, exposed: u64) {
        self.ctx.log(Level::Error, format_args!("Can only connect to data with current UUID={exposed:016X}"));
        self.go_standalone();
    }

    /// Ends a Primary's wait for fencing, because the peer has continued without this volume's disk meanwhile. Fencing
    /// it now would put the older data into service.
    fn yield_to_newer_peer(&mut self, volume: u16) {
        let text = "the peer has continued while this Primary was suspended; its I/O now fails. Unmount and demote \
                    it, and connect both nodes";
        self.ctx.log(Level::Error, text);
        self.fail_io();
        let outdated = State { disk: D::Outdated, ..self.devices[volume].state() };
        self.apply_state_change(volume, outdated);
    }

    /// Starts a new generation before a resync to a disk that replaces another. Two Secondaries start none when a
    /// disk leaves, so that disk would count as in sync on its return, whatever was written meanwhile.
    fn leave_replaced_disk_behind(&mut self, volume: u16, peer_role: Role) {
        let device = &self.devices[volume];
        let (Some(disk), Some(peer)) = (&device.disk, device.uuid_exchange.peer()) else { return };
        let has_primary = device.state().role == Role::Primary || peer_role == Role::Primary;
        if has_primary || !disk.uuids.is_shared_with_replaced_disk(peer.current) {
            return;
        }
        self.uuid_rotator().new_current_generation(volume);
        let Self { devices, ctx, connection, .. } = self;
        devices[volume].send_uuids(ctx, connection);
    }

    pub(crate) fn uuids_received(&mut self, volume: u16, uuids: Uuids) {
        let device = &mut self.devices[volume];
        let diskless_primary = device.state().disk < D::Inconsistent && device.state().role == Role::Primary;
        // A peer that is disconnecting may still generate a new UUID for the writes that it received from
        // this node.
        let is_handshaking = (device.state().conn < C::Connected && device.state().conn != C::TearDown)
            || device.state().pdsk == D::Diskless;
        if diskless_primary && is_handshaking && device.exposed.differs_from(uuids.current) {
            let exposed = device.exposed.uuid();
            return self.refuse_wrong_generation(exposed);
        }
        // A peer may start a generation for a disk that failed while attaching, and is being attached again. The
        // nodes have then compared different UUIDs, and both may have become the source.
        let is_newer = |compared: Uuids| compared.current & !1 != uuids.current & !1;
        if device.state().conn == C::WFBitMapS && device.uuid_exchange.peer().is_some_and(is_newer) {
            self.ctx.info("the peer's current UUID has changed since the handshake; reconnecting");
            return self.lose_connection(C::NetworkFailure);
        }
        let skip = uuids.flags.0 & UuidFlags::SKIP_INITIAL_SYNC != 0
            && device.state().conn == C::Connected
            && self.connection.agreed().protocol >= PROTOCOL_SKIP_INITIAL_SYNC
            && device.disk.as_ref().is_some_and(|d| d.uuids.current() == JUST_CREATED);
        // After a skipped initial sync, neither disk has a bitmap UUID.
        device.uuid_exchange.received(if skip { Uuids { bitmap: 0, ..uuids } } else { uuids });
        device.uuid_exchange.follow(device.state());
        let holds_our_data = !matches!(device.state().pdsk, D::Inconsistent | D::Outdated);
        if diskless_primary && holds_our_data {
            device.exposed.follow_peer(uuids.current);
        }
        if skip {
            let state = device.state();
            let size = device.size_sectors();
            if let Some(disk) = &mut device.disk {
                disk.bitmap.clear_range(units::SectorRange::new(0, size));
                disk.uuids.set_current(uuids.current, state.role);
                disk.uuids.0[1] = 0;
                disk.mark_dirty();
            }
            device.write_bitmap(&mut self.ctx, DiskOpKind::BitmapPages);
            self.ctx.info("Accepted new current UUID, preparing to skip initial sync");
            self.apply_state_change(volume, State { disk: D::UpToDate, pdsk: D::UpToDate, ..state });
            // The last state that the peer received may predate this change.
            let Self { devices, ctx, connection, .. } = self;
            let device = &devices[volume];
            device.send_state(ctx, connection);
        }
    }

    /// Handles the peer's `P_STATE`, and compares the UUIDs if that is due (`receive_state`).
    pub(crate) fn state_received(&mut self, volume: u16, word: StateWord) {
        // The target had begun the resync when it sent the refused request, so this state is from after its end.
        let is_incomplete = word.conn() == C::Connected && word.disk() == D::Inconsistent;
        if is_incomplete && self.devices[volume].resync.has_postponed_blocks() {
            self.step_resync(volume, |resync| resync.target_gave_up());
        }
        let device = &mut self.devices[volume];
        let os = device.state();
        if os.conn <= C::TearDown {
            return;
        }
        // The local disk may have failed since the UUIDs of the peer's new disk arrived. Then nothing has
        // compared them yet.
        let exposed = device.exposed.uuid();
        if os.role == Role::Primary
            && os.disk <= D::Failed
            && os.pdsk == D::Diskless
            && word.disk() == D::Negotiating
            && device.uuid_exchange.peer().is_some_and(|uuids| device.exposed.differs_from(uuids.current))
        {
            return self.refuse_wrong_generation(exposed);
        }
        let mut peer_disk = word.disk();
        if peer_disk == D::Negotiating {
            let inconsistent =
                device.uuid_exchange.peer().is_some_and(|u| u.flags.0 & UuidFlags::INCONSISTENT != 0);
            peer_disk = if inconsistent { D::Inconsistent } else { D::Consistent };
        }
        if matches!(os.pdsk, D::Inconsistent | D::Consistent)
            && peer_disk == D::UpToDate
            && os.conn > C::Connected
            && os.disk == D::UpToDate
        {
            if word.conn() > C::Connected && word.conn() < C::SyncSource {
                // The target is still preparing. Its disk becomes Inconsistent as soon as the resync starts.
                peer_disk = D::Inconsistent;
            } else if os.conn >= C::SyncSource && word.conn() == C::Connected {
                // The target reports that the resync has finished.
                let is_detaching = self.waiters.is_detaching(&self.connection, volume);
                return self.step_resync(volume, |resync| resync.end_reported(is_detaching));
            }
        }
        if os.conn == C::VerifyT
            && os.disk == D::UpToDate
            && word.conn() == C::Connected
            && peer_disk == D::UpToDate
        {
            // The source has stopped the verify before the end of the device.
            return self.step_verify(volume, |verify| verify.finish());
        }
        if os.pdsk == D::UpToDate
            && peer_disk == D::Inconsistent
            && os.conn == C::Connected
            && word.conn() > C::SyncSource
        {
            peer_disk = D::UpToDate;
        }
        let prepares = word.conn() > C::Connected && word.conn() < C::SyncSource;
        if matches!(os.conn, C::SyncSource | C::PausedSyncS) && prepares {
            peer_disk = D::Inconsistent;
        }
        if os.conn == C::Connected && os.disk <= D::Failed && is_stale_target(word) {
            // This state was in flight when the local disk failed, so the peer never got its resync. It must
            // not become UpToDate the way a connected Outdated disk does (upstream allows that): applications
            // would read stale data.
            peer_disk = D::Inconsistent;
        }
        let both = |disk: D, peer: D, state: D| disk == state && peer == state;
        if os.conn == C::Connected
            && both(os.disk, os.pdsk, D::UpToDate)
            && both(word.disk(), word.pdsk(), D::Inconsistent)
        {
            // This state was in flight when the initial sync was skipped. Upstream believes it, and stops
            // replicating until the next state arrives.
            peer_disk = D::UpToDate;
        }
        if os.conn < C::Connected
            && os.disk == D::Outdated
            && peer_disk <= D::Failed
            && word.role() != Role::Primary
        {
            // A connection would make the disk UpToDate, although nothing was compared. (Upstream allows that.) A
            // diskless Primary checks the UUID itself.
            let text = "Aborting Connect, this disk is Outdated and the peer has none; attach the peer's disk and \
                        connect, or give up its data with `primary --force`";
            self.ctx.log(Level::Error, text);
            return self.go_standalone();
        }
        let mut ns = os;
        if ns.conn == C::WFReportParams {
            ns.conn = C::Connected;
        }
        if word.conn() == C::Ahead {
            // The peer is congested and now sends only the ranges of its writes.
            ns.conn = C::Behind;
            device.resync_setup.cancel_start();
        }
        let must_compare = device.resync_setup.take_comparison_request();
        let compare_now = os.conn < C::Connected
            || (os.conn == C::Connected && (word.disk() == D::Negotiating || os.disk == D::Negotiating))
            || (must_compare && os.conn <= C::Connected)
            || (os.conn == C::Connected && word.conn() >= C::StartingSyncS && word.conn() <= C::WFBitMapT);
        // Both nodes attach at the same time. Until the peer learns of this disk it may start a new
        // generation on its own, and the nodes would compare different UUIDs. The peer sends its UUIDs and
        // state again once it knows.
        let crossed = both(os.disk, word.disk(), D::Negotiating)
            && os.pdsk <= D::Negotiating
            && word.pdsk() == D::Diskless;
        if crossed {
            peer_disk = D::Negotiating;
        }
        // The peer sent this before it learned of the newly attached disk, so its UUIDs may be stale.
        let premature = crossed
            || os.disk == D::Negotiating
                && word.disk() >= D::Negotiating
                && !device.uuid_exchange.has_reply_to_attach();
        let comparable = !premature
            && device.uuid_exchange.peer().is_some()
            && word.disk() >= D::Negotiating
            && os.disk >= D::Negotiating;
        if comparable && compare_now {
            match self.sync_handshake().run(volume, word.role(), peer_disk) {
                Ok(conn) => {
                    ns.conn = conn;
                    if conn == C::WFBitMapS {
                        self.leave_replaced_disk_behind(volume, word.role());
                    }
                }
                Err(mismatch) if os.disk == D::Negotiating => {
                    self.devices[volume].attach_mismatch = Some(mismatch);
                    self.ctx.info("the disk's data cannot be reconciled with the peer's; detaching");
                    return self.drop_disk(volume);
                }
                Err(_) if word.disk() == D::Negotiating => {
                    self.ctx.log(Level::Error, "Disk attach process on the peer node was aborted.");
                    peer_disk = D::Diskless;
                    // The peer reaches the same result and detaches once it has these packets. (An upstream
                    // peer waits for them forever.)
                    let Self { devices, ctx, connection, .. } = self;
                    let device = &mut devices[volume];
                    device.send_uuids(ctx, connection);
                    device.send_state(ctx, connection);
                }
                // After a dry run, the peer will connect again for real.
                Err(_) if self.connection.handshake.is_peer_tentative() => {
                    return self.lose_connection(C::ProtocolError);
                }
                Err(mismatch) => {
                    if mismatch == Mismatch::Superseded && self.suspension.reasons().fencing {
                        self.yield_to_newer_peer(volume);
                    }
                    return self.connection.fail_handshake(self.ctx.now);
                }
            }
        }
        ns.peer = word.role();
        ns.pdsk = peer_disk;
        ns.peer_isp = word.0 & (StateWord::AFTR_ISP | StateWord::USER_ISP) != 0;
        let device = &self.devices[volume];
        if matches!(ns.conn, C::Connected | C::WFBitMapS)
            && ns.disk == D::Negotiating
            && !premature
            && let Some(disk) = &device.disk
        {
            ns.disk = disk.negotiated();
            let same = device.exposed.is_covered_by(disk.uuids.current());
            if ns.conn == C::Connected && ns.role == Role::Primary && !same {
                // No resync can bring this disk up to the data that applications have seen.
                ns.disk = D::Failed;
            }
        }
        let is_due = self.devices[volume].exposed.is_new_uuid_postponed();
        let may_have_crashed = matches!(peer_disk, D::Consistent | D::Outdated);
        let counts_as_equal = ns.conn == C::Connected && os.conn < C::Connected;
        if may_have_crashed && is_due && counts_as_equal {
            // Only a peer that merely lost the network still has all writes that it acknowledged. This one
            // may have lost power. (Or a late handler only outdated it. Upstream assumes that, and loses the
            // writes if it is wrong.)
            self.ctx.log(Level::Error, "Aborting Connect, can not thaw IO with an only Consistent peer");
            self.clear_user_suspension();
            self.give_up_peer();
            return self.lose_connection(C::ProtocolError);
        }
        if os.conn < C::Connected && ns.conn == C::WFBitMapS {
            // A crashed Primary may have lost what it acknowledged, and its activity log covers only its own writes.
            self.mark_frozen_out_of_sync(volume);
            if may_have_crashed && is_due {
                // The suspended writes are about to complete on this disk alone. With equal UUIDs, the crashed node
                // would be the source (rule 40) if this one were demoted and disconnected before the resync starts.
                self.ctx.info("the peer has crashed; reconnecting with a new current UUID");
                self.give_up_peer();
                return self.lose_connection(C::NetworkFailure);
            }
        }
        let device = &self.devices[volume];
        let differs = device.disk.as_ref().is_some_and(|disk| disk.bitmap.count() != 0);
        let waited_for_disk =
            self.suspension.reasons().no_data && os.role == Role::Primary && os.disk >= D::Consistent;
        if may_have_crashed && counts_as_equal && waited_for_disk && differs {
            // The local disk failed before the peer did, and is back. It has writes that the peer
            // acknowledged and then lost with its power. (Upstream considers the disks in sync because it
            // resends the pending writes, but it misses the completed ones.)
            self.ctx.log(Level::Error, "Aborting Connect, the peer may lack what it acknowledged");
            self.uuid_rotator().new_current_generation(volume);
            return self.lose_connection(C::ProtocolError);
        }
        let ns = State::sanitized(device.resync_setup.resolve_aborted_growth(ns));
        if os.conn < C::Connected && ns.conn >= C::Connected {
            let primaries = self.devices.primaries(&self.connection);
            if let Err(error_code) = os.check(ns, primaries, true) {
                let text = format!("State change failed: ({error_code})");
                self.ctx.log(Level::Error, text);
                if ns.role == Role::Primary && ns.peer == Role::Primary {
                    // The other Primary needs the connection a little longer, to find out whether it is superseded.
                    return self.connection.fail_handshake(self.ctx.now);
                }
                return self.go_standalone();
            }
            self.connection.established();
        }
        self.apply_state_change(volume, ns);
        if ns.disk == D::Failed {
            self.drop_disk(volume);
        }
        // The peer's state can overtake its consent to a detach. A reply would present the disk as usable again,
        // and the peer would start a second handshake.
        let is_detach_agreed =
            word.pdsk() == D::Failed && self.waiters.is_detaching(&self.connection, volume);
        // A target whose source finished first has only the sync UUID, which is about to become obsolete, so
        // it sends nothing. (Upstream sends that UUID, and the source adopts it if it later becomes a
        // target.)
        let must_notify_peer = os.conn > C::WFReportParams
            && ns.conn > C::Connected
            && !matches!(ns.conn, C::SyncTarget | C::PausedSyncT)
            && word.conn() <= C::Connected
            && word.disk() != D::Negotiating
            && !is_detach_agreed;
        if must_notify_peer {
            let Self { devices, ctx, connection, .. } = self;
            let device = &mut devices[volume];
            connection.account_reply(0);
            device.send_uuids(ctx, connection);
            device.send_state(ctx, connection);
        }
        // `--discard-my-data` and `--tentative` apply to the first comparison of every volume.
        if !self.devices.is_exchanging_state(&self.connection) {
            self.connection.clear_connect_params();
        }
    }
}
