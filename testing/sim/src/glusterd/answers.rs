//! Checks that each answer is true: every change in the pool's log belongs to one command that has succeeded, or that
//! has said that it does not know its outcome, and every command that has succeeded has its change.

use std::collections::BTreeMap;

use gluster_api::snapshot::SnapshotCommand;
use gluster_api::{BrickSpec, Refusal, Request, Response, outcome};
use gluster_engine::pool::{Change, NewBrick, Pool, SnapshotChange};

/// What an answer claims.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Claim {
    Done,
    NoEffect,
    Unknown,
}

impl Claim {
    /// `None` stands for a lost connection.
    pub fn of(response: Option<&Response>) -> Self {
        match response {
            Some(Response::Refused(Refusal(text))) if text.starts_with("The volume is started, but") => {
                Self::Done
            }
            Some(Response::Refused(it)) if outcome::is_unknown(it) || outcome::is_partial(it) => {
                Self::Unknown
            }
            Some(Response::Refused(_)) => Self::NoEffect,
            Some(_) => Self::Done,
            None => Self::Unknown,
        }
    }
}

fn paths(bricks: &[BrickSpec]) -> Vec<&str> {
    bricks.iter().map(|brick| brick.path.as_str()).collect()
}

fn new_paths(bricks: &[NewBrick]) -> Vec<&str> {
    bricks.iter().map(|brick| brick.path.as_str()).collect()
}

/// Describes the change that a request asks for. `None` if it leaves the configuration alone.
fn wanted_change(request: &Request) -> Option<String> {
    Some(match request {
        Request::AcceptingLoss(request) => return wanted_change(request),
        Request::Probe { host } => format!("probe {host}"),
        Request::Detach { host, .. } => format!("detach {host}"),
        Request::Create { volume, bricks, .. } => format!("create {volume} {:?}", paths(bricks)),
        Request::Start { volume, force } => format!("start {volume} {force}"),
        Request::Stop { volume, force } => format!("stop {volume} {force}"),
        Request::Delete { volume } => format!("delete {volume}"),
        Request::Set { volume, options } => format!("set {volume} {options:?}"),
        Request::AddBricks { volume, bricks, .. } => format!("add {volume} {:?}", paths(bricks)),
        Request::RemoveBricks { volume, bricks, step, .. } => {
            format!("remove {volume} {:?} {step:?}", Vec::from_iter(bricks.iter().map(ToString::to_string)))
        }
        Request::ReplaceBrick { volume, old, new } | Request::CommitBrick { volume, old, new, .. } => {
            format!("replace {volume} {old} {new}")
        }
        Request::StartRebalance { volume, .. } => format!("rebalance {volume}"),
        Request::Snapshot(SnapshotCommand::Create { name, .. }) => format!("take {name}"),
        Request::Snapshot(SnapshotCommand::Restore { name, .. }) => format!("restore {name}"),
        Request::Snapshot(SnapshotCommand::Delete { name }) => format!("drop {name}"),
        _ => return None,
    })
}

/// Describes a change like [`wanted_change`]. `None` for those that the daemon makes by itself.
fn made_change(change: &Change, before: &Pool) -> Option<String> {
    Some(match change {
        Change::NamePeer { .. } | Change::RaiseProtocol { .. } | Change::RecordBypasses(_) => return None,
        Change::Set { options, .. } if options[0].0 == "performance.client-io-threads" => return None,
        Change::AddPeer(peer) => format!("probe {}", peer.name()),
        Change::RemovePeer { peer, .. } => {
            format!("detach {}", before.peer(*peer).map_or("", |peer| peer.name()))
        }
        Change::Create(new) => format!("create {} {:?}", new.name, new_paths(&new.bricks)),
        Change::Start { volume, force } => format!("start {volume} {force}"),
        Change::Stop { volume, force } => format!("stop {volume} {force}"),
        Change::Delete { volume } => format!("delete {volume}"),
        Change::Set { volume, options } => format!("set {volume} {options:?}"),
        Change::AddBricks { volume, bricks, .. } => format!("add {volume} {:?}", new_paths(bricks)),
        Change::RemoveBricks { volume, bricks, step, .. } => format!("remove {volume} {bricks:?} {step:?}"),
        Change::ReplaceBrick { volume, old, new, .. } => format!("replace {volume} {old} {new}"),
        Change::StartRebalance { volume, .. } => format!("rebalance {volume}"),
        Change::Snapshot(SnapshotChange::Create(snapshot)) => format!("take {}", snapshot.name),
        Change::Snapshot(SnapshotChange::Exchange(restoration)) => format!("restore {}", restoration.name),
        Change::Snapshot(SnapshotChange::Delete { name }) => format!("drop {name}"),
        Change::Snapshot(
            SnapshotChange::Begin(_) | SnapshotChange::Abandon { .. } | SnapshotChange::Removed { .. },
        ) => return None,
        other => format!("{other:?}"),
    })
}

/// Equal commands cannot be told apart in the log, so they are counted. `applied` never exceeds `open`.
#[derive(Default)]
struct Account {
    /// The commands that are running, or whose outcome is unknown.
    open: u32,
    /// The changes that no successful command has claimed.
    applied: u32,
}

#[derive(Default)]
pub struct Answers {
    accounts: BTreeMap<String, Account>,
    successes: u64,
}

impl Answers {
    pub const fn successes(&self) -> u64 {
        self.successes
    }

    pub fn asked(&mut self, request: &Request) {
        if let Some(change) = wanted_change(request) {
            self.accounts.entry(change).or_default().open += 1;
        }
    }

    pub fn applied(&mut self, change: &Change, before: &Pool) -> Result<(), String> {
        let Some(change) = made_change(change, before) else { return Ok(()) };
        let account = self.accounts.entry(change.clone()).or_default();
        account.applied += 1;
        if account.applied > account.open {
            return Err(format!("a refused or finished command takes effect later: {change}"));
        }
        Ok(())
    }

    /// `pool` is the newest configuration.
    pub fn answered(&mut self, request: &Request, claim: Claim, pool: &Pool) -> Result<(), String> {
        self.successes += u64::from(claim == Claim::Done);
        let Some(change) = wanted_change(request).filter(|_| claim != Claim::Unknown) else { return Ok(()) };
        let account = self.accounts.get_mut(&change).expect("the command was asked");
        account.open -= 1;
        if claim == Claim::Done {
            match account.applied.checked_sub(1) {
                Some(rest) => account.applied = rest,
                None if needs_no_change(request, pool) => {}
                None => return Err(format!("a command has succeeded without an effect: {change}")),
            }
        }
        if account.applied > account.open {
            return Err(format!("a refused command has taken effect: {change}"));
        }
        Ok(())
    }

    /// Whether a command is running, or may still take effect.
    pub fn has_doubt(&self) -> bool {
        self.accounts.values().any(|account| account.open > account.applied)
    }

    /// Records that the pool has been whole for a while, so that no earlier command may take effect any more.
    pub fn settle(&mut self) {
        self.accounts.clear();
    }
}

fn needs_no_change(request: &Request, pool: &Pool) -> bool {
    match request {
        Request::AcceptingLoss(request) => needs_no_change(request, pool),
        Request::Probe { host } => pool.peer_named(host).is_some(),
        Request::CommitBrick { volume, .. } => !pool.volume(volume).is_ok_and(|volume| volume.is_redundant()),
        _ => false,
    }
}
