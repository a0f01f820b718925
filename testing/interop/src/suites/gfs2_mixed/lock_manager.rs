//! The lock manager's group protocol when a lockspace is incompatible, when fencing fails, and when a partition heals.

use super::cluster::{Cluster, OPTIONS};
use super::configuration::address;
use super::job::{Job, OFTEN, SELDOM, wait_for};
use super::mounts::MKFS;
use super::node::Node;
use super::services::{mount, shut_down, start_dlm, stop_dlm, unmount};

const MOUNT: &str = "mount -t gfs2 $disk $top";

/// The kernel node's lockspace has no resource directory. Our mount and `mkfs.gfs2` must name that, write nothing,
/// and leave it working.
pub fn nodir_refused(cluster: &mut Cluster, kernel: usize, ours: usize) -> anyhow::Result<()> {
    let kernel = cluster.node(kernel);
    let ours = cluster.node(ours);
    cluster.format_default()?;
    kernel.run("echo 'lockspace data nodir=1' >>/etc/dlm/dlm.conf")?;
    mount(&kernel, OPTIONS)?;
    ours.refused_without_writing(MOUNT, "nodir")?;
    ours.refused_without_writing("mount -t gfs2 -o lockproto=lock_nolock $disk $top", "nodir")?;
    ours.refused_without_writing(MKFS, "nodir")?;
    kernel.run("echo fine >$top/file; sync $top/file; sed -i /nodir/d /etc/dlm/dlm.conf")?;
    unmount(&kernel)?;
    // The kernel logs a "config mismatch" for the refused node.
    cluster.excuse_logs(kernel.id());
    mount(&ours, OPTIONS)?;
    ours.expect("cat $top/file", "fine")
}

/// The kernel node gives itself all of the resource directory, and then most of it. No lookup or name of its own
/// would show that. Our mount must name it, write nothing, and leave the kernel node working.
pub fn weights_refused(cluster: &mut Cluster, kernel: usize, ours: usize) -> anyhow::Result<()> {
    let unequal = format!("master data node={kernel} weight=3\nmaster data node={ours} weight=1");
    let settings = [format!("master data node={kernel}"), unequal];
    let kernel = cluster.node(kernel);
    let ours = cluster.node(ours);
    cluster.format_default()?;
    for masters in settings {
        kernel.run(&format!("echo 'lockspace data\n{masters}' >>/etc/dlm/dlm.conf"))?;
        mount(&kernel, OPTIONS)?;
        ours.refused_without_writing(MOUNT, "by weights")?;
        kernel.run("echo fine >>$top/file; sync $top/file; sed -i '/ data/d' /etc/dlm/dlm.conf")?;
        unmount(&kernel)?;
    }
    cluster.mount_all(OPTIONS)?;
    ours.expect("cat $top/file", "fine\nfine")
}

fn restart_dlm(kernel: &Node, protocol: &str) -> anyhow::Result<()> {
    stop_dlm(kernel)?;
    kernel.run("modprobe sctp")?;
    start_dlm(kernel, &format!("--protocol {protocol}"))
}

/// The kernel node's DLM uses SCTP. Our mount must name the node and that cause, write nothing, and leave it working.
/// If the node fails while a mount waits for its port, that mount must succeed after the fencing.
pub fn sctp_refused(cluster: &mut Cluster, kernel: usize, ours: usize) -> anyhow::Result<()> {
    let reason =
        format!("node {kernel}: its DLM has not answered on TCP port 21064 for 23 s. It probably uses SCTP");
    let kernel = cluster.node(kernel);
    let ours = cluster.node(ours);
    cluster.format_default()?;
    restart_dlm(&kernel, "sctp")?;
    mount(&kernel, OPTIONS)?;
    ours.refused_without_writing(MOUNT, &reason)?;
    kernel.run("echo fine >$top/file; sync $top/file")?;
    ours.refused_without_writing(MKFS, "is mounted in the cluster")?;
    kernel.run("echo fine >>$top/file; sync $top/file $top")?;
    let mounting = Job::start(&ours, MOUNT)?;
    ours.run("until lockstep dlm_tool ls | grep -q '^members  *1 2'; do sleep 0.1; done")?;
    cluster.cut_power(kernel.id())?;
    mounting.wait()?;
    cluster.rejoin(kernel.id(), kernel.implementation())?;
    cluster.on_all(|node| node.expect("cat $top/file", "fine\nfine")).map(drop)
}

