//! Starts and stops what runs on a node: Corosync, `dlm_controld`, and the mount.

use super::node::{Node, TOP};

/// Runs `$*` as a daemon, with its output in the node's logs and its pid in `/run/$1.job`.
const DAEMON: &str = r#"daemon() { log=$1; shift; setsid "$@" >>/var/log/$log.out 2>&1 </dev/null & echo $! >/run/$log.job; }"#;

/// Ends the daemon `$1` as systemd would.
const STOP: &str = "stop() { read pid </run/$1.job; kill $pid; while ps -o stat= -p $pid | grep -qv Z; do sleep 0.1; done; }";

/// Starts Corosync, and waits until it has `members` members.
pub fn start_corosync(node: &Node, members: usize) -> anyhow::Result<()> {
    node.run(&format!(
        "{DAEMON}; daemon corosync corosync -f\n\
         until [ $(corosync-quorumtool -l 2>/dev/null | grep -c node) -ge {members} ]; do sleep 0.2; done"
    ))
    .map(drop)
}

/// Starts the node's `dlm_controld` with extra `options`. A kernel mount would fail until the daemon has
/// configured the local address, whereas Lockstep's waits for it.
pub fn start_dlm(node: &Node, options: &str) -> anyhow::Result<()> {
    let (program, wait) = match node.is_kernel() {
        true => (
            "dlm_controld",
            "until grep -qs 1 /sys/kernel/config/dlm/cluster/comms/*/local; do sleep 0.2; done",
        ),
        false => (
            "lockstep dlm_controld",
            "sleep 0.5; ps -o stat= -p $! | grep -qv Z || { cat /var/log/dlm_controld.out; false; }",
        ),
    };
    node.run(&format!("{DAEMON}; daemon dlm_controld {program} --foreground {options}\n{wait}")).map(drop)
}

/// Stops `dlm_controld`, which must have no lockspace left.
pub fn stop_dlm(node: &Node) -> anyhow::Result<()> {
    node.run(&format!("{STOP}; stop dlm_controld")).map(drop)
}

/// Leaves the cluster in an orderly way, so that the node is not fenced, and powers it off.
pub fn shut_down(node: &Node) -> anyhow::Result<()> {
    stop_dlm(node)?;
    node.run(&format!("{STOP}; stop corosync"))?;
    node.cut_power()
}

/// Mounts the file system with `options`.
pub fn mount(node: &Node, options: &str) -> anyhow::Result<()> {
    node.typed(&format!("mount -t gfs2 -o {options} {} {TOP}", node.disk())).map(drop)
}

/// Unmounts the file system, and waits until Lockstep's daemon has closed the disk.
pub fn unmount(node: &Node) -> anyhow::Result<()> {
    node.typed(&format!("umount {TOP}"))?;
    if !node.is_kernel() {
        node.run("while fuser -s $disk; do sleep 0.1; done")?;
    }
    Ok(())
}
