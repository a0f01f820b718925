//! Maps each CLI request to the role that it requires.

use control::Role;
use gluster_api::geo::GeoCommand;
use gluster_api::rebalance::RemovalStep;
use gluster_api::snapshot::SnapshotCommand;
use gluster_api::{Request, StatisticsQuery};

/// Returns the least privileged access role that a user needs for this request from the `gluster` CLI.
pub fn required(request: &Request) -> Role {
    use Request::*;
    match request {
        Peers
        | Volumes
        | Options
        | OpVersion
        | WorkingDirectory
        | Workers
        | Status { .. }
        | BrickTable { .. }
        | Task { .. }
        | Crawls { .. }
        | Geo(GeoCommand::Status | GeoCommand::Copies { .. })
        | Snapshot(SnapshotCommand::List | SnapshotCommand::Status { .. })
        | RebalanceStatus { stops: false, .. }
        | RemoveBricks { step: RemovalStep::Status, .. } => Role::View,
        Start { force: false, .. }
        | Stop { force: false, .. }
        | Heal { .. }
        | Scrub { starts: true, .. }
        | StartRebalance { .. }
        | RebalanceStatus { stops: true, .. }
        | Profile { .. }
        | Statistics { query: StatisticsQuery::Periods { .. }, .. }
        | RotateLogs { .. } => Role::Operate,
        // These reveal the volume's password or users' file names, or write files as root.
        Volfile { .. }
        | Statistics { query: StatisticsQuery::Busiest { .. }, .. }
        | Quota { .. }
        | Scrub { starts: false, .. }
        | Statedump { .. }
        | GetState { .. }
        | GetVolumeOptions { .. } => Role::Admin,
        Start { force: true, .. }
        | Stop { force: true, .. }
        | Probe { .. }
        | Detach { .. }
        | Adopt { .. }
        | HandBack
        | ResetIdentity
        | SwitchBrick { .. }
        | Create { .. }
        | CreateWithThinArbiter { .. }
        | Delete { .. }
        | Set { .. }
        | Reset { .. }
        | SetHealing { .. }
        | Bitrot { .. }
        | Snapshot(_)
        | Geo(_)
        | AddBricks { .. }
        | RemoveBricks { .. }
        | ReplaceBrick { .. }
        | ResetBrick { .. }
        | Sync { .. }
        | ClearLocks { .. }
        | AcceptingLoss(_)
        | CommitBrick { .. } => Role::Admin,
    }
}
