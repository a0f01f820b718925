//! Tells the node's next daemon about resources that are left running with a former definition.
//!
//! That daemon would probe with today's definition, or not at all if there is none, and take them for stopped.

use std::collections::BTreeMap;

use cluster_manager_api::Instance;
use cluster_model::StopDefinition;
use serde::{Deserialize, Serialize};

use super::Executor;
use super::resource::LocalResource;
use crate::Time;

/// By the ids of the resources. Later releases read this.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct OutdatedInstances(BTreeMap<String, (Instance, StopDefinition)>);

impl OutdatedInstances {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Executor {
    pub fn outdated_instances(&self) -> OutdatedInstances {
        let outdated = self.resources.iter().filter(|(_, resource)| resource.is_outdated(&self.context));
        let describe = |(id, resource): (&String, &LocalResource)| {
            Some((id.clone(), (resource.instance(), resource.started()?.into())))
        };
        OutdatedInstances(outdated.filter_map(describe).collect())
    }

    /// The executor must be new.
    pub fn inherit(&mut self, outdated: OutdatedInstances, now: Time) {
        for (id, (instance, started)) in outdated.0 {
            let resource = LocalResource::restore(
                &id,
                instance,
                None,
                Some(started.into()),
                &self.context,
                now.monotonic,
            );
            self.resources.insert(id, resource);
        }
        self.is_changed = true;
    }
}
