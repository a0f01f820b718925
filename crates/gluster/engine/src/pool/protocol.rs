//! The pool's protocol: a number for the changes and peer requests that all of its servers understand.
//!
//! | Protocol | Releases |
//! |---|---|
//! | 0 | 0.3.0 |
//! | 1 | 0.4.0 |

use gluster_api::Refusal;
use uuid::Uuid;

use super::{Change, GeoChange, Pool, SnapshotChange};

/// The highest protocol that this release understands.
pub const PROTOCOL: u32 = 1;

impl Change {
    /// The lowest protocol whose servers apply this change as this release does. A new variant, or a new
    /// field that has an effect, needs the protocol of the release that introduces it.
    pub const fn protocol(&self) -> u32 {
        match self {
            // Servers of protocol 0 skip this entry, which is what a refusal does too.
            Self::RaiseProtocol { .. } => 0,
            Self::Create(new) if new.brick_numbers.is_some() || new.former_quota_version.is_some() => 1,
            Self::RemovePeer { keeps_snapshots: true, .. }
            | Self::RecordBypasses(_)
            | Self::ReplaceBrick { keeps_logical_volume: true, .. } => 1,
            Self::AddPeer(_)
            | Self::NamePeer { .. }
            | Self::RemovePeer { .. }
            | Self::Create(_)
            | Self::Start { .. }
            | Self::Stop { .. }
            | Self::Delete { .. }
            | Self::Set { .. }
            | Self::Reset { .. }
            | Self::SetHealing { .. }
            | Self::Profile { .. }
            | Self::AddBricks { .. }
            | Self::ReplaceBrick { .. }
            | Self::StartRebalance { .. }
            | Self::StopRebalance { .. }
            | Self::RemoveBricks { .. }
            | Self::Quota { .. }
            | Self::Bitrot { .. }
            | Self::RaiseOpVersion(_)
            | Self::HandBack
            | Self::Adopt => 0,

            Self::Snapshot(SnapshotChange::Exchange(_)) => 1,
            Self::Snapshot(_) => 0,

            Self::Geo(GeoChange::SetGateways { .. }) => 1,
            Self::Geo(_) => 0,
        }
    }
}

impl Pool {
    /// The highest protocol that every server is known to understand. A server that is alone needs no
    /// confirmation.
    pub fn protocol(&self) -> u32 {
        if self.peers.len() == 1 { self.required_protocol.max(PROTOCOL) } else { self.required_protocol }
    }

    pub(super) fn raise_protocol(&mut self, protocol: u32, confirmed: &[Uuid]) -> Result<(), Refusal> {
        if let Some(peer) = self.peers.iter().find(|peer| !confirmed.contains(&peer.id)) {
            return Refusal::new(format!("{} has just joined the pool. Try again", peer.name()));
        }
        self.required_protocol = self.required_protocol.max(protocol);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::Peer;

    fn pool(servers: u128) -> Pool {
        let peer = |id: u128| Peer { id: Uuid::from_u128(id), names: vec![format!("s{id}")] };
        Pool { peers: (1..=servers).map(peer).collect(), ..Pool::default() }
    }

    fn raise(protocol: u32, servers: u128) -> Change {
        Change::RaiseProtocol { protocol, confirmed: (1..=servers).map(Uuid::from_u128).collect() }
    }

    #[test]
    fn a_server_that_is_alone_has_its_own_protocol_and_requires_none() {
        assert_eq!(pool(1).protocol(), PROTOCOL);
        assert_eq!(pool(1).required_protocol, 0);
        assert_eq!(pool(2).protocol(), 0);
    }

    #[test]
    fn the_protocol_rises_only_with_every_confirmation_and_never_falls() {
        let mut pool = pool(3);
        let refusal = pool.apply(&raise(2, 2)).unwrap_err();
        assert!(refusal.0.starts_with("s3 "), "{refusal}");
        assert_eq!(pool.protocol(), 0);
        pool.apply(&raise(2, 3)).unwrap();
        pool.apply(&raise(1, 3)).unwrap();
        assert_eq!(pool.protocol(), 2);
    }
}
