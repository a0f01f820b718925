//! The table of commands. A row provides dispatch, help, a manual page, completions and a page of the book.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Command;

/// A command of the multi-call binary, such as `drbdadm` or `lockstep status`.
pub struct Personality {
    /// The heading under which `--help` lists the command.
    pub group: Group,
    /// The command's name: the first argument of `lockstep`, or the name of a symlink to it.
    pub name: &'static str,
    /// The command's main function. It takes the command-line arguments that follow the command's name.
    pub entry: fn(Vec<OsString>) -> ExitCode,
    /// Returns the clap definition with which the command parses its arguments.
    definition: fn() -> Command,
    /// The directory, such as `sbin` and relative to the installation prefix, in which the command is
    /// installed as a symlink to `lockstep`. `None` if it is only a subcommand of `lockstep`.
    pub link: Option<&'static str>,
}

/// A heading of `lockstep --help`.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Group {
    Monitor,
    Drbd,
    Cluster,
    Gfs2,
    Gluster,
    Installation,
    Lab,
    Helper,
}

/// The headings of `lockstep --help`, in order.
pub const GROUPS: &[(Group, &str)] = &[
    (Group::Monitor, "Check and monitor"),
    (Group::Drbd, "Replicated block devices (DRBD)"),
    (Group::Cluster, "Cluster (Corosync, Pacemaker, DLM)"),
    (Group::Gfs2, "Shared-disk file system (GFS2)"),
    (Group::Gluster, "Distributed file system (GlusterFS)"),
    (Group::Installation, "Manage this installation"),
    (Group::Lab, "Try it on one machine"),
    (Group::Helper, "Run by other programs"),
];

