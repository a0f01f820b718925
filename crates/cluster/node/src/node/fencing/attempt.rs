//! Directs an attempt to fence a node, and makes its result known to all members.

use std::time::Duration;

use cluster_api::fencing::{Action, Event, EventState, FenceRequest};
use cluster_format::{Member, NodeId};

use super::operation::{Means, Members, Operation, Step, StepResult};
use super::peers::{PeerReply, PeerRequest, PendingReply};
use super::watchdog::WatchdogDevice;
use super::{CLUSTER_CLIENT, Devices, Fencer, FencingError};
use crate::clock::{self, now};
use crate::node::absences::UNKNOWN_INCARNATION;

/// The limit for an agent in cluster.conf.
const METHOD_TIMEOUT: Duration = Duration::from_secs(120);

/// The attempts for one request.
pub struct Attempts<'a> {
    fencer: &'a Fencer,
    request: &'a FenceRequest,
    /// The incarnation that a success ends. It must have been the target's latest one before the first attempt.
    victim: Member,
    /// Waits, and returns whether the request still stands.
    proceeds_after: &'a dyn Fn(Duration) -> bool,
    /// The history keeps the first attempt and the latest one.
    event_ids: [u64; 2],
    count: usize,
}

impl<'a> Attempts<'a> {
    pub fn new(
        fencer: &'a Fencer,
        request: &'a FenceRequest,
        victim: Member,
        proceeds_after: &'a dyn Fn(Duration) -> bool,
    ) -> Self {
        let event_ids = [(); 2].map(|()| crate::node::new_incarnation());
        Self { fencer, request, victim, proceeds_after, event_ids, count: 0 }
    }

    /// Makes one attempt.
    pub fn make(&mut self, devices: &Devices) -> Result<(), FencingError> {
        let fencer = self.fencer;
        let request = self.request;
        let victim = self.victim;
        let node = &fencer.node;
        let mut event = Event {
            id: self.event_ids[self.count.min(1)],
            revision: 2 * self.count as u64,
            ..fencer.new_event(&request.target, request.action, &request.client)
        };
        let timeout = {
            let mut state = node.state();
            state.fencing.directed.push(victim.node);
            request.timeout_ms.map_or(state.options.fence_timeout, Duration::from_millis)
        };
        fencer.publish(event.clone(), None);
        let method_count = node.state().methods(&request.target).len();
        let operation = Operation {
            members: self,
            devices,
            method_count,
            target: &request.target,
            target_id: Some(victim.node),
            action: request.action,
            timeout,
            has_delays: request.delay_ms.is_some(),
            attempt: self.count,
        };
        let result = operation.run();
        self.count += 1;
        event.revision += 1;
        event.changed_us = clock::timestamp().as_microsecond();
        (event.state, event.delegate, event.reason) = match &result {
            Ok(member) => (EventState::Succeeded, Some(member.clone()), String::new()),
            Err(FencingError::Failed { member, why }) => {
                (EventState::Failed, Some(member.clone()), why.clone())
            }
            Err(why) => (EventState::Failed, None, why.to_string()),
        };
        let is_fenced = result.is_ok() && request.action != Action::On;
        if is_fenced {
            // Publishing restores the quorum, and the events must show the cause first.
            node.report_fenced(&request.target);
        }
        let told = fencer.publish(event, is_fenced.then_some(victim));
        if is_fenced {
            // A member that has not heard the result would take over as soon as this node gives up its claim.
            told.into_iter()
                .filter(|reply| !reply.is_from(victim.node))
                .for_each(|reply| drop(node.receive(reply)));
        }
        let directed = &mut node.state().fencing.directed;
        directed.iter().position(|own| *own == victim.node).map(|at| directed.swap_remove(at));
        result.map(drop)
    }

    /// Why a step's SBD message from `sender` would not reach the victim, if that is known.
    fn why_unread(&self, step: &Step, sender: NodeId) -> Option<String> {
        match &step.means {
            Means::Device(id) if step.action != Action::On => {
                self.fencer.node.state().unread_devices(self.victim.node, sender).remove(id)
            }
            _ => None,
        }
    }
}

impl Members for Attempts<'_> {
    fn names(&self) -> Vec<String> {
        let node = &self.fencer.node;
        let mut members = node.members();
        members.sort_by_key(|member| member.node != node.id);
        members.into_iter().map(|member| node.state().name_of(member.node)).collect()
    }

    fn execute(&self, name: &str, step: &Step) -> StepResult {
        let node = &self.fencer.node;
        let executor = node.members().into_iter().find(|member| node.state().name_of(member.node) == name);
        let sender = executor.map_or(node.id, |member| member.node);
        if let Some(why) = self.why_unread(step, sender) {
            return StepResult::Failed(why);
        }
        let result = match executor {
            Some(member) if member.node == node.id => self.fencer.execute_here(step),
            Some(member) => match node.receive(node.send(member, PeerRequest::Execute(step.clone()))) {
                Some(PeerReply::Executed(result)) => result,
                _ => StepResult::Declined,
            },
            None => StepResult::Declined,
        };
        // A member that has just joined may have learned of the victim's slot only meanwhile.
        self.why_unread(step, sender).map_or(result, StepResult::Failed)
    }

    fn await_reset(&self, device: &WatchdogDevice) -> Result<String, FencingError> {
        self.fencer.await_reset(device, self.victim, self.request.action, self.proceeds_after)?;
        Ok(self.fencer.node.own_name().to_owned())
    }

    fn proceeds_after(&self, delay: Duration) -> bool {
        (self.proceeds_after)(delay)
    }
}

