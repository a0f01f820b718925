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
use cluster_format::History;
use observe::{Kind, Program, Subject, condition, metric};

use crate::clock::now;
use crate::links::{DATAGRAM_BYTES_MAX, is_passing, resolve};
use crate::memory::Memory;
use crate::node::life;
use crate::wire::{Ear, Envelope};

/// How often the shutdown flag is checked.
const PATIENCE: Duration = Duration::from_millis(500);

/// Answers heartbeats until shutdown, saving the write history before each reply that depends on it.
///
/// # Errors
/// If the UDP socket cannot be bound or fails.
pub fn run(
    settings: &Settings,
    envelope: &Envelope,
    memory: &Memory,
    mut served: History,
    ends: &AtomicBool,
) -> io::Result<()> {
    // Prefer a dual-stack socket, and fall back to IPv4 if the host has no IPv6.
    let socket = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, settings.port))
        .or_else(|_| UdpSocket::bind(("0.0.0.0", settings.port)))?;
    socket.set_read_timeout(Some(PATIENCE))?;
    let mut witness = Witness::new(settings.config(), life(), now(), served);
    // These addresses only select whose errors are logged, so a name that does not resolve is harmless.
    let addresses = settings.nodes.iter().flat_map(|node| &node.addresses);
    let nodes = addresses.filter_map(|address| resolve(address, settings).ok());
    let mut ear = Ear::new(nodes);
    let mut datagram = [0; DATAGRAM_BYTES_MAX];
    let heard = Arc::new(Mutex::new(Heard::default()));
    let (observed, cluster) = (Arc::clone(&heard), settings.clone());
    let report = move || vec![observed.lock().unwrap_or_else(PoisonError::into_inner).describe(&cluster)];
    let _registration = observe::serve(Program::Witness, "", report).sampled(PATIENCE);
    while !ends.load(Relaxed) {
        let (len, from) = match socket.recv_from(&mut datagram) {
            Ok(received) => received,
            Err(why) if is_passing(&why) => continue,
            Err(why) => return Err(why),
        };
        let beat = ear.take(envelope, &datagram[..len], from);
        if let Some(beat) =
            beat.as_ref().filter(|beat| settings.nodes.iter().any(|node| node.id == beat.from.node))
        {
            let mut heard = heard.lock().unwrap_or_else(PoisonError::into_inner);
            heard.beats += 1;
            heard.last.insert(beat.from.node, Instant::now());
        }
        let answer = beat.and_then(|beat| witness.answer(now(), beat));
        if witness.served() != served {
            if let Err(why) = memory.write(&witness.served().0) {
                tracing::error!(%why, "cannot save the witness state; withholding the vote. Check /var/lib/corosync");
                continue;
            }
            served = witness.served();
        }
        if let Some(beat) = answer {
            let _ = socket.send_to(&envelope.close(&beat), from);
        }
    }
    Ok(())
}

/// Statistics about received heartbeats, for `lockstep status`.
#[derive(Default)]
struct Heard {
    beats: u64,
    last: BTreeMap<u32, Instant>,
}

impl Heard {
    fn describe(&self, settings: &Settings) -> Subject {
        let is_heard = |id| self.last.get(id).is_some_and(|at| at.elapsed() < settings.token);
        let (heard, silent): (Vec<_>, Vec<_>) = settings.nodes.iter().partition(|node| is_heard(&node.id));
        let state = format!("hears {} of {} nodes", heard.len(), settings.nodes.len());
        let mut subject = Subject::new(Kind::Witness, &settings.cluster_name, state);
        for node in silent {
            subject.raise_for(
                &condition::WITNESS_NODE_SILENT,
                &node.name,
                format!("no heartbeats from {}", node.name),
            );
        }
        subject.measure(&metric::WITNESS_HEARTBEATS, self.beats);
        subject.measure(&metric::WITNESS_NODES, heard.len() as u64);
        subject
    }
}
