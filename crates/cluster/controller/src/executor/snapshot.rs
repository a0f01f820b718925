//! Hands what an executor knows to the node's next daemon, which then needs no probes and forgets no failure.

use std::collections::BTreeMap;

use cluster_manager_api::{AttributeUpdate, Instance};
use serde::{Deserialize, Serialize};

use super::Executor;
use super::resource::LocalResource;
use crate::Time;

/// Later releases read this. It is made of the types that members send each other.
#[derive(Debug, Deserialize, Serialize)]
pub struct ExecutorSnapshot {
    /// Each with its instance number.
    resources: BTreeMap<String, (Instance, Option<String>)>,
    attributes: Vec<AttributeUpdate>,
}

impl Executor {
    /// # Errors
    /// The resource or attribute that has work outstanding. Recurring operations do not count.
    pub fn snapshot(&self) -> Result<ExecutorSnapshot, String> {
        if !self.unfencings.is_empty() {
            return Err("unfencing".to_owned());
        }
        let settled = |(id, resource): (&String, &LocalResource)| {
            Ok((id.clone(), resource.snapshot(&self.context).ok_or_else(|| id.clone())?))
        };
        let resources = self.resources.iter().map(settled).collect::<Result<_, String>>()?;
        Ok(ExecutorSnapshot { resources, attributes: self.attributes.snapshot()? })
    }

    /// The executor must be new, and have the configuration of the one that took the snapshot.
    pub fn restore(&mut self, snapshot: ExecutorSnapshot, now: Time) {
        for update in snapshot.attributes {
            for delay_ms in [None, update.delay_ms] {
                // The previous executor has accepted it.
                let _ = self.set_attribute(AttributeUpdate { delay_ms, ..update.clone() }, now);
            }
        }
        for (id, (instance, clone_number)) in snapshot.resources {
            let started = self.context.definition(&id);
            let resource =
                LocalResource::restore(&id, instance, clone_number, started, &self.context, now.monotonic);
            self.inherited.remove(&id);
            self.resources.insert(id, resource);
        }
        self.is_changed = true;
    }
}
