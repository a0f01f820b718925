//! Faults that affect a whole server: power cut, kill and pause.

use serde::{Deserialize, Serialize};

use crate::cgroup;
use crate::error::{Error, Result};
use crate::events::{self, EventKind};
use crate::incarnation::{Incarnation, Status};
use crate::layout::Lab;
use crate::power;
use crate::state::Records;

/// The way in which an injected fault stops a server of the test lab without a shutdown.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Crash {
    /// The volumes stop accepting writes before the processes die, so unflushed data is lost.
    PowerCut,
    /// The server's processes are killed, but no written data is lost: the host's kernel still writes back
    /// their dirty pages.
    Kill,
}

impl Crash {
    /// Returns the name of the `lockstep lab fault` subcommand.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::PowerCut => "power-cut",
            Self::Kill => "kill",
        }
    }
}

/// Stops the test lab's server `wanted` without a shutdown. It stays off until it is booted or `lockstep lab
/// fault heal --all` runs. `verb` names the command in error messages.
pub fn crash(lab: &Lab, kind: Crash, verb: &str, wanted: &str) -> Result<()> {
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    let server = records.server(verb, wanted)?.clone();
    power::force_off(lab, &lock, &records, &server, kind)?;
    records.faults.stopped.push((server.id, kind));
    records.save(lab, &lock)?;
    events::append(lab, EventKind::Fault, &[kind.as_str(), &server.name])
}

/// Freezes or thaws all processes of a running server. The kernel still answers pings. A pause ends when the
/// server stops.
///
/// # Errors
/// The server is unknown, off or booting, or already in the requested state.
pub fn set_paused(lab: &Lab, wanted: &str, paused: bool) -> Result<()> {
    let (kind, word) = if paused { (EventKind::Fault, "pause") } else { (EventKind::Heal, "resume") };
    let verb = format!("fault {word}");
    let lock = lab.lock()?;
    let records = Records::load(lab)?;
    let server = records.server(&verb, wanted)?;
    let incarnation = Incarnation::load(lab, server.id)?;
    let status = Incarnation::status(incarnation.as_ref());
    let (Some(mut incarnation), Status::Active) = (incarnation, status) else {
        let what = if status == Status::Reboot { "is booting" } else { "is off" };
        return Err(Error::refused(format!("{verb}: server {} {what}", server.name)));
    };
    if incarnation.paused == paused {
        let what = if paused { "is paused already" } else { "is not paused" };
        return Err(Error::refused(format!("{verb}: server {} {what}", server.name)));
    }
    cgroup::freeze(lab, server.id, paused)?;
    incarnation.paused = paused;
    incarnation.save(lab, server.id, &lock)?;
    events::append(lab, kind, &[word, &server.name])
}
