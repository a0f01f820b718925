//! Plans `up` and `adjust`: the steps that bring a resource to its configured state, in the order that
//! drbd-utils uses.
//!
//! Upstream: `adm_up`, `adm_adjust` with `compare_volumes`, and `enum drbd_cfg_stage`.

use std::path::Path;

use drbd_api::admin::{Configuration, ConfiguredConnection, ConfiguredMinor};
use drbd_api::status::ResourceStatus;
use drbd_conf::effective;
use drbd_format::names::{ConnectionState, DiskState};

use super::Selected;
use super::plan::{Plan, attach_steps};
use super::step::{Step, VolumeRef};

/// The operations that `drbdadm up` or `adjust` plans to run, grouped into stages such as creating resources,
/// attaching disks and connecting. Each stage runs for all resources before the next begins.
#[derive(Debug, Default)]
pub struct Stages<'c> {
    /// The drbdsetup calls that `drbdadm up` and `adjust` run first. They create resources and, for `up`,
    /// minors. For `adjust`, they also remove what is no longer configured.
    pub prerequisites: Vec<Step<'c>>,
    /// The planned drbdsetup calls that change resource options.
    pub resource: Vec<Step<'c>>,
    /// The planned drbdsetup calls with which `drbdadm adjust` creates minors before their disks are
    /// attached.
    pub disk_prerequisites: Vec<Step<'c>>,
    /// The planned drbdadm operations that attach disks and change disk options.
    pub disk: Vec<Step<'c>>,
    /// The planned drbdsetup calls that disconnect resources whose configured addresses have changed.
    pub net_prerequisites: Vec<Step<'c>>,
    /// The planned drbdsetup calls that connect to the peer and change net options.
    pub net: Vec<Step<'c>>,
}

impl<'c> Stages<'c> {
    /// Returns the groups of planned drbdadm operations in execution order. Each has its label for
    /// `adjust-with-progress`, and a flag for whether a failure in it skips the resource's remaining
    /// operations.
    pub fn in_order(self) -> [(&'static str, bool, Vec<Step<'c>>); 6] {
        [
            ("create res", true, self.prerequisites),
            ("adjust res", false, self.resource),
            ("prepare disk", true, self.disk_prerequisites),
            ("adjust disk", false, self.disk),
            ("prepare net", false, self.net_prerequisites),
            ("adjust net", false, self.net),
        ]
    }

    /// Removes the planned drbdsetup calls that attach or reconfigure disks, or create or remove minors, for
    /// `drbdadm adjust --skip-disk`.
    pub fn skip_disk(&mut self) {
        self.disk_prerequisites.clear();
        self.disk.clear();
        self.prerequisites.retain(|step| !matches!(step, Step::RemoveMinor(..)));
    }

    /// Removes the planned drbdsetup calls that connect, disconnect or change net options, for `drbdadm
    /// adjust --skip-net`.
    pub fn skip_net(&mut self) {
        self.net_prerequisites.clear();
        self.net.clear();
    }

    /// Plans the operations with which `drbdadm up` starts one resource, omitting those that its current
    /// status `present` shows to be done already.
    pub fn up(
        &mut self,
        plan: &Plan<'c>,
        selected: Selected<'c>,
        present: Option<&ResourceStatus>,
    ) -> Result<(), u8> {
        if present.is_none() {
            self.prerequisites.push(Step::NewResource(selected.resource));
        }
        for of in plan.volumes(selected) {
            let device = present.and_then(|p| p.devices.iter().find(|d| d.volume == of.volume.number));
            if device.is_none() {
                self.prerequisites.push(Step::NewMinor(of));
            }
            if device.is_none_or(|device| device.disk == DiskState::Diskless) {
                self.disk.extend(attach_steps(of));
            }
        }
        if present.is_none_or(|p| p.connection == ConnectionState::StandAlone) {
            self.net.push(Step::Connect(plan.endpoints(selected.resource)?, plan.connect_params));
        }
        Ok(())
    }

