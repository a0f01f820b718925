//! The fencing history. Every member keeps a copy in memory.

use cluster_api::fencing::{Event, EventState};

/// As in Pacemaker.
const EVENTS_MAX: usize = 500;
const REASON_CHARS_MAX: usize = 400;

/// *Invariant:* the newest event comes first, and ids are unique.
#[derive(Default)]
pub struct History(Vec<Event>);

impl History {
    pub fn events(&self) -> &[Event] {
        &self.0
    }

    /// Adds an event, unless a later revision of it is known.
    pub fn merge(&mut self, mut event: Event) {
        if self.0.iter().any(|own| own.id == event.id && own.revision >= event.revision) {
            return;
        }
        self.0.retain(|own| own.id != event.id);
        event.reason = event.reason.chars().take(REASON_CHARS_MAX).collect();
        self.0.insert(self.0.partition_point(|own| own.changed_us > event.changed_us), event);
        self.0.truncate(EVENTS_MAX);
    }

    /// Fails the pending events whose origin has left. The origin's own verdict still replaces this one.
    pub fn abandon(&mut self, is_member: impl Fn(&str) -> bool) {
        for event in
            self.0.iter_mut().filter(|event| event.state == EventState::Pending && !is_member(&event.origin))
        {
            event.state = EventState::Failed;
            event.reason = format!("{} left the cluster meanwhile", event.origin);
        }
    }

    pub fn clean_up(&mut self, target: Option<&str>) {
        let is_other =
            |event: &Event| target.is_some_and(|target| !target.eq_ignore_ascii_case(&event.target));
        self.0.retain(|event| event.state == EventState::Pending || is_other(event));
    }
}

#[cfg(test)]
mod tests {
    use cluster_api::fencing::Action;

    use super::*;

    fn event(id: u64, revision: u64, state: EventState) -> Event {
        Event {
            id,
            revision,
            target: "b".into(),
            action: Action::Off,
            origin: "a".into(),
            client: "test".into(),
            delegate: None,
            state,
            changed_us: id as i64,
            reason: String::new(),
        }
    }

    #[test]
    fn the_latest_revision_counts_in_any_order_of_arrival() {
        let mut history = History::default();
        history.merge(event(1, 2, EventState::Succeeded));
        history.merge(event(1, 1, EventState::Pending));
        history.merge(event(2, 1, EventState::Pending));
        history.clean_up(Some("c"));
        assert_eq!(history.events(), [event(2, 1, EventState::Pending), event(1, 2, EventState::Succeeded)]);
        history.clean_up(None);
        history.abandon(|_| false);
        assert_eq!(
            history.events().iter().map(|event| event.state).collect::<Vec<_>>(),
            [EventState::Failed]
        );
    }

    #[test]
    fn the_oldest_events_are_dropped() {
        let mut history = History::default();
        (0..600).for_each(|id| history.merge(event(id, 1, EventState::Failed)));
        assert_eq!((history.events().len(), history.events()[EVENTS_MAX - 1].id), (EVENTS_MAX, 100));
    }
}
