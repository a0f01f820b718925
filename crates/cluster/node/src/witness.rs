//! The network witness daemon, which answers the nodes' heartbeats with its vote.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv6Addr, UdpSocket};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use cluster_conf::Settings;
use cluster_engine::Witness;
use cluster_format::ViewHistory;
use observe::{Kind, Program, Subject, condition, metric};

use crate::clock::now;
use crate::links::{DATAGRAM_BYTES_MAX, is_transient, resolve};
use crate::node::new_incarnation;
use crate::view_store::ViewStore;
use crate::wire::{Codec, HeartbeatReceiver, reader_of_terms};

/// How often the shutdown flag is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs the quorum witness: answers the nodes' heartbeats with its vote until `shutdown` is set.
/// `write_history` lists the latest cluster memberships that were allowed to write; a change to it is saved
/// in `store` before the reply is sent.
///
/// # Errors
/// If the UDP socket cannot be bound or fails.
pub fn run(
    settings: &Settings,
    codec: &Codec,
    store: &ViewStore,
    mut write_history: ViewHistory,
    earlier_token: Duration,
    shutdown: &AtomicBool,
) -> io::Result<()> {
    // Prefer a dual-stack socket, and fall back to IPv4 if the host has no IPv6.
    let socket = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, settings.port))
        .or_else(|_| UdpSocket::bind(("0.0.0.0", settings.port)))?;
    socket.set_read_timeout(Some(POLL_INTERVAL))?;
    let mut witness = Witness::new(settings.config(), new_incarnation(), now(), write_history);
    witness.honour_earlier_token(now(), earlier_token);
    // These addresses only select whose errors are logged, so a name that does not resolve is harmless.
    let addresses = settings.nodes.iter().flat_map(|node| &node.addresses);
    let nodes = addresses.filter_map(|address| resolve(address, settings).ok());
    let mut receiver = HeartbeatReceiver::new(nodes);
    let mut datagram = [0; DATAGRAM_BYTES_MAX];
    let stats = Arc::new(Mutex::new(HeartbeatStats::default()));
    let (observed, cluster) = (Arc::clone(&stats), settings.clone());
    let report = move || vec![observed.lock().unwrap_or_else(PoisonError::into_inner).describe(&cluster)];
    let _registration = observe::serve(Program::Witness, "", report).sampled(POLL_INTERVAL);
    while !shutdown.load(Relaxed) {
        let (len, from) = match socket.recv_from(&mut datagram) {
            Ok(received) => received,
            Err(why) if is_transient(&why) => continue,
            Err(why) => return Err(why),
        };
        let decoded = receiver.decode(codec, &datagram[..len], from);
        let reads_terms = reader_of_terms(&decoded).is_some();
        let heartbeat = decoded.ok();
        if let Some(heartbeat) = heartbeat
            .as_ref()
            .filter(|heartbeat| settings.nodes.iter().any(|node| node.id == heartbeat.from.node))
        {
            let mut stats = stats.lock().unwrap_or_else(PoisonError::into_inner);
            stats.count += 1;
            stats.last_seen.insert(heartbeat.from.node, Instant::now());
        }
        let reply = heartbeat.and_then(|heartbeat| witness.handle_heartbeat(now(), heartbeat));
        let reply = reply.or_else(|| reads_terms.then(|| witness.introduction()));
        if witness.write_history() != write_history {
            if let Err(why) = store.write(&witness.write_history().0) {
                tracing::error!(%why, "cannot save the witness state; withholding the vote. Check /var/lib/corosync");
                continue;
            }
            write_history = witness.write_history();
        }
        if let Some(heartbeat) = reply {
            let _ = socket.send_to(&codec.encode_heartbeat(&heartbeat, reads_terms), from);
        }
    }
    Ok(())
}

/// Statistics about received heartbeats, for `lockstep status`.
#[derive(Default)]
struct HeartbeatStats {
    count: u64,
    last_seen: BTreeMap<u32, Instant>,
}

impl HeartbeatStats {
    fn describe(&self, settings: &Settings) -> Subject {
        let is_reachable = |id| self.last_seen.get(id).is_some_and(|at| at.elapsed() < settings.token);
        let (reachable, silent): (Vec<_>, Vec<_>) =
            settings.nodes.iter().partition(|node| is_reachable(&node.id));
        let state = format!("hears {} of {} nodes", reachable.len(), settings.nodes.len());
        let mut subject = Subject::new(Kind::Witness, &settings.cluster_name, state);
        for node in silent {
            subject.raise_for(
                &condition::WITNESS_NODE_SILENT,
                &node.name,
                format!("no heartbeats from {}", node.name),
            );
        }
        subject.measure(&metric::WITNESS_HEARTBEATS, self.count);
        subject.measure(&metric::WITNESS_NODES, reachable.len() as u64);
        subject
    }
}
