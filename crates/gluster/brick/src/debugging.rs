//! `debug/error-gen`, `debug/delay-gen` and `debug/trace`: fail, delay and record calls on purpose.

use std::collections::VecDeque;
use std::fmt::Write as _;

use gluster_format::Gfid;
use gluster_format::fop::{Request, Write};
use gluster_format::program::Fop;
use gluster_format::statistics::OPERATIONS;
use gluster_format::xdr::{Reader, Xdr};
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use crate::client::Call;
use crate::policy::{DebugPolicy, ErrorPolicy, Fault, TracePolicy};
use crate::response::{Response, error_response};

/// How many calls the history holds.
const HISTORY_MAX: usize = 1024;

/// A traced name is cut to the longest valid one, which bounds the size of the history.
const NAME_BYTES_MAX: usize = 255;

/// With `random-failure`, the number of calls from one failure to the next.
const FAILURE_DISTANCE: std::ops::Range<u32> = 3..45;

#[derive(Debug, Default)]
struct State {
    /// The calls that `debug/error-gen` could have failed, and those that it has.
    eligible: u64,
    faulted: u64,
    /// With `random-failure`, the value of `eligible` at the next failure.
    next_failure: u64,
    history: VecDeque<(Timestamp, String)>,
}

/// The counters and the history of the debugging translators.
#[derive(Debug, Default)]
pub struct Debugging(Mutex<State>);

fn is_drawn(percent: f64) -> bool {
    fastrand::f64() * 100.0 < percent
}

