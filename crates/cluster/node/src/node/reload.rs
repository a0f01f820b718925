//! Makes all members take up their changed corosync.conf and key, without a change of membership.
//!
//! First every member reads and checks its files, and accepts the new key beside the old. Only if all have succeeded do
//! they switch, and only if all have switched do they reject the old key. A reload that breaks off therefore divides no view.

mod checks;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster_format::{Member, NodeId};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use threads::Instant;

use super::fencing::{PeerReply, PeerRequest};
use super::{Node, State, new_incarnation};
use crate::configured::{ConfigurationError, Configured};
use crate::links::{LinkTable, StartError};
use crate::token_store::TokenStoreError;
use checks::Obstacle;

/// A prepared reload whose director has not come back by then gives way to another.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);

/// The time for traffic under the old key to arrive.
const DRAIN: Duration = Duration::from_millis(200);

/// A member learns from the heartbeats that `confirm-off` has just been run on another, and waits this many for that.
const CONFIRMATION_HEARTBEATS: u32 = 3;

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Step {
    /// Identifies the reload.
    ticket: u64,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
enum Phase {
    Prepare,
    Abort,
    Switch,
    Finish,
}

/// What a member has read, for comparison with the others.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub struct Fingerprint {
    settings: [u8; 8],
    key: [u8; 8],
}

pub type StepResult = Result<Fingerprint, String>;

