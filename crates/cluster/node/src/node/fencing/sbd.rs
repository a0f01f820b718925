//! This node's side of SBD: it vouches for itself to `sbd watch`, and promises the other members to be reset when its
//! write lease ends.
//!
//! *Invariant:* once this incarnation has made that promise, it reports no deadline beyond its write lease, unless it
//! is stopping in a view without quorum, from which all others that had the promise have left.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use cluster_api::fencing::{Action, EventState};
use cluster_engine::WriteLease;
use cluster_format::{Member, WITNESS};
use cluster_sbd::protocol::{self, Report, Request, Status};
use control::{Client, ControlError};
use observe::{Subject, condition};

use super::peers::{PeerReply, PeerRequest};
use crate::clock::now;
use crate::membership::is_lease_valid;
use crate::node::{AbsenceState, Node, State};
use crate::real_time;

const INTERVAL_MAX: Duration = Duration::from_millis(200);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest pause between two announcements to a member that does not answer, as release 0.1.0 never does.
const ANNOUNCEMENT_PAUSE_MAX: Duration = Duration::from_secs(60);

/// Members have exchanged their promises this long after their view has got a write lease.
const SETTLING_TIME: Duration = Duration::from_secs(2);

/// Keeps `client` connected for the next call.
fn call(client: &mut Option<Client>, request: Request) -> Result<Status, ControlError> {
    let mut connected =
        client.take().map_or_else(|| Client::connect(&protocol::socket(), ANSWER_TIMEOUT), Ok)?;
    connected.call(&request).inspect(|_| *client = Some(connected))
}

impl Node {
    /// Reports to `sbd watch`, whenever that runs, until the shutdown flag is set. `is_stopping` tells whether the
    /// daemon was told to end. It also keeps the reports from being sent while the resource manager hangs.
    pub fn report_to_sbd(&self, is_stopping: impl Fn() -> bool, shutdown: &AtomicBool) {
        // Corosync's votes are no leases, so they do not say when a lost node has noticed its loss.
        let Some(me) = self.state().backend.builtin().map(|own| own.me()) else { return };
        let (mut client, mut is_urgent) = (None, false);
        std::thread::scope(|scope| {
            while !shutdown.load(Relaxed) {
                let (report, may_promise) = self.health(me, is_stopping());
                let status = call(&mut client, Request::Report(report)).ok();
                if status.is_some()
                    && self.settings().is_real_time
                    && !std::mem::replace(&mut is_urgent, true)
                {
                    real_time::raise_priority();
                }
                let timeout = status.as_ref().and_then(|status| status.resets_after).filter(|_| may_promise);
                if timeout.is_some_and(|timeout| self.fencer.promises.insert(me, timeout)) {
                    scope.spawn(|| self.announce_promise(shutdown));
                }
                let mut state = self.state();
                state.fencing.sbd = status;
                self.fencer.promises.retain(|member| state.is_member_or_lost(member));
                drop(state);
                std::thread::sleep(self.heartbeat_interval().min(INTERVAL_MAX));
            }
        });
        // Without quorum, the other nodes may not hear that this node leaves, and unmanaged resources go on running.
        let is_due =
            self.fencer.promises.of(me).is_some() && self.health(me, true).0.healthy_until_ns <= now().0;
        if !self.is_silent() && !is_due {
            // The first call may find the connection closed.
            let _ = [(); 2].iter().find_map(|()| call(&mut client, Request::Release(me.incarnation)).ok());
        }
    }

    /// The report, and whether it follows a write lease that another partition could take over.
    fn health(&self, me: Member, is_stopping: bool) -> (Report, bool) {
        let (state, now) = (self.state(), now());
        let lease = state.granted_lease();
        let has_had_quorum = lease != WriteLease::default();
        // When the whole cluster stops, the slowest node is the one that loses quorum.
        let is_last = is_stopping && !state.backend.may_fence() && !state.may_be_relied_on();
        // A node that merely has the sbd package must not be reset for want of quorum.
        let is_expected =
            self.devices().watchdog_of(self.own_name()).is_some() && !state.backend.waits_for_fencing();
        let is_bound = has_had_quorum && !is_last && (is_expected || self.fencer.promises.of(me).is_some());
        let is_alone_in_pair = state.backend.waits_for_fencing() && state.backend.view().members.len() == 1;
        let is_target = state.fencing.dying.contains_key(&me)
            || state.fencing.history.events().iter().any(|event| {
                event.state == EventState::Pending
                    && event.action != Action::On
                    && event.target == self.name(me)
            });
        let is_quorate = is_lease_valid(state.backend.view(), now, &lease) && !is_alone_in_pair && !is_target;
        let until = if is_bound || is_quorate { lease.until } else { now + self.token() };
        let report = Report { incarnation: me.incarnation, healthy_until_ns: until.0, is_quorate };
        (report, is_bound && is_expected)
    }

