//! What really runs on the machines, and the checks that each agent call must pass.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::dlm::admin::{Reply, Request};
use cluster_controller::primitive_id;
use cluster_manager_api as manager;
use cluster_model::{Call, Outcome, exit_code};
use threads::simulation::now_ns;

use super::lock_user::LockUsers;
use super::plan::{DATABASE, FILE_SYSTEM, LOCK_MANAGER, MIRROR};
use crate::hosts::{Agents, Rack};
use crate::shared::Shared;
use crate::world::MS;

/// An instance from the beginning of its start to the end of its stop.
#[derive(Clone, Copy, Debug, Default)]
struct Instance {
    is_ready: bool,
    /// From the beginning of its promotion to the end of its demotion.
    is_promoted: bool,

    /// It was told that its node halts, so it fails all I/O.
    has_given_up: bool,
    is_broken: bool,
    resists_stop: bool,
}

#[derive(Default)]
struct State {
    instances: BTreeMap<(String, usize), Instance>,
    /// The nodes that must be neither fenced nor evicted.
    protected: Vec<usize>,
    /// No resource may be stopped on them either.
    is_frozen: bool,
    calls: u64,
}

pub struct Services {
    is_fenced: bool,
    survives_power_cuts: bool,
    lock_users: Arc<LockUsers>,
    state: Shared<State>,
}

fn may_write(rack: &Rack, at: usize) -> bool {
    rack.machine(at, |machine| machine.drbd_lease_ns.is_none_or(|until| until > now_ns()))
}

impl State {
    fn check_mirrors(&mut self, rack: &Rack) -> Result<(), String> {
        let writers = Vec::from_iter(
            self.of(MIRROR)
                .filter(|(at, own)| own.is_promoted && !own.has_given_up && may_write(rack, *at))
                .map(|(at, _)| at),
        );
        if writers.len() > 1 {
            Err(format!("the mirror is promoted and may write on {writers:?}"))
        } else {
            Ok(())
        }
    }

    fn of<'a>(&'a mut self, id: &'a str) -> impl Iterator<Item = (usize, &'a mut Instance)> {
        self.instances
            .iter_mut()
            .filter(move |((own, _), _)| own == id)
            .map(|((_, at), instance)| (*at, instance))
    }
}

impl Services {
    /// Without `is_fenced`, the administrator has accepted that the database may run twice.
    pub fn new(is_fenced: bool, survives_power_cuts: bool) -> Self {
        Self { is_fenced, survives_power_cuts, lock_users: Arc::default(), state: Shared::default() }
    }

    pub fn calls(&self) -> u64 {
        self.state.with(|state| state.calls)
    }

    pub fn protect(&self, nodes: &[usize], is_frozen: bool) {
        self.state.with(|state| (state.protected, state.is_frozen) = (nodes.to_vec(), is_frozen));
    }

    pub fn is_protected(&self, at: usize) -> bool {
        self.state.with(|state| state.protected.contains(&at))
    }

    pub fn power_off(&self, at: usize) {
        self.lock_users.forget(at);
        self.state.with(|state| state.instances.retain(|(_, own), _| *own != at || self.survives_power_cuts));
    }

    /// Makes the database's monitor fail, and its stop too if it `resists_stop`. Returns its node.
    pub fn break_database(&self, resists_stop: bool) -> Option<usize> {
        self.state.with(|state| {
            let (at, instance) = state.of(DATABASE).next()?;
            instance.is_broken = true;
            instance.resists_stop = resists_stop;
            Some(at)
        })
    }

    pub fn database_node(&self) -> Option<usize> {
        self.state.with(|state| state.of(DATABASE).next().map(|(at, _)| at))
    }

    pub fn stop_by_hand(&self, id: &str, at: usize) {
        self.state.with(|state| state.instances.remove(&(id.to_owned(), at)));
        if id == FILE_SYSTEM {
            self.lock_users.stop(at);
        }
    }

