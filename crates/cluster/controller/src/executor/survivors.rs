//! Tells the node's next daemon about the instances that would outlive this one: unmanaged ones, and those that run with
//! a former definition.
//!
//! That daemon probes with the definition of its day, or not at all if there is none. It would take an instance for
//! stopped whose resource has been changed or removed.

use std::collections::BTreeMap;

use cluster_manager_api::Instance;
use cluster_model::StopDefinition;
use serde::{Deserialize, Serialize};

use super::Executor;
use super::resource::{LocalResource, identity};
use crate::Time;

type Survivor = (Instance, StopDefinition);

/// By the ids of the resources. Later releases read this.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Survivors(BTreeMap<String, Survivor>);

impl Survivors {
    pub(super) fn remove(&mut self, id: &str) {
        self.0.remove(id);
    }
}

impl Executor {
    fn survivor(&self, id: &str) -> Option<Survivor> {
        let Some(resource) = self.resources.get(id) else { return self.inherited.0.get(id).cloned() };
        if !resource.would_survive(&self.context) {
            return None;
        }
        Some((resource.instance(), resource.started()?.into()))
    }

    pub fn survivors(&self) -> Survivors {
        let ids = self.resources.keys().chain(self.inherited.0.keys());
        Survivors(ids.filter_map(|id| Some((id.clone(), self.survivor(id)?))).collect())
    }

    /// Whether `survivors` has all that a stop of the resource `id` would need.
    pub fn is_described_by(&self, survivors: &Survivors, id: &str) -> bool {
        let essence = |(instance, definition): &Survivor| (instance.level, definition.clone());
        self.survivor(id).as_ref().map(essence) == survivors.0.get(id).map(essence)
    }

    /// The executor must be new.
    pub fn inherit(&mut self, survivors: Survivors, now: Time) {
        self.inherited = survivors;
        self.adopt_outdated(now);
    }

    /// Takes over the inherited instances that no probe would find.
    pub(super) fn adopt_outdated(&mut self, now: Time) {
        let is_outdated = |id: &String, (_, started): &mut Survivor| {
            self.context.definition(id).as_ref().map(identity) != Some(identity(&started.clone().into()))
        };
        for (id, (instance, started)) in self.inherited.0.extract_if(.., is_outdated) {
            let started = Some(started.into());
            let resource = LocalResource::restore(&id, instance, None, started, &self.context, now.monotonic);
            self.resources.insert(id, resource);
            self.is_changed = true;
        }
    }
}
