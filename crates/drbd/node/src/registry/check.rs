//! Answers whether a command would be refused, so that drbdadm can ask for every volume before it changes one.

use drbd_api::admin::Command;
use drbd_engine::event::AdminCommand;

use super::Registry;
use crate::resource_thread::Outcome;

impl Registry {
    pub(super) fn check(&self, command: &Command) -> Outcome {
        let ask = |minor: u32, command: &dyn Fn(u16) -> AdminCommand| {
            self.execute_on_minor(minor, |volume| AdminCommand::Check(Box::new(command(volume))))
        };
        match *command {
            Command::Detach { minor, force: false } => ask(minor, &|volume| AdminCommand::Detach { volume }),
            Command::Primary { minor, force } => {
                // The promotion waits for that too.
                self.find_minor(minor)?.0.recovery.wait_until_done();
                ask(minor, &|volume| AdminCommand::Primary { volume, force })
            }
            Command::Invalidate { minor } => ask(minor, &|volume| AdminCommand::Invalidate { volume }),
            Command::InvalidateRemote { minor } => {
                ask(minor, &|volume| AdminCommand::InvalidateRemote { volume })
            }
            Command::Verify { minor, start_sector, stop_sector } => {
                ask(minor, &|volume| AdminCommand::Verify { volume, start_sector, stop_sector })
            }
            _ => Ok(Vec::new()),
        }
    }
}
