//! A node in the working model.

use std::collections::{BTreeMap, HashMap, HashSet};

use cluster_model::{Attributes, NodeStatus, Score};

#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct NodeId(pub usize);

#[derive(Default)]
pub struct Node<'a> {
    pub id: &'a str,
    pub name: &'a str,
    pub status: Option<&'a NodeStatus>,
    pub attributes: Attributes,
    pub is_online: bool,
    /// Why it must be fenced.
    pub unclean_reason: Option<String>,
    /// It left the membership, so it may be trying to fence this partition too.
    pub is_lost: bool,
    pub is_pending: bool,
    pub is_standby: bool,
    pub is_standby_on_fail: bool,
    pub is_in_maintenance: bool,
    pub is_shutting_down: bool,
    pub is_expected_up: bool,
    pub is_dc: bool,
    pub is_ping: bool,
    /// By a primitive's id, both with and without an instance number.
    pub failures: HashMap<&'a str, FailureTally>,
    /// The primitives of promotable clones that are known to have no active instance on this node.
    pub stopped_promotables: HashSet<&'a str>,
    /// The capacity that the primitives assigned so far have left.
    pub capacity: BTreeMap<&'a str, i64>,
    pub assigned_count: usize,
}

#[derive(Clone, Copy, Default)]
pub struct FailureTally {
    pub count: Score,
    pub last_s: Option<i64>,
}

impl Node<'_> {
    pub fn is_unclean(&self) -> bool {
        self.unclean_reason.is_some()
    }

    pub fn is_clean(&self) -> bool {
        self.is_online && !self.is_unclean()
    }

    /// Whether resources may be assigned to it.
    pub fn is_available(&self) -> bool {
        self.is_online
            && self.unclean_reason.is_none()
            && !(self.is_standby || self.is_shutting_down || self.is_in_maintenance)
    }

    /// Keeps the first reason.
    pub fn mark_unclean(&mut self, reason: impl Into<String>) {
        self.unclean_reason.get_or_insert_with(|| reason.into());
    }

    pub fn attribute(&self, name: &str) -> Option<&str> {
        self.attributes.get(name).map(String::as_str)
    }
}
