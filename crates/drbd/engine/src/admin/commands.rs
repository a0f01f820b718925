//! Dispatches administrative commands.

use drbd_api::admin::{Refusal, ReplicationProtocol};
use drbd_api::code;
use drbd_format::names::{ConnectionState as C, Role};

use crate::admin::fencing::DONT_CARE;
use crate::admin::net_options::validation_error;
use crate::admin::refusal::refused;
use crate::admin::role_change::Promotion;
use crate::connection::state::NetConfig;
use crate::event::{AdminCommand, CommandId, Level};
use crate::resource::Resource;
use crate::verify::commands::verify_error;

impl Resource {
    /// Checks the preconditions of the commands that cannot be undone. Any other command passes.
    fn check_command(&mut self, command: &AdminCommand) -> Result<(), Refusal> {
        match *command {
            AdminCommand::Detach { volume } => self.check_giving_up(volume),
            AdminCommand::Primary { volume, force } => self.check_promotion(volume, force),
            AdminCommand::Invalidate { volume } => self.invalidated_state(volume, C::StartingSyncT).map(drop),
            AdminCommand::InvalidateRemote { volume } => {
                self.invalidated_state(volume, C::StartingSyncS).map(drop)
            }
            AdminCommand::Verify { volume, .. } => {
                let error_code = verify_error(&self.connection, self.devices[volume].state(), C::VerifyS);
                error_code.map_or(Ok(()), |error_code| Err(refused(error_code)))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn run_command(&mut self, ticket: CommandId, command: AdminCommand) {
        if command.volume().is_some_and(|volume| !self.devices.contains(volume)) {
            // The volume was removed while the command waited.
            return self.ctx.reply(ticket, Err(refused(code::MINOR_INVALID)));
        }
        match command {
            AdminCommand::Attach { volume, disk, options } => self.attach(ticket, volume, *disk, options),
            AdminCommand::AttachOutcome { volume } => {
                self.ctx.reply(ticket, self.devices[volume].attach_outcome().map(|()| Vec::new()))
            }
            AdminCommand::Check(command) => {
                let outcome = self.check_command(&command);
                self.ctx.reply(ticket, outcome.map(|()| Vec::new()));
            }
            AdminCommand::Detach { volume } => self.give_up_disk(ticket, volume),
            AdminCommand::DetachForDown { volume } => self.detach(ticket, volume),
            AdminCommand::ForceDetach { volume } => self.force_detach(ticket, volume),
            AdminCommand::Resize { volume, resize_params } => self.resize(ticket, volume, resize_params),
            AdminCommand::ResizeOutcome { volume, former_sectors } => {
                let outcome =
                    self.devices[volume].resize_outcome(self.connection.incarnation(), former_sectors);
                self.ctx.reply(ticket, outcome);
            }
            AdminCommand::DiskOptions { volume, options } => {
                let device = &mut self.devices[volume];
                if let Some(disk) = &mut device.disk {
                    let fences = options.fencing != DONT_CARE;
                    disk.options = options;
                    device.set_fences(fences);
                    return self.ctx.reply(ticket, Ok(Vec::new()));
                }
                self.ctx.reply(ticket, Err(refused(code::IS_DISKLESS)));
            }
            AdminCommand::ResourceOptions(options) => {
                self.suspension.configure(&options);
                self.ctx.reply(ticket, Ok(Vec::new()));
            }
            AdminCommand::Connect { local, peer, options, connect_params } => {
                if self.connection.configuration().is_some() {
                    return self.ctx.reply(ticket, Err(refused(code::NET_CONFIGURED)));
                }
                if connect_params.discard_my_data && self.devices.role() == Role::Primary {
                    return self.ctx.reply(ticket, Err(refused(code::DISCARD_IMPOSSIBLE)));
                }
                if let Some(error_code) = validation_error(&options) {
                    return self.ctx.reply(ticket, Err(refused(error_code)));
                }
                if self.devices.uses_stonith() && options.protocol == ReplicationProtocol::A {
                    return self.ctx.reply(ticket, Err(refused(code::STONITH_AND_PROTOCOL_A)));
                }
                let unfenced = self.devices.iter().any(|d| d.fencing() == DONT_CARE);
                if options.allow_two_primaries && unfenced {
                    let text = "allow-two-primaries is set without a fencing policy: a lost connection causes a split brain";
                    self.ctx.log(Level::Warning, text);
                }
                self.connection.configure(NetConfig { local, peer, options, params: connect_params });
                self.start_connecting(true);
                self.ctx.reply(ticket, Ok(Vec::new()));
            }
            AdminCommand::NetOptions(options) => self.change_net_options(ticket, options),
            AdminCommand::SuspendIo => self.suspend_io(ticket),
            AdminCommand::FailSuspendedIo => self.fail_suspended_io(ticket),
            AdminCommand::ResumeIo { volume } => self.resume_io(ticket, volume),
            AdminCommand::Outdate { volume } => self.outdate(ticket, volume),
            AdminCommand::Disconnect { force } => self.disconnect(ticket, force),
            AdminCommand::Primary { volume, force } => {
                self.promote(Promotion { ticket, volume, force, is_retry: false })
            }
            AdminCommand::Secondary { volume } => self.demote(ticket, volume),
            AdminCommand::PauseSync { volume, paused } => self.pause_sync(ticket, volume, paused),
            AdminCommand::Invalidate { volume } => self.invalidate(ticket, volume, C::StartingSyncT),
            AdminCommand::InvalidateRemote { volume } => self.invalidate(ticket, volume, C::StartingSyncS),
            AdminCommand::Verify { volume, start_sector, stop_sector } => {
                self.start_verify(ticket, volume, start_sector, stop_sector);
            }
            AdminCommand::NewCurrentUuid { volume, clear_bitmap } => {
                self.new_current_uuid(ticket, volume, clear_bitmap);
            }
        }
    }
}
