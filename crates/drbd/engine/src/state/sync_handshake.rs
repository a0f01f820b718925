//! Decides the direction of the resync when two disks connect (`drbd_sync_handshake`).

use drbd_api::admin::NetOptions;
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use drbd_format::wire::UuidFlags;

use crate::admin::handlers::HandlerRunner;
use crate::admin::running_handlers::Handlers;
use crate::connection::Connection;
use crate::context::Context;
use crate::devices::Devices;
use crate::event::Level;
use crate::handlers::Handler;
use crate::metadata::generations::{Generations, UuidCompareInput, Verdict, descends_from, share_a_lineage};
use crate::resource::Resource;
use crate::state::split_brain::{SplitBrainInput, is_primary_victim, policy, recover};

/// Why a comparison of two disks keeps them from being mirrored.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mismatch {
    SplitBrain,
    Unrelated,
    /// This node is Primary, and the peer has continued from its data.
    Superseded,
    /// The log has the reason.
    Other,
}

/// Returns `options` with all `after-sb` policies set to `disconnect`.
fn without_policies(options: &NetOptions) -> NetOptions {
    NetOptions { after_sb_0pri: 0, after_sb_1pri: 0, after_sb_2pri: 0, ..options.clone() }
}

/// This node's part in the resync that the administrator has chosen with `--discard-my-data` on exactly one node.
fn chosen_verdict(discards_own: bool, peer: UuidFlags) -> Option<Verdict> {
    match (discards_own, peer.0 & UuidFlags::DISCARD_MY_DATA != 0) {
        (true, false) => Some(Verdict::Target),
        (false, true) => Some(Verdict::Source),
        _ => None,
    }
}

/// Resolves a split brain by policy, or as the administrator has chosen. Returns `None` if
/// it stays unresolved. If the bitmaps track different generations they are incomplete, so the resync is a
/// full one.
fn resolve_split_brain(
    ctx: &mut Context,
    options: &NetOptions,
    verdict: Verdict,
    sides: SplitBrainInput,
    chosen: Option<Verdict>,
) -> Option<Verdict> {
    let is_distant = verdict == Verdict::SplitBrainDistant;
    let policies_apply = !is_distant || options.always_asbp;
    let automatic = if policies_apply { recover(options, sides) } else { Verdict::SplitBrain };
    let (by, solved) = match (automatic, chosen) {
        (Verdict::Source | Verdict::Target, Some(chosen)) if chosen != automatic => {
            let text = "Split-Brain detected but unresolved, dropping connection! The peer would follow the after-sb \
                        policy, which contradicts --discard-my-data; set the policies to `disconnect` on both nodes";
            ctx.log(Level::Error, text);
            return None;
        }
        (Verdict::Source | Verdict::Target, _) => ("automatically", automatic),
        (_, Some(chosen)) => ("manually", chosen),
        _ => {
            ctx.log(Level::Error, "Split-Brain detected but unresolved, dropping connection!");
            return None;
        }
    };
    let which = if solved == Verdict::Target { "peer" } else { "this" };
    let primaries = [sides.role, sides.peer_role].iter().filter(|&&role| role == Role::Primary).count();
    let how = if by == "automatically" { format!("{primaries} primaries, {by}") } else { by.to_owned() };
    ctx.log(Level::Warning, format_args!("Split-Brain detected, {how} solved. Sync from {which} node"));
    Some(match solved {
        Verdict::Target if is_distant => Verdict::TargetFull,
        Verdict::Source if is_distant => Verdict::SourceFull,
        other => other,
    })
}

/// Compares the data of two disks, and resolves a split brain.
pub(crate) struct SyncHandshake<'a> {
    pub ctx: &'a mut Context,
    pub devices: &'a mut Devices,
    pub connection: &'a Connection,
    pub handlers: &'a mut Handlers,
}

impl Resource {
    pub(crate) fn sync_handshake(&mut self) -> SyncHandshake<'_> {
        let Self { ctx, devices, connection, handlers, .. } = self;
        SyncHandshake { ctx, devices, connection, handlers }
    }
}

