//! Mistakes in typed commands. Messages never quote a whole command, which may hold a password.

use ipnet::Ipv4Net;

use super::shell::Command;
use crate::model::System;
use crate::{Code, Report};

pub fn check(commands: &[Command], report: &mut Report) {
    let uuid = regex!("^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){4}[0-9a-fA-F]{8}$");
    let is_http = |package: &&str| package.starts_with("http://") && package.ends_with(".rpm");
    for (index, command) in commands.iter().enumerate() {
        match command.operands()[..] {
            // A server and a volume can share a name, but not an ID.
            ["nova", "volume-attach", server, volume, ..]
            | ["openstack", "server", "add", "volume", server, volume, ..]
                if server == volume && uuid.is_match(server) =>
            {
                let reason = format!(
                    "volume-attach is given the UUID {server} twice, as the server and as the volume"
                );
                report.add(Code::AttachSameId, &command.at, reason);
            }
            [
                manager @ ("apt-get" | "apt" | "aptitude" | "yum" | "dnf" | "zypper"),
                "install",
                ref packages @ ..,
            ] if packages.contains(&"install") => {
                let reason =
                    format!("`{manager} install` is typed twice, so its words are taken for package names");
                report.add(Code::InstallRepeated, &command.at, reason);
            }
            ["rpm", ref packages @ ..] if command.option("-q").is_none() && packages.iter().any(is_http) => {
                let reason =
                    "rpm fetches a package over plain HTTP, and installs it even if it cannot verify it";
                report.add(Code::InstallUnverified, &command.at, reason);
            }
            ["nova", "boot", ..] | ["openstack", "server", "create", ..] => {
                let sleeps = commands.get(index + 1).is_some_and(|next| next.words()[0] == "sleep");
                if sleeps && command.option("--hint").or(command.option("--server-group")).is_none() {
                    let reason = "a pause between boots does not keep servers off the same hypervisor";
                    report.add(Code::BootNoAntiAffinity, &command.at, reason);
                }
            }
            _ => {}
        }
    }
}

/// Returns the names and subnets of the OpenStack networks that these shell commands create with `nova`,
/// `openstack` or `neutron`.
pub fn networks(commands: &[Command]) -> impl Iterator<Item = (&str, Option<Ipv4Net>)> {
    commands.iter().filter_map(|command| match command.operands()[..] {
        ["nova", "network-create", name, subnet, ..] => Some((name, subnet.parse().ok())),
        ["openstack", "network", "create", .., name] | ["neutron", "net-create", name, ..] => {
            Some((name, None))
        }
        _ => None,
    })
}

/// Checks each `mkfs.gfs2` command in a runbook against the name and node count of the cluster that the same
/// runbook configures.
pub fn mkfs(commands: &[Command], system: &System, report: &mut Report) {
    let Some(cluster) = system.cluster() else { return };
    for command in commands.iter().filter(|command| command.words()[0] == "mkfs.gfs2") {
        let Some((table, _)) = command.option("-t").and_then(|table| table.split_once(':')) else { continue };
        if let Some(name) = cluster.get("cluster_name").map(|name| name.text.as_str())
            && name != table
            && ![name, table].concat().contains('$')
        {
            let reason =
                format!("the file system will not mount: it is made for cluster {table}, not {name}");
            report.add(Code::MkfsMismatch, &command.at, reason).mend(format!("write `-t {name}:NAME`"));
        }
        if command.option("-j").unwrap_or("1") == "1" && cluster.nodes.len() > 1 {
            let reason = "the file system gets one journal, so only one node can mount it";
            report
                .add(Code::MkfsMismatch, &command.at, reason)
                .mend(format!("write `-j {}`", cluster.nodes.len()));
        }
    }
}
