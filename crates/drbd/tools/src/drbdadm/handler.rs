//! Handler commands such as `drbdadm split-brain minor-0`. The daemon calls them on events, and they run the
//! shell commands in the configuration's `handlers` section.
//!
//! Upstream: `adm_khelper` (drbdadm_main.c of 8.4), and registry.c for the registry of configuration files.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use super::cli::Cli;
use super::plan::Plan;
use super::step::VolumeRef;
use super::{EXIT_USAGE, Selected};
use control::run_directory;
use drbd_conf::cluster_nodes::HostIdentity;
use drbd_conf::model::{Config, Host};

/// How long a handler may run if `cmd-timeout-long` is not set.
const TIMEOUT_DEFAULT_S: u32 = 600;

/// Longest interval between checks whether a handler has exited.
const POLL_MAX: Duration = Duration::from_millis(100);

/// Exit status if a handler cannot be started, times out or is killed (`E_EXEC_ERROR`).
const EXIT_EXECUTION: u8 = 20;

/// Runs the configured handler, if any, for each selected resource. Returns the highest exit status.
pub fn run(cli: &Cli, config: &Config, plan: &Plan<'_>, selected: &[Selected<'_>], path: &Path) -> u8 {
    let mut worst = 0;
    for &one in selected {
        let status = run_one(cli, config, plan, one, path);
        worst = worst.max(status);
    }
    worst
}

fn run_one(cli: &Cli, config: &Config, plan: &Plan<'_>, selected: Selected<'_>, path: &Path) -> u8 {
    let resource = selected.resource;
    let name = cli.verb.word();
    let Some(setting) = resource.sections.handlers.iter().rfind(|setting| setting.option.name == name) else {
        return 0;
    };
    let volumes = plan.volumes(selected);
    let volume = match (&volumes[..], cli.verb.needs_volume()) {
        (&[volume], true) => Some(volume),
        (_, true) => {
            eprintln!("{name} requires a specific volume id, but none is specified.");
            return EXIT_USAGE;
        }
        _ => None,
    };
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(&setting.value);
    command.envs(variables(plan, selected, volume));
    command.env("DRBD_CONF", config_path(path));
    if cli.dry_run || cli.verbose {
        println!("/bin/sh -c {}", super::step::shell_escaped(&setting.value));
    }
    if cli.dry_run {
        return 0;
    }
    let peer = peer(plan, selected).map(|host| HostIdentity::of(&resource.name.text, host));
    super::cluster_scripts::prepare(&mut command, &setting.value, peer.as_ref());
    let timeout = config.global.command_timeouts_s[2].unwrap_or(TIMEOUT_DEFAULT_S);
    match run_with_timeout(&mut command, Duration::from_secs(u64::from(timeout))) {
        Ok(Some(status)) => status,
        Ok(None) => {
            eprintln!("Command '{}' did not terminate within {timeout} seconds", setting.value);
            EXIT_EXECUTION
        }
        Err(error) => {
            eprintln!("drbdadm: /bin/sh: {error}");
            EXIT_EXECUTION
        }
    }
}

/// The environment variables that describe the resource, volume and peer to a handler.
fn variables(
    plan: &Plan<'_>,
    selected: Selected<'_>,
    volume: Option<VolumeRef<'_>>,
) -> Vec<(&'static str, String)> {
    let resource = selected.resource;
    // drbdadm 9 sets the second variable for drbdadm-84, whose handlers inherit it.
    let mut all = vec![
        ("DRBD_RESOURCE", resource.name.text.clone()),
        ("DRBD_DONT_WARN_ON_VERSION_MISMATCH", "1".to_owned()),
    ];
    if let Some(address) = peer(plan, selected).and_then(|host| host.address.as_ref().map(|a| (host, a))) {
        let (host, address) = address;
        all.push(("DRBD_PEER_AF", address.family().to_owned()));
        all.push(("DRBD_PEER_ADDRESS", address.written.clone()));
        all.push(("DRBD_PEER", host.names.first().map(|name| name.text.clone()).unwrap_or_default()));
        all.push(("DRBD_PEERS", host.names_text()));
    }
    match volume {
        Some(of) => {
            all.push(("DRBD_MINOR", of.minor().to_string()));
            all.push(("DRBD_VOLUME", of.volume.number.to_string()));
            all.push(("DRBD_LL_DISK", of.disk().to_owned()));
        }
        None => {
            let minors: Vec<_> = plan.all_volumes(resource).iter().map(|of| of.minor().to_string()).collect();
            all.push(("DRBD_MINOR", minors.join(" ")));
        }
    }
    all
}

