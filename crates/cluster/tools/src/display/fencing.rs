//! The fencing history.

use cluster_api::fencing::{Event, EventState};
use cluster_cib::Element;

use super::options::{Options, Section};
use super::outline::Item;
use crate::fencing::{event_line, event_xml};

/// The events that the options select. `history` has the newest first, and so has the result.
///
/// Unless all are shown, an action that has ended hides the earlier ones with the same target and result, and a
/// success also hides earlier failures.
fn shown<'a>(history: &'a [Event], options: &Options) -> Vec<&'a Event> {
    let is_superseded = |index: usize, event: &Event| {
        let mut later =
            history[..index].iter().filter(|own| (&own.target, own.action) == (&event.target, event.action));
        event.state != EventState::Pending
            && later.any(|own| own.state == event.state || own.state == EventState::Succeeded)
    };
    let is_shown = |(index, event): &(usize, &Event)| {
        let section = match event.state {
            EventState::Failed => Section::FencingFailed,
            EventState::Pending => Section::FencingPending,
            EventState::Succeeded => Section::FencingSucceeded,
        };
        options.has(section)
            && options.shows_node(&event.target)
            && (options.shows_all_fencing || !is_superseded(*index, event))
    };
    history.iter().enumerate().filter(is_shown).map(|(_, event)| event).collect()
}

/// The failed actions, and the others.
pub fn sections(history: &[Event], options: &Options) -> [Option<Item>; 2] {
    let (failed, others): (Vec<&Event>, Vec<&Event>) =
        shown(history, options).into_iter().partition(|event| event.state == EventState::Failed);
    let heading =
        if options.has(Section::FencingSucceeded) { "Fencing History" } else { "Pending Fencing Actions" };
    [("Failed Fencing Actions", failed), (heading, others)].map(|(heading, events)| {
        let lines = events.into_iter().map(|event| Item::line(event_line(event, options.shows_all_fencing)));
        Item::list_if_any(heading, lines.collect())
    })
}

pub fn xml(history: &[Event], options: &Options) -> Element {
    Element::new("fence_history").with_children(shown(history, options).into_iter().map(event_xml))
}

#[cfg(test)]
mod tests {
    use cluster_api::fencing::{Action, Event, EventState};

    use super::{Options, Section, shown};

    #[test]
    fn later_actions_hide_earlier_ones() {
        let event = |(id, (target, state)): (u64, (&str, EventState))| Event {
            id,
            revision: 0,
            target: target.to_owned(),
            action: Action::Reboot,
            origin: "c".to_owned(),
            client: "test".to_owned(),
            delegate: None,
            state,
            changed_us: 0,
            reason: String::new(),
        };
        let failed = EventState::Failed;
        let succeeded = EventState::Succeeded;
        let results =
            [("a", EventState::Pending), ("a", failed), ("b", succeeded), ("a", failed), ("b", failed)];
        let history: Vec<Event> = (0..).zip(results).map(event).collect();
        let ids =
            |options: &Options| shown(&history, options).iter().map(|event| event.id).collect::<Vec<_>>();
        assert_eq!(ids(&Options::full()), [0, 1]);
        let all = Options { sections: Section::all(), ..Options::full() };
        assert_eq!(ids(&all), [0, 1, 2]);
        assert_eq!(ids(&Options { shows_all_fencing: true, ..all }), [0, 1, 2, 3, 4]);
    }
}