    /// Every message between fencers carries the sender's promise. This one is known to all releases, and has no effect.
    fn announce_promise(&self, shutdown: &AtomicBool) {
        let (mut informed, mut members) = (BTreeSet::new(), Vec::new());
        let (mut pause, mut due) = (INTERVAL_MAX, now());
        while !shutdown.load(Relaxed) {
            if members != self.members() {
                (members, pause, due) = (self.members(), INTERVAL_MAX, now());
                informed.retain(|member| members.contains(member));
            }
            if now() >= due {
                let others =
                    members.iter().filter(|member| member.node != self.id && !informed.contains(*member));
                let sent: Vec<_> =
                    others.map(|peer| (*peer, self.send(*peer, PeerRequest::Claim(self.id)))).collect();
                for (peer, reply) in sent {
                    let Some(reply) = self.receive(reply) else { continue };
                    informed.insert(peer);
                    if let PeerReply::Promise(Some(timeout)) = reply {
                        self.fencer.promises.insert(peer, timeout);
                    }
                }
                (due, pause) = (now() + pause, (pause * 2).min(ANNOUNCEMENT_PAUSE_MAX));
            }
            std::thread::sleep(INTERVAL_MAX / 4);
        }
    }

    /// How long this node may be without a report to `sbd watch`, if that would reset it.
    pub fn watchdog_timeout(&self) -> Option<Duration> {
        self.state().fencing.sbd.as_ref()?.resets_after
    }

    /// Whether another member would be reset if this node gave no vote for a while.
    pub(in crate::node) fn keeps_others_alive(&self, state: &State) -> bool {
        let others = || state.backend.view().members.iter().filter(|member| member.node != self.id);
        let witness = state.backend.has_witness(now()).then_some(WITNESS);
        others().any(|member| self.fencer.promises.of(*member).is_some())
            && !state.backend.rule().is_quorum(others().map(|member| member.node).chain(witness))
    }

    /// Has `sbd watch` reset this node now.
    pub(super) fn reset_self(&self, action: Action) {
        // The member that has asked sees whether this node disappears.
        let _ = call(&mut None, Request::Fence { powers_off: action == Action::Off });
    }

    /// Raises what keeps SBD from fencing as the configuration expects.
    pub(in crate::node) fn check_sbd(&self, subject: &mut Subject, state: &State) {
        let (devices, status) = (self.devices(), state.fencing.sbd.as_ref());
        let mut degraded =
            |item: &str, why: String| subject.raise_for(&condition::CLUSTER_SBD_DEGRADED, item, why);
        status.iter().flat_map(|status| &status.problems).for_each(|(item, why)| degraded(item, why.clone()));
        let slot_name = status.and_then(|status| status.slot_name.as_deref());
        for (id, port) in devices.sbd_ports(self.own_name()).filter(|_| state.backend.builtin().is_some()) {
            match slot_name {
                None => degraded(
                    id,
                    format!("{id} sends messages, but no sbd with SBD_DEVICE reads them on this node"),
                ),
                Some(name) if !name.eq_ignore_ascii_case(port) => {
                    degraded(
                        id,
                        format!(
                            "{id} writes to the slot `{port}`, but this node reads `{name}`: see `sbd -n`"
                        ),
                    );
                }
                Some(_) => {}
            }
        }
        for (id, name) in self.names() {
            let Some(watchdog) = devices.watchdog_of(&name) else { continue };
            let member = state.backend.view().members.iter().copied().find(|member| member.node == id);
            let unfenced =
                || state.absences.incarnation(id).filter(|lost| state.absences.may_be_active(*lost));
            let Some(latest) = member.or_else(unfenced) else { continue };
            let is_settled = now().since(state.installed_at) > self.token() * 2 + SETTLING_TIME
                && is_lease_valid(state.backend.view(), now(), &state.granted_lease());
            let why = match self.fencer.promises.of(latest) {
                Some(timeout) if watchdog.is_shorter_than(timeout) => format!(
                    "stonith-watchdog-timeout is shorter than the {} s of {name}'s watchdog, so twice that is waited",
                    timeout.as_secs()
                ),
                Some(_) => continue,
                None if state.backend.builtin().is_none() => {
                    format!("{name} cannot be fenced by its watchdog while Corosync provides the membership")
                }
                None if state.backend.waits_for_fencing() => {
                    format!(
                        "{name} cannot be fenced by its watchdog: of two nodes without a witness, both would be reset"
                    )
                }
                None if id == self.id && status.is_none() => format!("sbd is not running on {name}"),
                None if id == self.id && slot_name.is_some() => {
                    format!("{name} has SBD_DEVICE, so it is not reset when it loses quorum")
                }
                None if member.is_none() => {
                    format!("{name} is not known to have had an armed watchdog when it went away")
                }
                None if is_settled => format!("{name} has announced no armed watchdog"),
                None => continue,
            };
            subject.raise_for(&condition::CLUSTER_WATCHDOG_UNUSABLE, &name, why);
        }
    }
}

impl State {
    /// The latest lease that the votes have granted. It excludes other partitions even before its view is on disk, and
    /// a slow disk must not get this node reset.
    pub(super) fn granted_lease(&self) -> WriteLease {
        self.pending_lease.unwrap_or(self.write_lease)
    }

    /// A node that has left cleanly has released its watchdog.
    pub(super) fn is_member_or_lost(&self, member: Member) -> bool {
        self.backend.view().members.contains(&member)
            || self.absences.incarnation(member.node) == Some(member)
                && self.absences.states().get(&member.node) == Some(&AbsenceState::Lost)
    }

    /// Whether a daemon outside the view may still be running that has received this node's promise.
    fn may_be_relied_on(&self) -> bool {
        let was_member = |node| self.times.get(node).is_some_and(|times| times.joined_s != 0);
        self.absences.states().iter().any(|(node, absence)| *absence < AbsenceState::Left && was_member(node))
    }
}
