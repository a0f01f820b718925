//! What a status display includes.

use std::collections::BTreeSet;

/// A part of the display that `--include` and `--exclude` can name.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Section {
    Stack,
    Dc,
    Times,
    Counts,
    Options,
    MaintenanceMode,
    Nodes,
    Resources,
    Reasons,
    Attributes,
    FailCounts,
    Operations,
    Failures,
    FencingFailed,
    FencingPending,
    FencingSucceeded,
    Bans,
}

#[derive(Clone, Debug, Default)]
pub struct Options {
    pub sections: BTreeSet<Section>,
    pub shows_inactive: bool,
    /// Node ids, each clone instance, and failures as they are recorded.
    pub shows_detail: bool,
    pub shows_timing: bool,
    /// Every fencing action, instead of the latest of each kind.
    pub shows_all_fencing: bool,
    pub groups_by_node: bool,
    /// Primitives are counted by their agents instead of listed.
    pub is_brief: bool,
    /// Only bans whose ids start with this are shown.
    pub ban_prefix: String,
    /// The names of the nodes to show; `None` for all.
    pub nodes: Option<Vec<String>>,
    /// The ids of the resources to show; `None` for all.
    pub resources: Option<Vec<String>>,
}

impl Section {
    pub const SUMMARY: &[Self] = &[Self::Stack, Self::Dc, Self::Times, Self::Counts, Self::MaintenanceMode];
    pub const FENCING: &[Self] = &[Self::FencingFailed, Self::FencingPending, Self::FencingSucceeded];

    /// The names of sections and of sets of them. Lockstep has no tickets, so that section is always empty.
    pub const NAMES: &[(&str, &[Self])] = &[
        ("attributes", &[Self::Attributes]),
        ("bans", &[Self::Bans]),
        ("counts", &[Self::Counts]),
        ("dc", &[Self::Dc]),
        ("failcounts", &[Self::FailCounts]),
        ("failures", &[Self::Failures]),
        ("fencing", Self::FENCING),
        ("fencing-failed", &[Self::FencingFailed]),
        ("fencing-pending", &[Self::FencingPending]),
        ("fencing-succeeded", &[Self::FencingSucceeded]),
        ("maint-mode", &[Self::MaintenanceMode]),
        ("nodes", &[Self::Nodes]),
        ("operations", &[Self::Operations]),
        ("options", &[Self::Options]),
        ("reasons", &[Self::Reasons]),
        ("resources", &[Self::Resources]),
        ("stack", &[Self::Stack]),
        ("summary", Self::SUMMARY),
        ("tickets", &[]),
        ("times", &[Self::Times]),
    ];

    pub fn all() -> BTreeSet<Self> {
        Self::NAMES.iter().flat_map(|(_, sections)| *sections).copied().collect()
    }

    /// What the text has unless options say otherwise.
    pub fn usual() -> BTreeSet<Self> {
        let below = &[
            Self::Nodes,
            Self::Resources,
            Self::Reasons,
            Self::Failures,
            Self::FencingFailed,
            Self::FencingPending,
        ];
        Self::SUMMARY.iter().chain(below).copied().collect()
    }
}

impl Options {
    /// The usual sections with all resources, as in `crm_mon --inactive`.
    pub fn full() -> Self {
        Self { sections: Section::usual(), shows_inactive: true, ..Self::default() }
    }

    pub fn has(&self, section: Section) -> bool {
        self.sections.contains(&section)
    }

    pub fn shows_node(&self, name: &str) -> bool {
        self.nodes.as_ref().is_none_or(|nodes| nodes.iter().any(|node| node.eq_ignore_ascii_case(name)))
    }

    /// Whether the resource filter names this id, if there is such a filter.
    pub fn names_resource(&self, id: &str) -> bool {
        self.resources.as_ref().is_none_or(|resources| resources.iter().any(|resource| resource == id))
    }
}
