//! The network witness daemon, which answers the nodes' heartbeats with its vote.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster_conf::{Settings, WitnessLocation};
use cluster_engine::Witness;
use cluster_format::ViewHistory;
use observe::{Kind, Program, Registration, Subject, condition, metric};
use parking_lot::Mutex;
use threads::Instant;

use crate::clock::now;
use crate::configured::{ConfigurationError, Configured};
use crate::host::{Datagrams, Host};
use crate::links::{DATAGRAM_BYTES_MAX, is_transient, resolve};
use crate::node::new_incarnation;
use crate::shutdown::Shutdown;
use crate::token_store::{TokenStore, TokenStoreError};
use crate::view_store::{ViewStore, ViewStoreError};
use crate::wire::{Codec, DecodeError, HeartbeatReceiver};

/// How often the shutdown flag is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
pub enum WitnessError {
    #[error(transparent)]
    Configuration(#[from] ConfigurationError),
    #[error(
        "corosync.conf defines no network witness: add `quorum {{ device {{ votes: 1 net {{ host: … }} }} }}`"
    )]
    NoWitness,
    #[error("port {port}: {source}")]
    Socket { port: u16, source: io::Error },
    #[error(transparent)]
    TokenStore(#[from] TokenStoreError),
    #[error(transparent)]
    ViewStore(#[from] ViewStoreError),
}

pub struct WitnessDaemon {
    host: Arc<dyn Host>,
    settings: Settings,
    codec: Codec,
    socket: Arc<dyn Datagrams>,
    witness: Witness,
    store: ViewStore,
    stats: Arc<Mutex<HeartbeatStats>>,
}

impl WitnessDaemon {
    /// Reads the configuration and the saved state below `root`, and binds the port.
    ///
    /// # Errors
    /// If one of those is unusable.
    pub fn open(host: Arc<dyn Host>, root: &Path) -> Result<Self, WitnessError> {
        let files = Configured::read(&*host, root)?;
        let codec = files.codec();
        let settings = files.settings;
        if !settings.witness.as_ref().is_some_and(|own| matches!(own.location, WitnessLocation::Machine(_))) {
            return Err(WitnessError::NoWitness);
        }
        let store = ViewStore::new(host.clone(), root, "witness");
        let write_history = ViewHistory(store.read()?);
        let earlier_token = TokenStore::open(host.clone(), root, "witness", settings.token)?.earlier();
        let port = settings.port;
        // Prefer a dual-stack socket, and fall back to IPv4 if the host has no IPv6.
        let socket = host
            .bind((Ipv6Addr::UNSPECIFIED, port).into())
            .or_else(|_| host.bind((Ipv4Addr::UNSPECIFIED, port).into()))
            .map_err(|source| WitnessError::Socket { port, source })?;
        let mut witness = Witness::new(settings.config(), new_incarnation(), now(), write_history);
        witness.honour_earlier_token(now(), earlier_token);
        Ok(Self { host, settings, codec, socket, witness, store, stats: Arc::default() })
    }

    /// Makes the daemon a source of `lockstep status`.
    pub(crate) fn register(&self) -> Registration {
        let stats = Arc::clone(&self.stats);
        let settings = self.settings.clone();
        let report = move || vec![stats.lock().describe(&settings)];
        observe::serve(Program::Witness, "", report).sampled(POLL_INTERVAL)
    }

    /// Votes until `shutdown` is set. A change of the views that may have written is saved before the reply is sent.
    ///
    /// # Errors
    /// If the socket fails.
    pub fn run(self, shutdown: &Shutdown) -> Result<(), WitnessError> {
        let Self { host, settings, codec, socket, mut witness, store, stats } = self;
        // These addresses only select whose errors are logged, so a name that does not resolve is harmless.
        let addresses = settings.nodes.iter().flat_map(|node| &node.addresses);
        let mut receiver =
            HeartbeatReceiver::new(addresses.filter_map(|address| resolve(address, &settings).ok()));
        let mut datagram = [0; DATAGRAM_BYTES_MAX];
        let mut saved = witness.write_history();
        while !shutdown.is_set() {
            let awaited = host.await_datagram(std::slice::from_ref(&socket), POLL_INTERVAL);
            let (len, from) = match awaited.and_then(|()| socket.receive_from(&mut datagram)) {
                Ok(received) => received,
                Err(why) if is_transient(&why) => continue,
                Err(source) => return Err(WitnessError::Socket { port: settings.port, source }),
            };
            let decoded = receiver.decode(&codec, &datagram[..len], from);
            let is_from_node =
                matches!(decoded, Ok(_) | Err(DecodeError::NoTerms { .. } | DecodeError::ClusterName));
            let heartbeat = decoded.ok();
            let sender = heartbeat.as_ref().map(|heartbeat| heartbeat.from.node);
            if let Some(sender) = sender.filter(|sender| settings.nodes.iter().any(|node| node.id == *sender))
            {
                let mut stats = stats.lock();
                stats.count += 1;
                stats.last_seen.insert(sender, Instant::now());
            }
            let reply = heartbeat.and_then(|heartbeat| witness.handle_heartbeat(now(), heartbeat));
            let reply = reply.or_else(|| is_from_node.then(|| witness.introduction()));
            if witness.write_history() != saved {
                if let Err(why) = store.write(&witness.write_history().0) {
                    tracing::error!(%why, "cannot save the witness state; withholding the vote. Check /var/lib/corosync");
                    continue;
                }
                saved = witness.write_history();
            }
            if let Some(heartbeat) = reply {
                socket.send_to(&codec.encode_heartbeat(&heartbeat), from);
            }
        }
        Ok(())
    }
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
