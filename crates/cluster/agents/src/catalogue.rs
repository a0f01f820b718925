//! Where the agents of each class are installed.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use cluster_model::Agent;

use crate::systemd;

/// The resource classes, in the order in which Pacemaker lists them.
pub const CLASSES: [&str; 5] = ["ocf", "lsb", "service", "systemd", "stonith"];

pub const OCF_ROOT: &str = "/usr/lib/ocf";
const OCF_PROVIDERS: &str = "/usr/lib/ocf/resource.d";
const INIT_SCRIPTS: &str = "/etc/init.d";
/// Searched after `PATH`.
const FENCE_AGENTS: &str = "/usr/sbin";

const OWN_PROVIDER: &str = "lockstep";
const OWN_AGENTS: [&str; 5] = ["Filesystem", "IPaddr2", "anything", "controld", "drbd"];

/// Programs that are named like fence agents, but are none.
const NOT_FENCE_AGENTS: [&str; 4] = ["fence_ack_manual", "fence_legacy", "fence_node", "fence_tool"];

/// What carries out an agent's actions on this node.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum Implementation {
    /// `lockstep ocf`.
    Own,
    Ocf(PathBuf),
    InitScript(PathBuf),
    /// A systemd unit, which need not exist.
    Unit,
    Fence(PathBuf),
    /// `stonith:null`, which fences no node, or `fence_watchdog`, which only says where the watchdog counts.
    NoFence,
}

impl Implementation {
    /// `None` if the agent is not installed, or its name is not a plain file name.
    pub fn of(agent: &Agent) -> Option<Self> {
        if agent.class == "stonith" && agent.name == "external/sbd" {
            return Some(Self::Fence(crate::tools::path("fence_external_sbd")));
        }
        let name = file_name(&agent.name)?;
        let unit = systemd::is_unit_name(name).then_some(Self::Unit);
        match agent.class.as_str() {
            "ocf" => match (file_name(agent.provider.as_deref().unwrap_or("heartbeat"))?, name) {
                (OWN_PROVIDER, _) => OWN_AGENTS.contains(&name).then_some(Self::Own),
                // Pacemaker's agent drives the kernel's lock manager, and Lockstep's is in the cluster daemon.
                ("pacemaker", "controld") => Some(Self::Own),
                (provider, _) => file(&Path::new(OCF_PROVIDERS).join(provider), name).map(Self::Ocf),
            },
            "lsb" | "service" => file(Path::new(INIT_SCRIPTS), name).map(Self::InitScript).or(unit),
            "systemd" => unit,
            "stonith" if ["null", "fence_watchdog"].contains(&name) => Some(Self::NoFence),
            "stonith" if name.starts_with("fence_") => {
                fence_directories().iter().find_map(|directory| file(directory, name)).map(Self::Fence)
            }
            _ => None,
        }
    }
}

fn file_name(name: &str) -> Option<&str> {
    Some(name).filter(|name| !name.is_empty() && !name.starts_with('.') && !name.contains(['/', '\0']))
}

fn file(directory: &Path, name: &str) -> Option<PathBuf> {
    Some(directory.join(name)).filter(|path| path.is_file())
}

fn fence_directories() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let absolute = std::env::split_paths(&path).filter(|directory| directory.is_absolute());
    absolute.chain([FENCE_AGENTS.into()]).collect()
}

fn entries(directory: &Path, is_wanted: impl Fn(&std::fs::Metadata) -> bool) -> BTreeSet<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let wanted = entries.filter(|entry| entry.path().metadata().is_ok_and(|found| is_wanted(&found)));
    wanted.filter_map(|entry| Some(file_name(entry.file_name().to_str()?)?.to_owned())).collect()
}

fn programs(directory: &Path) -> BTreeSet<String> {
    entries(directory, |found| found.is_file() && found.permissions().mode() & 0o111 != 0)
}

/// The OCF providers on this node, sorted.
pub fn providers() -> Vec<String> {
    let mut providers = entries(Path::new(OCF_PROVIDERS), std::fs::Metadata::is_dir);
    providers.extend([OWN_PROVIDER, "pacemaker"].map(str::to_owned));
    providers.into_iter().collect()
}

/// The agents of a class on this node, sorted. For `ocf`, `provider` selects one provider or all.
pub fn installed(class: &str, provider: Option<&str>) -> Vec<Agent> {
    if class == "ocf" && provider.is_none() {
        return providers().iter().flat_map(|provider| installed(class, Some(provider))).collect();
    }
    let provider = provider.filter(|_| class == "ocf");
    let names: BTreeSet<String> = match (class, provider.and_then(file_name)) {
        ("ocf", Some(OWN_PROVIDER)) => OWN_AGENTS.map(str::to_owned).into(),
        ("ocf", Some(provider)) => {
            let own = (provider == "pacemaker").then(|| "controld".to_owned());
            programs(&Path::new(OCF_PROVIDERS).join(provider)).into_iter().chain(own).collect()
        }
        ("lsb", _) => programs(Path::new(INIT_SCRIPTS)),
        ("service", _) => programs(Path::new(INIT_SCRIPTS)).into_iter().chain(systemd::units()).collect(),
        ("systemd", _) => systemd::units(),
        ("stonith", _) => {
            let all = fence_directories().into_iter().flat_map(|directory| programs(&directory));
            all.filter(|name| name.starts_with("fence_") && !NOT_FENCE_AGENTS.contains(&name.as_str()))
                .collect()
        }
        _ => BTreeSet::new(),
    };
    let agent = |name: String| Agent { class: class.to_owned(), provider: provider.map(str::to_owned), name };
    names.into_iter().map(agent).collect()
}

/// Whether the agent exists on this node.
pub fn is_installed(agent: &Agent) -> bool {
    match Implementation::of(agent) {
        Some(Implementation::Unit) => systemd::exists(&agent.name),
        found => found.is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(class: &str, provider: Option<&str>, name: &str) -> Option<Implementation> {
        Implementation::of(&Agent {
            class: class.into(),
            provider: provider.map(Into::into),
            name: name.into(),
        })
    }

    #[test]
    fn a_name_cannot_leave_its_directory() {
        for class in CLASSES {
            for name in ["/bin/sh", "../../bin/sh", "../../../../../bin/sh", "fence_x/../../bin/sh", "", "*"]
            {
                assert_eq!(find(class, Some("heartbeat"), name), None, "{class}:{name}");
            }
        }
        assert_eq!(find("ocf", Some("/bin"), "sh"), None);
        assert_eq!(find("ocf", Some("../../../../bin"), "sh"), None);
        assert_eq!(find("stonith", None, "sh"), None);
        assert_eq!(installed("ocf", Some("/bin")), []);
    }

    #[test]
    fn a_service_without_an_init_script_is_a_unit() {
        for class in ["lsb", "service", "systemd"] {
            assert_eq!(find(class, None, "no-such-script@1"), Some(Implementation::Unit));
        }
        assert_eq!(find("ocf", Some("pacemaker"), "controld"), Some(Implementation::Own));
    }
}
