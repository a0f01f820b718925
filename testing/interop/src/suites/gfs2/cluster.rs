//! Two kernel nodes that share one disk through the kernel's DLM.

use std::fs;

use anyhow::{Context, ensure};
use tree::churn::check_survival;

use super::power;
use super::stage::{Implementation, Stage};
use crate::drbd_node::DrbdNode;
use crate::tutorial::Host;
use crate::uml::{MAILBOX, Node};

/// The cluster name and file system name of the lock table.
pub const TABLE: [&str; 2] = ["pcmk", "g"];

/// Shell functions that configure the kernel's DLM through configfs, in place of Corosync and
/// dlm_controld(8). `start NODE…` sets the lockspace's members.
const CONTROL: &str = r#"
config=/sys/kernel/config/dlm/cluster
space=/sys/kernel/dlm/$table
know() {  # NUMBER ADDRESS
  mkdir $config/comms/$1
  echo $1 >$config/comms/$1/nodeid
  # struct sockaddr_storage
  { printf '\002\000\000\000'; printf "$(printf '\\%03o' $(echo $2 | tr . ' '))"; head -c 120 /dev/zero; } >/run/address
  cat /run/address >$config/comms/$1/addr
}
prepare() {  # NUMBER
  modprobe dlm
  mount -t configfs configfs /sys/kernel/config
  mkdir $config
  printf $cluster >$config/cluster_name
  echo 1 >$config/recover_callbacks
  know 1 172.16.16.4
  know 2 172.16.16.3
  echo 1 >$config/comms/$1/local
  mkdir $config/spaces/$table
}
start() {
  for node in $*; do
    [ -e $config/spaces/$table/nodes/$node ] && continue
    mkdir $config/spaces/$table/nodes/$node
    echo $node >$config/spaces/$table/nodes/$node/nodeid
  done
  echo 1 >$space/control
}
stop() { echo 0 >$space/control; }
join() {
  until [ -e $space/control ]; do sleep 0.05; done
  echo 7 >$space/id
  start $*
  echo 0 >$space/event_done
}
"#;

fn script(text: &str) -> String {
    let [cluster, table] = TABLE;
    format!("cluster={cluster} table={table}\n{CONTROL}\n{text}")
}

const MOUNT: &str = "mkdir -p /run/top; mount -i -t gfs2 /dev/ubda /run/top";

/// Boots two kernel nodes on one disk with a new `lock_dlm` file system.
fn boot(stage: &mut Stage) -> anyhow::Result<[Node; 2]> {
    // The single kernel node occupies one of the two network addresses.
    stage.cut_power(Implementation::Kernel)?;
    let [cluster, table] = TABLE;
    stage.make(256, &format!("-J 8 -j 2 -p lock_dlm -t {cluster}:{table}"))?;
    let boot = |seat: Host| {
        let directory = stage.shelf().join(seat.name());
        fs::create_dir_all(&directory)?;
        Node::boot(stage.segment(), seat, &directory, &stage.disk())
    };
    Ok([boot(Host::First)?, boot(Host::Second)?])
}

/// Boots two test machines that use the kernel's GFS2 and DLM, and mounts a new file system from one shared
/// disk on both.
pub fn start(stage: &mut Stage) -> anyhow::Result<[Node; 2]> {
    let [mut first, mut second] = boot(stage)?;
    first.run(&script(&format!("set -e; prepare 1; join 1 & {MOUNT}; wait"))).context("the first mount")?;
    second.run(&script("set -e; prepare 2"))?;
    std::thread::scope(|scope| {
        let joins = scope.spawn(|| second.run(&script(&format!("join 1 2 & {MOUNT}; wait"))));
        first.run(&script("stop; start 1 2"))?;
        joins.join().expect("the thread does not panic").context("the second mount")
    })?;
    Ok([first, second])
}

/// Cuts the power of two kernel GFS2 nodes while each is changing files in its own directory of a shared file
/// system, so that two journals need replay.
pub fn both_lose_power(stage: &mut Stage) -> anyhow::Result<()> {
    const STEP: u64 = 500;
    let [mut first, mut second] = start(stage)?;
    let interop = std::env::current_exe()?;
    let work = |node: &mut Node, seed: u64| {
        node.run(&format!(
            "mkdir /run/top/{seed}\n{{ {} tree churn /run/top/{seed} --seed {seed} --turns 1000 --stable {MAILBOX}/stable; }} \
             >{MAILBOX}/churn 2>&1 </dev/null &",
            interop.display()
        ))
    };
    work(&mut first, 21)?;
    work(&mut second, 22)?;
    let stable = |node: &Node| node.shared_dir().join("stable");
    let stable = [stable(&first), stable(&second)];
    power::await_step(&stable[0], STEP)?;
    power::await_step(&stable[1], STEP)?;
    drop((first, second));
    let stable = [power::step(&stable[0])?, power::step(&stable[1])?];
    let found = power::replayed(stage, Implementation::Kernel)?;
    check_survival(&found.below("21"), 21, stable[0])?;
    check_survival(&found.below("22"), 22, stable[1])
}

/// The kernel's GFS2 does not notice a node whose lock manager is in another cluster of the same name. Both mount, and
/// one overwrites what the other has synced.
pub fn separate_lock_managers(stage: &mut Stage) -> anyhow::Result<()> {
    let mut nodes = boot(stage)?;
    for (number, node) in (1..).zip(&mut nodes) {
        node.run(&script(&format!("set -e; prepare {number}; join {number} & {MOUNT}; wait; ls /run/top")))?;
    }
    for (number, node) in (1..).zip(&mut nodes) {
        node.run(&format!(
            "set -e; echo text >/run/top/{number}; sync /run/top/{number}; mount -i -o remount,ro /run/top"
        ))?;
    }
    drop(nodes);
    let names = stage.mounted(Implementation::Kernel, "ro,lockproto=lock_nolock", "ls $top")?;
    ensure!(names == "2\n", "the kernel has kept these files:\n{names}");
    Ok(())
}
