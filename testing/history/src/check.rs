//! The sequential specification of each kind of shared object, and the check of a history against them.

use std::collections::{BTreeMap, HashMap, HashSet};

use anyhow::{Context, bail, ensure};

use crate::event::{Event, EventKind, FileOperation, Outcome};
use crate::linear::{Object, Span, linearize};

/// A test operation and its outcome. The outcome is `None` if the worker failed before the operation
/// returned.
type Completed = (FileOperation, Option<Outcome>);

/// The times of an operation's call and, if it returned, its return.
type Times = (u64, Option<u64>);

/// The numbers of finished and unfinished operations in a test run that was checked for linearizability.
#[derive(Clone, Copy, Debug, Default)]
pub struct Summary {
    /// Number of operations in the checked test run that returned.
    pub done: usize,
    /// Number of operations that never returned, and may or may not have taken effect.
    pub unknown: usize,
}

/// The linearizability checker's model of a shared file that holds a single value.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct Register(u64);

impl Object for Register {
    type Operation = Completed;

    fn after(&self, (act, outcome): &Completed) -> Option<Self> {
        match (act, outcome) {
            (
                FileOperation::Write(_, value)
                | FileOperation::Store(_, value)
                | FileOperation::Chown(_, value),
                _,
            ) => Some(Self(*value)),
            // An increment returns the previous value.
            (FileOperation::Count(_), Some(Outcome::Value(before))) => {
                (*before == self.0).then(|| Self(before + 1))
            }
            (FileOperation::Count(_), _) => Some(Self(self.0 + 1)),
            (_, Some(Outcome::Value(value))) => (*value == self.0).then(|| self.clone()),
            _ => Some(self.clone()),
        }
    }
}

/// The linearizability checker's model of a directory of symbolic links: a map from each name's number to the
/// value in its target.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
struct Names(BTreeMap<u32, u64>);

impl Object for Names {
    type Operation = Completed;

    fn after(&self, (act, outcome): &Completed) -> Option<Self> {
        let mut names = self.0.clone();
        let done = match *act {
            FileOperation::Make(name, value) => match names.contains_key(&name) {
                true => Outcome::Refused,
                false => {
                    names.insert(name, value);
                    Outcome::Done
                }
            },
            FileOperation::Replace(name, value) => {
                names.insert(name, value);
                Outcome::Done
            }
            FileOperation::Remove(name) => names.remove(&name).map_or(Outcome::Refused, |_| Outcome::Done),
            FileOperation::Rename(_, to) if names.contains_key(&to) => Outcome::Refused,
            FileOperation::Rename(from, to) => match names.remove(&from) {
                Some(value) => {
                    names.insert(to, value);
                    Outcome::Done
                }
                None => Outcome::Refused,
            },
            FileOperation::Look(name) => {
                names.get(&name).map_or(Outcome::Refused, |value| Outcome::Value(*value))
            }
            _ => return None,
        };
        outcome.as_ref().is_none_or(|outcome| *outcome == done).then_some(Self(names))
    }
}

/// Checks that the file operations that the test workers logged in `events` are linearizable. The workers
/// listed in `broken` may fail or leave operations unfinished.
///
/// # Errors
/// A description of the first violation found.
pub fn check(events: &[Event], broken: &[u32]) -> anyhow::Result<Summary> {
    let spans = spans(events, broken)?;
    let mut objects: BTreeMap<(u8, u32), Vec<Span<Completed>>> = BTreeMap::new();
    for span in &spans {
        let object = match span.operation.0 {
            FileOperation::Write(file, _) | FileOperation::Read(file) => (0, file),
            FileOperation::Store(file, _) | FileOperation::Load(file) => (1, file),
            FileOperation::Make(..)
            | FileOperation::Replace(..)
            | FileOperation::Remove(_)
            | FileOperation::Rename(..)
            | FileOperation::Look(_) => (2, 0),
            FileOperation::Append(_) | FileOperation::ReadLog => (3, 0),
            FileOperation::Enter(_) | FileOperation::Leave(_) | FileOperation::List => (4, 0),
            FileOperation::Count(shelter) => (5, shelter as u32),
            FileOperation::Chown(file, _) | FileOperation::Stat(file) => (6, file),
        };
        objects.entry(object).or_default().push(span.clone());
    }
    for ((kind, number), spans) in objects {
        let explained = match kind {
            0 | 1 | 5 | 6 => linearize(Register(0), &spans),
            2 => linearize(Names::default(), &spans),
            3 => {
                log(&spans)?;
                Ok(())
            }
            _ => {
                listings(&spans)?;
                Ok(())
            }
        };
        explained.map_err(|at| contradiction(&spans, at, number))?;
    }
    let unknown = spans.iter().filter(|span| span.returned_ns.is_none()).count();
    Ok(Summary { done: spans.len() - unknown, unknown })
}

/// Builds the error for a linearizability violation at `spans[at]` on shared object `number`. It lists the
/// operations just before that one and concurrent with it.
fn contradiction(spans: &[Span<Completed>], at: usize, number: u32) -> anyhow::Error {
    const SHOWN: usize = 12;
    let end = spans[at].returned_ns.unwrap_or(u64::MAX);
    let mut before: Vec<_> = spans.iter().filter(|span| span.called_ns <= end).collect();
    before.sort_by_key(|span| span.returned_ns.unwrap_or(u64::MAX));
    let last = &before[before.len().saturating_sub(SHOWN)..];
    let origin = last.iter().map(|span| span.called_ns).min().unwrap_or(0);
    let mut text = format!(
        "object {number}: {:?} is not linearizable; preceding operations, in µs:",
        spans[at].operation
    );
    for span in last {
        let after = |ns: u64| (ns - origin) / 1000;
        let until = span.returned_ns.map_or("…".to_owned(), |ns| after(ns).to_string());
        text += &format!("\n{:>8} to {until:>8} {:?}", after(span.called_ns), span.operation);
    }
    anyhow::anyhow!(text)
}

