//! Answers `volume status VOLUME mem|inode|fd|callpool` with upstream's keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use gluster_brick::{Brick, InodeCounts, Opener};
use gluster_format::dict::{Dict, Value};
use gluster_format::program::{self, Fop};
use gluster_format::rpc::Call;
use gluster_format::statistics::OPERATIONS;
use gluster_rpc::{Connection, Outcome};
use parking_lot::{Mutex, MutexGuard};

use super::Session;

/// The limits on listed entries keep a reply within the number of pairs that a dictionary may have.
const DESCRIPTORS_MAX: usize = 10_000;
const CALLS_MAX: usize = 5_000;

#[derive(Clone, Copy, Debug)]
struct PendingCall {
    uid: u32,
    gid: u32,
    pid: i32,
    /// `None` for a compound call.
    procedure: Option<Fop>,
}

/// The calls of one connection that have no reply yet, by xid.
#[derive(Debug, Default)]
pub struct PendingCalls(Mutex<BTreeMap<u32, PendingCall>>);

impl PendingCalls {
    fn all(&self) -> MutexGuard<'_, BTreeMap<u32, PendingCall>> {
        self.0.lock()
    }

    /// Lists a call while `serve` runs, and until [`Self::end`] if its reply comes later.
    pub fn track(&self, call: &Call<'_>, serve: impl FnOnce() -> Outcome) -> Outcome {
        let (uid, gid, pid) =
            call.caller.as_ref().map_or((0, 0, 0), |caller| (caller.uid, caller.gid, caller.pid));
        let procedure = Fop::of(call.procedure.2).filter(|_| call.procedure.0 == program::FOP.0);
        self.all().insert(call.xid, PendingCall { uid, gid, pid, procedure });
        let outcome = serve();
        if !matches!(outcome, Outcome::Later) {
            self.end(call.xid);
        }
        outcome
    }

    pub fn end(&self, xid: u32) {
        self.all().remove(&xid);
    }
}

fn push_numbers<const N: usize>(output: &mut Dict<'_>, prefix: &str, pairs: [(&str, i64); N]) {
    for (key, number) in pairs {
        output.push(format!("{prefix}{key}").into_bytes(), Value::Int(number));
    }
}

/// The allocator's statistics for the whole process.
pub fn memory() -> Dict<'static> {
    // SAFETY: the call takes no arguments, and locks each arena while it reads it.
    let info = unsafe { libc::mallinfo2() };
    let figures = [
        ("arena", info.arena),
        ("ordblks", info.ordblks),
        ("smblks", info.smblks),
        ("hblks", info.hblks),
        ("hblkhd", info.hblkhd),
        ("usmblks", info.usmblks),
        ("fsmblks", info.fsmblks),
        ("uordblks", info.uordblks),
        ("fordblks", info.fordblks),
        ("keepcost", info.keepcost),
    ];
    let mut output = Dict::default();
    push_numbers(&mut output, "mallinfo.", figures.map(|(key, figure)| (key, figure as i64)));
    push_numbers(&mut output, "", [("mempool-count", 0)]);
    output
}

/// The brick's one inode table, which upstream reports as that of the first connection.
pub fn inodes(brick: &Brick) -> Dict<'static> {
    let InodeCounts { open, cached_directories, cached_directories_max } = brick.inode_counts();
    let sizes = [
        ("lru_limit", cached_directories_max),
        ("active_size", open),
        ("lru_size", cached_directories),
        ("purge_size", 0),
    ];
    let mut output = Dict::default();
    push_numbers(&mut output, "conn0.itable.", sizes.map(|(key, size)| (key, size as i64)));
    push_numbers(&mut output, "", [("conncount", 1)]);
    output
}

/// Each connection's descriptor table.
pub fn descriptors(connections: &[Arc<Connection<Session>>]) -> Dict<'static> {
    let mut output = Dict::default();
    let mut remaining = DESCRIPTORS_MAX;
    for (number, connection) in connections.iter().enumerate() {
        let table = connection.session().client.descriptors();
        let prefix = format!("conn{number}.fdtable.");
        let open = || table.iter().enumerate().filter_map(|(fd, opener)| Some((fd, (*opener)?)));
        let first_free = table.iter().position(Option::is_none).unwrap_or(table.len());
        let sizes = [
            ("refcount", 1),
            ("maxfds", table.len()),
            ("firstfree", first_free),
            ("openfds", open().count()),
        ];
        push_numbers(&mut output, &prefix, sizes.map(|(key, size)| (key, size as i64)));
        for (fd, Opener { pid, flags, .. }) in open().take(remaining) {
            let entry =
                [("pid", pid.into()), ("refcount", 1), ("flags", flags.to_host().cast_signed().into())];
            push_numbers(&mut output, &format!("{prefix}fdentry{fd}."), entry);
            remaining -= 1;
        }
    }
    push_numbers(&mut output, "", [("conncount", connections.len() as i64)]);
    output
}

/// The calls that have no reply yet. A brick has no stack of translators, so they have no frames.
pub fn calls(connections: &[Arc<Connection<Session>>]) -> Dict<'static> {
    let pending: Vec<(u32, PendingCall)> = connections
        .iter()
        .flat_map(|connection| connection.session().pending.all().clone())
        .take(CALLS_MAX)
        .collect();
    let mut output = Dict::default();
    push_numbers(&mut output, "callpool.", [("count", pending.len() as i64)]);
    for (number, (xid, PendingCall { uid, gid, pid, procedure })) in pending.into_iter().enumerate() {
        let prefix = format!("callpool.stack{number}.");
        let ids = [("uid", uid.cast_signed()), ("gid", gid.cast_signed()), ("pid", pid)];
        push_numbers(&mut output, &prefix, ids.map(|(key, id)| (key, id.into())));
        // Type 1 is `GF_OP_TYPE_FOP`.
        push_numbers(&mut output, &prefix, [("unique", xid.into()), ("type", 1), ("count", 0)]);
        let name = procedure.map_or("COMPOUND", |procedure| OPERATIONS[procedure.operation()]);
        output.push(format!("{prefix}op").into_bytes(), Value::text(name));
    }
    output
}
