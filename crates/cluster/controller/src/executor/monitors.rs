//! Which recurring operations a resource has in its present role, and when they are due.

use std::time::Duration;

use cluster_manager_api::Level;
use cluster_model::{Call, Definition, Operation, OperationRecord, Role};
use units::Instant;

use crate::action_type::ActionType;

/// A new monitor waits at most this long for its first run, so that it does not compete with a failover.
const FIRST_RUN_DELAY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Monitors(Vec<Monitor>);

struct Monitor {
    call: Call,
    /// `None` while it runs.
    due: Option<Instant>,
    /// It has run with its present settings.
    has_run: bool,
}

impl Monitors {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Replaces the monitors by those of a level. Unchanged ones keep their timers.
    pub fn arm(&mut self, definition: &Definition, level: Level, now: Instant) {
        let mut earlier = std::mem::take(&mut self.0);
        for operation in recurring(definition, level) {
            let call = definition.call(&operation.name, operation.interval);
            let is_same = |monitor: &Monitor| {
                let own = &monitor.call;
                (&own.action, own.interval, own.timeout, &own.parameters)
                    == (&call.action, call.interval, call.timeout, &call.parameters)
            };
            let delay = operation.start_delay.max(operation.interval.min(FIRST_RUN_DELAY));
            self.0.push(match earlier.iter().position(is_same) {
                Some(at) => Monitor { call, ..earlier.swap_remove(at) },
                None => Monitor { call, due: Some(now + delay), has_run: false },
            });
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.0.iter().filter_map(|monitor| monitor.due).min()
    }

    /// Takes the monitor that has been due for longest.
    pub fn take_due(&mut self, now: Instant) -> Option<Call> {
        let due = self.0.iter_mut().filter(|monitor| monitor.due.is_some_and(|due| due <= now));
        let monitor = due.min_by_key(|monitor| monitor.due)?;
        monitor.due = None;
        Some(monitor.call.clone())
    }

    /// Schedules the next run. Returns false if the monitor was cancelled while it ran.
    pub fn finish(&mut self, now: Instant) -> bool {
        let Some(monitor) = self.0.iter_mut().find(|monitor| monitor.due.is_none()) else { return false };
        monitor.due = Some(now + monitor.call.interval);
        monitor.has_run = true;
        true
    }

    /// Whether a record comes from one of these monitors.
    pub fn has_made(&self, record: &OperationRecord) -> bool {
        let is_source = |Monitor { call, has_run, .. }: &Monitor| {
            *has_run && call.action == record.action && call.interval.as_millis() == record.interval_ms.into()
        };
        self.0.iter().any(is_source)
    }
}

/// Pacemaker does not monitor a promoted instance unless an operation has that role. Here the operations without a
/// role then apply, so that a failure is not missed.
fn recurring(definition: &Definition, level: Level) -> Vec<&Operation> {
    let with_role = |roles: &[Option<Role>]| -> Vec<&Operation> {
        let all = definition.primitive().operations.iter();
        all.filter(|op| {
            op.is_enabled
                && !op.interval.is_zero()
                && ActionType::of(&op.name).can_recur()
                && roles.contains(&op.role)
        })
        .collect()
    };
    match level {
        Level::Stopped => with_role(&[Some(Role::Stopped)]),
        Level::Started => with_role(&[None, Some(Role::Started), Some(Role::Unpromoted)]),
        Level::Promoted => Some(with_role(&[Some(Role::Promoted)]))
            .filter(|own| !own.is_empty())
            .unwrap_or_else(|| with_role(&[None])),
    }
}
