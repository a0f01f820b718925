//! `volume heal`: sends requests to the pool's self-heal daemons.

use std::collections::{BTreeMap, BTreeSet};

use gluster_api::{BrickSpec, ProcessRole, ProcessStatus, Refusal, Volume};
use gluster_engine::pool::Pool;
use gluster_format::crawl::{CrawlEvent, HealOp};
use gluster_format::dict::Dict;
use uuid::Uuid;

use super::brick_ops;
use super::peers::{PeerReply, PeerRequest};
use super::server::Glusterd;

const NO_DAEMON: &str = "Self-heal daemon is not running. Check self-heal daemon log file.";

/// Finds a volume and checks that self-heal daemons should be running for it.
fn with_daemons<'a>(pool: &'a Pool, name: &str) -> Result<&'a Volume, Refusal> {
    let volume = pool.volume(name)?;
    volume.require_self_heal().map(|()| volume)
}

impl Glusterd {
    /// Triggers an index crawl or a full crawl on the self-heal daemons of every set.
    pub(super) fn heal(&self, pool: &Pool, name: &str, is_full: bool) -> Result<(), Refusal> {
        let volume = with_daemons(pool, name)?;
        let begins = |server: Uuid, sets: Vec<u32>| {
            let request = PeerRequest::Heal { volume: name.to_owned(), sets, is_full };
            matches!(self.request(server, request), Ok(PeerReply::Done))
        };
        let sets = (0..).zip(volume.sets());
        let has_begun = if is_full {
            // A full crawl finds only what the daemon's own brick has, so every daemon of the set must run
            // one.
            let all = sets.map(|(number, set)| {
                let servers: BTreeSet<Uuid> = set.iter().map(|brick| brick.server).collect();
                servers.into_iter().filter(|server| begins(*server, vec![number])).count() > 0
            });
            // No short-circuit: a set that cannot be healed must not prevent the others.
            all.fold(true, |all, begun| all & begun)
        } else {
            let mut sets_by_server: BTreeMap<Uuid, Vec<u32>> = BTreeMap::new();
            for (number, set) in sets {
                for brick in set {
                    sets_by_server.entry(brick.server).or_default().push(number);
                }
            }
            sets_by_server.into_iter().filter(|(server, sets)| begins(*server, sets.clone())).count() > 0
        };
        if has_begun {
            return Ok(());
        }
        let is_down =
            |process: &&ProcessStatus| process.pid.is_none() && matches!(process.role, ProcessRole::Brick(_));
        if let Some(ProcessStatus { role: ProcessRole::Brick(brick), .. }) =
            self.processes_of(volume, false).iter().find(is_down)
        {
            return Refusal::new(format!(
                "Brick {brick} is not running: it is healed once it has been started."
            ));
        }
        Refusal::new(NO_DAEMON)
    }

    /// The recent crawls of every brick. The list is empty for a brick whose daemon does not reply.
    pub(super) fn crawls(
        &self,
        pool: &Pool,
        name: &str,
    ) -> Result<Vec<(BrickSpec, Vec<CrawlEvent>)>, Refusal> {
        let volume = pool.volume(name)?;
        volume.require_heal_statistics()?;
        let servers: BTreeSet<Uuid> = volume.bricks.iter().map(|brick| brick.server).collect();
        let mut bricks: Vec<_> =
            volume.bricks.iter().map(|brick| (BrickSpec::from(brick), Vec::new())).collect();
        let mut has_answer = false;
        for (_, reply) in
            self.request_all(servers.into_iter(), |_| PeerRequest::Crawls { volume: name.to_owned() })
        {
            if let Ok(PeerReply::Crawls(reported)) = reply {
                bricks.iter_mut().zip(reported).for_each(|((_, crawls), more)| crawls.extend(more));
                has_answer = true;
            }
        }
        if has_answer { Ok(bricks) } else { Refusal::new(NO_DAEMON) }
    }

    pub(super) fn heal_local(&self, name: &str, sets: &[u32], is_full: bool) -> Result<(), Refusal> {
        let op = if is_full { HealOp::Full } else { HealOp::Index };
        self.call_self_heal_daemon(self.pool().volume(name)?, sets, op).map(drop)
    }

    pub(super) fn local_crawls(&self, name: &str) -> Result<Vec<Vec<CrawlEvent>>, Refusal> {
        let pool = self.pool();
        let volume = with_daemons(&pool, name)?;
        let replicas = volume.geometry.set_size();
        let sets: Vec<u32> = (0..).take(volume.bricks.len() / replicas).collect();
        let output = self.call_self_heal_daemon(volume, &sets, HealOp::Statistics)?;
        let output = Dict::deserialize(&output).unwrap_or_default();
        Ok((0..volume.bricks.len())
            .map(|at| CrawlEvent::read_all(&output, (at / replicas, at % replicas)))
            .collect())
    }

    fn call_self_heal_daemon(&self, volume: &Volume, sets: &[u32], op: HealOp) -> Result<Vec<u8>, Refusal> {
        let socket = self.self_heal_socket(volume);
        brick_ops::heal(&socket, volume, sets, op)
            .map_err(|error| Refusal(format!("{}: {error}", socket.display())))
    }
}
