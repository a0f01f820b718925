//! The Node service.

mod daemon;
mod daemon_files;
mod logs;
mod mount_plan;
mod ownership;
mod shared_mounts;
mod state_directory;
mod target;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tonic::Status;

use crate::access::{APPLY_FS_GROUP, Access, Attributes, Writers, refuse_secrets};
use crate::controller::widest_access_mode;
use crate::errors::{failed, missing, require};
use crate::grpc::Methods;
use crate::messages::{
    Capabilities, Empty, NodeInfo, PublishRequest, PublishedVolume, VolumeCondition, VolumeStats,
    VolumeUsage, unit,
};
use crate::pending::Pending;
use crate::pools::Pools;
use crate::volume_id::VolumeId;
pub use daemon::{MountArguments, mount};
use mount_plan::MountPlan;
use shared_mounts::SharedMounts;
use state_directory::StateDirectory;
use target::Target;

const GET_VOLUME_STATS: i32 = 2;
const VOLUME_CONDITION: i32 = 4;
const SINGLE_NODE_MULTI_WRITER: i32 = 5;
const VOLUME_MOUNT_GROUP: i32 = 6;

/// How often the daemons' settings are copied, and failed upgrades and unmounts are repeated.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

struct Node {
    pools: Pools,
    mounts: SharedMounts,
    pending: Pending,
}

/// Takes over the state directory and the mounts in it, and adds the service.
pub fn add(methods: &mut Methods, pools: Pools, name: &str, state: &Path) -> io::Result<()> {
    let state = StateDirectory::new(state);
    let mounts = SharedMounts::take_over(state.clone())?;
    daemon_files::copy_settings(&state.daemon_files())?;
    mounts.unmount_unused()?;
    match daemon_files::later_release(&state.daemon_files()) {
        // A worker can take over only from its own release or an earlier one.
        Some(release) if mounts.has_any()? => {
            tracing::warn!("this node's mounts keep running release {release}")
        }
        _ => daemon_files::install_program(&state.daemon_files(), || mounts.mark_outdated())?,
    }
    let node = &Arc::new(Node { pools, mounts, pending: Pending::default() });
    // A mount that hangs must not delay a new certificate.
    repeat("settings", move || daemon_files::copy_settings(&state.daemon_files()).and(logs::rotate()))?;
    let kept = Arc::clone(node);
    repeat("upkeep", move || kept.mounts.unmount_unused().and(kept.mounts.upgrade_outdated()))?;

    methods.add_of(node, "/csi.v1.Node/NodePublishVolume", Node::publish);
    methods.add_of(node, "/csi.v1.Node/NodeUnpublishVolume", Node::unpublish);
    methods.add_of(node, "/csi.v1.Node/NodeGetVolumeStats", Node::stats);
    let info = NodeInfo { node_id: name.to_owned() };
    methods.add("/csi.v1.Node/NodeGetInfo", move |Empty {}| Ok(info.clone()));
    methods.add("/csi.v1.Node/NodeGetCapabilities", |Empty {}| {
        Ok(Capabilities::of_services(&[
            GET_VOLUME_STATS,
            VOLUME_CONDITION,
            SINGLE_NODE_MULTI_WRITER,
            VOLUME_MOUNT_GROUP,
        ]))
    });
    Ok(())
}

/// Fails while a mount's worker has not been replaced by the current program. That halts a rolling update.
pub fn check_upgraded(state: &Path) -> io::Result<()> {
    let state = StateDirectory::new(state);
    let mut outdated = state.mount_names()?;
    outdated.retain(|name| state.mount(name).outdated_mark().exists());
    match outdated.is_empty() {
        true => Ok(()),
        false => {
            Err(io::Error::other(format!("not upgraded yet: {}; see the plug-in's log", outdated.join(", "))))
        }
    }
}

/// Runs `task` now and then every [`UPKEEP_INTERVAL`], and logs each new error.
fn repeat(name: &str, task: impl Fn() -> io::Result<()> + Send + 'static) -> io::Result<()> {
    let run = move || {
        let mut last = None;
        loop {
            let failure = task().err().map(|why| why.to_string());
            if let Some(why) = failure.as_ref()
                && failure != last
            {
                tracing::error!("{why}");
            }
            last = failure;
            std::thread::sleep(UPKEEP_INTERVAL);
        }
    };
    std::thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
}