#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Configuration(#[from] ConfigurationError),
    #[error(transparent)]
    Links(#[from] StartError),
    #[error(transparent)]
    Obstacle(#[from] Obstacle),
    #[error("cannot save the longer token timeout: {0}")]
    Token(#[from] TokenStoreError),
    #[error("another reload is in progress")]
    Busy,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ReloadError {
    #[error("nothing was changed. On {node}: {why}")]
    Refused { node: String, why: String },
    #[error("nothing was changed. {0} and {1} have different {2}: copy the file to all nodes")]
    Differs(String, String, &'static str),
    #[error("not all members have taken up the change; repeat the command. On {node}: {why}")]
    Incomplete { node: String, why: String },
}

pub(super) struct Prepared {
    ticket: u64,
    at: Instant,
    configured: Configured,
    links: LinkTable,
    /// The key is accepted only because of this reload.
    brings_key: bool,
}

impl Prepared {
    pub(super) fn is_abandoned(&self) -> bool {
        self.at.elapsed() >= ABANDONED_AFTER
    }
}

impl Node {
    /// Directs a reload on all members.
    pub(super) fn reload(&self) -> Result<(), ReloadError> {
        let members = self.members();
        let ticket = new_incarnation();
        let run = |phase| self.run_step(&members, Step { ticket, phase });
        let prepared = run(Phase::Prepare).map_err(|(node, why)| ReloadError::Refused { node, why });
        if let Err(why) = prepared.and_then(|all| require_same(&all)) {
            // A member that misses this forgets the reload by itself.
            let _ = run(Phase::Abort);
            return Err(why);
        }
        let incomplete = |(node, why)| ReloadError::Incomplete { node, why };
        run(Phase::Switch).map_err(incomplete)?;
        threads::sleep(DRAIN);
        run(Phase::Finish).map(drop).map_err(incomplete)
    }

    /// Takes a step on every member. Returns the answers, or the first failure, by node name.
    fn run_step(
        &self,
        members: &[Member],
        step: Step,
    ) -> Result<Vec<(String, Fingerprint)>, (String, String)> {
        let others = members.iter().filter(|member| member.node != self.id);
        let asked: Vec<_> =
            others.map(|member| (*member, self.send(*member, PeerRequest::Reload(step)))).collect();
        let answer = |(member, pending): (Member, _)| {
            let result = match self.receive(pending) {
                Some(PeerReply::Reloaded(result)) => result,
                _ => Err("it does not answer".to_owned()),
            };
            (self.state().name_of(member.node), result)
        };
        let mut answers: Vec<_> = asked.into_iter().map(answer).collect();
        // This node goes last, because its step may change how it connects to the others.
        answers.insert(0, (self.own_name().to_owned(), self.take_reload_step(step)));
        answers
            .into_iter()
            .map(|(node, result)| result.map(|it| (node.clone(), it)).map_err(|why| (node, why)))
            .collect()
    }

    pub(super) fn take_reload_step(&self, Step { ticket, phase }: Step) -> StepResult {
        let codec = self.channels.codec();
        let take =
            || self.state().reload.take_if(|prepared| prepared.ticket == ticket).ok_or(StepError::Busy);
        let done = match phase {
            Phase::Prepare => return self.prepare(ticket).map_err(|why| why.to_string()),
            Phase::Abort => take().map(|prepared| {
                codec.stop_tolerating(|key| prepared.brings_key && *key == prepared.configured.key);
            }),
            Phase::Switch => take().and_then(|it| self.switch(it.configured, it.links)),
            Phase::Finish => {
                let next = self.state().reload.as_ref().map(|prepared| prepared.configured.key);
                codec.stop_tolerating(|key| Some(*key) != next);
                Ok(())
            }
        };
        done.map(|()| Fingerprint::default()).map_err(|why| why.to_string())
    }

    /// Follows Corosync, which has admitted a node that this daemon does not know. The key stays.
    pub(super) fn learn_nodes(&self, members: &[NodeId]) {
        if members.iter().all(|member| self.names().any(|(id, _)| id == *member)) {
            return;
        }
        let key = self.channels.codec().key();
        if let Err(why) =
            self.read_files().and_then(|(files, links)| self.switch(Configured { key, ..files }, links))
        {
            tracing::error!(%why, "Corosync has a new member, but corosync.conf cannot be reloaded; correct it and run `corosync-cfgtool -R`");
        }
    }

    fn read_files(&self) -> Result<(Configured, LinkTable), StepError> {
        let configured = Configured::read(&*self.host, Path::new("/"))?;
        checks::check_settings(self, &configured.settings)?;
        // Resolving a name may take long, so the node stays unlocked.
        let current = self.state().links.table().clone();
        let links = current.changed(&*self.host, &configured.settings)?;
        Ok((configured, links))
    }

    fn prepare(&self, ticket: u64) -> Result<Fingerprint, StepError> {
        let codec = self.channels.codec();
        // An abandoned reload holds the sockets of its new links.
        self.state().reload.take_if(|prepared| prepared.is_abandoned());
        let (configured, links) = self.read_files()?;
        let check = |state: &mut State| checks::check_members(state, &configured, &links, codec.key());
        let is_unclean = |state: &mut State| matches!(check(state), Err(Obstacle::RemovesUnclean(_)));
        check(&mut self.wait_while(self.heartbeat_interval() * CONFIRMATION_HEARTBEATS, is_unclean))?;
        if configured.settings.token > self.settings().token {
            self.tokens.raise(configured.settings.token)?;
        }
        let hash = Sha256::new_with_prefix(ticket.to_be_bytes())
            .chain_update(configured.key.unwrap_or_default())
            .finalize();
        let fingerprint = Fingerprint {
            settings: configured.settings.shared_digest(),
            key: std::array::from_fn(|at| hash[at]),
        };
        let prepared = &mut self.state().reload;
        if prepared.is_some() {
            return Err(StepError::Busy);
        }
        let brings_key = codec.tolerate(configured.key);
        *prepared = Some(Prepared { ticket, at: Instant::now(), configured, links, brings_key });
        Ok(fingerprint)
    }

    fn switch(&self, configured: Configured, links: LinkTable) -> Result<(), StepError> {
        let mut state = self.state();
        checks::check_members(&state, &configured, &links, self.channels.codec().key())?;
        let Configured { settings, key } = configured;
        let config = settings.config();
        self.channels.codec().switch(settings.name_digest(), key);
        state.links.replace(links);
        let members = &state.backend.view().members;
        let absent =
            config.rule.votes.keys().filter(|node| members.iter().all(|member| member.node != **node));
        let absent: Vec<NodeId> = absent.copied().collect();
        state.absences.reconfigure(&absent);
        state.exclusions.retain(|node| config.rule.lists(node));
        state.settings = Arc::new(settings);
        tracing::info!(
            nodes = config.rule.votes.len(),
            token_ms = config.token.as_millis(),
            "configuration reloaded"
        );
        self.drive(&mut state, |backend, now, out| backend.reconfigure(now, config, out));
        self.changed.notify_all();
        Ok(())
    }
}

fn require_same(all: &[(String, Fingerprint)]) -> Result<(), ReloadError> {
    all.iter().zip(&all[1..]).try_for_each(|((a, first), (b, second))| match () {
        () if first.settings != second.settings => {
            Err(ReloadError::Differs(a.clone(), b.clone(), "nodes, votes or timeouts in corosync.conf"))
        }
        () if first.key != second.key => Err(ReloadError::Differs(a.clone(), b.clone(), "keys")),
        () => Ok(()),
    })
}
