//! `fence_openstack`: a fence agent that powers OpenStack servers off and on. It takes the options of the
//! fence-agents program of that name, but needs no Python client.

mod account;
mod cloud;
mod http;
mod options;
mod yaml;

use std::ffi::OsString;
use std::io::Read;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::CommandFactory;

use crate::CommandResult;
use cloud::{Cloud, CloudError, Server};
use http::Http;
use options::{Action, Options};

/// The default interval for polling a server's power state.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A request for a change of power is given up when an idle server has refused it so many times.
const CONFLICTS_MAX: u32 = 3;

const INPUT_BYTES_MAX: u64 = 1 << 20;

/// The FenceAgentAPI exit status of `status` for a server that is off.
const OFF: u8 = 2;

/// The clap definition of `fence_openstack`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    Options::command()
}

/// Runs `fence_openstack` with the given arguments, or with options from standard input if there are none.
pub fn fence_openstack(mut args: Vec<OsString>) -> ExitCode {
    if args.is_empty() {
        let mut text = String::new();
        if let Err(why) = std::io::stdin().take(INPUT_BYTES_MAX).read_to_string(&mut text) {
            return crate::exit_status("fence_openstack", Err(format!("standard input: {why}")));
        }
        args = options::arguments(&text);
    }
    run_action(&cli::parse(args, 2)).unwrap_or_else(|why| crate::exit_status("fence_openstack", Err(why)))
}

fn run_action(options: &Options) -> CommandResult<ExitCode> {
    let state = |server: &Server| if server.is_off() { "OFF" } else { "ON" };
    match options.action {
        Action::Metadata => print!("{}", options::metadata()),
        Action::ValidateAll => {
            let account = options.account()?;
            account.credentials().and(account.require("auth_url"))?;
        }
        Action::Monitor => log_in(options)?.check()?,
        Action::List | Action::ListStatus => {
            for server in log_in(options)?.servers(None)? {
                let columns = [&*server.id, &*server.name].into_iter();
                let columns = columns.chain((options.action == Action::ListStatus).then(|| state(&server)));
                println!("{}", columns.collect::<Vec<_>>().join(&options.separator));
            }
        }
        Action::Status => {
            let (_, servers) = find_servers(options)?;
            let is_off = servers.iter().all(Server::is_off);
            println!("Status: {}", if is_off { "OFF" } else { "ON" });
            return Ok(if is_off { ExitCode::from(OFF) } else { ExitCode::SUCCESS });
        }
        Action::On => {
            let (cloud, mut servers) = find_servers(options)?;
            power_on(&cloud, &mut servers, options)?;
        }
        Action::Off | Action::Reboot => {
            sleep(Duration::from_secs(options.delay));
            let (cloud, mut servers) = find_servers(options)?;
            servers.iter_mut().try_for_each(|server| set_power_and_wait(&cloud, server, false, options))?;
            // The servers were powered off, so fencing has succeeded.
            if options.action == Action::Reboot
                && let Err(why) = power_on(&cloud, &mut servers, options)
            {
                eprintln!("fence_openstack: the server is off, but could not be powered on again: {why}");
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn log_in(options: &Options) -> CommandResult<Cloud> {
    let account = options.account()?;
    let http = Http {
        timeout: Duration::from_secs(options.apitimeout),
        cacert: account.cacert().map(str::to_owned),
        is_insecure: !account.verifies_certificates(),
    };
    Ok(Cloud::log_in(http, &account)?)
}

fn find_servers(options: &Options) -> CommandResult<(Cloud, Vec<Server>)> {
    let plugs = options.plugs()?;
    let cloud = log_in(options)?;
    let servers = plugs.into_iter().map(|plug| cloud.find(plug)).collect::<Result<_, _>>()?;
    Ok((cloud, servers))
}

fn power_on(cloud: &Cloud, servers: &mut [Server], options: &Options) -> CommandResult {
    let mut attempt =
        || servers.iter_mut().try_for_each(|server| set_power_and_wait(cloud, server, true, options));
    let first = attempt();
    (1..options.retry_on).fold(first, |result, _| result.or_else(|_| attempt()))
}

/// Powers a server on or off, and waits until the cloud reports the new state. Errors that may pass do not end
/// the wait.
fn set_power_and_wait(cloud: &Cloud, server: &mut Server, is_on: bool, options: &Options) -> CommandResult {
    let wanted = if is_on { "ACTIVE" } else { "SHUTOFF" };
    let has_fencer = std::env::var_os("PCMK_service").is_some_and(|name| name == "pacemaker-fenced");
    let is_limited = options.power_timeout > 0
        && !options.disable_timeout.as_deref().map_or(has_fencer, cluster_cib::is_yes);
    let interval = options.stonith_status_sleep.map_or(POLL_INTERVAL, Duration::from_secs);
    let began = Instant::now();
    let mut is_accepted = false;
    let mut conflicts: u32 = 0;
    let mut obstacle = String::new();
    let mut tolerate = |why: CloudError| {
        obstacle = format!("; the last error was: {why}");
        if why.is_transient() { Ok(()) } else { Err(why) }
    };
    while server.status != wanted {
        if !is_accepted {
            match cloud.set_power(server, is_on) {
                Ok(()) => {
                    is_accepted = true;
                    sleep(Duration::from_secs(options.power_wait));
                }
                // An earlier request, perhaps of another node, may still be in progress.
                Err(why) if why.is_conflict() && conflicts < CONFLICTS_MAX => {
                    conflicts += u32::from(!server.is_busy)
                }
                Err(why) => tolerate(why)?,
            }
        }
        match cloud.server(&server.id) {
            Ok(now) if now.status == wanted => {
                *server = now;
                break;
            }
            Ok(now) => *server = now,
            Err(why) => tolerate(why)?,
        }
        if is_limited && began.elapsed().as_secs() >= options.power_timeout {
            let Server { name, status, .. } = server;
            return Err(format!(
                "{name} is {status} after {} s, not {wanted}{obstacle}",
                options.power_timeout
            )
            .into());
        }
        sleep(interval);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
