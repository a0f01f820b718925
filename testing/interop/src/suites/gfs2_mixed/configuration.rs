//! The configuration files, which are the same on a kernel node and on a Lockstep node.

use fixtures::cluster::corosync_conf;

use super::power_switch;

/// The cluster's name and the file system's, as in the lock table.
pub const CLUSTER: &str = "alpha";
pub const FILE_SYSTEM: &str = "data";

/// The host name of the node with this id.
pub fn name(id: usize) -> String {
    format!("node{id}")
}

/// The IPv4 address of the node with this id.
pub fn address(id: usize) -> String {
    format!("172.16.16.{id}")
}

/// A script that writes corosync.conf, dlm.conf and log.conf for a cluster of `nodes` nodes, and the fence agent.
///
/// The token survives a busy host. `post_join_delay` is the time that all nodes have to start `dlm_controld`
/// before startup fencing.
pub fn script(nodes: usize) -> String {
    let totem =
        "  transport: udpu\n  crypto_cipher: none\n  crypto_hash: none\n  token: 6000\n  consensus: 3000\n";
    let list: Vec<_> = (1..=nodes).map(|id| (name(id), address(id))).collect();
    let membership = corosync_conf(CLUSTER, totem, &list, &format!("  two_node: {}\n", u8::from(nodes == 2)));
    let agent = power_switch::agent();
    format!(
        "mkdir -p /etc/corosync /etc/dlm /etc/lockstep
echo LOCKSTEP_LOG_TARGET=file >/etc/lockstep/log.conf
cat >/etc/corosync/corosync.conf <<'END'
{membership}system {{
  move_to_root_cgroup: no
  state_dir: /run
}}
logging {{
  to_syslog: no
  to_logfile: yes
  timestamp: hires
  logfile: /var/log/corosync.log
}}
END
cat >/etc/dlm/dlm.conf <<'END'
debug_logfile=1
post_join_delay=12
fence_all /run/fence_switch
END
cat >/run/fence_switch <<'END'
{agent}END
chmod +x /run/fence_switch
"
    )
}
