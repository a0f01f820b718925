//! What the driver asks a [`Resource`] between events.

use std::time::Duration;

use drbd_format::names::{ConnectionState as C, Role};

use crate::connection::protocol_version::REQUEST_BYTES_MAX;
use crate::connection::timeouts::connection_deadline;
use crate::device::Device;
use crate::event::SocketId;
use crate::request::peer_write::PEER_REQUESTS_MAX;
use crate::resource::Resource;
use crate::state::State;
use crate::time::Instant;

impl Resource {
    pub fn name(&self) -> &str {
        self.ctx.name()
    }

    /// Returns a volume's state, or `None` if the volume does not exist.
    pub fn state(&self, volume: u16) -> Option<State> {
        self.devices.state(volume)
    }

    /// Describes a lock, socket or request that is still outstanding. Tests use it to check that an idle
    /// resource leaks nothing.
    pub fn leftovers(&self) -> Option<String> {
        let kinds = [
            (self.connection.sockets.unidentified_since().is_some(), "an unidentified socket"),
            (!self.connection.transfer_log.is_empty(), "unconfirmed epochs"),
            (!self.suspension.frozen().is_empty(), "frozen writes"),
            (!self.waiters.is_empty(), "work that waits for a superblock write"),
        ];
        let of_device = |d: &Device| d.leftovers().map(|what| format!("volume {}: {what}", d.volume()));
        kinds
            .into_iter()
            .find_map(|(is_left, what)| is_left.then(|| what.to_owned()))
            .or_else(|| self.devices.iter().find_map(of_device))
    }

    /// Whether the resource may be removed: it is Secondary, StandAlone and has no disk.
    pub fn is_unconfigured(&self) -> bool {
        self.devices.role() == Role::Secondary
            && self.connection.state() == C::StandAlone
            && self.devices.iter().all(|d| d.disk.is_none())
    }

    /// Returns the time at which the driver must send [`Event::Timeout`] if no other event arrives first.
    pub fn deadline(&self) -> Option<Instant> {
        let now = self.ctx.now;
        let lease_expiry = self.suspension.lease().until.filter(|until| *until >= now);
        let of_devices = self.devices.iter().flat_map(|d| {
            let cooling: Option<Instant> = d.disk.as_ref().and_then(|disk| disk.activity_log.next_cooling());
            [
                d.resync_deadline(now),
                d.verify_deadline(now),
                d.catch_up.deadline(),
                d.disk_deadline(),
                d.disk.as_ref().and_then(|disk| disk.unreadable.deadline()),
                d.peer_reads.deadline(),
                cooling,
            ]
        });
        let of_resource = [
            self.fencing.restart_grace_deadline(&self.devices, &self.connection),
            self.role_changes.retry_deadline(),
            connection_deadline(&self.connection, &self.devices),
            self.connection.idle_epoch_deadline(),
            lease_expiry.map(|until| until + Duration::from_nanos(1)),
        ];
        of_resource.into_iter().chain(of_devices).flatten().min()
    }

    /// Whether the daemon should read more packets from DRBD's data socket. Leaving it unread is the back
    /// pressure that limits the peer's requests in flight.
    pub fn wants_data(&self) -> bool {
        let of_verify = |d: &Device| d.verify.running().map_or(0, |verify| verify.pending_results());
        let in_flight = |d: &Device| d.peer_writes.count() + d.peer_reads.count() + of_verify(d);
        let requests = self.devices.iter().map(in_flight).sum::<usize>();
        let buffers_bytes = self.connection.buffers_bytes();
        let fits = requests as u64 * REQUEST_BYTES_MAX <= buffers_bytes
            || self.devices.iter().map(Device::peer_buffer_bytes).sum::<u64>() < buffers_bytes;
        requests < PEER_REQUESTS_MAX
            && fits
            && !self.devices.iter().any(|d| d.verify.running().is_some_and(|verify| verify.is_busy()))
            && self.connection.send_queues.peer_reads_replies(&self.connection.sockets, buffers_bytes)
            && !self.devices.is_deferring_packets(&self.connection)
    }

    /// Whether `socket` is the meta socket, which carries acknowledgements and must always be read.
    pub fn is_meta_socket(&self, socket: SocketId) -> bool {
        self.connection.sockets.is_meta(socket)
    }

    /// Whether the driver should merge consecutive sends into full segments (`tcp-cork`).
    pub fn corks(&self) -> bool {
        self.connection.configuration().is_none_or(|c| c.options.tcp_cork)
    }

    /// Whether the driver must encrypt the sockets (`tls`).
    pub fn wants_tls(&self) -> bool {
        self.connection.configuration().is_some_and(|c| c.options.tls)
    }

    /// Returns Primary if any volume is Primary, and otherwise Secondary.
    pub fn role(&self) -> Role {
        self.devices.role()
    }

    /// Whether any volume has `fencing resource-and-stonith`, and so suspends I/O while a lost peer could
    /// still write.
    pub fn waits_for_fencing(&self) -> bool {
        self.devices.uses_stonith()
    }
}