impl Fencer {
    /// Carries out a request from this node. Each member that may use the devices gets one attempt.
    pub(in crate::node) fn direct(&self, request: &FenceRequest) -> Result<(), FencingError> {
        let victim = self.latest_incarnation(&request.target)?;
        let request = FenceRequest { target: self.node.state().name_of(victim.node), ..request.clone() };
        let sleep = |delay: Duration| {
            threads::sleep(delay);
            true
        };
        sleep(Duration::from_millis(request.delay_ms.unwrap_or_default()));
        let mut attempts = Attempts::new(self, &request, victim, &sleep);
        let devices = self.devices();
        let mut result = attempts.make(&devices);
        for _ in 1..self.node.members().iter().filter(|member| member.node != victim.node).count() {
            if matches!(result, Err(FencingError::Failed { .. })) {
                result = attempts.make(&devices);
            }
        }
        if result.is_ok() && request.action == Action::Off && request.client != CLUSTER_CLIENT {
            self.node.note_off(victim.node);
        }
        result
    }

    fn latest_incarnation(&self, name: &str) -> Result<Member, FencingError> {
        let state = self.node.state();
        let id = state.names().find(|(_, own)| own.eq_ignore_ascii_case(name)).map(|(id, _)| id);
        let member = |id: u32| state.backend.view().members.iter().copied().find(|member| member.node == id);
        id.and_then(|id| member(id).or(state.absences.incarnation(id)))
            .ok_or_else(|| FencingError::UnknownNode(name.to_owned()))
    }

    pub(super) fn execute_here(&self, step: &Step) -> StepResult {
        match &step.means {
            Means::Device(id) => match self.devices().get(id, self.node.own_name()) {
                Some(device) => {
                    let device = self.node.state().aim(device, step.target_id);
                    self.runner.run(&device, step)
                }
                None => StepResult::Declined,
            },
            Means::Method(index) => {
                let methods = self.node.state().methods(&step.target);
                methods.get(*index).map_or(StepResult::Declined, |method| {
                    method
                        .iter()
                        .try_for_each(|it| self.node.host.run_cman_device(it, &step.target, METHOD_TIMEOUT))
                        .into()
                })
            }
        }
    }

    /// A pending event.
    pub(in crate::node) fn new_event(&self, target: &str, action: Action, client: &str) -> Event {
        Event {
            id: crate::node::new_incarnation(),
            revision: 0,
            target: target.to_owned(),
            action,
            origin: self.node.own_name().to_owned(),
            client: client.to_owned(),
            delegate: None,
            state: EventState::Pending,
            changed_us: clock::timestamp().as_microsecond(),
            reason: String::new(),
        }
    }

    pub(in crate::node) fn publish(&self, event: Event, fenced: Option<Member>) -> Vec<PendingReply> {
        self.take_event(event.clone(), fenced);
        // Without an incarnation, a member could not tell which absence the event has ended. It learns that from
        // the coordinator.
        let known = fenced.filter(|member| member.incarnation != UNKNOWN_INCARNATION);
        self.node.broadcast(&PeerRequest::Record {
            event,
            fenced: known.map(|member| (member.node, member.incarnation)),
        })
    }

    /// Records an event of any member. `fenced` is the incarnation that it has ended.
    pub(super) fn take_event(&self, event: Event, fenced: Option<Member>) {
        let mut state = self.node.state();
        let id = state.names().find(|(_, name)| *name == event.target).map(|(id, _)| id);
        if event.action == Action::On {
            state.fencing.dying.retain(|member, _| Some(member.node) != id);
        } else if event.state == EventState::Failed {
            let lost = state.to_fence.keys().map(|member| member.node).find(|node| Some(*node) == id);
            state.unfenced.extend(lost);
        }
        let target = event.target.clone();
        let delegate = event.delegate.clone();
        state.fencing.history.merge(event);
        let Some(victim) = fenced else { return };
        tracing::info!(node = target, by = delegate, "fenced");
        if state.absences.incarnation(victim.node) == Some(victim) {
            drop(state);
            self.node.mark_fenced(victim);
        } else if state.backend.view().members.contains(&victim) {
            state.fencing.dying.retain(|member, _| member.node != victim.node);
            state.fencing.dying.insert(victim, now());
        }
    }
}
