//! `volume rebalance`, and the commands that a running rebalance excludes.

use std::sync::Arc;

use gluster_api::rebalance::{RebalanceMode, TaskStatus, aggregate};
use gluster_api::{Refusal, Request, Response};
use gluster_engine::pool::{Change, Pool, latest_rebalance};

use super::proposer::Proposer;
use super::queries::Queries;
use super::random;

/// Starts and stops a rebalance in the pool's configuration. Each server's reconciler then follows.
pub struct Rebalancing {
    proposer: Arc<Proposer>,
    queries: Arc<Queries>,
}

impl Rebalancing {
    pub fn new(proposer: Arc<Proposer>, queries: Arc<Queries>) -> Self {
        Self { proposer, queries }
    }

    fn is_rebalancing(&self, name: &str) -> bool {
        self.queries.task_report(name).is_ok_and(|nodes| aggregate(&nodes).status == TaskStatus::InProgress)
    }

    /// Refuses requests that would disrupt a running rebalance.
    pub fn check_undisturbed(&self, pool: &Pool, request: &Request) -> Result<(), Refusal> {
        let names: Vec<&String> = match request {
            Request::Stop { volume, force: false }
            | Request::AddBricks { volume, .. }
            | Request::ReplaceBrick { volume, .. }
            | Request::ResetBrick { volume, .. } => vec![volume],
            Request::HandBack => pool.volumes.iter().map(|volume| &volume.name).collect(),
            _ => Vec::new(),
        };
        let Some(name) = names.into_iter().find(|name| self.is_rebalancing(name)) else { return Ok(()) };
        Refusal::new(match request {
            Request::Stop { .. } => format!("rebalance session is in progress for the volume '{name}'"),
            _ => format!("Volume name {name} rebalance is in progress. Please retry after completion"),
        })
    }

    pub fn start(&self, pool: &Pool, name: &str, mode: RebalanceMode) -> Result<Response, Refusal> {
        let id = random::uuid();
        let change = Change::StartRebalance { volume: name.to_owned(), id, mode };
        pool.clone().apply(&change)?;
        if self.is_rebalancing(name) {
            return Refusal::new(format!("Rebalance on {name} is already started"));
        }
        self.queries.check_online(
            pool.volume(name)?,
            &format!("Start it with 'gluster volume start {name} force'"),
        )?;
        self.proposer.propose(pool, change)?;
        Ok(Response::Done { remark: Some(id.to_string()) })
    }

    pub fn status(&self, pool: &Pool, name: &str, stops: bool) -> Result<Response, Refusal> {
        latest_rebalance(pool.volume(name)?)?;
        let mut nodes = self.queries.task_report(name)?;
        if stops {
            nodes.iter_mut().for_each(|node| node.state.stop());
            self.proposer.propose(pool, Change::StopRebalance { volume: name.to_owned() })?;
        }
        Ok(Response::Task(nodes))
    }
}
