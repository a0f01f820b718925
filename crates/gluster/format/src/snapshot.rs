//! The requests with which Lockstep's `glusterd` takes a snapshot of a brick. They travel as JSON in a brick op.

pub mod cut;

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The key of the request, and of the reply.
pub const KEY: &str = "lockstep.snapshot";

/// One step of a snapshot. `id` tells the steps of different snapshots apart.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct BrickRequest {
    pub id: uuid::Uuid,
    pub step: BrickStep,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum BrickStep {
    /// Lets running changes finish, and makes new ones wait for at most `limit`.
    Hold {
        limit: Duration,
    },
    /// Executes the waiting changes that have these keys, and lists the others.
    Pass {
        keys: Vec<u64>,
    },
    /// Begins to copy the brick, as it is now, into the empty directory `target`.
    Capture {
        target: String,
    },
    /// Executes the waiting changes. Fails if the hold has not lasted until now.
    Release,
    /// Asks whether the copy is complete and durable.
    Progress,
    Cancel,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum BrickReply {
    Done,
    /// A key for each waiting change. The bricks of a set give the same key to a client's request.
    Waiting(Vec<u64>),
    Copying,
    Failed(String),
}
