//! The threads that turn the members' messages and membership changes into the coordinator's events.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::Sender;
use std::time::Duration;

use super::{Coordinator, Event, POLL_INTERVAL};
use crate::channel;
use crate::node::MembershipStatus;
use crate::resources::message::{CoordinatorMessage, WireViewId, wire_view_id};
use crate::wire::Codec;

/// The pause between attempts to connect to a member.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(50);

impl Coordinator {
    /// Starts a thread for each member and one that watches the membership. They end once `is_over` is set.
    pub(super) fn connect(
        &self,
        membership: &MembershipStatus,
        inbox: &Sender<Event>,
        is_over: &Arc<AtomicBool>,
    ) {
        let view: WireViewId = wire_view_id(membership.view);
        for (name, addresses) in &membership.members {
            let (name, addresses, codec) = (name.clone(), addresses.clone(), Arc::clone(&self.codec));
            let (inbox, is_over) = (inbox.clone(), Arc::clone(is_over));
            std::thread::spawn(move || {
                for address in addresses.iter().cycle().take_while(|_| !is_over.load(Relaxed)) {
                    // Only the membership protocol decides that an unreachable member is lost.
                    let _ = follow(&name, *address, &codec, view, &inbox);
                    std::thread::sleep(RECONNECT_INTERVAL);
                }
            });
        }
        let (node, inbox, is_over) = (Arc::clone(&self.node), inbox.clone(), Arc::clone(is_over));
        let mut before: MembershipStatus = membership.clone();
        std::thread::spawn(move || {
            while !is_over.load(Relaxed) {
                let now: MembershipStatus = node.wait_for_membership_change(&before, POLL_INTERVAL);
                if now != before && inbox.send(Event::MembershipChanged).is_err() {
                    return;
                }
                before = now;
            }
        });
    }
}

/// Connects to a member, and passes on its messages until the connection ends.
fn follow(
    name: &str,
    address: SocketAddr,
    codec: &Arc<Codec>,
    view: WireViewId,
    inbox: &Sender<Event>,
) -> io::Result<()> {
    let (mut to, mut from) = channel::connect(address, codec)?;
    to.send(&CoordinatorMessage::Hello(view))?;
    let closed = |_| io::Error::from(io::ErrorKind::ConnectionAborted);
    inbox.send(Event::Connected(name.to_owned(), to)).map_err(closed)?;
    while let Ok(message) = from.receive() {
        from.clear_read_timeout()?;
        inbox.send(Event::Message(name.to_owned(), message)).map_err(closed)?;
    }
    inbox.send(Event::Disconnected(name.to_owned())).map_err(closed)
}
