//! What the controller knows of one member, and how it reads the member's reports.

use std::collections::{BTreeMap, BTreeSet};

use cluster_manager_api::{Condition, Instance, Level, NodeAttributes, Report, member_status};
use cluster_model::{Configuration, Node, NodeStatus, exit_code};

use crate::action_type::ActionType;
use crate::task::Task;

/// A member's state, with the tasks that it reflects.
#[derive(Clone, Debug, Default)]
pub struct MemberReport {
    pub report: Report,
    pub attributes: NodeAttributes,
    /// The number of the last task that the member has received.
    pub received: u64,
    /// The numbers of the received tasks that have not ended.
    pub pending: BTreeSet<u64>,
    /// Everything on it is to be moved away or stopped.
    pub is_leaving: bool,
}

/// A task that has not ended.
pub(super) struct Issued {
    pub task: Task,
    pub expected_code: i32,
    /// The number of its transition, and its index there. `None` if the controller has added the task.
    pub action: Option<(u64, usize)>,
}

/// What a report means for the current transition.
#[derive(Default)]
pub(super) struct News {
    /// The actions that have ended as expected.
    pub succeeded: Vec<(u64, usize)>,
    /// Something has happened that the transition did not foresee.
    pub is_surprising: bool,
    /// A node attribute has changed, such as a promotion score.
    pub has_new_attributes: bool,
    /// A task has failed without leaving a trace, so the scheduler would only repeat it.
    pub is_futile: bool,
}

#[derive(Default)]
pub(super) struct Member {
    latest: Option<MemberReport>,
    last_number: u64,
    issued: BTreeMap<u64, Issued>,
}

impl Member {
    pub fn latest(&self) -> Option<&MemberReport> {
        self.latest.as_ref()
    }

    /// Whether its latest report reflects everything that it was sent, apart from tasks in progress.
    pub fn is_current(&self) -> bool {
        let is_received = |number: u64, latest: &MemberReport| {
            number <= latest.received || self.issued.contains_key(&number)
        };
        self.latest.as_ref().is_some_and(|latest| {
            (latest.received.min(self.last_number)..=self.last_number)
                .all(|number| is_received(number, latest))
        })
    }

    pub fn is_busy(&self) -> bool {
        !self.issued.is_empty() || !self.is_current() || self.busy_resources().next().is_some()
    }

    pub fn issued(&self) -> impl Iterator<Item = &Issued> {
        self.issued.values()
    }

    pub fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub fn issue(&mut self, issued: Issued) -> u64 {
        let number = self.next_number();
        self.issued.insert(number, issued);
        number
    }

    /// The resources on which any controller's task is in progress.
    pub fn busy_resources(&self) -> impl Iterator<Item = &str> {
        let reported = self.latest.iter().flat_map(|latest| &latest.report);
        let reported = reported.filter(|(_, instance)| instance.running.is_some()).map(|(id, _)| id.as_str());
        reported.chain(self.issued().filter_map(|issued| issued.task.resource()))
    }

    /// The idle resources that were active when their history was deleted.
    pub fn forgotten(&self) -> Vec<String> {
        let busy: BTreeSet<&str> = self.busy_resources().collect();
        let instances = self.latest.iter().flat_map(|latest| &latest.report);
        let unknown =
            instances.filter(|(_, own)| own.condition == Condition::Unknown && own.level > Level::Stopped);
        unknown.map(|(id, _)| id.clone()).filter(|id| !busy.contains(id.as_str())).collect()
    }

    /// Its report, with the tasks that it has not received yet.
    pub fn outlook(&self) -> Option<Report> {
        let mut report = self.latest.as_ref()?.report.clone();
        for Issued { task, .. } in self.issued() {
            if let Some((id, action)) =
                task.resource().zip(task.action_type().filter(|action| action.affects_state()))
            {
                report.entry(id.to_owned()).or_insert_with(Instance::unknown).running = Some(action.verb());
            }
        }
        Some(report)
    }

    pub fn status(&self, configuration: &Configuration, node: &Node) -> Option<NodeStatus> {
        let MemberReport { report, attributes, is_leaving, .. } = self.latest.as_ref()?;
        Some(member_status(configuration, node, report, attributes, *is_leaving))
    }

    pub fn receive(&mut self, new: MemberReport) -> News {
        let has_ended =
            |number: &u64, _: &mut Issued| *number <= new.received && !new.pending.contains(number);
        let ended: Vec<Issued> = self.issued.extract_if(.., has_ended).map(|(_, issued)| issued).collect();
        let news = match &self.latest {
            Some(old) => compare(old, &new, &ended),
            None => News { is_surprising: true, ..News::default() },
        };
        self.latest = Some(new);
        news
    }
}

fn compare(old: &MemberReport, new: &MemberReport, ended: &[Issued]) -> News {
    let unknown = Instance::unknown();
    let both = |id: &str| [old, new].map(|member| member.report.get(id).unwrap_or(&unknown));
    let state = |instance: &Instance| (instance.level, instance.condition);
    let is_unchanged =
        |[old, new]: [&Instance; 2]| (old.failures, &old.failure) == (new.failures, &new.failure);
    let mut news = News::default();
    let mut foreseen: BTreeSet<&str> = BTreeSet::new();
    for issued in ended {
        let id = issued.task.resource().unwrap_or_default();
        let [before, after] = both(id);
        if has_succeeded(issued, before, after) {
            news.succeeded.extend(issued.action);
            foreseen.extend(issued.task.action_type().filter(|action| action.affects_state()).map(|_| id));
        } else {
            news.is_surprising = true;
            news.is_futile |= state(before) == state(after) && before.failure == after.failure;
        }
    }
    let is_explained = |id: &String| {
        is_unchanged(both(id)) && (foreseen.contains(id.as_str()) || state(both(id)[0]) == state(both(id)[1]))
    };
    let published = |member: &MemberReport| -> Vec<(String, String)> {
        let all = member.attributes.iter();
        all.filter_map(|(name, attribute)| Some((name.clone(), attribute.published.clone()?))).collect()
    };
    let are_attributes_changed = published(old) != published(new);
    news.is_futile &= !are_attributes_changed;
    let ids = || old.report.keys().chain(new.report.keys());
    news.has_new_attributes = are_attributes_changed
        || ids().map(|id| both(id)).any(|[old, new]| old.promotion_score != new.promotion_score);
    news.is_surprising |= old.is_leaving != new.is_leaving || !ids().all(is_explained);
    news
}

fn has_succeeded(issued: &Issued, before: &Instance, after: &Instance) -> bool {
    let level = match (issued.task.action_type(), issued.expected_code) {
        // Its effect is an attribute, which ends the transition in any case.
        (None, _) => return !matches!(issued.task, Task::Unfence { .. }),
        (Some(ActionType::Notify), _) => return true,
        (Some(ActionType::Monitor), exit_code::NOT_RUNNING) => Level::Stopped,
        (Some(ActionType::Monitor), exit_code::RUNNING_PROMOTED) => Level::Promoted,
        (Some(ActionType::Monitor | ActionType::MigrateTo), _) => Level::Started,
        // A failed instance is demoted before its stop, whatever its level.
        (Some(ActionType::Demote), _) if before.level == Level::Stopped => Level::Stopped,
        (Some(action), _) => action.verb().leads_to().unwrap_or(before.level),
    };
    (after.level, after.condition, &after.failure) == (level, Condition::Good, &before.failure)
}
