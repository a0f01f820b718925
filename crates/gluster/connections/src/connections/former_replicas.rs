//! Keeps a client with an outdated volfile from using a brick beside the set that it has left.

use std::io;
use std::net::TcpStream;
use std::sync::atomic::Ordering::Acquire;

use gluster_format::set_membership::SetMembership;

use super::{BrickConnections, BrickLink};

impl BrickConnections {
    /// Takes a new connection into use, and closes those to the bricks that have left its set.
    ///
    /// # Errors
    /// If the connection's own brick has left its set.
    pub(super) fn attach_unless_former(
        &self,
        link: &BrickLink,
        socket: &TcpStream,
        membership: Option<SetMembership>,
    ) -> io::Result<()> {
        let _one_at_a_time = self.attaching.lock();
        link.membership.lock().clone_from(&membership);
        let Some(own) = membership else { return link.liveness.attach(socket) };
        for other in self.all().iter().filter(|other| !other.is_removed.load(Acquire)) {
            match &*other.membership.lock() {
                Some(theirs) if theirs.has_lost(&own) => {
                    let former = &own.brick;
                    let witness = &theirs.brick;
                    return Err(io::Error::other(format!("{former} has left the set of {witness}")));
                }
                Some(theirs) if own.has_lost(theirs) => other.liveness.close(),
                _ => {}
            }
        }
        link.liveness.attach(socket)
    }
}
