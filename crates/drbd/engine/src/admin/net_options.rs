//! Validation of the net options, and changing them on an established connection.
//!
//! Upstream: `check_net_options`, `alloc_crypto`, `drbd_adm_net_opts` (drbd_nl.c), `receive_SyncParam`
//! (drbd_receiver.c).

use drbd_api::admin::{NetOptions, Refusal, ReplicationProtocol};
use drbd_api::code;
use drbd_format::auth::{CramHmac, Digest};
use drbd_format::names::ConnectionState as C;
use drbd_format::wire::{Packet, SyncParam};

use crate::admin::refusal::refused;
use crate::connection::congestion::BLOCK;
use crate::connection::negotiate::protocol_packet;
use crate::event::{CommandId, Level};
use crate::resource::Resource;

/// The first protocol version with `P_PROTOCOL_UPDATE`.
const PROTOCOL_UPDATE: u32 = 100;

/// The first protocol version whose `P_SYNC_PARAM` carries `verify-alg`. The next version adds `csums-alg`.
const PROTOCOL_VERIFY_ALG: u32 = 88;

/// Returns the error code if `options` are invalid in themselves.
pub(crate) fn validation_error(options: &NetOptions) -> Option<i32> {
    if options.allow_two_primaries && options.protocol != ReplicationProtocol::C {
        return Some(code::NOT_PROTO_C);
    }
    if options.on_congestion != BLOCK && options.protocol != ReplicationProtocol::A {
        return Some(code::CONG_NOT_PROTO_A);
    }
    let digests = [
        (&options.csums_alg, code::CSUMS_ALG),
        (&options.verify_alg, code::VERIFY_ALG),
        (&options.data_integrity_alg, code::INTEGRITY_ALG),
    ];
    let unknown = |name: &str| !name.is_empty() && Digest::by_name(name).is_none();
    if let Some((_, error_code)) = digests.into_iter().find(|(name, _)| unknown(name)) {
        return Some(error_code);
    }
    let hmac = &options.cram_hmac_alg;
    (!hmac.is_empty() && CramHmac::by_name(hmac).is_none()).then_some(code::AUTH_ALG)
}

impl Resource {
    /// Handles the `net-options` command, which replaces all options of a configured connection.
    pub(super) fn change_net_options(&mut self, ticket: CommandId, options: NetOptions) {
        let Some(old) = self.connection.configuration().map(|c| c.options.clone()) else {
            return self.ctx.reply(ticket, Err(refused(code::NO_NET_CONFIG)));
        };
        if old.tls != options.tls {
            let detail = "`tls` needs a new connection: make one node Secondary, then disconnect and connect";
            return self
                .ctx
                .reply(ticket, Err(Refusal { code: code::NET_CONFIGURED, detail: detail.to_owned() }));
        }
        if let Some(error_code) =
            self.net_options_change_error(&old, &options).or_else(|| validation_error(&options))
        {
            return self.ctx.reply(ticket, Err(refused(error_code)));
        }
        self.connection.change_options(|current| *current = options);
        if self.connection.is_open() {
            self.send_net_options(&old);
        }
        self.ctx.reply(ticket, Ok(Vec::new()));
    }

    /// Returns the error code if `new` cannot replace `old` in the current state.
    fn net_options_change_error(&self, old: &NetOptions, new: &NetOptions) -> Option<i32> {
        let agreed_upon = old.protocol != new.protocol
            || old.allow_two_primaries != new.allow_two_primaries
            || old.data_integrity_alg != new.data_integrity_alg;
        if agreed_upon && self.connection.is_open() && self.connection.agreed().protocol < PROTOCOL_UPDATE {
            return Some(code::NEED_APV_100);
        }
        let runs = |states: &[C]| self.devices.iter().any(|d| states.contains(&d.state().conn));
        let syncs = [C::SyncSource, C::SyncTarget, C::PausedSyncS, C::PausedSyncT];
        if old.csums_alg != new.csums_alg && runs(&syncs) {
            return Some(code::CSUMS_RESYNC_RUNNING);
        }
        if old.verify_alg != new.verify_alg && runs(&[C::VerifyS, C::VerifyT]) {
            return Some(code::VERIFY_RUNNING);
        }
        None
    }

    /// Tells the peer about changed net options: sends `P_PROTOCOL_UPDATE` if the protocol version has it,
    /// and `P_SYNC_PARAM` for each volume.
    fn send_net_options(&mut self, old: &NetOptions) {
        let Some(configuration) = self.connection.configuration() else { return };
        let options = configuration.options.clone();
        if self.connection.agreed().protocol >= PROTOCOL_UPDATE {
            let packet = protocol_packet(&options, configuration.params);
            self.connection.send(&mut self.ctx, 0, Packet::ProtocolUpdate(packet), None);
            if options.data_integrity_alg != old.data_integrity_alg {
                self.change_sent_integrity();
            }
        }
        let Self { devices, ctx, connection, .. } = self;
        for device in devices.iter() {
            device.send_sync_param(ctx, connection);
        }
    }

    /// Handles `P_SYNC_PARAM`. During the handshake the peer's `verify-alg` and `csums-alg` must match. Later
    /// changes are adopted.
    pub(crate) fn sync_param_received(&mut self, volume: u16, theirs: &SyncParam) {
        let conn = self.devices[volume].state().conn;
        let protocol = self.connection.agreed().protocol;
        let ours = self.connection.options().clone();
        let settings = [
            ("verify-alg", &ours.verify_alg, &theirs.verify_alg, PROTOCOL_VERIFY_ALG),
            ("csums-alg", &ours.csums_alg, &theirs.csums_alg, PROTOCOL_VERIFY_ALG + 1),
        ];
        for (what, ours, theirs, since) in settings {
            if protocol < since || ours == theirs {
                continue;
            }
            if conn == C::WFReportParams {
                let text = format!("Different {what} settings. me=\"{ours}\" peer=\"{theirs}\"");
                self.ctx.log(Level::Error, text);
                return self.go_standalone();
            }
            if theirs.is_empty() {
                continue;
            }
            if Digest::by_name(theirs).is_none() {
                self.ctx.log(Level::Error, format_args!("Can not allocate \"{theirs}\" as {what}"));
                return self.go_standalone();
            }
            self.connection.change_options(|options| {
                let own = if what == "verify-alg" { &mut options.verify_alg } else { &mut options.csums_alg };
                own.clone_from(theirs);
            });
            self.ctx.info(format_args!("using {what}: \"{theirs}\""));
        }
    }

    /// Switches outgoing packets to the newly configured digest. The caller has just announced it to the
    /// peer.
    fn change_sent_integrity(&mut self) {
        let sent = Digest::by_name(&self.connection.options().data_integrity_alg);
        self.connection.codec.change_sent_digest(&mut self.ctx, sent);
    }
}