    /// What does not work. The clones must run on each of `nodes`, or on any node if that is empty. Locks must have been granted
    /// since `since_ns`.
    pub fn outage(&self, rack: &Rack, nodes: &[usize], locks_since_ns: Option<u64>) -> Option<String> {
        let works = |at: usize| rack.machine(at, |machine| machine.paused_until <= now_ns());
        let lacks = |has: &dyn Fn(usize) -> bool| match nodes {
            [] => !(1..rack.machine_count()).any(has),
            nodes => !nodes.iter().all(|at| has(*at)),
        };
        let is_missing = |id, is_good: &dyn Fn(usize, &Instance) -> bool| {
            self.state
                .with(|state| !state.of(id).any(|(at, own)| works(at) && own.is_ready && is_good(at, own)))
        };
        let outages = [
            (is_missing(DATABASE, &|_, own| !own.is_broken), "the database does not run"),
            (
                is_missing(MIRROR, &|at, own| own.is_promoted && !own.has_given_up && may_write(rack, at)),
                "no mirror may write",
            ),
            (lacks(&|at| rack.has_lock_manager(at)), "a lock manager does not run"),
            (
                locks_since_ns.is_some_and(|since| lacks(&|at| self.lock_users.was_granted_since(at, since))),
                "a node gets no locks",
            ),
        ];
        outages.into_iter().find(|(is_out, _)| *is_out).map(|(_, what)| what.to_owned())
    }

    fn begin(&self, state: &mut State, at: usize, id: &str, action: &str) -> Result<(), String> {
        state.calls += 1;
        let key = (id.to_owned(), at);
        match action {
            "start" => {
                state.instances.entry(key).or_default();
                let other =
                    state.of(id).find(|(other, _)| *other != at).filter(|_| id == DATABASE && self.is_fenced);
                other.map_or(Ok(()), |(other, _)| {
                    Err(format!("{id} starts on {at}, and is active on {other}"))
                })
            }
            "promote" => {
                state.instances.entry(key).and_modify(|own| own.is_promoted = true);
                Ok(())
            }
            "stop" if state.protected.contains(&at) && (state.is_frozen || id == LOCK_MANAGER) => {
                Err(format!("{id} is stopped on the healthy node {at}"))
            }
            _ => Ok(()),
        }
    }

    fn end(&self, state: &mut State, key: (String, usize), action: &str) -> i32 {
        match (action, state.instances.get_mut(&key)) {
            ("notify", _) | ("stop", None) => exit_code::SUCCESS,
            (_, None) => exit_code::NOT_RUNNING,
            ("monitor", Some(Instance { is_broken: true, .. }))
            | ("stop", Some(Instance { resists_stop: true, .. })) => exit_code::GENERIC,
            ("monitor", Some(Instance { is_promoted: true, .. })) => exit_code::RUNNING_PROMOTED,
            (action, Some(instance)) => {
                instance.is_ready |= action == "start";
                instance.is_promoted &= action != "demote";
                instance.has_given_up &= instance.is_promoted;
                if action == "stop" {
                    state.instances.remove(&key);
                }
                exit_code::SUCCESS
            }
        }
    }

    /// Like the real agent, this only asks the daemon.
    fn run_controld(rack: &Rack, at: usize, action: &str) -> i32 {
        let request = match action {
            "start" => Request::Start,
            "stop" => Request::Stop,
            _ => Request::Status,
        };
        match rack.ask(at, |daemon| daemon.handle_lock_request(request)) {
            Some(Reply::Done | Reply::Status(Some(_))) => exit_code::SUCCESS,
            Some(Reply::Status(None)) => exit_code::NOT_RUNNING,
            _ => exit_code::GENERIC,
        }
    }
}

impl Agents for Services {
    fn run(&self, rack: &Arc<Rack>, at: usize, call: &Call) -> Outcome {
        let id = primitive_id(&call.resource);
        let action = call.action.as_str();
        if let Err(why) = self
            .state
            .with(|state| self.begin(state, at, id, action).and_then(|()| state.check_mirrors(rack)))
        {
            rack.fail(why);
        }
        let longest = if action == "monitor" || rack.draw(0, 10) > 0 { 50 * MS } else { 2000 * MS };
        threads::sleep(Duration::from_nanos(rack.draw(MS, longest)));
        let recorded = self.state.with(|state| {
            let key = (id.to_owned(), at);
            state
                .instances
                .entry(key.clone())
                .and_modify(|own| own.has_given_up |= call.meta.contains_key("notify_is_halt"));
            self.end(state, key, action)
        });
        let exit_code = match id {
            LOCK_MANAGER => Self::run_controld(rack, at, action),
            FILE_SYSTEM => self.lock_users.run_agent(rack, at, action, call.timeout),
            _ => recorded,
        };
        if id == MIRROR && ["start", "monitor"].contains(&action) && exit_code != exit_code::NOT_RUNNING {
            let score = manager::Request::Score { resource: MIRROR.to_owned(), score: Some(10) };
            rack.ask(at, |daemon| daemon.handle_resource_request(score));
        }
        Outcome { exit_code, ..Outcome::default() }
    }
}
