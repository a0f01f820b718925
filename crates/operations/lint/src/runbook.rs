//! Scripts, terminal transcripts and Markdown documents. Nothing in them is executed or expanded.

mod claims;
mod commands;
mod files;
mod shell;
mod volumes;

use crate::input::{Document, Root};
use crate::model::System;
use crate::{Code, Report, checks};

/// Lints a runbook: its commands, the configuration files that they produce, and the claims in its prose.
/// Returns the configuration that the runbook describes.
pub fn check(document: &Document, report: &mut Report) -> System {
    let commands = shell::commands(document);
    let root = files::extract(document, &commands, report);
    let mut system = System { is_excerpt: true, ..System::read(&root, report) };
    system.gluster.volumes = volumes::created(&commands, report);
    system.network.subnets = commands::networks(&commands).filter_map(|(_, subnet)| subnet).collect();
    // Documents leave parts out, and scripts fill in variables.
    for finding in &mut report.findings {
        finding.note_if(matches!(finding.code, Code::Syntax | Code::Invalid | Code::HostsMalformed));
    }
    checks::all(&system, report);
    commands::check(&commands, report);
    commands::mkfs(&commands, &system, report);
    claims::check(document, &commands, &system, report);
    report.files.push(document.file.to_string());
    system
}

/// Checks root's shell history. It yields only notes, because those commands have already run.
pub fn check_history(root: &Root, report: &mut Report) {
    for history in ["/root/.bash_history", "/root/.zsh_history"].iter().filter_map(|path| root.optional(path))
    {
        let commands = shell::commands(&history);
        let mut past = Report::default();
        commands::check(&commands, &mut past);
        claims::network_names(&history, &commands, &mut past);
        past.findings.iter_mut().for_each(|finding| finding.note_if(true));
        report.findings.append(&mut past.findings);
    }
}
