//! Handlers and agents that the configuration names and the host lacks.

use std::path::Path;

use conf::Files;

use crate::input::{Location, Root};
use crate::model::System;
use crate::model::cib::Primitive;
use crate::{Code, Host, Product, Report};

/// The directories in which the cluster daemon looks for fence agents.
const PROGRAM_DIRECTORIES: &[&str] =
    &["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

const UNIT_DIRECTORIES: &[&str] = &[
    "/etc/systemd/system",
    "/run/systemd/system",
    "/run/systemd/generator",
    "/run/systemd/generator.late",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// Fence agents that need no installed program: Lockstep implements them itself, or they only redirect to the
/// fence devices in the CIB.
const BUILT_IN_FENCE_AGENTS: &[&str] = &["fence_openstack", "fence_pcmk"];

/// Reports configured handlers and agents that `host` lacks. If lint is checking a copy of a server's files,
/// passed as `copy`, a program in there also counts as installed.
pub fn check(system: &System, copy: Option<&Root>, host: &Host, report: &mut Report) {
    let is_copied = |path: &str| copy.is_some_and(|root| root.exists(Path::new(path)));
    let lacks = |path: &str| host.lacks_program(path) && !is_copied(path);
    let lacks_fence_agent = |agent: &str| match agent {
        _ if BUILT_IN_FENCE_AGENTS.contains(&agent) => false,
        _ if agent.starts_with('/') => lacks(agent),
        _ => PROGRAM_DIRECTORIES.iter().all(|directory| lacks(&format!("{directory}/{agent}"))),
    };
    let missing = |report: &mut Report, at: &Location, what: String| {
        report.add(Code::ProgramMissing, at, format!("{what} is not installed on this host"));
    };
    report.about(Product::Drbd, |report| {
        for (name, handler) in system.drbd.iter().flat_map(|resource| resource.handlers()) {
            for program in drbd_conf::handlers::programs(&handler.text).filter(|program| lacks(program)) {
                missing(report, &handler.at, format!("{program}, which the {name} handler runs,"));
            }
        }
    });
    report.about(Product::Cluster, |report| {
        for node in system.cman.iter().flat_map(|cman| &cman.nodes) {
            for agent in node.fence_agents.iter().filter(|agent| lacks_fence_agent(agent)) {
                missing(report, &node.at, format!("the fence agent {agent}"));
            }
        }
        for primitive in system.cib.iter().flat_map(|cib| &cib.primitives) {
            let Primitive { id, class, provider, agent, at, .. } = primitive;
            let lacks_script = || lacks(&format!("/etc/init.d/{agent}"));
            let lacks_unit = || unit_paths(agent).all(|path| host.lacks(&path) && !is_copied(&path));
            let is_missing = match (class.as_str(), provider.as_str(), agent.as_str()) {
                ("ocf", "lockstep", _) | ("ocf", "pacemaker", "controld") => false,
                ("ocf", ..) => lacks(&format!("/usr/lib/ocf/resource.d/{provider}/{agent}")),
                ("stonith", ..) => agent.starts_with("fence_") && lacks_fence_agent(agent),
                ("systemd" | "service" | "lsb", ..) => lacks_script() && lacks_unit(),
                _ => false,
            };
            if is_missing {
                let name = [class, provider, agent].map(String::as_str).join(":").replace("::", ":");
                missing(report, at, format!("{name}, the agent of {id},"));
            }
        }
    });
}

/// Reports the programs that Lockstep's own agents run and `host` lacks. The packages do not depend on them.
pub fn check_own_agents(system: &System, host: &Host, report: &mut Report) {
    for Primitive { id, class, provider, agent, at, .. } in system.cib.iter().flat_map(|cib| &cib.primitives)
    {
        let program = match (class.as_str(), provider.as_str(), agent.as_str()) {
            ("stonith", _, "fence_openstack") => "curl",
            ("ocf", "lockstep", "IPaddr2") => "ip",
            _ => continue,
        };
        if PROGRAM_DIRECTORIES.iter().all(|directory| host.lacks_program(&format!("{directory}/{program}"))) {
            let reason =
                format!("{program}, which Lockstep's {agent} runs for {id}, is not installed on this host");
            report.add(Code::ProgramMissing, at, reason);
        }
    }
}

/// The paths at which systemd would look for a unit, or for the template of an instance.
fn unit_paths(name: &str) -> impl Iterator<Item = String> {
    let (stem, suffix) = match name.rsplit_once('.') {
        Some((stem, suffix @ ("service" | "socket" | "mount" | "timer" | "path" | "target"))) => {
            (stem, suffix)
        }
        _ => (name, "service"),
    };
    let template = stem.split_once('@').map(|(template, _)| format!("{template}@.{suffix}"));
    let files: Vec<String> = template.into_iter().chain([format!("{stem}.{suffix}")]).collect();
    UNIT_DIRECTORIES
        .iter()
        .flat_map(move |directory| files.clone().into_iter().map(move |file| format!("{directory}/{file}")))
}
