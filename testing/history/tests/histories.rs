//! Tests the checker with linearizable and non-linearizable histories.

use history::{Event, EventKind, FileOperation, Kind, Outcome, Work, check};
use parking_lot::Mutex;

/// Builds a history of calls and returns for the linearizability checker. Each tuple gives one operation's
/// call time, return time (0 if it never returns), arguments and outcome. Each operation gets its own thread.
fn history(operations: &[(u64, u64, FileOperation, Outcome)]) -> Vec<Event> {
    let mut events = Vec::new();
    for (number, (begin, end, act, outcome)) in operations.iter().enumerate() {
        let thread = (number as u32, 0);
        events.push(Event { thread, at_ns: *begin, kind: EventKind::Call(*act) });
        if *end > 0 {
            events.push(Event { thread, at_ns: *end, kind: EventKind::Return(outcome.clone()) });
        }
    }
    events
}

#[test]
fn what_overlaps_may_come_in_any_order() {
    use FileOperation::{Look, Make, Read, Rename, Write};
    use Outcome::{Done, Refused, Value};
    type Things = &'static [(u64, u64, FileOperation, Outcome)];
    let cases: [(bool, Things); 8] = [
        (true, &[(1, 4, Write(0, 7), Done), (2, 3, Read(0), Value(0))]),
        (true, &[(1, 4, Write(0, 7), Done), (2, 3, Read(0), Value(7))]),
        (false, &[(1, 2, Write(0, 7), Done), (3, 4, Read(0), Value(0))]),
        // Once a read has seen the new value, a later read must see it too.
        (false, &[(1, 9, Write(0, 7), Done), (2, 3, Read(0), Value(7)), (4, 5, Read(0), Value(0))]),
        (true, &[(1, 0, Write(0, 7), Done), (2, 3, Read(0), Value(0)), (4, 5, Read(0), Value(7))]),
        (true, &[(1, 2, Make(0, 7), Done), (3, 6, Rename(0, 1), Done), (4, 5, Look(1), Value(7))]),
        (false, &[(1, 2, Make(0, 7), Done), (3, 4, Rename(0, 1), Done), (5, 6, Look(0), Value(7))]),
        (false, &[(1, 2, Make(0, 7), Done), (3, 4, Make(0, 8), Done), (5, 6, Look(0), Refused)]),
    ];
    for (is_possible, operations) in cases {
        assert_eq!(check(&history(operations), &[0]).is_ok(), is_possible, "{operations:?}");
    }
}

#[test]
fn logs_and_lists() {
    use FileOperation::{Append, Enter, Leave, List, ReadLog};
    use Outcome::{Done, Values};
    let values = |values: &[u64]| Values(values.to_vec());
    let cases = [
        (true, vec![(1, 2, Append(7), Done), (3, 4, Append(8), Done), (5, 6, ReadLog, values(&[7, 8]))]),
        (false, vec![(1, 2, Append(7), Done), (3, 4, Append(8), Done), (5, 6, ReadLog, values(&[8, 7]))]),
        (false, vec![(1, 2, Append(7), Done), (5, 6, ReadLog, values(&[]))]),
        (false, vec![(1, 2, ReadLog, values(&[7])), (3, 4, Append(7), Done)]),
        (true, vec![(1, 2, Enter(7), Done), (3, 6, Leave(7), Done), (4, 5, List, values(&[7]))]),
        (false, vec![(1, 2, Enter(7), Done), (3, 4, List, values(&[]))]),
        (false, vec![(1, 2, Enter(7), Done), (3, 4, Leave(7), Done), (5, 6, List, values(&[7]))]),
        (false, vec![(1, 2, Enter(7), Done), (3, 4, List, values(&[7, 7]))]),
    ];
    for (is_possible, operations) in cases {
        assert_eq!(check(&history(&operations), &[]).is_ok(), is_possible, "{operations:?}");
    }
}

/// Threads on the local file system must produce a linearizable history. `Kind::Data` is omitted, because
/// page reads there are not atomic.
#[test]
fn a_local_file_system_is_linearizable() {
    let directory = tempfile::tempdir().unwrap();
    Work::prepare(directory.path()).unwrap();
    let kinds = vec![Kind::Mapped, Kind::Log, Kind::Names, Kind::Listing, Kind::Locks];
    let work = Work {
        until: None,
        pause_us: 2000,
        top: directory.path().to_owned(),
        worker: 1,
        ms: 500,
        threads: 6,
        kinds,
        stable: false,
        repeat_stale_renames: false,
        counter_khz: None,
    };
    let events = Mutex::new(Vec::new());
    work.run(|event| events.lock().push(event.clone())).unwrap();
    let summary = check(&events.into_inner(), &[]).unwrap();
    assert!(summary.done > 500 && summary.unknown == 0, "{summary:?}");
}
