//! Faults that affect a whole server: power cut, kill and pause.

use serde::{Deserialize, Serialize};

use crate::cgroup;
use crate::error::{Error, Result};
use crate::events::{self, Kind};
use crate::life::{Life, Status};
use crate::place::Lab;
use crate::power;
use crate::state::Records;

/// How a fault stops a server.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fall {
    /// The volumes stop accepting writes before the processes die, so unflushed data is lost.
    PowerCut,
    /// The processes die, and the host's kernel still writes back their dirty pages.
    Kill,
}

impl Fall {
    /// Returns the name of the `lockstep lab fault` subcommand.
    pub fn word(self) -> &'static str {
        match self {
            Self::PowerCut => "power-cut",
            Self::Kill => "kill",
        }
    }
}

/// Stops a running server without a shutdown. It stays off until it is booted or `heal --all` runs.
pub fn fell(lab: &Lab, fall: Fall, verb: &str, wanted: &str) -> Result<()> {
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    let server = records.server(verb, wanted)?.clone();
    power::end(lab, &lock, &records, &server, fall)?;
    records.faults.fallen.push((server.id, fall));
    records.save(lab, &lock)?;
    events::append(lab, Kind::Fault, &[fall.word(), &server.name])
}

/// Freezes or thaws all processes of a running server. The kernel still answers pings. A pause ends when the
/// server stops.
///
/// # Errors
/// The server is unknown, off or booting, or already in the requested state.
pub fn set_paused(lab: &Lab, wanted: &str, paused: bool) -> Result<()> {
    let (kind, word) = if paused { (Kind::Fault, "pause") } else { (Kind::Heal, "resume") };
    let verb = format!("fault {word}");
    let lock = lab.lock()?;
    let records = Records::load(lab)?;
    let server = records.server(&verb, wanted)?;
    let life = Life::load(lab, server.id)?;
    let status = Life::status(life.as_ref());
    let (Some(mut life), Status::Active) = (life, status) else {
        let what = if status == Status::Reboot { "is booting" } else { "is off" };
        return Err(Error::refused(format!("{verb}: server {} {what}", server.name)));
    };
    if life.paused == paused {
        let what = if paused { "is paused already" } else { "is not paused" };
        return Err(Error::refused(format!("{verb}: server {} {what}", server.name)));
    }
    cgroup::freeze(lab, server.id, paused)?;
    life.paused = paused;
    life.save(lab, server.id, &lock)?;
    events::append(lab, kind, &[word, &server.name])
}
