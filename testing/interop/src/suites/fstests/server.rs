//! The disposable servers on which fstests runs: containers and QEMU guests.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use fixtures::container::Container;
use fixtures::subprocess::{output, words};

use super::catalog::HostCaches;
use super::target::{Implementation, Kernel, Product, Target};
use super::transcript::END;
use crate::qemu;
use crate::uml::{Emulator, MAILBOX, Machine, Segment};

/// A guest has its own /tmp and /run, but sees this directory.
const STAGE: &str = "/var/tmp/lockstep-fstests-stage";

/// Room for the test and the scratch disk. generic/620 needs 8.4 GiB for the resource groups of 17 TiB.
const GUEST_DISK_BYTES: u64 = 18 << 30;

const SCRIPT_TIME_MAX: Duration = Duration::from_secs(240);

/// Copies of the suite and of the program under test, on a tmpfs that only this process and its servers see.
/// A build during the run does not change them.
pub struct Stage {
    segment: Segment,
    /// The user's tree. Unlike the copy, it gains no files while tests run.
    tree: PathBuf,
    caches: HostCaches,
}

impl Stage {
    pub fn new(segment: Segment, tree: &Path, caches: HostCaches) -> anyhow::Result<Self> {
        fs::create_dir_all(STAGE)?;
        output(&mut words(&format!("mount -t tmpfs -o mode=755 stage {STAGE}")))?;
        let stage = Path::new(STAGE);
        fs::create_dir(stage.join("suite"))?;
        let mut copy = words("cp -a --parents check common ltp src tools tests/generic");
        output(copy.arg(stage.join("suite")).current_dir(tree))?;
        let program = fixtures::program();
        fs::copy(&program, stage.join("lockstep"))
            .with_context(|| format!("cannot copy {}", program.display()))?;
        fs::write(stage.join("check.sh"), include_str!("check.sh"))?;
        Ok(Self { segment, tree: tree.to_owned(), caches })
    }

    /// A name for the results of an implementation, which changes with its program and with the tests.
    pub fn results_name(&self, product: Product, implementation: Implementation) -> anyhow::Result<String> {
        let program = match (implementation, product) {
            (Implementation::Lockstep, _) => Path::new(STAGE).join("lockstep"),
            (Implementation::Original, Product::Gluster) => "/usr/sbin/glusterfsd".into(),
            (Implementation::Original, Product::Gfs2) => qemu::kernel()?,
        };
        let script = r#"cat "$0" common/* tests/generic/[0-9]* | cksum"#;
        let sum = output(Command::new("sh").args(["-c", script]).arg(program).current_dir(&self.tree))?;
        Ok(format!("{}-{}", implementation.word(), sum.split(' ').next().unwrap_or_default()))
    }

    /// Starts a server that prepares `target` and runs the tests `names`. The previous one must have been dropped.
    pub fn start(
        &self,
        kernel: Kernel,
        target: &Target,
        implementation: Implementation,
        names: &[String],
    ) -> anyhow::Result<Server> {
        let shared = Path::new(STAGE).join("shared");
        if shared.exists() {
            fs::remove_dir_all(&shared)?;
        }
        fs::create_dir(&shared)?;
        File::create(shared.join("transcript"))?;
        let arguments = format!("{STAGE} {} {} {}", target.name, implementation.word(), names.join(" "));
        let check = format!(
            "(env -i bash {STAGE}/check.sh {arguments}; echo {END}) >>{MAILBOX}/transcript 2>&1 </dev/null &"
        );
        let (finished, host) = match kernel {
            Kernel::Host => {
                let caches = if self.caches == HostCaches::Dropped { "dropped" } else { "kept" };
                let container = Container::start(include_str!("container.sh"), &[STAGE, caches])?;
                (
                    container.finish(&format!("exec >&- 2>&-; {check}"), SCRIPT_TIME_MAX, &[])?,
                    Host::Container(container),
                )
            }
            Kernel::Guest => {
                let disk = Path::new(STAGE).join("disk");
                File::create(&disk)?.set_len(GUEST_DISK_BYTES)?;
                let guest =
                    Machine::boot(Emulator::Qemu, &self.segment, "server", "10.77.0.1", &shared, &disk)?;
                let script = format!("{}\n{check}", include_str!("guest.sh"));
                (guest.finish(&script, SCRIPT_TIME_MAX)?, Host::Guest(guest))
            }
        };
        ensure!(finished.status == Some(0), "cannot prepare the server:\n{}", finished.stderr);
        Ok(Server { host, shared })
    }
}

enum Host {
    Container(Container),
    Guest(Machine),
}

/// A server on which `check` runs.
pub struct Server {
    host: Host,
    shared: PathBuf,
}

impl Server {
    /// All that the server's preparation and `check` have printed so far.
    pub fn transcript(&self) -> anyhow::Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(self.shared.join("transcript"))?).into_owned())
    }

    /// Returns once all processes of the server have ended.
    pub fn stop(&self) -> anyhow::Result<()> {
        match &self.host {
            Host::Container(container) => container.kill(),
            Host::Guest(guest) => guest.cut_power(),
        }
    }

    /// Copies the daemons' logs, a guest's console, and the files that the test `name` has left.
    pub fn save_logs(&self, name: &str, directory: &Path) -> anyhow::Result<()> {
        fs::create_dir_all(directory)?;
        let script = r#"for file in "$1"/logs "$1"/console "$1/results/$2".*; do
            [ ! -e "$file" ] || cp -r "$file" "$3" || exit
        done"#;
        output(Command::new("sh").args(["-c", script, "sh"]).arg(&self.shared).arg(name).arg(directory))
            .map(drop)
    }
}
