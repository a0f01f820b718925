//! The commands that init scripts run at boot: waiting for disks and peers, and promoting according to
//! `become-primary-on`.

use std::io::{self, BufRead, IsTerminal, Write};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use drbd_conf::model::{Config, Resource};
use drbd_format::names::ConnectionState;

use super::{Executor, not_configured, report};
use crate::drbdadm::plan::Plan;
use crate::drbdadm::step::{Step, VolumeRef};
use crate::service_manager;
use crate::session::SessionError;
use crate::wait::{self, POLL, WaitCondition, WaitOptions};

/// How long `wait-con-int` prints only dots before it explains what it is waiting for.
const DOTS: Duration = Duration::from_secs(10);

/// Number of promotion attempts at boot. If both nodes try at once, one is refused.
const PROMOTION_TRIES: u32 = 5;

/// Pause between promotion attempts.
const PROMOTION_PAUSE: Duration = Duration::from_secs(1);

/// How long a promotion at boot waits for a resync to start. Its handlers run first, and may take a snapshot.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(300);

/// How long a boot waits for missing backing devices. A node whose disk is dead starts that much later.
const DISK_TIMEOUT: Duration = Duration::from_secs(60);

/// A volume whose peer is being waited for.
struct Waiting<'c> {
    of: VolumeRef<'c>,
    options: WaitOptions,
    /// When to stop waiting for the volume's peer, or `None` to wait forever.
    deadline: Option<Instant>,
}

fn options(of: VolumeRef<'_>) -> WaitOptions {
    match of.stacked_timeout_s() {
        Some(wfc_timeout_s) => WaitOptions { wfc_timeout_s, ..WaitOptions::default() },
        None => WaitOptions::from_settings(&of.resource.sections.startup),
    }
}

/// During a boot, waits for the volumes' backing devices. udev activates logical volumes and announces iSCSI disks
/// asynchronously, so no order of units ensures that they exist.
pub(super) fn wait_for_disks<'c>(volumes: impl Iterator<Item = VolumeRef<'c>>) {
    let is_missing = |disk: &&str| disk.starts_with("/dev/") && !Path::new(disk).exists();
    let mut missing: Vec<_> = volumes.flat_map(|of| [of.disk(), of.meta_disk()]).filter(is_missing).collect();
    missing.dedup();
    if missing.is_empty() || !service_manager::is_booting() {
        return;
    }
    println!("Waiting up to {} seconds for {}", DISK_TIMEOUT.as_secs(), missing.join(", "));
    let began = Instant::now();
    while missing.iter().any(is_missing) && began.elapsed() < DISK_TIMEOUT {
        thread::sleep(POLL);
    }
}

