//! Whether a change of the configuration has made an operation fail. A cluster also settles when a resource cannot start.

use std::collections::BTreeMap;

use cluster_manager_api::{OpResult, Status};

/// The latest failed operation of each primitive, by its id and node.
pub struct Failures(BTreeMap<(String, String), OpResult>);

impl Failures {
    pub fn of(status: &Status) -> Self {
        let mut failures = BTreeMap::new();
        for (node, report) in &status.reports {
            for (id, instance) in report {
                if let Some(failure) = &instance.failure {
                    failures.insert((id.clone(), node.clone()), failure.clone());
                }
            }
        }
        Self(failures)
    }

    /// Fails if an operation has failed since `earlier`.
    pub fn require_none_since(&self, earlier: &Self) -> Result<(), String> {
        let added = self.0.iter().filter(|(key, failure)| earlier.0.get(key) != Some(failure));
        let lines = Vec::from_iter(
            added.map(|((id, node), failure)| format!("the {} of {id} on {node}", failure.operation.name())),
        );
        if lines.is_empty() {
            return Ok(());
        }
        Err(format!(
            "the command was accepted, but these operations have failed since; `crm status` has the reasons:\n  {}",
            lines.join("\n  ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use cluster_manager_api::{Instance, Report, Verb};

    use super::*;

    fn failed_starts(times_s: &[(&str, u64)]) -> Failures {
        let instance = |at_s| {
            let operation = Verb::Start;
            let output = String::new();
            let failure = OpResult { operation, interval_ms: 0, at_s, took_ms: 0, status: Some(1), output };
            Instance { failure: Some(failure), ..Instance::default() }
        };
        let report = Report::from_iter(times_s.iter().map(|(id, at_s)| (id.to_string(), instance(*at_s))));
        Failures::of(&Status { reports: [("alpha".to_owned(), report)].into(), ..Status::default() })
    }

    #[test]
    fn only_a_later_failure_fails_the_command() {
        let before = failed_starts(&[("old", 1), ("again", 1)]);
        assert_eq!(before.require_none_since(&before), Ok(()));
        let after = failed_starts(&[("old", 1), ("again", 2), ("new", 2)]);
        let error = after.require_none_since(&before).unwrap_err();
        assert!(error.ends_with(":\n  the start of again on alpha\n  the start of new on alpha"), "{error}");
    }
}
