//! The configuration files, which are the same on a kernel node and on a Lockstep node.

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
    let list: String = (1..=nodes)
        .map(|id| {
            format!(
                "  node {{\n    name: {}\n    nodeid: {id}\n    ring0_addr: {}\n  }}\n",
                name(id),
                address(id)
            )
        })
        .collect();
    let two_node = u8::from(nodes == 2);
    let agent = power_switch::agent();
    format!(
        "mkdir -p /etc/corosync /etc/dlm /etc/lockstep
echo LOCKSTEP_LOG_TARGET=file >/etc/lockstep/log.conf
cat >/etc/corosync/corosync.conf <<'END'
totem {{
  version: 2
  cluster_name: {CLUSTER}
  transport: udpu
  crypto_cipher: none
  crypto_hash: none
  token: 6000
  consensus: 3000
}}
nodelist {{
{list}}}
quorum {{
  provider: corosync_votequorum
  two_node: {two_node}
}}
system {{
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
