//! A network segment in private namespaces, invisible to the rest of the machine and destroyed with this
//! process.

use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::Context;
use fixtures::subprocess::{output, words};

/// The environment variable that tells this test program that it has already re-executed itself inside the
/// private namespaces.
const INSIDE: &str = "LOCKSTEP_INTEROP_INSIDE";

/// The private test network: a bridge to which the test nodes are attached.
pub struct Segment;

impl Segment {
    /// Re-executes this program in new network, mount and pid namespaces, so that nothing it starts outlives
    /// it. Returns only in the inner process, or with an error.
    pub fn enter() -> anyhow::Result<Self> {
        if std::env::var_os(INSIDE).is_none() {
            let error = Command::new("unshare")
                .args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"])
                .args(["--propagation", "private"])
                .arg(std::env::current_exe()?)
                .args(std::env::args_os().skip(1))
                .env(INSIDE, "1")
                .exec();
            return Err(error).context("cannot run `unshare`");
        }
        for line in [
            "ip link set lo up",
            "ip link add br0 type bridge forward_delay 0 stp_state 0",
            "ip link set br0 up",
            // Remount sysfs so that it shows this namespace's network.
            "mount -t sysfs sysfs /sys",
        ] {
            output(&mut words(line))?;
        }
        Ok(Self)
    }

    /// Gives this process an IPv4 address on the test network's bridge.
    pub fn add_address(&self, address: &str) -> anyhow::Result<()> {
        output(&mut words(&format!("ip addr replace {address}/24 dev br0")))?;
        Ok(())
    }

    /// Creates a tap device and attaches it to the bridge.
    pub fn plug(&self, tap: &str) -> anyhow::Result<()> {
        output(&mut words(&format!("ip tuntap add {tap} mode tap")))?;
        output(&mut words(&format!("ip link set {tap} master br0 up")))?;
        Ok(())
    }

    /// Deletes a network interface if it exists.
    pub fn unplug(tap: &str) {
        let _ = output(&mut words(&format!("ip link del {tap}")));
    }

    /// Connects the network namespace of process `pid` to the bridge with a veth pair. The inner end is eth0.
    pub fn plug_namespace(&self, port: &str, pid: u32) -> anyhow::Result<()> {
        output(&mut words(&format!("ip link add {port} type veth peer name eth0 netns {pid}")))?;
        output(&mut words(&format!("ip link set {port} master br0 up")))?;
        Ok(())
    }

    /// Takes a tap or a veth off the bridge. Its frames are dropped silently, and its link stays up.
    pub fn isolate(&self, port: &str) -> anyhow::Result<()> {
        output(&mut words(&format!("ip link set {port} nomaster")))?;
        Ok(())
    }

    /// Undoes [`Self::isolate`].
    pub fn reconnect(&self, port: &str) -> anyhow::Result<()> {
        output(&mut words(&format!("ip link set {port} master br0")))?;
        Ok(())
    }

    /// Sets a veth from [`Self::plug_namespace`] up or down. While it is down, frames are dropped silently.
    /// Do not use this on a tap: User Mode Linux does not recover from that.
    pub fn set_cable(&self, port: &str, plugged: bool) -> anyhow::Result<()> {
        let state = if plugged { "up" } else { "down" };
        output(&mut words(&format!("ip link set {port} {state}")))?;
        Ok(())
    }
}