    /// Plans the operations with which `drbdadm adjust` brings one resource from its `running` configuration
    /// to the one in drbd.conf. `running` is `None` if the resource does not exist yet.
    pub fn adjust(
        &mut self,
        plan: &Plan<'c>,
        selected: Selected<'c>,
        running: Option<&Configuration>,
    ) -> Result<(), u8> {
        let resource = selected.resource;
        let Some(running) = running else {
            self.prerequisites.push(Step::NewResource(resource));
            for of in plan.volumes(selected) {
                self.add_volume(of);
            }
            self.net.push(Step::Connect(plan.endpoints(resource)?, plan.connect_params));
            return Ok(());
        };
        if running.options != effective::resource_options(&resource.sections.options) {
            self.resource.push(Step::ResourceOptions(resource));
        }
        let volumes = plan.volumes(selected);
        for minor in &running.minors {
            let has_place =
                volumes.iter().any(|v| v.minor() == minor.minor && v.volume.number == minor.volume);
            if !has_place {
                self.remove_minor(selected, minor);
            }
        }
        for of in volumes {
            let found = running.minors.iter().find(|m| m.minor == of.minor() && m.volume == of.volume.number);
            match found {
                None => self.add_volume(of),
                Some(minor) => self.adjust_disk(of, minor),
            }
        }
        self.adjust_connection(plan, selected, running.connection.as_ref())
    }

    fn add_volume(&mut self, of: VolumeRef<'c>) {
        self.disk_prerequisites.push(Step::NewMinor(of));
        self.disk.extend(attach_steps(of));
    }

    fn remove_minor(&mut self, selected: Selected<'c>, minor: &ConfiguredMinor) {
        if minor.disk.is_some() {
            self.prerequisites.push(Step::RemoveMinor(selected.resource, minor.minor, "detach"));
        }
        self.prerequisites.push(Step::RemoveMinor(selected.resource, minor.minor, "del-minor"));
    }

    /// Adds the steps that bring an existing minor's disk in line with the configuration.
    fn adjust_disk(&mut self, of: VolumeRef<'c>, running: &ConfiguredMinor) {
        let Some(present) = &running.disk else { return self.disk.extend(attach_steps(of)) };
        let is_another = of.volume.is_diskless()
            || present.disk != Path::new(of.disk())
            || present.meta_disk != Path::new(of.meta_disk())
            || present.meta_index != effective::meta_index(of.volume.meta_disk.as_ref());
        if is_another {
            self.prerequisites.push(Step::Detach(of, false));
            self.disk.extend(attach_steps(of));
        } else if present.options != effective::disk_options(&of.volume.disk_options) {
            self.disk.push(Step::DiskOptions(of));
        }
    }

    fn adjust_connection(
        &mut self,
        plan: &Plan<'c>,
        selected: Selected<'c>,
        running: Option<&ConfiguredConnection>,
    ) -> Result<(), u8> {
        let ends = plan.endpoints(selected.resource)?;
        let Some(running) = running else {
            self.net.push(Step::Connect(ends, plan.connect_params));
            return Ok(());
        };
        let addresses = [ends.local, ends.peer].map(|host| host.address.as_ref().map(|a| a.to_socket_addr()));
        let wanted = effective::net_options(&selected.resource.sections.net, plan.node);
        // Disconnecting two Primaries causes fencing or a split brain, so that change is left for the daemon to refuse.
        let switches_tls = running.options.tls != wanted.tls && !running.options.allow_two_primaries;
        if switches_tls || addresses != [Some(running.local), Some(running.peer)] {
            self.net_prerequisites
                .push(Step::DisconnectOld(selected.resource, [running.local, running.peer]));
            self.net.push(Step::Connect(ends, plan.connect_params));
        } else if running.options != wanted {
            self.net.push(Step::NetOptions(ends));
        }
        Ok(())
    }
}