impl Node {
    fn publish(&self, request: PublishRequest) -> Result<Empty, Status> {
        require("volume ID", !request.volume_id.is_empty())?;
        let target = Target::new(&request.target_path)?;
        let mut access =
            Access::demand(request.volume_capability.as_ref().ok_or_else(|| missing("volume capability"))?)?;
        refuse_secrets(&request.secrets)?;
        let attributes = Attributes::read(&request.volume_context).map_err(Status::invalid_argument)?;
        let id = VolumeId::parse(&request.volume_id).map_err(Status::not_found)?;
        let servers = self.pools.servers(id.pool())?;
        target.check_parent()?;
        let _turn = self.pending.begin(target.to_string())?;

        // A node that is confined to the directory cannot read its record.
        let may_widen = access.writers() < Writers::Any && !request.readonly && !attributes.mounts_directory;
        if may_widen && let Some(mode) = widest_access_mode(servers, &id)? {
            access = access.with_mode(mode);
        }
        let mut plan = MountPlan::new(&id, attributes.mounts_directory, access.options(request.readonly));
        if access.excludes_other_nodes(request.readonly) {
            // A pod that was started before its claim excluded other nodes keeps its mount.
            if self.mounts.is_bound(&plan, &target).map_err(failed("cannot list the mounts"))? {
                return Ok(Empty {});
            }
            plan = plan.exclusive();
        }
        let shared = self.mounts.hold(servers, &plan)?;
        let below = plan.below();
        let place = shared.place(below);
        if target.shows(&place, &id)? {
            return Ok(Empty {});
        }
        let is_for_one_pod = access.writers() == Writers::OnePod;
        let _sole_turn = is_for_one_pod.then(|| self.pending.begin(id.to_string())).transpose()?;
        if is_for_one_pod && shared.is_published(&place).map_err(failed("cannot list the mounts"))? {
            return Err(Status::failed_precondition(format!(
                "{id} is ReadWriteOncePod, and another pod has it mounted"
            )));
        }
        let directory = shared.open(below, &id, servers)?;
        // The mount excludes other nodes only from the directory that it has begun with.
        if access.excludes_other_nodes(request.readonly)
            && shared
                .has_published_predecessor(&place, &directory)
                .map_err(failed("cannot examine the mounts"))?
        {
            return Err(Status::failed_precondition(format!(
                "{id} is ReadWriteOnce, and has been replaced while pods on this node use it: delete those pods"
            )));
        }
        match access.group().filter(|_| !shared.is_read_only()) {
            Some(group) if attributes.applies_fs_group => ownership::give_to_group(&directory, group)
                .map_err(failed(format_args!("cannot apply fsGroup to {id}")))?,
            Some(group) => {
                tracing::info!("{id} is not given to the fsGroup {group}, because it lacks {APPLY_FS_GROUP}")
            }
            None => {}
        }
        target.bind(&directory).map_err(failed(format_args!("cannot mount {id} on {target}")))?;
        tracing::info!("mounted {id} on {target}");
        Ok(Empty {})
    }

    fn unpublish(&self, request: PublishedVolume) -> Result<Empty, Status> {
        require("volume ID", !request.volume_id.is_empty())?;
        let target = Target::new(&request.path)?;
        let _turn = self.pending.begin(target.to_string())?;
        let unmount = || {
            let bound = target.mount()?;
            target.remove()?;
            // Another node may be waiting for the claim.
            bound.map_or(Ok(()), |bound| self.mounts.unmount_if_unused(bound.device))
        };
        unmount().map_err(failed(format_args!("cannot unmount {target}")))?;
        tracing::info!("unmounted {} from {target}", request.volume_id);
        Ok(Empty {})
    }

    fn stats(&self, request: PublishedVolume) -> Result<VolumeStats, Status> {
        require("volume ID", !request.volume_id.is_empty())?;
        require("volume path", !request.path.is_empty())?;
        let absent =
            || Status::not_found(format!("{} is not mounted on {}", request.volume_id, request.path));
        let target = Target::new(&request.path).map_err(|_| absent())?;
        target.mount().map_err(failed("cannot list the mounts"))?.ok_or_else(absent)?;
        let _turn = self.pending.begin(format!("the usage of {target}"))?;
        let (usage, abnormal, message) = match target.usage() {
            Ok(usage) => (usage, false, "healthy".to_owned()),
            // The kubelet drops a condition that comes without usage.
            Err(why) => (vec![VolumeUsage { unit: unit::BYTES, ..VolumeUsage::default() }], true, why),
        };
        Ok(VolumeStats { usage, volume_condition: Some(VolumeCondition { abnormal, message }) })
    }
}
