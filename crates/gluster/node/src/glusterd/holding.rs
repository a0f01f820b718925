//! Enforces what a stored unsupported setting prevents: changes to a held volume, and serving volfiles.

use gluster_api::quota::QuotaCommand;
use gluster_api::rebalance::RemovalStep;
use gluster_api::{Implementation, Refusal, Request, Volume};
use gluster_conf::findings::{self, Component, Finding};
use gluster_conf::store::Companion;
use gluster_engine::pool::Pool;
use support::Risk;

use super::local_server::LocalServer;
use super::store_files;

/// Lists the settings that Lockstep does not support in this server's glusterd.vol and in the additional
/// files in `glusterd`'s working directory. Those files are read on each call, so removing one takes
/// effect at once.
pub fn server_findings(local: &LocalServer) -> Vec<Finding> {
    let directory = &local.settings.directory;
    let mut found = local.settings.findings.clone();
    for kind in Companion::unsupported() {
        let paths = conf::include::matches(&conf::FileSystem, &directory.join("options"), kind.pattern)
            .unwrap_or_default();
        found.extend(paths.iter().filter_map(|path| {
            let name = path.strip_prefix(directory).unwrap_or(path).to_string_lossy();
            kind.check(&name, &store_files::text(path).unwrap_or_default())
        }));
    }
    found
}

/// Whether volfiles must be withheld from other hosts, because GlusterFS would restrict access to them in
/// a way that Lockstep cannot.
pub fn withholds_volfiles(local: &LocalServer) -> bool {
    server_findings(local).iter().any(|finding| finding.setting.risk == Risk::Unsafe)
}

/// Refuses a request that would change a volume, or make Lockstep serve it, while the volume has an unsafe
/// unsupported setting. Stopping and deleting stay possible, as does handing a brick to GlusterFS. The module
/// `option_changes` checks changes of options.
pub fn check_not_held(pool: &Pool, request: &Request) -> Result<(), Refusal> {
    let (name, component): (&str, Component) = match request {
        Request::Start { volume, .. } => (volume, Component::Bricks),
        Request::AddBricks { volume, .. }
        | Request::ReplaceBrick { volume, .. }
        | Request::ResetBrick { volume, .. }
        | Request::CommitBrick { volume, .. }
        | Request::RemoveBricks {
            volume,
            step: RemovalStep::Start | RemovalStep::Commit | RemovalStep::Force,
            ..
        }
        | Request::StartRebalance { volume, .. }
        | Request::SetHealing { volume, .. }
        | Request::Bitrot { volume, .. }
        | Request::Profile { volume, .. } => (volume, Component::Clients),
        Request::Quota { volume, command } if *command != QuotaCommand::Disable => {
            (volume, Component::Clients)
        }
        Request::SwitchBrick { brick, implementation: Implementation::Lockstep, .. } => {
            let has_it =
                |volume: &&Volume| volume.bricks.iter().any(|own| own.to_string() == brick.to_string());
            // GlusterFS's brick implements even the settings that are safe to ignore, and switching would
            // lose them.
            let mut found: Vec<Finding> =
                pool.volumes.iter().filter(has_it).flat_map(Volume::findings).collect();
            found.retain(|finding| finding.component == Component::Bricks);
            return if found.is_empty() { Ok(()) } else { Refusal::new(findings::lines(&found)) };
        }
        _ => return Ok(()),
    };
    pool.volume(name).map_or(Ok(()), |volume| check_volume(volume, component))
}

/// Refuses if the volume has a GlusterFS setting that Lockstep does not support and that the given part of
/// Lockstep (`component`) cannot safely ignore.
pub fn check_volume(volume: &Volume, component: Component) -> Result<(), Refusal> {
    match &volume.blocking_findings(component)[..] {
        [] => Ok(()),
        holds => Refusal::new(format!(
            "Volume {} is held because of unsupported settings. Remove these settings with 'gluster volume reset', or hand the pool back:\n{}",
            volume.name,
            findings::lines(holds)
        )),
    }
}
