//! `volume heal`: sends requests to the pool's self-heal daemons.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gluster_api::{BrickSpec, ProcessRole, Refusal};
use gluster_engine::pool::Pool;
use gluster_format::crawl::CrawlEvent;
use uuid::Uuid;

use super::peers::{PeerReply, PeerRequest};
use super::queries::Queries;
use super::servers::Servers;

const NO_DAEMON: &str = "Self-heal daemon is not running. Check self-heal daemon log file.";

/// Triggers the crawls of the self-heal daemons, and collects their statistics.
pub struct Healing {
    servers: Arc<Servers>,
    queries: Arc<Queries>,
}

impl Healing {
    pub fn new(servers: Arc<Servers>, queries: Arc<Queries>) -> Self {
        Self { servers, queries }
    }

    /// Triggers an index crawl or a full crawl on the self-heal daemons of every set. Returns a remark if a brick is down.
    pub fn heal(&self, pool: &Pool, name: &str, is_full: bool) -> Result<Option<String>, Refusal> {
        let volume = pool.volume(name)?;
        volume.require_self_heal()?;
        let begins = |server: Uuid, sets: Vec<u32>| {
            let request = PeerRequest::Heal { volume: name.to_owned(), sets, is_full };
            matches!(self.servers.request(server, request), Ok(PeerReply::Done))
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
        let down =
            self.queries.processes_of(volume, false).into_iter().find_map(|process| match process.role {
                ProcessRole::Brick(brick) if process.pid.is_none() => {
                    Some(format!("Brick {brick} is not running: it is healed once it has been started."))
                }
                _ => None,
            });
        if has_begun { Ok(down) } else { Refusal::new(down.unwrap_or_else(|| NO_DAEMON.to_owned())) }
    }

    /// The recent crawls of every brick. The list is empty for a brick whose daemon does not reply.
    pub fn crawls(&self, pool: &Pool, name: &str) -> Result<Vec<(BrickSpec, Vec<CrawlEvent>)>, Refusal> {
        let volume = pool.volume(name)?;
        volume.require_heal_statistics()?;
        let servers: BTreeSet<Uuid> = volume.bricks.iter().map(|brick| brick.server).collect();
        let mut bricks: Vec<_> =
            volume.bricks.iter().map(|brick| (BrickSpec::from(brick), Vec::new())).collect();
        let mut has_answer = false;
        for (_, reply) in
            self.servers.request_all(servers.into_iter(), |_| PeerRequest::Crawls { volume: name.to_owned() })
        {
            if let Ok(PeerReply::Crawls(reported)) = reply {
                bricks.iter_mut().zip(reported).for_each(|((_, crawls), more)| crawls.extend(more));
                has_answer = true;
            }
        }
        if has_answer { Ok(bricks) } else { Refusal::new(NO_DAEMON) }
    }
}