/// The peer's host section. If there are several, selects the one whose address the daemon passed in the
/// environment.
fn peer<'c>(plan: &Plan<'c>, selected: Selected<'c>) -> Option<&'c Host> {
    let from_environment = || (std::env::var("DRBD_PEER_AF").ok(), std::env::var("DRBD_PEER_ADDRESS").ok());
    plan.peer_of(selected.resource).or_else(|| {
        let (Some(family), Some(address)) = from_environment() else { return None };
        selected
            .resource
            .hosts
            .iter()
            .find(|host| host.address.as_ref().is_some_and(|a| a.family() == family && a.written == address))
    })
}

/// The configuration file's path with the symlinks in its directory resolved.
fn config_path(path: &Path) -> PathBuf {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    match (directory.canonicalize(), path.file_name()) {
        (Ok(directory), Some(name)) => directory.join(name),
        _ => path.to_owned(),
    }
}

/// Runs a command and returns its exit status, or `None` if it was killed after `timeout`.
fn run_with_timeout(command: &mut Command, timeout: Duration) -> io::Result<Option<u8>> {
    // SAFETY: one system call, and no memory is touched between fork and exec.
    unsafe {
        command.pre_exec(|| {
            // Kill the handler when drbdadm dies.
            rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
            Ok(())
        });
    }
    let mut child = command.spawn()?;
    let deadline = Instant::now() + timeout;
    let mut pause = Duration::from_millis(1);
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(
                status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(EXIT_EXECUTION),
            ));
        }
        if Instant::now() >= deadline {
            kill(&mut child);
            return Ok(None);
        }
        std::thread::sleep(pause);
        pause = (pause * 2).min(POLL_MAX);
    }
}

fn kill(child: &mut Child) {
    // The child may have exited in the meantime.
    let _ = child.kill();
    let _ = child.wait();
}

/// The path of the symlink that records which configuration file defines `subject`, a DRBD minor or resource.
/// Handlers use it to find their configuration.
fn registry_link(subject: &str) -> PathBuf {
    run_directory().join(format!("drbd/drbd-{subject}.conf"))
}

/// Records the configuration file of the selected resources for their handlers. Errors are ignored; handlers
/// then use the default file.
pub fn register(plan: &Plan<'_>, selected: &[Selected<'_>], path: &Path) {
    let Ok(path) = path.canonicalize() else { return };
    for &one in selected {
        let name = &one.resource.name.text;
        let minors = plan.all_volumes(one.resource).into_iter().map(|of| format!("minor-{}", of.minor()));
        for link in minors.chain([format!("resource-{name}")]).map(|subject| registry_link(&subject)) {
            if std::fs::read_link(&link).is_ok_and(|present| present == path) {
                continue;
            }
            let _ = std::fs::remove_file(&link);
            let _ = std::os::unix::fs::symlink(&path, &link);
        }
    }
}

/// The configuration file recorded for `minor-N` or a resource name.
pub fn registered_config(word: &str) -> Option<PathBuf> {
    let is_minor = word.strip_prefix("minor-").is_some_and(|digits| digits.parse::<u32>().is_ok());
    let subject = if is_minor { word.to_owned() } else { format!("resource-{word}") };
    if subject.contains("..") || word.contains('/') {
        return None;
    }
    std::fs::read_link(registry_link(&subject)).ok().filter(|path| path.exists())
}
