//! A DRBD node that runs Lockstep in a container, with its own host name, network interface, /dev and /run.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use fixtures::container::Container;
use fixtures::subprocess::Finished;

use crate::drbd_node::DrbdNode;
use crate::loop_device::LoopDevice;
use crate::tutorial::Host;
use crate::uml::Segment;

/// The shell script that prepares the container of a Lockstep DRBD test node. `$1` is the host name and `$2`
/// the `lockstep` executable.
const SETUP_SCRIPT: &str = r#"hostname "$1"
mount -t tmpfs -o mode=755 run /run
mkdir -p /run/bin /run/dev /run/lock /run/etc/upper /run/etc/work
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work etc /etc
mount -t tmpfs -o mode=755 log /var/log
mkdir -p /var/lib/drbd
mount -t tmpfs -o mode=755 drbd /var/lib/drbd
mount -t tmpfs -o mode=755,size=16m dev /run/dev
for node in null zero full random urandom tty fuse loop-control; do cp -a /dev/$node /run/dev/; done
for index in $(seq 0 127); do mknod -m 660 /run/dev/loop$index b 7 $index; done
mount --move /run/dev /dev
for name in drbdadm lockstep; do ln -s "$2" /run/bin/$name; done
mkdir -p /etc/drbd.d
rm -f /etc/drbd.d/*
printf 'include "drbd.d/global_common.conf";\ninclude "drbd.d/*.res";\n' >/etc/drbd.conf
ip link set lo up"#;

/// A DRBD node that runs Lockstep. Dropping it kills all its processes.
pub struct LockstepNode {
    seat: Host,
    container: Container,
    /// The backing disk.
    device: LoopDevice,
    /// The directory that the test node's container shares with the host.
    directory: PathBuf,
    /// The highest DRBD protocol version that a daemon started on this node from now on offers.
    protocol_max: Option<u32>,
}

impl LockstepNode {
    /// Starts an unconfigured DRBD test node with `disk` as its backing disk. `shared_dir` is shared between the
    /// node and the host.
    pub fn start(segment: &Segment, seat: Host, shared_dir: &Path, disk: &Path) -> anyhow::Result<Self> {
        std::fs::create_dir_all(shared_dir)?;
        let device = LoopDevice::bind(disk)?;
        let container =
            Container::start(SETUP_SCRIPT, &[seat.name(), &fixtures::program().display().to_string()])?;
        segment.plug_namespace(&bridge_port(seat), container.init())?;
        let directory = shared_dir.to_owned();
        let mut node = Self { seat, container, device, directory, protocol_max: None };
        node.run(&format!(
            "ip addr add {}/24 dev eth0; ip -6 addr add {}/64 dev eth0 nodad; ip link set eth0 up\n\
             ln -s {} {}",
            seat.address(),
            seat.address_v6(),
            node.device.path(),
            seat.disk()
        ))?;
        Ok(node)
    }

    /// Translates a path inside the test node's container to one that the test process can open from outside.
    pub fn path(&self, inside: &str) -> PathBuf {
        self.container.path(inside)
    }

    /// Finds the Unix socket on which the daemon serves /dev/drbd0 over NBD while it is Primary.
    pub fn nbd_socket(&mut self) -> anyhow::Result<String> {
        let found = self.run("find /run/lockstep -name drbd0.nbd -type s")?;
        let inside =
            found.lines().next().context("the daemon has no socket drbd0.nbd below /run/lockstep")?;
        Ok(self.path(inside).display().to_string())
    }
}

impl DrbdNode for LockstepNode {
    fn seat(&self) -> Host {
        self.seat
    }

    fn shared_dir(&self) -> &Path {
        &self.directory
    }

    fn shared_dir_inside(&self) -> String {
        self.directory.display().to_string()
    }

    fn finish(&mut self, script: &str, limit: Duration) -> anyhow::Result<Finished> {
        let limited = self.protocol_max.map(|version| ("LOCKSTEP_PROTOCOL_MAX", version.to_string()));
        self.container.finish(script, limit, limited.as_slice())
    }

    fn limit_protocol(&mut self, version: Option<u32>) {
        self.protocol_max = version;
    }
}

impl Drop for LockstepNode {
    fn drop(&mut self) {
        // A lingering socket can keep the namespace, and so the interface, alive.
        Segment::unplug(&bridge_port(self.seat));
    }
}

/// The name of the bridge's end of a node's veth pair.
pub fn bridge_port(seat: Host) -> String {
    format!("o-{}", seat.name())
}
