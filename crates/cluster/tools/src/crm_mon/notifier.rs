//! `crm_mon --external-agent`: calls a program for each new result of an operation in the cluster.

use std::collections::{BTreeMap, BTreeSet};

use cluster_agents::alerts::{Dispatcher, Event};
use cluster_api::fencing::{self, EventState};
use cluster_manager_api::{Status, results};
use cluster_model::OperationRecord;
use jiff::Timestamp;

/// Tells a result from the others on its node, also after that node's daemon has restarted.
type ResultId = (String, i64, Option<i64>);

pub struct Notifier<'a> {
    agent: &'a str,
    recipient: Option<&'a str>,
    dispatcher: Dispatcher,
    began: Timestamp,
    /// By node. A node that is missing from a status keeps its entry.
    seen: BTreeMap<String, BTreeSet<ResultId>>,
    seen_fencings: BTreeSet<(u64, u64)>,
}

impl<'a> Notifier<'a> {
    pub fn new(agent: &'a str, recipient: Option<&'a str>) -> Self {
        Self {
            agent,
            recipient,
            dispatcher: Dispatcher::default(),
            began: Timestamp::now(),
            seen: BTreeMap::new(),
            seen_fencings: BTreeSet::new(),
        }
    }

    pub fn report_results(&mut self, status: &Status) {
        for (node, resource, record) in self.new_results(status) {
            self.send(&Event::Resource { node, resource, record: &record });
        }
    }

    fn new_results<'s>(&mut self, status: &'s Status) -> Vec<(&'s str, &'s str, OperationRecord)> {
        let mut new = Vec::new();
        for (node, report) in &status.reports {
            let earlier = self.seen.get(node);
            let mut current = BTreeSet::new();
            for (resource, instance) in report {
                for record in results(instance) {
                    let id = (resource.clone(), record.call_id, record.changed_s);
                    let ended_s =
                        record.changed_s.unwrap_or_default().saturating_add_unsigned(record.took_ms / 1000);
                    let is_new =
                        earlier.map_or(ended_s >= self.began.as_second(), |seen| !seen.contains(&id));
                    new.extend(is_new.then_some((node.as_str(), resource.as_str(), record)));
                    current.insert(id);
                }
            }
            self.seen.insert(node.clone(), current);
        }
        new.sort_by_key(|(node, _, record)| (record.changed_s, *node, record.call_id));
        new
    }

    /// `history` has the newest event first.
    pub fn report_fencings(&mut self, history: &[fencing::Event]) {
        let has_ended = |event: &&fencing::Event| {
            event.state != EventState::Pending && event.changed_us >= self.began.as_microsecond()
        };
        let ended: Vec<&fencing::Event> = history.iter().rev().filter(has_ended).collect();
        let new = ended.iter().filter(|event| !self.seen_fencings.contains(&(event.id, event.revision)));
        new.for_each(|event| self.send(&Event::Fencing(event)));
        self.seen_fencings = ended.iter().map(|event| (event.id, event.revision)).collect();
    }

    fn send(&self, event: &Event<'_>) {
        if event.is_news() {
            self.dispatcher.send_external(self.agent, self.recipient, event);
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster_manager_api::{History, Instance};

    use super::*;

    #[test]
    fn each_result_since_the_start_is_new_once() {
        let mut notifier = Notifier::new("", None);
        let began_s = notifier.began.as_second();
        let mut new_among = |calls: &[i64]| {
            let record = |&call_id: &i64| OperationRecord {
                call_id,
                changed_s: Some(began_s + call_id - 2),
                ..Default::default()
            };
            let recent: Vec<_> = calls.iter().map(record).collect();
            let history =
                History { operations: Vec::from_iter(recent.last().cloned()), recent, ..History::default() };
            let report = [("db".to_owned(), Instance { history: Some(history), ..Instance::default() })];
            let reports = (!calls.is_empty()).then(|| ("a".to_owned(), report.into()));
            let status = Status { reports: reports.into_iter().collect(), ..Status::default() };
            notifier.new_results(&status).iter().map(|(.., record)| record.call_id).collect::<Vec<_>>()
        };
        assert_eq!(new_among(&[1, 2]), [2]);
        assert!(new_among(&[]).is_empty());
        assert_eq!(new_among(&[2, 3, 4]), [3, 4]);
    }
}
