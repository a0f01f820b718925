//! What the screen shows, and how keys change it.

use std::collections::VecDeque;
use std::time::Instant;

use observe::metric::Metric;
use observe::{Event, Sample, Status, Subject};
use ratatui::crossterm::event::KeyCode;

const EVENTS_MAX: usize = 500;

#[derive(Default)]
pub struct Model {
    current: Option<(Status, Instant)>,
    previous: Option<(Status, Instant)>,
    /// The recent events, newest first.
    pub events: VecDeque<Event>,
    pub shows_only_events: bool,
    /// The number of lines scrolled off the top in `lockstep status --watch`. It is clamped when the screen
    /// is drawn.
    pub scroll: usize,
    /// The height in lines of the scrolling pane of `lockstep status --watch` when it was last drawn.
    pub page_lines: usize,
}

impl Model {
    pub fn status(&self) -> Option<&Status> {
        self.current.as_ref().map(|(status, _)| status)
    }

    pub fn update(&mut self, status: Status, queried_at: Instant) {
        self.previous = self.current.replace((status, queried_at));
    }

    /// Inserts an event by its time, because the histories of different daemons arrive in any order.
    pub fn add_event(&mut self, event: Event) {
        self.events.insert(self.events.partition_point(|known| known.time > event.time), event);
        self.events.truncate(EVENTS_MAX);
    }

    /// The increase per second of a daemon's counter between the last two refreshes of `lockstep status
    /// --watch`. Samples that are new or were reset are left out, as they would show a spike.
    pub fn rate(&self, subject: &Subject, counter: &Metric) -> Option<u64> {
        let ((_, now), (previous, then)) = self.current.as_ref().zip(self.previous.as_ref())?;
        let before =
            previous.subjects.iter().find(|old| old.kind == subject.kind && old.name == subject.name)?;
        let increase = |new: &Sample| {
            let old = before.samples.iter().find(|old| old.name == new.name && old.labels == new.labels)?;
            new.value.checked_sub(old.value)
        };
        let samples = subject.samples.iter().filter(|sample| sample.name == counter.name);
        let total = samples.filter_map(increase).reduce(u64::saturating_add)?;
        Some((total as f64 / (*now - *then).as_secs_f64()) as u64)
    }

    pub fn press(&mut self, key: KeyCode) {
        self.scroll = match key {
            KeyCode::Down | KeyCode::Char('j') => self.scroll.saturating_add(1),
            KeyCode::Up | KeyCode::Char('k') => self.scroll.saturating_sub(1),
            KeyCode::PageDown | KeyCode::Char(' ') => self.scroll.saturating_add(self.page_lines),
            KeyCode::PageUp => self.scroll.saturating_sub(self.page_lines),
            KeyCode::Home | KeyCode::Char('g') => 0,
            KeyCode::End | KeyCode::Char('G') => usize::MAX,
            KeyCode::Tab => {
                self.shows_only_events ^= true;
                0
            }
            _ => self.scroll,
        };
    }
}
