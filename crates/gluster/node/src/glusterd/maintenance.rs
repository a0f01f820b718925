//! `volume log … rotate`, `statedump` and `clear-locks`, which act on running bricks and leave the
//! configuration alone.

use std::sync::Arc;

use gluster_api::{BrickSpec, Refusal, VolumeState};
use gluster_engine::pool::Pool;

use super::brick_access::BrickSignal;
use super::peers::{PeerReply, PeerRequest};
use super::servers::{Phase, Servers};

/// Sends these commands to the servers of a volume's bricks.
pub struct Maintenance {
    servers: Arc<Servers>,
}

impl Maintenance {
    pub fn new(servers: Arc<Servers>) -> Self {
        Self { servers }
    }

    /// Signals all bricks of a volume, or only the given one.
    pub fn signal(
        &self,
        pool: &Pool,
        name: &str,
        only: Option<&BrickSpec>,
        signal: BrickSignal,
    ) -> Result<(), Refusal> {
        let volume = pool.volume(name)?;
        if volume.state != VolumeState::Started {
            return Refusal::new(match signal {
                BrickSignal::NewLog(_) => format!("Volume {name} needs to be started before log rotate."),
                BrickSignal::Statedump => format!("Volume {name} is not in the started state"),
            });
        }
        let mut bricks: Vec<_> = volume.bricks.iter().collect();
        if let Some(only) = only {
            bricks.retain(|brick| BrickSpec::from(*brick) == *only);
            if bricks.is_empty() {
                return Refusal::new(format!("Incorrect brick {only} for volume {name}"));
            }
        }
        bricks.sort_unstable_by_key(|brick| brick.server);
        bricks.dedup_by_key(|brick| brick.server);
        bricks.into_iter().try_for_each(|brick| {
            let path = only.map(|only| only.path.clone());
            let request = PeerRequest::Signal { volume: name.into(), path, signal };
            self.servers.require(brick.server, &brick.host, request, Phase::Staging)
        })
    }

    /// Clears the `locks` of `path` on all running bricks, and returns their summaries.
    pub fn clear_locks(&self, pool: &Pool, name: &str, path: &str, locks: &str) -> Result<String, Refusal> {
        let volume = pool.volume(name)?;
        if volume.state != VolumeState::Started {
            return Refusal::new(format!("Volume {name} is not started"));
        }
        let (mut summaries, mut failures): (Vec<String>, Vec<String>) = Default::default();
        for brick in &volume.bricks {
            let [volume, brick_path, path, locks] = [name, &brick.path, path, locks].map(str::to_owned);
            match self
                .servers
                .request(brick.server, PeerRequest::ClearLocks { volume, brick: brick_path, path, locks })
            {
                Ok(PeerReply::Cleared(summary)) => summaries.extend(summary),
                Ok(PeerReply::Refused(refusal)) => failures.push(refusal.0),
                _ => failures.push(format!("{brick}: its server is down, or runs an earlier release")),
            }
        }
        if summaries.is_empty() && failures.is_empty() {
            return Refusal::new("clear-locks getxattr command failed. Reason: No such file or directory");
        }
        let text = [&summaries[..], &failures[..]].concat().join("\n");
        if failures.is_empty() { Ok(text) } else { Refusal::new(text) }
    }
}
