//! A mount's connections as `lockstep status` shows them.

use std::sync::atomic::Ordering::Acquire;

use observe::{Subject, condition, metric};

use super::BrickConnections;
use super::liveness::PeerState;

impl BrickConnections {
    /// Adds the state of the brick connections to the mount's entry in `lockstep status`. No brick is called.
    pub fn describe(&self, mut subject: Subject) -> Subject {
        let mut links = self.all();
        let mut connected = 0;
        links.retain(|link| link.was_tried.load(Acquire) && !link.is_removed.load(Acquire));
        for link in &links {
            let brick = link.brick();
            let peer = link.liveness.peer();
            let is_connected = peer == Some(PeerState::Responsive);
            subject.measure_with(&metric::FILESYSTEM_BRICK_CONNECTED, &[("brick", &brick)], is_connected);
            if is_connected {
                connected += 1;
            } else {
                let why = peer
                    .map_or_else(|| link.last_error.lock().clone(), |_| "its server is silent".to_owned());
                subject.raise_for(
                    &condition::FILESYSTEM_BRICK_DISCONNECTED,
                    &brick,
                    format!("{brick}: {why}"),
                );
            }
        }
        if let Some(tls) = links.iter().find_map(|link| link.tls.lock().clone()) {
            tls.raise(&mut subject, "client.ssl");
            if self.open_connections().iter().any(|connection| !connection.is_encrypted()) {
                let reason = "this mount connected before client.ssl was turned on, and uses clear text";
                subject.raise(&condition::TLS_NOT_APPLIED, reason);
            }
        }
        subject.state += &format!(", {connected} of {} bricks connected", links.len());
        let volume = self.volume();
        for name in volume.iter().flat_map(|volume| volume.health().unavailable_subvolumes()) {
            subject.raise_for(
                &condition::FILESYSTEM_UNAVAILABLE,
                name,
                format!("too few bricks of {name} are connected"),
            );
        }
        subject
    }
}