impl SyncHandshake<'_> {
    fn handler_runner(&mut self) -> HandlerRunner<'_> {
        let Self { ctx, devices, connection, handlers } = self;
        HandlerRunner { ctx, devices, connection, handlers }
    }

    /// Compares the UUIDs and runs the handlers that the result calls for. Returns the next connection state.
    pub(super) fn run(&mut self, volume: u16, peer_role: Role, peer_disk: D) -> Result<C, Mismatch> {
        let mut calls = Vec::new();
        let conn = self.compare_data(volume, peer_role, peer_disk, &mut calls);
        for handler in calls {
            self.handler_runner().call(handler, volume);
        }
        conn
    }

    /// Compares the local UUIDs with the peer's, and appends the handlers that the result calls for to
    /// `calls`. Returns the next connection state.
    fn compare_data(
        &mut self,
        volume: u16,
        peer_role: Role,
        peer_disk: D,
        calls: &mut Vec<Handler>,
    ) -> Result<C, Mismatch> {
        let Self { devices, ctx, connection, .. } = self;
        let device = &mut devices[volume];
        let state = device.state();
        let disk = device.disk.as_mut().ok_or(Mismatch::Other)?;
        let own_disk = if state.disk == D::Negotiating { disk.negotiated() } else { state.disk };
        let discard = connection.connect_params().discard_my_data;
        let input = UuidCompareInput {
            protocol: connection.agreed().protocol,
            features: connection.agreed().features,
            role: state.role,
            peer_role,
            crashed_primary: disk.crashed_primary(),
            untouched_target: device.uuid_exchange.untouched_target(),
            resolves_conflicts: connection.sockets.resolves_conflicts(),
        };
        let before = disk.uuids;
        let (mut verdict, rule, peer) =
            device.uuid_exchange.compare_with(&mut disk.uuids, input).ok_or(Mismatch::Other)?;
        if disk.uuids != before {
            disk.mark_dirty();
        }
        let Generations([c, b, h0, h1]) = disk.uuids;
        ctx.info("drbd_sync_handshake:");
        ctx.info(format_args!("self {c:016X}:{b:016X}:{h0:016X}:{h1:016X} bits:{}", disk.bitmap.count()));
        ctx.info(format_args!(
            "peer {:016X}:{:016X}:{:016X}:{:016X} bits:{} flags:{}",
            peer.current, peer.bitmap, peer.history[0], peer.history[1], peer.dirty_bits, peer.flags.0
        ));
        ctx.info(format_args!("uuid_compare()={verdict:?} by rule {rule}"));
        let one_inconsistent = (own_disk == D::Inconsistent && peer_disk > D::Inconsistent)
            || (peer_disk == D::Inconsistent && own_disk > D::Inconsistent);
        // Every new mirror has the same first entries in its history. Upstream takes them for a common ancestor, and the
        // resolution of that split brain overwrites the whole disk of another mirror.
        let is_foreign = verdict == Verdict::SplitBrainDistant
            && !one_inconsistent
            && !share_a_lineage(&disk.uuids, &peer);
        if verdict == Verdict::Unrelated || is_foreign {
            ctx.log(Level::Error, "Unrelated data, aborting!");
            return Err(Mismatch::Unrelated);
        }
        if let Verdict::NeedsNewerPeer { protocol, features } = verdict {
            let features =
                if features == 0 { String::new() } else { format!(" and feature flags 0x{features:x}") };
            ctx.log(
                Level::Error,
                format_args!(
                    "To resolve this both sides have to support at least protocol {protocol}{features}"
                ),
            );
            return Err(Mismatch::Other);
        }
        if one_inconsistent {
            let full =
                matches!(verdict, Verdict::SplitBrainDistant | Verdict::SourceFull | Verdict::TargetFull);
            verdict = match (own_disk > D::Inconsistent, full) {
                (true, true) => Verdict::SourceFull,
                (true, false) => Verdict::Source,
                (false, true) => Verdict::TargetFull,
                (false, false) => Verdict::Target,
            };
        }
        if matches!(verdict, Verdict::SplitBrain | Verdict::SplitBrainDistant) {
            let sides = SplitBrainInput {
                role: state.role,
                peer_role,
                bitmap: disk.uuids.bitmap(),
                peer_bitmap: peer.bitmap,
                changes: device.uuid_exchange.bits_sent(),
                peer_changes: peer.dirty_bits,
                resolves_conflicts: connection.sockets.resolves_conflicts(),
            };
            // The policies apply only to a new connection. A disk that is attached while the other one serves
            // I/O must not win, because it lacks the latest writes.
            let options = connection.options();
            let is_new_connection = state.conn < C::Connected;
            // Nor do they apply against the administrator's choice, unless the peer applies them regardless.
            let chosen = chosen_verdict(discard, peer.flags);
            let is_overruled = chosen.is_some() && peer.flags.0 & UuidFlags::OBEYS_CHOICE != 0;
            let options =
                if is_new_connection && !is_overruled { options } else { &without_policies(options) };
            calls.push(Handler::InitialSplitBrain);
            let is_distant = verdict == Verdict::SplitBrainDistant;
            if (!is_distant || options.always_asbp) && is_primary_victim(options, sides) {
                calls.push(Handler::PriLostAfterSb);
            }
            let Some(solution) = resolve_split_brain(ctx, options, verdict, sides, chosen) else {
                calls.push(Handler::SplitBrain);
                return Err(Mismatch::SplitBrain);
            };
            verdict = solution;
        }
        let source = matches!(verdict, Verdict::Source | Verdict::SourceFull);
        let target = matches!(verdict, Verdict::Target | Verdict::TargetFull);
        if source && own_disk <= D::Inconsistent {
            ctx.log(Level::Error, "I shall become SyncSource, but I am inconsistent!");
            return Err(Mismatch::Other);
        }
        if target && state.role == Role::Primary && state.disk >= D::Consistent {
            if connection.options().rr_conflict == policy::CALL_HELPER {
                calls.push(Handler::PriLost);
            }
            if connection.options().rr_conflict != policy::VIOLENTLY {
                ctx.log(Level::Error, "I shall become SyncTarget, but I am primary!");
                let is_superseded = descends_from(&peer, before.current());
                return Err(if is_superseded { Mismatch::Superseded } else { Mismatch::Other });
            }
            ctx.log(Level::Warning, "Becoming SyncTarget, violating the stable-data assumption");
        }
        let is_full = matches!(verdict, Verdict::SourceFull | Verdict::TargetFull);
        if connection.handshake.is_peer_tentative() || connection.connect_params().tentative {
            let side = if source { C::SyncSource } else { C::SyncTarget };
            let extent = if is_full { "full" } else { "bit-map based" };
            if source || target {
                ctx.info(format_args!("dry-run connect: Would become {side}, doing a {extent} resync."));
            } else {
                ctx.info("dry-run connect: No resync, would become Connected immediately.");
            }
            return Err(Mismatch::Other);
        }
        if is_full {
            ctx.info("Writing the whole bitmap, full sync required after drbd_sync_handshake.");
            disk.bitmap.set_all();
        }
        if !source && !target && disk.bitmap.count() != 0 {
            let bits = disk.bitmap.count();
            ctx.info(format_args!("No resync, but {bits} bits in bitmap!"));
        }
        Ok(match (source, target) {
            (true, _) => C::WFBitMapS,
            (_, true) => C::WFBitMapT,
            _ => C::Connected,
        })
    }
}
