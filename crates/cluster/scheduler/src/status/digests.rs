//! Compares the parameters with which an operation ran with those that are configured now.

use cluster_model::{Attributes, Operation, OperationRecord, digest, evaluate};

use crate::cluster::{Cluster, NodeId, ResourceId};

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Drift {
    None,
    /// Only parameters that the agent can reload have changed.
    Reloadable,
    NeedsRestart,
}

impl Cluster<'_> {
    pub fn drift(&self, resource: ResourceId, node: NodeId, record: &OperationRecord) -> Drift {
        let (parameters, has_own_parameters) = self.parameters_of(resource, node, record);
        // Old records do not list the parameters, and their digest covers all of them.
        if let Some((names, recorded)) = &record.restart
            && *recorded != digest::for_restart(&parameters, names)
            && !(names.is_empty() && *recorded == digest::of(&parameters))
        {
            return Drift::NeedsRestart;
        }
        let operation = self[resource].operation(&record.action, record.interval_ms);
        let timeout_ms = operation.map_or(Operation::DEFAULT_TIMEOUT, |own| own.timeout).as_millis();
        let current =
            digest::of_operation(&parameters, record.interval_ms, timeout_ms.try_into().unwrap_or(u64::MAX));
        match &record.digest {
            Some(recorded) if *recorded == current => Drift::None,
            // A reload does not get the parameters of a start.
            _ if record.restart.is_some() && !has_own_parameters => Drift::Reloadable,
            _ => Drift::NeedsRestart,
        }
    }

    /// Whether only private parameters differ. Reports mask those, so a saved CIB always seems to have changed them.
    pub fn differs_only_in_secrets(
        &self,
        resource: ResourceId,
        node: NodeId,
        record: &OperationRecord,
    ) -> bool {
        record.secure.as_ref().is_some_and(|(private, recorded)| {
            let (mut parameters, _) = self.parameters_of(resource, node, record);
            let is_device = self[resource].is_fence_device();
            let is_for_fencer = |name: &str| is_device && (name.starts_with("pcmk_") || name == "provides");
            parameters.retain(|name, _| !private.contains(name) && !is_for_fencer(name));
            *recorded == digest::of(&parameters)
        })
    }

    /// Also tells whether the operation has parameters of its own.
    fn parameters_of(
        &self,
        resource: ResourceId,
        node: NodeId,
        record: &OperationRecord,
    ) -> (Attributes, bool) {
        let attributes = &self[node].attributes;
        let operation = self[resource].operation(&record.action, record.interval_ms);
        let mut parameters =
            operation.map(|operation| evaluate(&operation.parameters, attributes)).unwrap_or_default();
        let has_own = !parameters.is_empty();
        if let Some(primitive) = self[resource].primitive() {
            parameters.extend(evaluate(&primitive.parameters, attributes));
        }
        (parameters, has_own)
    }
}
