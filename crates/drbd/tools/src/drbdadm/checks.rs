//! The checks that drbdadm applies to a configuration before it runs a command.

use std::os::unix::fs::PermissionsExt;

use conf::Diagnostic;
use drbd_conf::consistency;
use drbd_conf::model::{Config, Resource, Setting, Volume};

use super::cli::Cli;
use super::select::Selected;
use super::{EXIT_CONFIGURATION, EXIT_USAGE, has_colour};

/// Fails `proxy-up` and `proxy-down` as drbd-utils does without a proxy section. DRBD Proxy is not supported.
pub(super) fn refuse_proxy(cli: &Cli, selected: &[Selected<'_>], node: &str) -> u8 {
    if cli.resources == ["all"] {
        eprintln!("WARN: no normal resources defined for this host ({node})!?");
    }
    if cli.resources != ["all"] {
        for name in selected.iter().map(|one| &one.resource.name.text) {
            eprintln!("There is no proxy config for host {node} in resource {name}.");
        }
    }
    EXIT_USAGE
}

/// Warns about `allow-two-primaries` without fencing. Two disconnected primaries both keep writing, which
/// ends in a split brain and the loss of one node's writes.
pub(super) fn warn_of_two_primaries(resource: &Resource, node: &str) {
    let last = |settings: &[Setting], name: &str| {
        settings.iter().rfind(|setting| setting.option.name == name).map(|setting| setting.value.clone())
    };
    if last(&resource.sections.net, "allow-two-primaries").as_deref() != Some("yes") {
        return;
    }
    let unfenced =
        |volume: &Volume| last(&volume.disk_options, "fencing").is_none_or(|policy| policy == "dont-care");
    if resource.host(node).is_some_and(|host| host.volumes.iter().any(unfenced)) {
        let name = &resource.name.text;
        eprintln!("WARNING: {name} allows two primaries, but has no fencing for when they disconnect:");
        eprintln!("WARNING: both would keep writing, and one node's writes would have to be discarded.");
        eprintln!("  = help: `fencing resource-and-stonith;` in the disk section, and a fence-peer handler");
    }
}

/// Prints the configuration's inconsistencies. Fails if any is an error, whatever the command.
pub(super) fn check_consistency(config: &Config, node: &str) -> Result<(), u8> {
    let findings = consistency::findings(config, node);
    for finding in &findings {
        eprint!("{}", finding.render(&config.sources, has_colour()));
    }
    if findings.iter().all(Diagnostic::is_warning) { Ok(()) } else { Err(EXIT_CONFIGURATION) }
}

/// Warns about world-readable configuration files that contain a shared secret, or fails if `is_required` is
/// set.
pub(super) fn check_secret_permissions(config: &Config, is_required: bool) -> Result<(), u8> {
    let nets = config.resources.iter().map(|r| &r.sections.net).chain(config.common.iter().map(|c| &c.net));
    let mut reported = Vec::new();
    for setting in nets.flatten().filter(|setting| setting.option.is_secret()) {
        let path = config.sources.path(setting.span.file);
        let mode = std::fs::metadata(path).map_or(0, |metadata| metadata.permissions().mode());
        if mode & 0o004 == 0 || reported.contains(&path) {
            continue;
        }
        reported.push(path);
        let level = if is_required { "error" } else { "warning" };
        eprintln!("{level}: {} holds a shared-secret, and is world-readable", path.display());
        eprintln!("  = help: chmod o-rwx {}", path.display());
    }
    if is_required && !reported.is_empty() { Err(EXIT_CONFIGURATION) } else { Ok(()) }
}

/// Checks that this machine has each resource's local address. Otherwise the resource would wait for its peer
/// forever.
pub(super) fn verify_addresses(config: &Config, selected: &[Selected<'_>], node: &str) -> Result<(), u8> {
    let mut is_valid = true;
    for resource in selected.iter().map(|selected| selected.resource) {
        let Some(host) = resource.host(node) else { continue };
        let Some(address) = &host.address else { continue };
        let mut probe = address.to_socket_addr();
        probe.set_port(0);
        if std::net::UdpSocket::bind(probe).is_ok() {
            continue;
        }
        is_valid = false;
        let message = format!(
            "in resource {}, on {}: IP {} not found on this host",
            resource.name.text,
            host.names_text(),
            address.written
        );
        let finding = Diagnostic::error(message, address.span, "")
            .help("give this machine the address, or `disable-ip-verification;` in the global section");
        eprint!("{}", finding.render(&config.sources, has_colour()));
    }
    if is_valid { Ok(()) } else { Err(EXIT_CONFIGURATION) }
}