impl Executor<'_> {
    /// Waits until one volume is connected, and returns the exit status.
    pub(super) fn wait_connect(&mut self, of: VolumeRef<'_>) -> Result<u8, SessionError> {
        let options = options(of);
        match self.session(false)? {
            Some(session) => wait::wait(session, of.minor(), WaitCondition::Connected, options),
            None => Ok(not_configured(&Step::WaitConnect(of))),
        }
    }

    fn begin_to_wait<'c>(&mut self, of: VolumeRef<'c>) -> Result<Option<Waiting<'c>>, SessionError> {
        let Some((_, device)) = self.status_of(of)? else {
            eprintln!("error determining which timeout to use: minor not available");
            return Ok(None);
        };
        let options = options(of);
        let (timeout, warnings) = options.timeout(device.peer_disk, device.was_degraded);
        eprint!("{warnings}");
        Ok(Some(Waiting { of, options, deadline: timeout.map(|timeout| Instant::now() + timeout) }))
    }

    fn is_finished(&mut self, waiting: &Waiting<'_>) -> Result<bool, SessionError> {
        let found = self.status_of(waiting.of)?;
        // Stop waiting for a device that has been removed.
        Ok(found.is_none_or(|(_, device)| {
            waiting.options.is_finished(WaitCondition::Connected, device.connection)
        }))
    }

    /// `wait-con-int`: waits for all of this node's connections at once. At a terminal, typing `yes` aborts
    /// the wait.
    pub fn wait_con_int(&mut self, plan: &Plan<'_>, config: &Config) -> Result<u8, u8> {
        let node = self.node;
        let is_stacked = self.cli.stacked;
        let resources = config.resources.iter().filter(|resource| resource.is_stacked(node) == is_stacked);
        let volumes: Vec<_> = resources.flat_map(|resource| plan.all_volumes(resource)).collect();
        for &of in &volumes {
            let step = Step::WaitConnect(of);
            if self.cli.dry_run || self.cli.verbose {
                self.show(&step.line(self.node));
            }
        }
        if self.cli.dry_run {
            return Ok(0);
        }
        let mut waiting = Vec::new();
        for of in volumes {
            waiting.extend(self.begin_to_wait(of).map_err(|error| report(&error))?);
        }
        let first = config.resources.iter().find(|resource| resource.host(self.node).is_some());
        self.wait_for_all(waiting, first).map_err(|error| report(&error))?;
        Ok(0)
    }

    fn wait_for_all(
        &mut self,
        mut waiting: Vec<Waiting<'_>>,
        first: Option<&Resource>,
    ) -> Result<(), SessionError> {
        let started = Instant::now();
        let mut dots = 0;
        let mut answers: Option<Receiver<()>> = None;
        loop {
            let mut left = Vec::new();
            for one in waiting {
                if self.is_finished(&one)? {
                    continue;
                }
                if one.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                    let name = &one.of.resource.name.text;
                    eprintln!("{name}: the peer of volume {} did not connect in time", one.of.volume.number);
                    continue;
                }
                left.push(one);
            }
            waiting = left;
            if waiting.is_empty() {
                if dots > 0 {
                    println!();
                }
                return Ok(());
            }
            let waited = started.elapsed();
            if waited < DOTS {
                while dots < waited.as_secs() {
                    print!(".");
                    dots += 1;
                }
                let _ = io::stdout().flush();
                thread::sleep(POLL);
                continue;
            }
            let answers = answers.get_or_insert_with(|| explain_and_listen(first));
            match answers.recv_timeout(POLL) {
                Ok(()) => return Ok(()),
                Err(RecvTimeoutError::Timeout) => {}
                // There is no terminal to read from.
                Err(RecvTimeoutError::Disconnected) => thread::sleep(POLL),
            }
        }
    }

    /// Whether the step promotes a volume that refuses it only until its resync has started.
    fn meets_handshake(&mut self, step: &Step<'_>) -> bool {
        const STATES: [ConnectionState; 3] =
            [ConnectionState::WFReportParams, ConnectionState::WFBitMapT, ConnectionState::WFSyncUUID];
        let Step::Primary(of, _) = step else { return false };
        // If the daemon does not answer, the step reports it.
        let found = self.status_of(*of).ok().flatten();
        found.is_some_and(|(_, device)| STATES.contains(&device.connection))
    }

    /// `sh-b-pri`: runs the promotion steps, with retries, and returns the exit status.
    pub(super) fn become_primary(&mut self, steps: &[Step<'_>]) -> u8 {
        let mut status = 0;
        let began = Instant::now();
        for attempt in 0..PROMOTION_TRIES {
            if attempt > 0 {
                thread::sleep(PROMOTION_PAUSE);
            }
            while steps.iter().any(|step| self.meets_handshake(step)) && began.elapsed() < HANDSHAKE_TIMEOUT {
                thread::sleep(POLL);
            }
            status = self.run_on_all_volumes(steps);
            if status == 0 {
                break;
            }
        }
        status
    }
}

/// Prints the timeouts and how to abort. The returned channel receives a message when the user types `yes` at
/// the terminal.
fn explain_and_listen(first: Option<&Resource>) -> Receiver<()> {
    if let Some(resource) = first {
        let options = WaitOptions::from_settings(&resource.sections.startup);
        println!(
            "\n***************************************************************\n \
             DRBD's startup script waits for the peer node(s) to appear.\n \
             - If this node was already a degraded cluster before the\n   \
               reboot, the timeout is {} seconds. [degr-wfc-timeout]\n \
             - If the peer was available before the reboot, the timeout\n   \
               is {} seconds. [wfc-timeout]\n   \
               (These values are for resource '{}'; 0 sec -> wait forever)",
            options.degr_wfc_timeout_s, options.wfc_timeout_s, resource.name.text
        );
    }
    let (sender, receiver) = channel();
    if io::stdin().is_terminal() {
        print!(" To abort waiting enter 'yes' [ -- ]: ");
        thread::spawn(move || {
            for line in io::stdin().lock().lines() {
                match line {
                    Ok(line) if line == "yes" => {
                        let _ = sender.send(());
                        return;
                    }
                    Ok(_) => print_prompt(),
                    Err(_) => return,
                }
            }
        });
    } else {
        let process = std::process::id();
        println!(" To abort waiting for DRBD connections, kill this process: kill {process}");
    }
    let _ = io::stdout().flush();
    receiver
}

fn print_prompt() {
    print!(" To abort waiting enter 'yes' [ -- ]: ");
    let _ = io::stdout().flush();
}