/// A member answers in version 3.1 of the DLM's protocol. A script stands in for its kernel, which SCTP keeps off the
/// TCP port. Each mount must name the Linux version that the node needs, and succeed once the node is compatible.
pub fn old_version_refused(cluster: &mut Cluster, kernel: usize, ours: usize) -> anyhow::Result<()> {
    let reason = format!(
        "node {kernel}: unsupported DLM protocol version 0x30001 (this release supports 0x30002); it needs Linux 5.14 or later"
    );
    let kernel = cluster.node(kernel);
    let ours = cluster.node(ours);
    cluster.format_default()?;
    restart_dlm(&kernel, "sctp")?;
    mount(&kernel, OPTIONS)?;
    std::fs::write(kernel.shelf().join("old_dlm.py"), include_str!("old_dlm.py"))?;
    let old_dlm = Job::start(&kernel, &format!("exec python3 $shelf/old_dlm.py {}", address(kernel.id())))?;
    old_dlm.await_output("listening")?;
    for _ in 0..2 {
        ours.refused_without_writing(MOUNT, &reason)?;
        kernel.run("echo fine >>$top/file; sync $top/file")?;
    }
    old_dlm.kill()?;
    // Linux 6.1 tries to reach this node over SCTP, and hangs in its last unmount, until this node has left Corosync.
    shut_down(&ours)?;
    unmount(&kernel)?;
    cluster.start(&[(ours.id(), ours.implementation())])?;
    restart_dlm(&kernel, "tcp")?;
    cluster.mount_all(OPTIONS)?;
    cluster.node(ours.id()).expect("cat $top/file", "fine\nfine")
}

/// Node 3 is cut off with its locks while the power switch is broken, and returns. The others must shut down its
/// Corosync, and take none of its locks until it is fenced.
pub fn stateful_merge(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_and_mount()?;
    let victim = cluster.node(3);
    let survivors = [cluster.node(1), cluster.node(2)];
    victim.run("echo kept >$top/file; sync $top/file $top")?;
    cluster.switch().set_broken(true);
    cluster.isolate(3)?;
    wait_for("an attempt to fence", OFTEN, || Ok(!cluster.switch().requests().is_empty()))?;
    victim.run("while corosync-quorumtool -l | grep -q node1; do sleep 0.2; done")?;
    let reader = Job::start(&survivors[0], "cat $top/file")?;
    cluster.reconnect(3)?;
    victim.run(
        "until grep -q 'Killed by node [12] *: dlm_controld' /var/log/corosync.log; do sleep 0.2; done",
    )?;
    for node in &survivors {
        let dump = if node.is_kernel() {
            "dlm_tool dump | grep 'node 3 stateful merge'"
        } else {
            "lockstep dlm_tool dump | grep 'node 3 has merged'"
        };
        node.run(dump)?;
    }
    reader.ensure_blocked_before("kept")?;
    cluster.switch().set_broken(false);
    cluster.await_fencing(3)?;
    reader.await_output("kept")?;
    cluster.refresh_statfs()?;
    cluster.rejoin(3, victim.implementation())?.expect("cat $top/file", "kept")
}

/// Node 3 loses power while the power switch is broken. Both survivors try in turn, and wait until the
/// administrator confirms on node 1, which is ours, that it is off.
pub fn fence_ack(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_and_mount()?;
    let ours = cluster.node(1);
    let kernel = cluster.node(2);
    let victim = cluster.node(3);
    victim.run("echo kept >$top/file; sync $top/file $top")?;
    cluster.switch().set_broken(true);
    cluster.cut_power(3)?;
    let has_tried = |actor| cluster.switch().requests().iter().any(|request| request.actor == actor);
    wait_for("attempts by both survivors", SELDOM, || Ok(has_tried(1) && has_tried(2)))?;
    ours.expect("lockstep dlm_tool ls | grep -c 'wait fencing'", "1")?;
    ours.run("lockstep dlm_tool fence_ack 3")?;
    kernel.expect("cat $top/file", "kept")?;
    ours.expect("cat $top/file", "kept")?;
    cluster.switch().set_broken(false);
    cluster.refresh_statfs()?;
    cluster.rejoin(3, victim.implementation())?.expect("cat $top/file", "kept")
}

/// Our two nodes get certificates while all three append to one file. They must switch to TLS with each other, and
/// go on in the clear with the kernel, also after mounting again.
pub fn tls_beside_a_kernel(cluster: &mut Cluster) -> anyhow::Result<()> {
    let ours: Vec<_> = cluster.nodes().into_iter().filter(|node| !node.is_kernel()).collect();
    let [first, second] = &ours[..] else { anyhow::bail!("this needs two Lockstep nodes") };
    cluster.format_and_mount()?;
    let archive = first.run("lockstep tls create /run/made node >&2; tar czC /run/made node | base64 -w0")?;
    // The kernel's `O_APPEND` is not atomic between nodes. Ours is, so our nodes append at the same time.
    let append = |is_kernel: bool| {
        let mode = if is_kernel { "-x" } else { "-s" };
        format!("for i in $(seq 50); do flock {mode} $top/lock -c \"echo $i >>$top/log\"; sleep 0.1; done")
    };
    cluster.on_all(|node| {
        if !node.is_kernel() {
            node.run(&format!(
                "echo {} | base64 -d | tar xzC /run; lockstep tls install /run/node",
                archive.trim()
            ))?;
        }
        node.run(&append(node.is_kernel()))
    })?;
    first.run(&format!(
        "until lockstep tls status | grep ': TLS to {}'; do sleep 1; done",
        address(second.id())
    ))?;
    first.refused("lockstep tls require", "no TLS to")?;
    cluster.unmount_all()?;
    cluster.mount_all(OPTIONS)?;
    cluster.on_all(|node| node.run(&append(node.is_kernel())))?;
    cluster.on_all(|node| node.expect("wc -l <$top/log", "300"))?;
    ours.iter().try_for_each(|node| node.run("rm -r /etc/lockstep/tls").map(drop))
}
