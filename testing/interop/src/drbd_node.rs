//! A common interface to a DRBD node that runs either Lockstep or the kernel's DRBD.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use fixtures::subprocess::Finished;

use crate::tutorial::{Host, ResourceConfig};

/// The time limit for a script on a DRBD test node. It is longer than any wait inside a script.
const SCRIPT_TIME_MAX: Duration = Duration::from_secs(120);

/// How long a node may take to reach an expected state, in seconds.
const STATE_S_MAX: u32 = 60;

/// A script that prints /proc/drbd or Lockstep's equivalent.
pub const PROC: &str = "if [ -e /proc/drbd ]; then cat /proc/drbd; else lockstep proc drbd; fi";

/// Defines the shell function `state [MINOR]`, which prints the connection state, roles and disk states. It
/// uses only shell builtins, because starting a program is slow in User Mode Linux.
pub const STATE: &str = r#"parse_state() { while read -r number cs ro ds rest; do
case $number in $1:) echo "${cs#cs:} ${ro#ro:} ${ds#ds:}";; esac; done; }
state() { if [ -e /proc/drbd ]; then parse_state ${1:-0} </proc/drbd; else lockstep proc drbd | parse_state ${1:-0}; fi; }"#;

/// A DRBD node with its own `drbdadm` and /etc/drbd.d, on which scripts can be run.
pub trait DrbdNode {
    /// Which of the two DRBD servers of docs/dev/tutorial.md this test node plays.
    fn seat(&self) -> Host;

    /// A host directory that the node can also access, and that outlives it.
    fn shared_dir(&self) -> &Path;

    /// The path under which the DRBD test node sees the directory that it shares with the host.
    fn shared_dir_inside(&self) -> String;

    /// Limits the protocol version that a Lockstep daemon started from now on offers.
    fn limit_protocol(&mut self, _version: Option<u32>) {}

    /// Runs a shell script on the DRBD test node, and waits at most `limit` for it to exit.
    fn finish(&mut self, script: &str, limit: Duration) -> anyhow::Result<Finished>;

    /// Runs a script and returns its standard output. A nonzero status is an error that contains all output.
    fn run(&mut self, script: &str) -> anyhow::Result<String> {
        let finished = self.finish(script, SCRIPT_TIME_MAX)?;
        ensure!(
            finished.status == Some(0),
            "{}: status {:?} of: {script}\n{}{}",
            self.seat().name(),
            finished.status,
            finished.stdout,
            finished.stderr
        );
        Ok(finished.stdout)
    }

    /// Runs a script that must exit with `status`, and returns all its output.
    fn refused(&mut self, script: &str, status: i32) -> anyhow::Result<String> {
        let finished = self.finish(script, SCRIPT_TIME_MAX)?;
        let output = finished.stdout + &finished.stderr;
        ensure!(
            finished.status == Some(status),
            "{}: status {:?}, not {status}, of: {script}\n{output}",
            self.seat().name(),
            finished.status
        );
        Ok(output)
    }

    /// Writes the configuration of the resource `r0`.
    fn configure(&mut self, config: &ResourceConfig) -> anyhow::Result<()> {
        self.limit_protocol(config.protocol_max);
        self.run(&format!(
            "printf 'global {{ usage-count no; }}\\n' >/etc/drbd.d/global_common.conf\n\
             cat >/etc/drbd.d/r0.res <<'END'\n{}END\n",
            config.resource()
        ))?;
        Ok(())
    }

    /// Waits until minor 0's connection state, roles and disk states, separated by spaces, match a shell
    /// pattern.
    fn await_state(&mut self, pattern: &str) -> anyhow::Result<()> {
        self.await_minor("0", pattern)
    }

    /// Waits until the connection state, roles and disk states of one DRBD volume, such as `r0/1`, match a
    /// shell pattern.
    fn await_state_of(&mut self, object: &str, pattern: &str) -> anyhow::Result<()> {
        self.await_minor(&format!("$(drbdadm sh-minor {object})"), pattern)
    }

    /// Waits until a minor's states match a shell pattern. `minor` can be a shell expression.
    fn await_minor(&mut self, minor: &str, pattern: &str) -> anyhow::Result<()> {
        let glob = pattern.replace(' ', "\\ ");
        self.run(&format!(
            "{STATE}; minor={minor}; read now rest </proc/uptime; end=$((${{now%.*}} + {STATE_S_MAX}))\n\
             while [ ${{now%.*}} -lt $end ]; do case \"$(state $minor)\" in {glob}) exit 0;; esac\n\
             sleep 0.1; read now rest </proc/uptime; done\n\
             echo \"$(state $minor), and never {pattern}\"\n\
             if [ -e /proc/drbd ]; then dmesg | tail -n 30; else tail -n 30 /var/log/lockstep/drbd.log; fi; exit 1"
        ))
        .map(drop)
    }

    /// Waits until the nodes are connected and both disks are UpToDate.
    fn await_in_sync(&mut self) -> anyhow::Result<()> {
        self.await_state("Connected * UpToDate/UpToDate")
    }

    /// The SHA-256 of /dev/drbd0, read with direct I/O.
    fn device_digest(&mut self) -> anyhow::Result<String> {
        let output = self.run("dd if=/dev/drbd0 bs=1M iflag=direct status=none | sha256sum")?;
        output.split_whitespace().next().map(str::to_owned).context("a digest")
    }
}