/// Every command of the multi-call binary, in the order of `--help`.
#[rustfmt::skip]
pub const PERSONALITIES: &[Personality] = &[
    row(Group::Monitor, "lint", lint::lint, lint::command_line),
    row(Group::Monitor, "status", status::status, status::command_line),
    row(Group::Monitor, "web", web::web, web::command_line),
    row(Group::Monitor, "events", status::events, status::events_command_line),
    row(Group::Monitor, "hooks", status::hooks, status::hooks_command_line),
    row(Group::Monitor, "metrics", metrics::metrics, metrics::command_line),
    row(Group::Monitor, "bundle", bundle::bundle, bundle::command_line),
    row(Group::Drbd, "drbdadm", drbd_tools::drbdadm, drbd_tools::drbdadm_command_line).linked("sbin"),
    row(Group::Drbd, "drbdsetup", drbd_tools::drbdsetup, drbd_tools::drbdsetup_command_line).linked("sbin"),
    row(Group::Drbd, "drbdmeta", drbd_tools::drbdmeta, drbd_tools::drbdmeta_command_line).linked("sbin"),
    row(Group::Drbd, "drbd", drbd_node::daemon, drbd_node::command_line),
    row(Group::Drbd, "proc", drbd_tools::proc_drbd, drbd_tools::proc_command_line),
    row(Group::Cluster, "crm", cluster_tools::crm, cluster_tools::crm_command_line).linked("sbin"),
    row(Group::Cluster, "crm_mon", cluster_tools::crm_mon, cluster_tools::crm_mon_command_line).linked("sbin"),
    row(Group::Cluster, "crm_simulate", cluster_tools::crm_simulate, cluster_tools::crm_simulate_command_line).linked("sbin"),
    row(Group::Cluster, "cibadmin", cluster_tools::cibadmin, cluster_tools::cibadmin_command_line).linked("sbin"),
    row(Group::Cluster, "crm_resource", cluster_tools::crm_resource, cluster_tools::crm_resource_command_line).linked("sbin"),
    row(Group::Cluster, "crm_attribute", cluster_tools::crm_attribute, cluster_tools::crm_attribute_command_line).linked("sbin"),
    row(Group::Cluster, "crm_standby", cluster_tools::crm_standby, cluster_tools::crm_standby_command_line).linked("sbin"),
    row(Group::Cluster, "crm_failcount", cluster_tools::crm_failcount, cluster_tools::crm_failcount_command_line).linked("sbin"),
    row(Group::Cluster, "crm_node", cluster_tools::crm_node, cluster_tools::crm_node_command_line).linked("sbin"),
    row(Group::Cluster, "crm_verify", cluster_tools::crm_verify, cluster_tools::crm_verify_command_line).linked("sbin"),
    row(Group::Cluster, "crm_shadow", cluster_tools::crm_shadow, cluster_tools::crm_shadow_command_line).linked("sbin"),
    row(Group::Cluster, "stonith_admin", cluster_tools::stonith_admin, cluster_tools::stonith_admin_command_line).linked("sbin"),
    row(Group::Cluster, "sbd", cluster_sbd::sbd, cluster_sbd::command_line).linked("sbin"),
    row(Group::Cluster, "cluster", crate::cluster::cluster, crate::cluster::command_line),
    row(Group::Cluster, "witness", cluster_node::witness, cluster_node::witness_command_line),
    row(Group::Cluster, "corosync-quorumtool", cluster_tools::corosync_quorumtool, cluster_tools::quorumtool_command_line).linked("sbin"),
    row(Group::Cluster, "corosync-cfgtool", cluster_tools::corosync_cfgtool, cluster_tools::cfgtool_command_line).linked("sbin"),
    row(Group::Cluster, "corosync-cmapctl", cluster_tools::corosync_cmapctl, cluster_tools::cmapctl_command_line).linked("sbin"),
    row(Group::Cluster, "cman_tool", cluster_tools::cman_tool, cluster_tools::cman_tool_command_line).linked("sbin"),
    row(Group::Cluster, "dlm_controld", cluster_node::dlm_controld, cluster_node::dlm_controld_command_line).linked("sbin"),
    row(Group::Helper, "dlm_stonith", cluster_node::dlm_stonith, cluster_node::dlm_stonith_command_line),
    row(Group::Cluster, "dlm_tool", cluster_tools::dlm_tool, cluster_tools::dlm_tool_command_line).linked("sbin"),
    row(Group::Gfs2, "mkfs.gfs2", gfs2_tools::mkfs_gfs2, gfs2_tools::mkfs_gfs2_command_line).linked("sbin"),
    row(Group::Gfs2, "fsck.gfs2", gfs2_tools::fsck_gfs2, gfs2_tools::fsck_gfs2_command_line).linked("sbin"),
    row(Group::Gfs2, "mount.gfs2", gfs2_mount::mount, gfs2_mount::command_line).linked("sbin"),
    row(Group::Gfs2, "tunegfs2", gfs2_tools::tunegfs2, gfs2_tools::tunegfs2_command_line).linked("sbin"),
    row(Group::Gfs2, "gfs2_grow", gfs2_tools::gfs2_grow, gfs2_tools::gfs2_grow_command_line).linked("sbin"),
    row(Group::Gfs2, "gfs2_jadd", gfs2_tools::gfs2_jadd, gfs2_tools::gfs2_jadd_command_line).linked("sbin"),
    row(Group::Gfs2, "gfs2", gfs2_tools::gfs2, gfs2_tools::gfs2_command_line),
    row(Group::Gluster, "gluster", crate::gluster::gluster, gluster_tools::command_line).linked("sbin"),
    row(Group::Gluster, "glusterd", gluster_node::glusterd, gluster_node::glusterd_command_line).linked("sbin"),
    row(Group::Gluster, "mount.glusterfs", gluster_mount::mount, gluster_mount::command_line).linked("sbin"),
    row(Group::Gluster, "glusterfs", gluster_mount::glusterfs, gluster_mount::glusterfs_command_line),
    row(Group::Gluster, "mount-health", gluster_daemons::mount_health, gluster_daemons::mount_health_command_line),
    row(Group::Gluster, "csi", gluster_csi::csi, gluster_csi::command_line),
    row(Group::Installation, "links", installation::links::main, installation::links::command_line),
    row(Group::Installation, "tls", tls_admin::main, tls_admin::command_line),
    row(Group::Installation, "backup", installation::backup::main, installation::backup::command_line),
    row(Group::Installation, "upgrade", installation::upgrade::main, installation::upgrade::command_line),
    row(Group::Installation, "stop", installation::stop::main, installation::stop::command_line),
    row(Group::Lab, "nova", lab::nova, lab::nova_command_line).linked("bin"),
    row(Group::Lab, "lab", lab::lab, lab::lab_command_line),
    row(Group::Lab, "bench", siege::bench, siege::command_line),
    row(Group::Helper, "guard", installation::guard::main, installation::guard::command_line),
    row(Group::Helper, "ocf", crate::agents::ocf, crate::agents::command_line),
    row(Group::Helper, "fence_openstack", cluster_tools::fence_openstack, cluster_tools::fence_openstack_command_line).linked("sbin"),
    row(Group::Helper, "fence_external_sbd", cluster_sbd::fence_external_sbd, cluster_sbd::agent_command_line).linked("sbin"),
    row(Group::Helper, "crm_master", cluster_tools::crm_master, cluster_tools::crm_master_command_line).linked("sbin"),
    row(Group::Helper, "attrd_updater", cluster_tools::attrd_updater, cluster_tools::attrd_updater_command_line).linked("sbin"),
    row(Group::Helper, "crmadmin", cluster_tools::crmadmin, cluster_tools::crmadmin_command_line).linked("sbin"),
    row(Group::Helper, "crm_ticket", cluster_tools::crm_ticket, cluster_tools::crm_ticket_command_line).linked("sbin"),
    row(Group::Helper, "mount.fuse.gfs2", gfs2_mount::mount, gfs2_mount::command_line).linked("sbin"),
    row(Group::Helper, "mount.fuseblk.gfs2", gfs2_mount::mount, gfs2_mount::command_line).linked("sbin"),
    row(Group::Helper, "glusterfsd", gluster_node::glusterfsd, gluster_node::glusterfsd_command_line).linked("sbin"),
    row(Group::Helper, "glustershd", gluster_daemons::glustershd, gluster_daemons::glustershd_command_line),
    row(Group::Helper, "glfsheal", gluster_daemons::glfsheal, gluster_daemons::glfsheal_command_line),
    row(Group::Helper, "gluster-rebalance", gluster_daemons::rebalance, gluster_daemons::rebalance_command_line),
    row(Group::Helper, "quotad", gluster_daemons::quotad, gluster_daemons::quotad_command_line),
    row(Group::Helper, "gluster-quota", gluster_daemons::quota, gluster_daemons::quota_command_line),
];

