//! The steps that print the state of a resource or volume.

use drbd_api::status::ResourceStatus;
use drbd_format::meta::MetaFlags;
use drbd_format::names::DiskState;

use super::{Executor, not_configured, report};
use crate::drbdadm::Selected;
use crate::drbdadm::step::{Step, VolumeRef};
use crate::meta_disk::generations;
use crate::session::SessionError;
use crate::status_text::{self, Style};
use crate::{status_json, status_shell};

impl Executor<'_> {
    pub(super) fn print_status(&mut self, name: &str) -> Result<u8, SessionError> {
        let found = match self.session(false)? {
            Some(session) => session.status(Some(name))?,
            None => Vec::new(),
        };
        let Some(resource) = found.iter().find(|status| status.name == name) else {
            eprintln!("{name}: No such resource");
            return Ok(10);
        };
        print!("{}", status_text::status(resource, Style::plain()));
        Ok(0)
    }

    pub(super) fn print_json(&mut self, selected: &[Selected<'_>]) -> Result<u8, u8> {
        let found = self
            .session(false)
            .and_then(|session| session.map_or(Ok(Vec::new()), |session| session.status(None)))
            .map_err(|error| report(&error))?;
        let is_selected =
            |status: &ResourceStatus| selected.iter().any(|s| s.resource.name.text == status.name);
        let shown: Vec<_> = found.into_iter().filter(is_selected).collect();
        println!("{:#}", status_json::json(&shown));
        Ok(0)
    }

    pub(super) fn print_state(&mut self, of: VolumeRef<'_>, verb: &str) -> Result<u8, SessionError> {
        let Some((resource, device)) = self.status_of(of)? else {
            return self.print_detached_state(of, verb);
        };
        if matches!(verb, "show-gi" | "get-gi") && device.disk == DiskState::Diskless {
            return self.print_detached_state(of, verb);
        }
        match verb {
            "role" => println!("{}", status_text::role(&device)),
            "cstate" => println!("{}", status_text::cstate(&device)),
            "get-gi" => print!("{}", generations::line(device.uuids, MetaFlags(device.md_flags))),
            "show-gi" => print!("{}", generations::explained(device.uuids, MetaFlags(device.md_flags))),
            "sh-status" => print!("{}", status_shell::shell(&resource, &device)),
            _ => println!("{}", status_text::dstate(&device)),
        }
        Ok(0)
    }

    /// Answers a drbdadm query for a volume that is not attached. `dstate`, `show-gi` and `get-gi` read the
    /// on-disk meta-data unless the volume is configured as diskless; other queries report the volume as
    /// unconfigured.
    fn print_detached_state(&mut self, of: VolumeRef<'_>, verb: &str) -> Result<u8, SessionError> {
        match verb {
            "dstate" | "show-gi" | "get-gi" if !of.volume.is_diskless() => self.meta(of, verb, false),
            "sh-status" => {
                print!("{}", status_shell::shell_unconfigured(of.minor()));
                Ok(0)
            }
            _ => Ok(not_configured(&Step::Secondary(of))),
        }
    }
}
