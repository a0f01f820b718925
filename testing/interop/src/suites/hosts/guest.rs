//! A guest as its administrator has it: SSH as an ordinary user with sudo, a console, and a power switch.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use fixtures::subprocess::{self, Finished};

use super::image;
use super::machine::{Machine, Name};
use super::patience::{LIMIT, until};

/// The options of `ssh` for a guest. The private network has no other hosts, and the guests share their host keys.
pub const SSH_OPTIONS: &str = "-F /dev/null -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null \
    -o LogLevel=ERROR -o ConnectTimeout=60 -o KexAlgorithms=curve25519-sha256";

pub struct Guest {
    name: Name,
    machine: Machine,
}

impl Guest {
    pub fn new(name: Name, machine: Machine) -> Self {
        Self { name, machine }
    }

    pub fn name(&self) -> Name {
        self.name
    }

    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Commands share one login, because a new one takes seconds.
    fn ssh(&self) -> anyhow::Result<Command> {
        let mut ssh =
            subprocess::words(&format!("ssh {SSH_OPTIONS} -o ControlMaster=auto -o ControlPersist=yes"));
        ssh.arg("-S").arg(self.machine.file("ssh")).arg("-i").arg(image::private_key()?);
        ssh.arg(format!("admin@{}", self.name.address()));
        Ok(ssh)
    }

    pub fn log_out(&self) -> anyhow::Result<()> {
        subprocess::finish(self.ssh()?.args(["-O", "exit"]), LIMIT).map(drop)
    }

    /// The command that runs a Bash script as root. The script ends at its first failure.
    pub fn command(&self, script: &str) -> anyhow::Result<Command> {
        let mut ssh = self.ssh()?;
        ssh.arg(format!("sudo bash -eo pipefail -c '{}'", script.replace('\'', r"'\''")));
        Ok(ssh)
    }

    pub fn attempt(&self, script: &str) -> anyhow::Result<Finished> {
        subprocess::finish(&mut self.command(script)?, LIMIT)
    }

    /// Runs a script that must succeed, and returns its output without the last newline.
    pub fn run(&self, script: &str) -> anyhow::Result<String> {
        let Finished { status, stdout, stderr } = self.attempt(script)?;
        ensure!(
            status == Some(0),
            "on {}, status {status:?} of:\n{script}\n{stdout}{stderr}",
            self.name.text()
        );
        Ok(stdout.trim_end().to_owned())
    }

    pub fn expect(&self, script: &str, expected: &str) -> anyhow::Result<()> {
        let output = self.run(script)?;
        ensure!(
            output == expected,
            "on {}, `{script}` prints {output:?}, not {expected:?}",
            self.name.text()
        );
        Ok(())
    }

    /// Repeats a script until it succeeds. The guest may still be booting.
    pub fn wait(&self, script: &str) -> anyhow::Result<String> {
        until("a command to succeed", || self.run(script))
    }

    /// Copies a file of the host to `path`.
    pub fn give(&self, file: &Path, path: &str) -> anyhow::Result<()> {
        fs::copy(file, self.machine.file("given/file"))
            .with_context(|| format!("reading {}", file.display()))?;
        self.run(&format!(
            "mount -t 9p -o trans=virtio,msize=512000 given /mnt; cp /mnt/file {path}; umount /mnt"
        ))?;
        Ok(())
    }

    /// A restored guest's clock shows the time of its snapshot.
    pub fn set_clock(&self) -> anyhow::Result<()> {
        self.wait("true")?;
        self.run(&format!("date -s @{}", SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())).map(drop)
    }

    pub fn is_on(&self) -> bool {
        self.machine.monitor().is_running().unwrap_or(false)
    }

    /// Loses the guest's memory. Its disks keep all that they have accepted, flushed or not.
    pub fn cut_power(&self) -> anyhow::Result<()> {
        self.machine.monitor().pause()?;
        self.log_out()
    }

    pub fn power_on(&self) -> anyhow::Result<()> {
        self.log_out()?;
        self.machine.monitor().power_on()
    }

    /// Reboots in an orderly way, and returns once the administrator can log in again.
    pub fn reboot(&self) -> anyhow::Result<()> {
        // From a unit, the command would run in the SELinux domain of Lockstep's daemons, and its denials would count.
        let before = self.run(
            "cat /proc/sys/kernel/random/boot_id; setsid -f sh -c 'sleep 1; systemctl reboot' < /dev/null &> /dev/null",
        )?;
        until("the reboot", || {
            self.log_out()?;
            ensure!(self.run("cat /proc/sys/kernel/random/boot_id")? != before, "the old system still runs");
            Ok(())
        })
    }

    /// Checks the journal for what a wrong order of units causes: in the last shutdown, and in this boot.
    pub fn expect_orderly_shutdown(&self) -> anyhow::Result<()> {
        const SYMPTOMS: &str = "ordering cycle|I.O error|Failed unmounting|timed out\\. (Killing|Terminating)|withdraw|Filesystem has been shut down";
        // sudo logs this very command.
        self.expect(
            &format!("(journalctl -b -1 -o cat; journalctl -b -o cat) | awk '/{SYMPTOMS}/ && !/COMMAND=/'"),
            "",
        )
    }

    /// All that the console has shown since the guest was restored.
    fn console(&self) -> anyhow::Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(self.machine.file("console"))?).into_owned())
    }

    pub fn wait_for_console(&self, text: &str) -> anyhow::Result<()> {
        until(&format!("`{text}` on the console"), || {
            ensure!(self.console()?.contains(text), "it has not appeared");
            Ok(())
        })
    }

    /// Types a line at the console, and waits until it shows `answer`.
    pub fn type_line(&self, line: &str, answer: &str) -> anyhow::Result<()> {
        let mut console = UnixStream::connect(self.machine.file("console.socket"))?;
        console.set_read_timeout(Some(Duration::from_millis(100)))?;
        write!(console, "{line}\r")?;
        let mut shown = Vec::new();
        until(&format!("`{answer}` on the console"), || {
            // The read ends with its timeout, and keeps what it has got.
            let _ = console.read_to_end(&mut shown);
            let shown = String::from_utf8_lossy(&shown);
            ensure!(shown.contains(answer), "it shows {shown:?}");
            Ok(())
        })
    }

    /// What a reader of a failure wants to know about this guest.
    pub fn describe(&self) -> String {
        const SCRIPT: &str = "set +e; systemctl --no-pager --state=failed -n 15 status; systemctl --no-legend list-jobs
            timeout 30 lockstep status; journalctl -q --no-pager -n 40 -o short-monotonic --no-hostname SYSLOG_FACILITY=0 SYSLOG_FACILITY=3";
        let ask = || subprocess::finish(&mut self.command(SCRIPT)?, Duration::from_secs(90));
        let state =
            self.is_on().then(ask).and_then(Result::ok).filter(|finished| !finished.stdout.is_empty());
        let state = state.map(|finished| finished.stdout).unwrap_or_else(|| {
            let console = self.console().unwrap_or_default();
            let lines: Vec<&str> = console.lines().collect();
            format!(
                "no login; the console ends with:\n{}",
                lines[lines.len().saturating_sub(25)..].join("\n")
            )
        });
        format!("--- {}\n{state}", self.name.text())
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        let _ = self.log_out();
    }
}
