//! The threads that turn the members' messages and membership changes into the coordinator's events.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use threads::mpsc::Sender;

use super::{Coordinator, Event, POLL_INTERVAL};
use crate::channel::{Channel, Channels};
use crate::node::MembershipStatus;
use crate::resources::ResourceService;
use crate::resources::message::{CoordinatorMessage, WireViewId, wire_view_id};
use crate::shutdown::Shutdown;

/// The pause between attempts to connect to a member.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(50);

/// A refusal lasts until an administrator acts, and each attempt costs a handshake.
const REFUSAL_RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Coordinator {
    /// Starts a thread for each member and one that watches the membership. They end once `is_over` is set.
    pub(super) fn connect(&self, membership: &MembershipStatus, inbox: &Sender<Event>, is_over: &Shutdown) {
        let view = wire_view_id(membership.view);
        for name in membership.members.keys() {
            let name = name.clone();
            let node = Arc::clone(&self.node);
            let channels = Arc::clone(&self.channels);
            let resources = Arc::clone(&self.resources);
            let inbox = inbox.clone();
            let is_over = is_over.clone();
            threads::spawn(move || {
                let mut was_unreadable = false;
                for attempt in (0_usize..).take_while(|_| !is_over.is_set()) {
                    // A reload may have changed them.
                    let addresses = node.membership().members.remove(&name).unwrap_or_default();
                    let address = attempt.checked_rem(addresses.len()).map(|link| addresses[link]);
                    // Only the membership protocol decides that an unreachable member is lost.
                    let ended = if name == node.own_name() {
                        follow_local(&name, &resources, &channels, view, &inbox)
                    } else {
                        address
                            .map_or(Ok(()), |address| follow_remote(&name, address, &channels, view, &inbox))
                    };
                    let is_unreadable = ended.as_ref().is_err_and(is_unreadable_message);
                    if is_unreadable && !std::mem::replace(&mut was_unreadable, true) {
                        tracing::error!(
                            node = name,
                            "cannot read a member's report, so no resource is managed; if it runs Lockstep 0.2.0 or earlier, upgrade it to 0.3.0 first"
                        );
                    }
                    let is_refused =
                        is_unreadable || ended.is_err_and(|why| tls::Error::within(&why).is_some());
                    threads::sleep(if is_refused { REFUSAL_RETRY_INTERVAL } else { RECONNECT_INTERVAL });
                }
            });
        }
        let node = Arc::clone(&self.node);
        let inbox = inbox.clone();
        let is_over = is_over.clone();
        let mut before = membership.clone();
        threads::spawn(move || {
            while !is_over.is_set() {
                let now = node.wait_for_membership_change(&before, POLL_INTERVAL);
                if now != before && inbox.send(Event::MembershipChanged).is_err() {
                    return;
                }
                before = now;
            }
        });
    }
}

/// Corosync admits a node of any release, whereas the built-in membership rejects the heartbeats of obsolete ones.
fn is_unreadable_message(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<serde_json::Error>())
}

fn follow_remote(
    name: &str,
    address: SocketAddr,
    channels: &Channels,
    view: WireViewId,
    inbox: &Sender<Event>,
) -> io::Result<()> {
    let mut channel = channels.connect(address)?;
    let _link = channels.register(&channel)?;
    channel.to.send(&CoordinatorMessage::Hello(view))?;
    follow(name, channel, inbox)
}

fn follow_local(
    name: &str,
    resources: &Arc<ResourceService>,
    channels: &Channels,
    view: WireViewId,
    inbox: &Sender<Event>,
) -> io::Result<()> {
    let [own, theirs] = channels.local()?;
    let resources = Arc::clone(resources);
    threads::spawn(move || drop(resources.obey(view, theirs)));
    follow(name, own, inbox)
}

/// Passes on a member's messages until the connection ends.
fn follow(name: &str, Channel { to, mut from, .. }: Channel, inbox: &Sender<Event>) -> io::Result<()> {
    let closed = |_| io::Error::from(io::ErrorKind::ConnectionAborted);
    inbox.send(Event::Connected(name.to_owned(), to)).map_err(closed)?;
    loop {
        match from.receive() {
            Ok(message) => {
                from.clear_read_timeout()?;
                inbox.send(Event::Message(name.to_owned(), message)).map_err(closed)?;
            }
            Err(why) => {
                inbox.send(Event::Disconnected(name.to_owned())).map_err(closed)?;
                return Err(why);
            }
        }
    }
}
