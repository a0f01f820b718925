//! Checks corosync.conf and cluster.conf with the cluster daemon's own parser.

use std::path::Path;

use cluster_conf::{COROSYNC_CONF, Settings};
use conf::{Files, Sources, Span};

use crate::input::Root;
use crate::model::System;
use crate::{Code, Report};

/// Adds a lint finding for each setting in corosync.conf or cluster.conf that Lockstep's cluster daemon does
/// not support. Returns the parsed settings, or `None` if the daemon would refuse the files.
pub fn check(system: &System, root: &Root, report: &mut Report) -> Option<Settings> {
    let cluster = system.cluster()?;
    if !root.exists(Path::new(COROSYNC_CONF)) {
        let reason = format!("Lockstep's cluster daemon needs {COROSYNC_CONF} beside cluster.conf");
        report.add(Code::Unsupported, &cluster.totem_at, reason).mend("write one with a totem section");
        return None;
    }
    let mut sources = Sources::new();
    let settings = Settings::read(&mut sources, root, Path::new("/"));
    let at = |span: Option<Span>| {
        let place = span.and_then(|span| Some(root.optional(sources.path(span.file))?.at(span.start)));
        place.unwrap_or_else(|| cluster.totem_at.clone())
    };
    match settings {
        Ok(settings) => {
            for found in &settings.unsupported {
                report.add(Code::Unsupported, &at(Some(found.span)), found.unsupported.to_string());
            }
            Some(settings)
        }
        Err(refusal) => {
            let reason = format!("Lockstep's cluster daemon would not start: {}", refusal.message());
            let finding = report.add(Code::Unsupported, &at(refusal.span()), reason);
            if let Some(advice) = refusal.advice() {
                finding.mend(advice);
            }
            None
        }
    }
}
