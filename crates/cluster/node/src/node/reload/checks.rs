//! The changes that a running node cannot take up, or not without an outage.

use std::sync::Arc;

use cluster_conf::{Settings, WitnessLocation};
use cluster_format::{NodeId, WITNESS};

use crate::clock::now;
use crate::configured::Configured;
use crate::links::LinkTable;
use crate::node::{AbsenceState, Node, State};
use crate::wire::Key;

#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("{0} can change only while all nodes are stopped")]
    NeedsOutage(&'static str),
    #[error("{0} changes only with a restart; restart one node after the other")]
    NeedsRestart(&'static str),
    #[error(
        "{0} is a member, so it must keep its name and nodeid; run `systemctl stop corosync` there first"
    )]
    RemovesMember(String),
    #[error("{0} may still be running. If it is off, run `lockstep cluster confirm-off {0}` first")]
    RemovesUnclean(String),
    #[error(
        "{node} has left while unmanaged resources kept running there: {resources}. Start its cluster daemon, have them \
         managed again, and run `crm -w node standby {node}`. If it is off, run `lockstep cluster confirm-off {node}`"
    )]
    RemovesDetached { node: String, resources: String },
    #[error(
        "SBD without disks needs a third vote: of two nodes, both would be reset when either fails. Add a witness in \
         the same change. Or, while all nodes run, configure another fence device, delete `stonith-watchdog-timeout`, \
         and restart corosync.service on one node after the other"
    )]
    ResetsPair,
    #[error("{0} would keep none of its addresses; add the new one as another link first")]
    Readdresses(String),
    #[error("the running nodes would lose their quorum; add fewer nodes or votes at a time")]
    LosesQuorum,
    #[error(
        "this partition needs the witness's vote, which the change would interrupt; bring back another node first"
    )]
    LosesWitness,
    #[error("the witness could then give the absent nodes a quorum; stop it first, or bring them back")]
    FreesWitness,
}

fn name_in(settings: &Settings, id: NodeId) -> Option<&str> {
    settings.nodes.iter().find(|node| node.id == id).map(|node| node.name.as_str())
}

pub(super) fn check_settings(node: &Node, new: &Settings) -> Result<(), Obstacle> {
    let old = node.settings();
    let changes = [
        (old.cluster_name != new.cluster_name, Obstacle::NeedsOutage("cluster_name")),
        (old.port != new.port, Obstacle::NeedsOutage("mcastport")),
        (old.watchdog != new.watchdog, Obstacle::NeedsRestart("watchdog_device")),
        (old.is_real_time != new.is_real_time, Obstacle::NeedsRestart("sched_rr")),
        (name_in(new, node.id) != Some(node.own_name()), Obstacle::RemovesMember(node.own_name().to_owned())),
    ];
    changes.into_iter().find(|(is_changed, _)| *is_changed).map_or(Ok(()), |(_, why)| Err(why))
}

pub(super) fn check_members(
    state: &State,
    new: &Configured,
    links: &LinkTable,
    key: Key,
) -> Result<(), Obstacle> {
    let old = Arc::clone(&state.settings);
    let absences = state.absences.states();
    let now = now();
    let has_lease = state.write_lease.until > now;
    for cluster_conf::Node { id, name, .. } in &old.nodes {
        let stays = name_in(&new.settings, *id) == Some(name);
        let keeps_address =
            || links.addresses_of(*id).iter().any(|it| state.links.addresses_of(*id).contains(it));
        match absences.get(id) {
            None if !stays => return Err(Obstacle::RemovesMember(name.clone())),
            None if !keeps_address() => return Err(Obstacle::Readdresses(name.clone())),
            Some(absence)
                if !stays
                    && *absence < AbsenceState::Left
                    && (state.options.is_fencing_enabled || !has_lease) =>
            {
                return Err(Obstacle::RemovesUnclean(name.clone()));
            }
            Some(AbsenceState::Detached(running)) if !stays => {
                let resources = Vec::from_iter(running.iter().cloned()).join(", ");
                return Err(Obstacle::RemovesDetached { node: name.clone(), resources });
            }
            _ => {}
        }
    }
    // A pair has no write lease until the lost node is fenced, and a promise holds for the whole incarnation.
    if new.settings.config().rule.is_pair()
        && !old.config().rule.is_pair()
        && state.fencing.promises().of(state.backend.me()).is_some()
    {
        return Err(Obstacle::ResetsPair);
    }
    let Some(membership) = state.backend.builtin().filter(|_| has_lease) else { return Ok(()) };
    let would_keep_lease =
        |with_witness| membership.would_keep_lease(now, &new.settings.config(), with_witness);
    let location = |settings: &Settings| settings.witness.as_ref().map(|witness| witness.location.clone());
    let absent = absences.keys().copied().chain([WITNESS]);
    if location(&old) != location(&new.settings)
        && state.backend.has_witness(now)
        && old.config().rule.is_quorum(absent)
    {
        return Err(Obstacle::FreesWitness);
    }
    let keeps_witness = location(&old) == location(&new.settings)
        && match location(&old) {
            Some(WitnessLocation::Machine(_)) => key == new.key,
            _ => old.digest() == new.settings.digest(),
        };
    match (would_keep_lease(keeps_witness), would_keep_lease(true)) {
        (true, _) => Ok(()),
        (false, true) => Err(Obstacle::LosesWitness),
        (false, false) => Err(Obstacle::LosesQuorum),
    }
}