impl Debugging {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Passes a request to `serve`, unless it is chosen to fail.
    pub fn intercept(
        &self,
        policy: &DebugPolicy,
        call: &Call<'_>,
        request: &Request<'_>,
        serve: impl FnOnce(&Request<'_>) -> Response,
    ) -> Response {
        let procedure = request.procedure();
        // A client forgets a descriptor whatever the reply, so the brick must close it.
        let is_exempt = matches!(procedure, Fop::Release | Fop::ReleaseDir);
        if let Some(delays) = policy.delays
            && !is_exempt
            && delays.operations.contains(procedure)
            && is_drawn(delays.percent)
        {
            std::thread::sleep(delays.duration);
        }
        let fault =
            policy.errors.filter(|_| !is_exempt).and_then(|errors| self.draw_fault(&errors, procedure));
        let response = match (fault, request) {
            (Some(Fault::Error(errno)), _) => error_response(request, errno),
            (Some(Fault::ShortWrite), Request::Write(write)) => {
                serve(&Request::Write(Write { size: write.size / 2, ..write.clone() }))
            }
            _ => serve(request),
        };
        if let Some(trace) = policy.trace.filter(|trace| trace.operations.contains(procedure)) {
            self.record(trace, describe(call, request, &response));
        }
        response
    }

    fn draw_fault(&self, errors: &ErrorPolicy, procedure: Fop) -> Option<Fault> {
        if !errors.operations.contains(procedure)
            || errors.fault == Fault::ShortWrite && procedure != Fop::Write
        {
            return None;
        }
        let mut state = self.state();
        if state.next_failure <= state.eligible {
            state.next_failure = state.eligible + u64::from(fastrand::u32(FAILURE_DISTANCE));
        }
        state.eligible += 1;
        let is_faulted = errors.percent.map_or(state.eligible == state.next_failure, is_drawn);
        state.faulted += u64::from(is_faulted);
        is_faulted.then_some(errors.fault)
    }

    fn record(&self, trace: TracePolicy, line: String) {
        if trace.is_logged {
            tracing::info!("{line}");
        }
        if trace.keeps_history {
            let mut state = self.state();
            if state.history.len() == HISTORY_MAX {
                state.history.pop_front();
            }
            state.history.push_back((Timestamp::now(), line));
        }
    }

    /// Formats the sections of a statedump.
    pub fn dump(&self, policy: &DebugPolicy, volume: &str) -> String {
        let state = self.state();
        let mut text = String::new();
        if policy.errors.is_some() {
            let State { eligible, faulted, .. } = *state;
            text += &format!(
                "[xlator.debug.error-gen.{volume}-error-gen.priv]\nop_count={eligible}\nfault_count={faulted}\n\n"
            );
        }
        if policy.trace.is_some_and(|trace| trace.keeps_history) {
            text += "[xlator.debug.trace.history]\n";
            for (time, line) in &state.history {
                let _ = write!(text, "TIME={}\nFOP={line}\n\n", time.strftime("%F %T.%6f +0000"));
            }
        }
        text
    }
}

/// One line with a call's origin, subject and result. It never has file data or xattr values.
fn describe(call: &Call<'_>, request: &Request<'_>, response: &Response) -> String {
    let operation = OPERATIONS[request.procedure().operation()];
    let caller = call.caller;
    let mut line = format!("{operation} client={} pid={} uid={}", call.client.id.0, caller.pid, caller.uid);
    let mut names = request.footprint().into_iter().flat_map(|reach| reach.names()).peekable();
    if names.peek().is_none()
        && let Some(gfid) = subject(request)
    {
        let _ = write!(line, " gfid={}", Uuid::from_bytes(gfid));
    }
    for (parent, name) in names {
        let name = &name[..name.len().min(NAME_BYTES_MAX)];
        let _ = write!(line, " entry={}/{}", Uuid::from_bytes(parent), name.escape_ascii());
    }
    let status = |reply: &[u8]| {
        let mut from = Reader::new(reply);
        Some((i32::read(&mut from).ok()?, i32::read(&mut from).ok()?))
    };
    match response.reply.as_deref().and_then(status) {
        Some((result, errno)) => format!("{line} op_ret={result} op_errno={errno}"),
        None => format!("{line} blocked"),
    }
}

/// The inode of a request that names no directory entry. The encoding of each starts with the gfid.
fn subject(request: &Request<'_>) -> Option<Gfid> {
    let mut bytes: Vec<u8> = Vec::new();
    request.write(&mut bytes);
    bytes.first_chunk().copied().filter(|_| !matches!(request, Request::Ipc(_)))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use rustix::io::Errno;

    use super::*;
    use crate::policy::{DelayPolicy, Operations, Policy};
    use crate::test_brick::TestBrick;

    fn only(list: &str) -> Operations {
        Operations::parse(list).0
    }

    fn with(test: &str, debugging: DebugPolicy) -> Option<TestBrick> {
        TestBrick::new(test, Policy { debugging, ..Policy::default() })
    }

    fn failing(list: &str, percent: Option<f64>, fault: Fault) -> DebugPolicy {
        let errors = Some(ErrorPolicy { operations: only(list), percent, fault });
        DebugPolicy { errors, ..DebugPolicy::default() }
    }

    #[test]
    fn unknown_operations_are_reported() {
        let (operations, unknown) = Operations::parse("READ,reed,,finodelk");
        assert_eq!(unknown, ["reed"]);
        let chosen = [Fop::Read, Fop::FInodeLk, Fop::InodeLk].map(|fop| operations.contains(fop));
        assert_eq!(chosen, [true, true, false]);
    }

    #[test]
    fn only_the_chosen_calls_fail() {
        let policy = failing("write,release", Some(100.0), Fault::Error(Errno::BADF));
        let Some(brick) = with("only_the_chosen_calls_fail", policy) else { return };
        let file = brick.create("file");
        assert_eq!((brick.write(file, b"data"), brick.content("file")), (Err(Errno::BADF), Vec::new()));
        assert_eq!((brick.truncate(file), brick.release(file)), (Ok(0), Ok(0)));
        assert!(
            brick
                .statedump()
                .contains("[xlator.debug.error-gen.v-error-gen.priv]\nop_count=1\nfault_count=1")
        );
    }

    #[test]
    fn random_failures_keep_their_distance() {
        let policy = failing("write", None, Fault::ShortWrite);
        let Some(brick) = with("random_failures_keep_their_distance", policy) else { return };
        let file = brick.create("file");
        let short: Vec<u32> = (1..=300).filter(|_| brick.write(file, b"data") == Ok(2)).collect();
        assert!(short.len() >= 6, "{short:?}");
        assert!(short.windows(2).all(|pair| FAILURE_DISTANCE.contains(&(pair[1] - pair[0]))), "{short:?}");
    }

    #[test]
    fn a_delayed_call_succeeds_late() {
        let duration = Duration::from_millis(50);
        let delays = Some(DelayPolicy { operations: only("write"), percent: 100.0, duration });
        let policy = DebugPolicy { delays, ..DebugPolicy::default() };
        let Some(brick) = with("a_delayed_call_succeeds_late", policy) else { return };
        let file = brick.create("file");
        let started = Instant::now();
        assert_eq!(brick.write(file, b"data"), Ok(4));
        assert!(started.elapsed() >= duration);
    }

    #[test]
    fn the_history_has_the_latest_calls_without_their_data() {
        let operations = only("ftruncate").complement();
        let trace = Some(TracePolicy { operations, is_logged: false, keeps_history: true });
        let policy = DebugPolicy { trace, ..DebugPolicy::default() };
        let Some(brick) = with("the_history_has_the_latest_calls_without_their_data", policy) else { return };
        let file = brick.create("a\nb");
        assert_eq!((brick.write(file, b"secret"), brick.truncate(file)), (Ok(6), Ok(0)));
        let dump = brick.statedump();
        let calls: Vec<&str> = dump.lines().filter_map(|line| line.strip_prefix("FOP=")).collect();
        let root = Uuid::from_u128(1);
        let gfid = Uuid::from_bytes(file.gfid);
        assert_eq!(
            calls,
            [
                format!("CREATE client=1 pid=7 uid=0 entry={root}/a\\nb op_ret=0 op_errno=0"),
                format!("WRITE client=1 pid=7 uid=0 gfid={gfid} op_ret=6 op_errno=0"),
            ]
        );
        (0..HISTORY_MAX).for_each(|_| assert_eq!(brick.write(file, b"x"), Ok(1)));
        assert_eq!(brick.statedump().matches("FOP=").count(), HISTORY_MAX);
        assert!(!brick.statedump().contains("CREATE"));
    }
}