const fn row(
    group: Group,
    name: &'static str,
    entry: fn(Vec<OsString>) -> ExitCode,
    definition: fn() -> Command,
) -> Personality {
    Personality { group, name, entry, definition, link: None }
}

/// Finds a command of the multi-call binary by name.
pub fn find(name: &str) -> Option<&'static Personality> {
    PERSONALITIES.iter().find(|personality| personality.name == name)
}

impl Group {
    /// Returns the commands that `lockstep --help` lists in this group.
    pub fn members(self) -> impl Iterator<Item = &'static Personality> {
        PERSONALITIES.iter().filter(move |personality| personality.group == self)
    }
}

impl Personality {
    const fn linked(self, directory: &'static str) -> Self {
        Self { link: Some(directory), ..self }
    }

    /// Whether a link with the command's name runs it. `glusterfs` is not installed as a link, because
    /// GlusterFS's own programs need the original.
    pub fn runs_through_link(&self) -> bool {
        self.link.is_some() || self.name == "glusterfs"
    }

    /// Returns the usual way to invoke the command: `drbdadm`, or `lockstep lab`.
    pub fn invocation(&self) -> String {
        if self.link.is_some() { self.name.to_owned() } else { format!("lockstep {}", self.name) }
    }

    /// Returns the command's one-line description.
    pub fn about(&self) -> String {
        (self.definition)().get_about().map(ToString::to_string).unwrap_or_default()
    }

    /// Returns the clap definition of this command of the multi-call binary. `Command::build` has been called
    /// on it, so its arguments and subcommands are complete.
    pub fn command(&self) -> Command {
        let mut command = (self.definition)().bin_name(self.invocation()).disable_help_subcommand(true);
        command.build();
        command
    }
}

#[cfg(test)]
mod tests {
    use clap::Command;

    use super::PERSONALITIES;

    fn undocumented(command: &Command) -> Vec<String> {
        let name = command.get_bin_name().unwrap();
        let arguments = command.get_arguments().filter(|arg| !arg.is_hide_set() && arg.get_help().is_none());
        let mut found: Vec<_> = arguments.map(|arg| format!("{name}: {}", arg.get_id())).collect();
        found.extend(command.get_about().is_none().then(|| name.to_owned()));
        found.extend(command.get_subcommands().filter(|sub| !sub.is_hide_set()).flat_map(undocumented));
        found
    }

    #[test]
    fn every_command_and_argument_has_help() {
        let missing: Vec<_> = PERSONALITIES.iter().flat_map(|row| undocumented(&row.command())).collect();
        assert_eq!(missing, [""; 0]);
    }

    #[test]
    fn names_are_unique() {
        for row in PERSONALITIES {
            assert_eq!(
                PERSONALITIES.iter().filter(|other| other.name == row.name).count(),
                1,
                "{}",
                row.name
            );
        }
    }
}