fn spans(events: &[Event], broken: &[u32]) -> anyhow::Result<Vec<Span<Completed>>> {
    let mut open: HashMap<(u32, u32), (u64, FileOperation)> = HashMap::new();
    let mut spans = Vec::new();
    for event in events {
        match &event.kind {
            EventKind::Call(act) => {
                let before = open.insert(event.thread, (event.at_ns, *act));
                ensure!(before.is_none(), "{:?} has two operations in progress", event.thread);
            }
            EventKind::Return(outcome) => {
                let (called_ns, act) = open.remove(&event.thread).context("a return without a call")?;
                let operation = (act, Some(outcome.clone()));
                spans.push(Span { called_ns, returned_ns: Some(event.at_ns), operation });
            }
            EventKind::Broken(_) if broken.contains(&event.thread.0) => {}
            EventKind::Broken(why) => bail!("{:?}: {why}", event.thread),
        }
    }
    for (thread, (called_ns, act)) in open {
        ensure!(broken.contains(&thread.0), "{thread:?} has begun {act:?}, and never returned");
        spans.push(Span { called_ns, returned_ns: None, operation: (act, None) });
    }
    Ok(spans)
}

/// Checks the test operations on the shared append-only file: each value appears once, in an order consistent
/// with real time, and each read sees a prefix with all appends that preceded it.
fn log(spans: &[Span<Completed>]) -> anyhow::Result<()> {
    let reads = spans.iter().filter_map(|span| match &span.operation {
        (FileOperation::ReadLog, Some(Outcome::Values(values))) => Some((span, values)),
        _ => None,
    });
    let mut reads: Vec<_> = reads.collect();
    reads.sort_by_key(|(_, values)| values.len());
    let Some((_, all)) = reads.last().cloned() else { return Ok(()) };
    for (_, values) in &reads {
        ensure!(
            all.starts_with(values),
            "two reads returned conflicting logs: {} and {} values",
            values.len(),
            all.len()
        );
    }
    let positions: HashMap<u64, usize> = all.iter().zip(0..).map(|(value, at)| (*value, at)).collect();
    ensure!(positions.len() == all.len(), "a value is in the log twice");
    let mut appends = Vec::new();
    for span in spans {
        let (FileOperation::Append(value), _) = span.operation else { continue };
        match positions.get(&value) {
            Some(position) => appends.push((span, *position)),
            None => {
                // The append may have come after the last read.
                let is_lost = reads
                    .iter()
                    .any(|(read, _)| Some(read.called_ns) > span.returned_ns && span.returned_ns.is_some());
                ensure!(!is_lost, "{value} was appended, and is not in the log");
            }
        }
    }
    for (read, values) in &reads {
        for (append, position) in &appends {
            let is_seen = *position < values.len();
            let was_before = append.returned_ns.is_some_and(|end| end < read.called_ns);
            let was_after = read.returned_ns.is_some_and(|end| end < append.called_ns);
            ensure!(is_seen || !was_before, "a read of {} values missed an earlier append", values.len());
            ensure!(!is_seen || !was_after, "a value was read before it was appended");
        }
    }
    appends.sort_by_key(|(_, position)| *position);
    let mut latest_call = 0;
    for (span, position) in appends {
        let is_late = span.returned_ns.is_some_and(|end| end < latest_call);
        ensure!(!is_late, "value {position} of the log was appended before one that is in front of it");
        latest_call = latest_call.max(span.called_ns);
    }
    Ok(())
}

/// Checks directory listings: an entry that exists throughout a listing appears exactly once, and one absent
/// throughout does not appear.
fn listings(spans: &[Span<Completed>]) -> anyhow::Result<()> {
    let mut lifetimes: HashMap<u64, [Option<Times>; 2]> = HashMap::new();
    for span in spans {
        let times = Some((span.called_ns, span.returned_ns));
        match span.operation.0 {
            FileOperation::Enter(name) => lifetimes.entry(name).or_default()[0] = times,
            FileOperation::Leave(name) => lifetimes.entry(name).or_default()[1] = times,
            _ => {}
        }
    }
    for span in spans {
        let (FileOperation::List, Some(Outcome::Values(names))) = &span.operation else { continue };
        let begin = span.called_ns;
        let end = span.returned_ns.unwrap_or(u64::MAX);
        let listed: HashSet<u64> = names.iter().copied().collect();
        ensure!(listed.len() == names.len(), "a name is listed twice");
        for (name, [enter, leave]) in &lifetimes {
            let Some((entering, entered)) = *enter else { continue };
            let is_there = entered.is_some_and(|at| at < begin) && leave.is_none_or(|(at, _)| at > end);
            let is_gone = entering > end || leave.is_some_and(|(_, left)| left.is_some_and(|at| at < begin));
            ensure!(!is_there || listed.contains(name), "{name} is there, and is not listed");
            ensure!(!is_gone || !listed.contains(name), "{name} is not there, and is listed");
        }
    }
    Ok(())
}
