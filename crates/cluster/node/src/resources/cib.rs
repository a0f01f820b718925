//! A CIB with its text and its meaning.

use std::sync::Arc;

use cluster_cib::{Element, Finding, Reading};
use cluster_model::Configuration;

use crate::clock;
use crate::node::Node;

pub struct Cib {
    element: Element,
    text: String,
    configuration: Arc<Configuration>,
    warnings: Vec<String>,
    findings: Vec<Finding>,
}

impl Cib {
    pub fn new(element: Element, node: &Node) -> Self {
        let Reading { mut configuration, warnings, findings, .. } =
            cluster_cib::read(&element, &clock::local_time());
        configuration.options.has_external_fencing |= node.names().any(|(_, name)| node.has_methods(&name));
        Self {
            text: element.to_string(),
            element,
            configuration: Arc::new(configuration),
            warnings,
            findings,
        }
    }

    /// Reads the CIB again if a date expression may have changed its value. Returns whether it did.
    pub fn refresh(&mut self, node: &Node) -> bool {
        let is_due = |until_s: i64| until_s <= clock::timestamp().as_second();
        let is_outdated = self.configuration.valid_until_s.is_some_and(is_due);
        if is_outdated {
            *self = Self::new(std::mem::take(&mut self.element), node);
        }
        is_outdated
    }

    pub fn element(&self) -> &Element {
        &self.element
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn configuration(&self) -> &Arc<Configuration> {
        &self.configuration
    }

    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// A sentence for each warning and finding.
    pub fn remarks(&self) -> impl Iterator<Item = String> {
        self.warnings.iter().cloned().chain(self.findings.iter().map(ToString::to_string))
    }
}

/// `admin_epoch`, `epoch` and `num_updates`. The greater is the newer.
pub fn version(cib: &Element) -> [u64; 3] {
    ["admin_epoch", "epoch", "num_updates"]
        .map(|part| cib.get(part).and_then(|n| n.parse().ok()).unwrap_or_default())
}
