//! drbdadm for viewers and operators. They cannot read a configuration that holds a shared secret, so names
//! are looked up among the resources that are up.

use std::io;

use drbd_api::status::ResourceStatus;

use super::cli::Cli;
use crate::session::{Session, SessionError};
use crate::{drbdsetup, status_json};

/// Commands that map to one drbdsetup call of the same name per volume.
const VOLUME_VERBS: [&str; 8] =
    ["role", "cstate", "dstate", "primary", "secondary", "verify", "pause-sync", "resume-sync"];

/// Whether a drbdadm command can run without drbd.conf, for a user who may not read it. `diagnostics` is the
/// error text from the failed attempt to load it.
pub fn applies(cli: &Cli, diagnostics: &str) -> bool {
    let verb = cli.verb.word();
    let is_denied = diagnostics.contains(&io::Error::from(rustix::io::Errno::ACCESS).to_string());
    let is_plain = !cli.dry_run && !cli.stacked && cli.config_file.is_none();
    is_denied && is_plain && (verb == "status" || VOLUME_VERBS.contains(&verb.as_str()))
}

/// Runs a drbdadm command for a user who may not read drbd.conf, looking up resource names in the daemon's
/// status instead. Returns the exit status.
pub fn run(cli: &Cli) -> Result<u8, SessionError> {
    let up = Session::open()?.map_or(Ok(Vec::new()), |mut session| session.status(None))?;
    let mut selected = if cli.resources.is_empty() { up.clone() } else { Vec::new() };
    for name in &cli.resources {
        let found: Vec<_> = up.iter().filter_map(|resource| part_named(resource, name)).collect();
        if found.is_empty() && name != "all" {
            eprintln!("'{name}' is not up, and you may not read the configuration.");
            return Ok(super::EXIT_CONFIGURATION);
        }
        selected.extend(found);
    }
    if cli.json {
        println!("{:#}", status_json::json(&selected));
        return Ok(0);
    }
    let verb = cli.verb.word();
    let objects: Vec<String> = if verb == "status" {
        selected.into_iter().map(|resource| resource.name).collect()
    } else {
        selected
            .iter()
            .flat_map(|resource| &resource.devices)
            .map(|device| device.minor.to_string())
            .collect()
    };
    objects.into_iter().try_fold(0, |worst, object| {
        let mut words = vec![object];
        words.extend(cli.force.then(|| "--force".to_owned()));
        words.extend(cli.start.map(|sector| format!("--start={sector}")));
        words.extend(cli.stop.map(|sector| format!("--stop={sector}")));
        Ok(drbdsetup::call(&verb, &words)?.max(worst))
    })
}

/// The part of `resource` that `all`, `RESOURCE` or `RESOURCE/VOLUME` selects, if any.
fn part_named(resource: &ResourceStatus, name: &str) -> Option<ResourceStatus> {
    let mut part = resource.clone();
    if name == "all" || name == resource.name {
        return Some(part);
    }
    part.devices.retain(|device| name == format!("{}/{}", resource.name, device.volume));
    (!part.devices.is_empty()).then_some(part)
}
