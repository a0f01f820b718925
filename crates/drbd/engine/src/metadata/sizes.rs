//! Negotiates the device size from the capacity of both disks and the configured size.
//!
//! Upstream: `drbd_new_dev_size` (drbd_nl.c), `receive_sizes`, `resync_after_online_grow` (drbd_receiver.c).

use drbd_format::meta::{DiskSizes, Layout};
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use drbd_format::wire::Sizes;

use crate::context::Context;
use crate::device::Device;
use crate::event::{Action, Level};
use crate::metadata::resize_state::{PeerSizes, ResizeCause, flags};
use crate::resource::Resource;
use crate::state::State;

/// Returns the smaller value, treating 0 as unset.
fn min_not_zero(a: u64, b: u64) -> u64 {
    if a == 0 || (b != 0 && b < a) { b } else { a }
}

/// Computes the device size from the two disks' capacities, the last agreed size and the configured size. 0
/// means unknown or unset.
pub(crate) fn new_size(own: u64, peer: u64, agreed: u64, configured: u64) -> u64 {
    let possible = match (own, peer, agreed) {
        (own, peer, _) if own != 0 && peer != 0 => own.min(peer),
        (own, peer, agreed) if agreed != 0 => min_not_zero(agreed, min_not_zero(own, peer)),
        (own, peer, _) => own.max(peer),
    };
    // A configured size that is too large is ignored. Upstream logs it and does the same.
    if configured == 0 || configured > possible { possible } else { configured }
}

/// Warns if two sizes differ by more than an eighth, which suggests a configuration error
/// (`warn_if_differ_considerably`).
fn warn_if_far_apart(ctx: &mut Context, what: &str, theirs: u64, ours: u64) {
    let apart = theirs.abs_diff(ours);
    if theirs != 0 && ours != 0 && (apart > theirs >> 3 || apart > ours >> 3) {
        ctx.log(Level::Warning, format_args!("Considerable difference in {what}: {theirs}s vs. {ours}s"));
    }
}

impl Device {
    /// A Primary's block device is in use and keeps its logical block size, as the kernel's does.
    pub(crate) fn warn_if_blocks_grew(&self, ctx: &mut Context, former_bytes: u32) {
        let minor = self.minor();
        let bytes = self.block_bytes();
        if self.state().role == Role::Primary && bytes > former_bytes {
            ctx.log(
                Level::Warning,
                format_args!(
                    "drbd{minor}: a Primary cannot change its logical block size ({former_bytes} -> {bytes}); \
                     smaller requests fail on the disk with the larger sectors"
                ),
            );
        }
    }

    /// Whether `size` or `layout` differs from the current one, so that the metadata must be rewritten.
    pub(crate) fn needs_resize(&self, size: u64, layout: &Layout) -> bool {
        self.size_sectors() != size || self.disk.as_ref().is_some_and(|disk| disk.layout != *layout)
    }
}

impl Resource {
    /// Records the measured disk sizes. External metadata never moves, so the new capacity then applies at
    /// once. The volume may have been detached or removed since the driver last used it.
    pub(crate) fn disk_measured(&mut self, volume: u16, sizes: DiskSizes) {
        let Some(disk) = self.devices.get_mut(volume).and_then(|d| d.disk.as_mut()) else { return };
        disk.sizes = sizes;
        if disk.placement != drbd_format::meta::Placement::Internal {
            disk.layout.usable_sectors = disk.present_layout().usable_sectors;
        }
    }

    /// Handles the peer's `P_SIZES`.
    pub(crate) fn sizes_received(&mut self, volume: u16, sizes: Sizes) {
        let device = &mut self.devices[volume];
        let block_bytes = device.block_bytes();
        device.peer_disk.update(&sizes);
        device.warn_if_blocks_grew(&mut self.ctx, block_bytes);
        if device.disk.is_some() {
            self.sizes_received_with_disk(volume, sizes);
        } else {
            self.sizes_received_diskless(volume, sizes);
        }
    }

    fn sizes_received_with_disk(&mut self, volume: u16, sizes: Sizes) {
        let Self { devices, ctx, connection, .. } = self;
        let device = &mut devices[volume];
        let state = device.state();
        let known = device.size_sectors();
        let Some(disk) = &mut device.disk else { return };
        let own = disk.capacity_sectors();
        let configured = disk.options.size_sectors;
        warn_if_far_apart(ctx, "lower level device sizes", sizes.d_size, own);
        warn_if_far_apart(ctx, "user requested size", sizes.u_size, configured);
        let is_handshaking = state.conn == C::WFReportParams;
        // After the handshake, a size from the peer comes from a `resize` command there and overrides the
        // local one.
        let u_size = if is_handshaking { min_not_zero(configured, sizes.u_size) } else { sizes.u_size };
        let new = new_size(own, sizes.d_size, known, u_size);
        let is_first_contact = state.conn < C::Connected || state.pdsk == D::Diskless;
        if new < known && state.disk >= D::Outdated && is_first_contact {
            ctx.log(
                Level::Error,
                format_args!("The peer's disk size is too small! ({new} < {known} sectors)"),
            );
            return self.go_standalone();
        }
        if u_size != configured {
            disk.options.size_sectors = u_size;
            ctx.info(format_args!("Peer sets u_size to {u_size} sectors (old: {configured})"));
        }
        // Record the limit of the peer's DRBD, not only that of its disk
        // (`drbd_reconsider_queue_parameters`).
        let peer_bio = sizes.max_bio_size.max(connection.agreed().bio_bytes_max());
        if std::mem::replace(&mut disk.superblock.peer_max_bio_bytes, peer_bio) != peer_bio {
            disk.mark_dirty();
        }
        let peer_sizes = PeerSizes {
            c_size: sizes.c_size,
            flags: sizes.dds_flags,
            incarnation: self.connection.incarnation(),
        };
        match self.determine_size(volume, peer_sizes.flags, None) {
            Ok(Some(plan)) => self.begin_resize(volume, plan, ResizeCause::Peer(peer_sizes)),
            Ok(None) => self.peer_size_applied(volume, peer_sizes, false),
            Err(_) => self.protocol_error("a size that leaves no room for the meta-data"),
        }
    }

