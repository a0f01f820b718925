use std::time::{Duration, Instant};

use jiff::Timestamp;
use observe::{Kind, Progress, Severity, Status, Subject, condition, metric};
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::crossterm::event::KeyCode;

use super::{Model, view};

fn status(written_bytes: u64) -> Status {
    let mut mirror = Subject::new(Kind::Mirror, "r0/0", "SyncSource");
    mirror.set("resource", "r0");
    mirror.raise(&condition::MIRROR_SPLIT_BRAIN, "both wrote");
    mirror.measure(&metric::MIRROR_WRITTEN_BYTES, written_bytes);
    mirror.progress = Some(Progress {
        activity: "resync".into(),
        ratio: 0.25,
        bytes_per_second: None,
        seconds_left: Some(185),
    });
    let mut volume = Subject::new(Kind::Volume, "日本\x1b[2J", "started");
    volume.measure(&metric::BRICK_LOCKS, 3_u8);
    volume.measure(&metric::BRICK_PENDING_HEALS, 17_u8);
    let subjects = vec![mirror, volume];
    let time = Timestamp::UNIX_EPOCH;
    Status {
        schema_version: 1,
        host: "a".into(),
        time,
        severity: Severity::Critical,
        subjects,
        daemons: Vec::new(),
    }
}

/// Builds test data for the `status --watch` screen from two status reports that are two seconds apart, and
/// from events that arrive out of order.
fn model(written_bytes: [u64; 2]) -> Model {
    let mut model = Model::default();
    let start = Instant::now();
    model.update(status(written_bytes[0]), start);
    model.update(status(written_bytes[1]), start + Duration::from_secs(2));
    for second in [2, 3, 1] {
        let time = Timestamp::constant(second, 0).to_string();
        let event = serde_json::json!({
            "schema_version": 1, "time": time, "event": "state-changed", "severity": "info", "kind": "mirror",
            "name": "r0/0", "message": format!("event{second}"), "properties": {},
            "daemon": {"program": "drbd", "instance": "", "pid": 1, "version": "", "started": time},
        });
        model.add_event(serde_json::from_value(event).unwrap());
    }
    model
}

fn screen(model: &mut Model, width: u16, height: u16) -> String {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| view::draw(frame, model)).unwrap();
    terminal.backend().buffer().content().iter().map(|cell| cell.symbol()).collect()
}

#[test]
fn everything_is_shown_in_order_at_any_width() {
    for width in [40, 80, 200] {
        let screen = screen(&mut model([1 << 20, 7 << 20]), width, 40);
        let bar = format!(" {}░", "█".repeat(usize::from(width) / 12));
        let expected = [
            "CRITICAL",
            "SyncSource",
            &bar,
            "25.0%",
            "3m 05s left",
            "write 3.0 MiB/s",
            "why: both wrote",
            "next:",
            "data r0`",
            "locks 3",
            "to heal 17",
            "event3",
            "event2",
            "event1",
            "q quit",
        ];
        let mut rest = &*screen;
        for text in expected {
            rest = rest.split_once(text).unwrap_or_else(|| panic!("no {text:?} in {screen}")).1;
        }
        assert!(!screen.contains('\x1b'));
    }
}

#[test]
fn a_restarted_counter_has_no_rate() {
    assert!(screen(&mut model([1000, 10]), 80, 24).contains("write - "));
}

#[test]
fn scrolling_stops_at_both_ends_and_tab_shows_events() {
    let mut model = model([0, 0]);
    for (key, text) in [
        (KeyCode::Up, "lines 1-3 of 9"),
        (KeyCode::PageDown, "lines 4-6 of 9"),
        (KeyCode::End, "to heal 17"),
        (KeyCode::Down, "lines 7-9 of 9"),
        (KeyCode::Up, "lines 6-8 of 9"),
        (KeyCode::Tab, "event3"),
        (KeyCode::Tab, "SyncSource"),
    ] {
        model.press(key);
        let screen = screen(&mut model, 90, 6);
        assert!(screen.contains(text), "{key}: {screen}");
    }
}

#[test]
fn no_size_causes_a_panic() {
    let mut empty = Model::default();
    empty.update(Status { subjects: Vec::new(), ..status(0) }, Instant::now());
    for mut model in [Model::default(), empty, model([0, u64::MAX])] {
        for width in [0, 1, 39, 40, 300] {
            (0..18).for_each(|height| drop(screen(&mut model, width, height)));
        }
    }
    assert!(screen(&mut model([0, 0]), 20, 3).contains("Needs 40x6; q quits"));
}
