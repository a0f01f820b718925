//! Debian's Pacemaker on a node, with a CIB that pcs has written for the kernel's GFS2.

use std::fs;

use anyhow::ensure;
use fixtures::subprocess::{output, words};

use super::cluster::OPTIONS;
use super::node::{Node, TOP};

/// The search path of systemd's services and of root's shell. `lockstep links` relies on its order.
pub const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin";

/// Pacemaker's interface to the agent of the power switch. `reboot` leaves the node off until the scenario boots it.
const FENCE_AGENT: &str = r#"#!/bin/sh
while read -r line; do
    case $line in action=*) action=${line#*=};; port=node*) victim=${line#*=node};; esac
done
case $action in
metadata) echo '<resource-agent name="fence_switch"><parameters><parameter name="port"/></parameters>
    <actions><action name="off"/><action name="reboot"/><action name="monitor"/></actions></resource-agent>';;
monitor) ;;
off | reboot) echo node=$victim | /run/fence_switch;;
*) exit 1;;
esac"#;

/// Returns the CIB of Red Hat's guide to GFS2, without LVM, for two nodes that share `disk`.
pub fn cib(disk: &str) -> anyhow::Result<String> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("cib.xml");
    // pcs runs on the host, where it is much faster, and where the fence agent is missing.
    let commands = format!(
        "stonith create switch fence_switch pcmk_host_list=node1,node2 --force
        property set no-quorum-policy=freeze dc-deadtime=5s
        resource create dlm ocf:pacemaker:controld op monitor interval=30s timeout=60s on-fail=fence \
            clone interleave=true ordered=true
        resource create fs ocf:heartbeat:Filesystem device={disk} directory={TOP} fstype=gfs2 options={OPTIONS} \
            op monitor interval=30s timeout=60s on-fail=fence clone interleave=true
        constraint order start dlm-clone then fs-clone
        constraint colocation add fs-clone with dlm-clone"
    );
    for command in commands.lines() {
        output(words("pcs -f").arg(&file).args(command.split_whitespace()))?;
    }
    Ok(fs::read_to_string(file)?)
}

/// Stores `cib`, and leaves fencing to the default agent of dlm.conf, `dlm_stonith`.
pub fn configure(node: &Node, cib: &str) -> anyhow::Result<()> {
    node.run(&format!(
        "echo debug_logfile=1 >/etc/dlm/dlm.conf
cat >/usr/sbin/fence_switch <<'END'\n{FENCE_AGENT}\nEND
chmod +x /usr/sbin/fence_switch
cd /var/lib/pacemaker/cib; rm -f ./*
cat >cib.xml <<'END'\n{cib}\nEND
chown hacluster:haclient cib.xml"
    ))
    .map(drop)
}

/// Starts Pacemaker, which logs to pacemaker.log among the node's logs.
pub fn start(node: &Node) -> anyhow::Result<()> {
    node.run(&format!(
        "{PATH} PCMK_logfile=/var/log/pacemaker.log setsid pacemakerd >/var/log/pacemakerd.out 2>&1 </dev/null &"
    ))
    .map(drop)
}

/// Waits until Pacemaker has mounted the file system, and has nothing left to do.
pub fn await_mount(node: &Node) -> anyhow::Result<()> {
    // Each step has a time limit of its own, because together they take more than a minute on a busy host.
    node.run("until pgrep -x dlm_controld; do sleep 1; done")?;
    node.run("until grep -q \" $top \" /proc/mounts; do sleep 1; done")?;
    await_idle(node)
}

/// Waits until Pacemaker has nothing left to do, and fails if an action of a resource or a fence device has failed.
pub fn await_idle(node: &Node) -> anyhow::Result<()> {
    let status = node.run("crm_resource --wait; crm_mon --one-shot --inactive --failcounts")?;
    ensure!(!["Failed", "fail-count"].iter().any(|sign| status.contains(sign)), "{node} reports:\n{status}");
    Ok(())
}

/// The CIB's configuration, without the empty attribute set that a past standby leaves in a node's element.
pub fn configuration(node: &Node) -> anyhow::Result<String> {
    node.run(
        r#"cibadmin --query --scope configuration >/run/configuration
        sed -e '/<instance_attributes id="nodes-[0-9]"\/>/d' -e '/<\/node>/d' -e '/<node /s,/>,>,' /run/configuration"#,
    )
}