    /// A diskless node adopts the peer's device size, not its disk's capacity: the detached local disk may be
    /// the smaller one.
    fn sizes_received_diskless(&mut self, volume: u16, sizes: Sizes) {
        let device = &mut self.devices[volume];
        let role = device.state().role;
        let known = device.size_sectors();
        let new = [sizes.c_size, sizes.u_size, sizes.d_size].into_iter().find(|&s| s != 0).unwrap_or(0);
        if new != 0 && new != known {
            if known != 0 && sizes.d_size == 0 {
                self.ctx.log(
                    Level::Warning,
                    format_args!("Ignored diskless peer device size (peer:{new} != me:{known} sectors)!"),
                );
            } else if new < known && role == Role::Primary {
                self.ctx.log(
                    Level::Error,
                    format_args!(
                        "The peer's device size is too small! ({new} < {known} sectors); demote me first!"
                    ),
                );
                return self.go_standalone();
            } else {
                self.set_size(volume, new);
            }
        }
        let peer_sizes = PeerSizes {
            c_size: sizes.c_size,
            flags: sizes.dds_flags,
            incarnation: self.connection.incarnation(),
        };
        self.peer_size_applied(volume, peer_sizes, false);
    }

    /// Finishes handling the peer's `P_SIZES`: replies with the local size if it differs, and resyncs any
    /// added space.
    pub(super) fn peer_size_applied(&mut self, volume: u16, peer_sizes: PeerSizes, grew: bool) {
        let Self { devices, ctx, connection, .. } = self;
        let device = &mut devices[volume];
        let disk_changed = device.disk.as_mut().is_some_and(|disk| {
            std::mem::replace(&mut disk.known_bytes, disk.sizes.data_bytes) != disk.sizes.data_bytes
        });
        if device.state().conn <= C::WFReportParams || peer_sizes.incarnation != connection.incarnation() {
            return;
        }
        device.resize.peer_answered();
        if peer_sizes.c_size != device.size_sectors() || disk_changed {
            connection.account_reply(0);
            device.send_sizes_with(ctx, connection, peer_sizes.flags);
        }
        let was_pending = device.resize.take_resync_after_peer_size();
        let is_due = was_pending || grew && device.state().conn == C::Connected;
        if !is_due {
            return;
        }
        if device.state().pdsk < D::Inconsistent || device.state().disk < D::Inconsistent {
            device.resize.resync_after_negotiation();
        } else if peer_sizes.flags & flags::NO_RESYNC != 0 {
            ctx.info("Resync of new storage suppressed with --assume-clean");
        } else {
            self.resync_after_growth(volume);
        }
    }

    /// Starts the resync of the added space after both nodes have grown. The Primary is the source.
    fn resync_after_growth(&mut self, volume: u16) {
        let device = &mut self.devices[volume];
        let state = device.state();
        self.ctx.info("Resync of new storage after online grow");
        let is_source = if state.role == state.peer {
            self.connection.sockets.resolves_conflicts()
        } else {
            state.role == Role::Primary
        };
        if is_source {
            self.begin_resync(volume, C::SyncSource);
        } else {
            device.resync_setup.await_growth_resync(state.disk);
            self.apply_state_change(volume, State { conn: C::WFSyncUUID, ..state });
        }
    }

    /// Starts the resync of space that was added while a disk was detached, once both disks are attached.
    pub(crate) fn resync_after_negotiation(&mut self, volume: u16) {
        let device = &mut self.devices[volume];
        if device.resize.take_resync_after_negotiation(device.state()) && device.state().conn == C::Connected
        {
            self.resync_after_growth(volume);
        }
    }

    /// Sets the device size and reports it to the driver.
    pub(crate) fn set_size(&mut self, volume: u16, sectors: u64) {
        let device = &mut self.devices[volume];
        device.set_size(sectors);
        self.report_size(volume);
    }

    pub(super) fn report_size(&mut self, volume: u16) {
        let device = &self.devices[volume];
        let minor = device.minor();
        let sectors = device.size_sectors();
        self.ctx.info(format_args!("drbd{minor}: size = {} KB", sectors / 2));
        self.ctx.out.push(Action::Resized { volume, sectors });
    }
}

#[cfg(test)]
mod tests {
    use super::new_size;

    #[test]
    fn new_size_matches_upstream() {
        for (own, peer, agreed, configured, expected) in [
            (100, 80, 0, 0, 80),
            (80, 100, 50, 0, 80),
            // Without the peer's capacity the agreed size stays, unless the local disk has shrunk.
            (100, 0, 80, 0, 80),
            (70, 0, 80, 0, 70),
            (0, 90, 80, 0, 80),
            (100, 0, 0, 0, 100),
            (100, 0, 0, 60, 60),
            (100, 80, 80, 90, 80),
            (100, 80, 80, 40, 40),
            (0, 0, 0, 0, 0),
        ] {
            assert_eq!(
                new_size(own, peer, agreed, configured),
                expected,
                "{own} {peer} {agreed} {configured}"
            );
        }
    }
}
