//! Has the servers take or delete a snapshot of a volume.

use std::io;
use std::time::{Duration, Instant};

use gluster_format::snapshot_order::{Order, OrderReply, PERMITS, permit, state};

use super::{Directory, VolumeClient};
use crate::management::{PORT, Server as Glusterd};

/// The server goes on afterwards, and a repeated order finds its work.
const TIMEOUT: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(100);

const PERMIT_MODE: u32 = 0o700;

impl VolumeClient {
    /// Returns the server's last reply. `root` is this volume's.
    ///
    /// # Errors
    /// If the permit cannot be written, or the server does not reply.
    pub fn order_snapshot(
        &self,
        root: &Directory,
        name: &str,
        is_wanted: bool,
    ) -> io::Result<OrderReply<'static>> {
        let permits = root.child_or_new(PERMITS, PERMIT_MODE)?;
        let own = permit(name, is_wanted);
        permits.remove_child(permit(name, !is_wanted).as_bytes())?;
        permits.child_or_new(own.as_bytes(), PERMIT_MODE)?;
        let reply = self.await_order(&Order {
            volume: self.volume.as_bytes().into(),
            name: name.as_bytes().into(),
            is_wanted: is_wanted.into(),
        });
        permits.remove_child(own.as_bytes()).and(reply)
    }

    fn await_order(&self, order: &Order<'_>) -> io::Result<OrderReply<'static>> {
        let server = self.state.lock().servers.first().cloned().ok_or(io::ErrorKind::NotFound)?;
        let mut glusterd = Glusterd::connect(&server, PORT, None)?;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let reply = glusterd.order_snapshot(order).map_err(|why| {
                io::Error::new(
                    why.kind(),
                    format!("{server} must run Lockstep 0.3 or later, and has answered: {why}"),
                )
            })?;
            if reply.state != state::PENDING || Instant::now() > deadline {
                return Ok(reply);
            }
            std::thread::sleep(POLL);
        }
    }
}
