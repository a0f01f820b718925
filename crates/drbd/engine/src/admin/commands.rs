//! Dispatches administrative commands.

use drbd_api::admin::ReplicationProtocol;
use drbd_api::code;
use drbd_format::names::ConnectionState as C;

use crate::admin::fencing::{DONT_CARE, STONITH};
use crate::admin::net_options::validation_error;
use crate::admin::refusal::refused;
use crate::admin::role_change::Promotion;
use crate::connection::state::NetConfig;
use crate::event::{AdminCommand, CommandId, Level};
use crate::resource::Resource;

impl Resource {
    pub(crate) fn run_command(&mut self, ticket: CommandId, command: AdminCommand) {
        if self.is_exchanging_state() && command.waits_for_state_exchange() {
            return self.delayed.push_back((ticket, command));
        }
        match command {
            AdminCommand::Attach { volume, disk, options } => self.attach(ticket, volume, *disk, options),
            AdminCommand::Detach { volume } => self.detach(ticket, volume),
            AdminCommand::ForceDetach { volume } => self.force_detach(ticket, volume),
            AdminCommand::Resize { volume, resize_params } => self.resize(ticket, volume, resize_params),
            AdminCommand::DiskOptions { volume, options } => {
                if let Some(device) = self.devices.get_mut(&volume)
                    && let Some(disk) = &mut device.disk
                {
                    let fences = options.fencing != DONT_CARE;
                    disk.options = options;
                    device.set_fences(fences);
                    return self.reply(ticket, Ok(Vec::new()));
                }
                self.reply(ticket, Err(refused(code::IS_DISKLESS)));
            }
            AdminCommand::ResourceOptions(options) => {
                self.options = options;
                self.reply(ticket, Ok(Vec::new()));
            }
            AdminCommand::Connect { local, peer, options, connect_params } => {
                if self.connection.configuration().is_some() {
                    return self.reply(ticket, Err(refused(code::NET_CONFIGURED)));
                }
                if let Some(error_code) = validation_error(&options) {
                    return self.reply(ticket, Err(refused(error_code)));
                }
                let stonith = self.devices.values().any(|d| d.fencing() == STONITH);
                if stonith && options.protocol == ReplicationProtocol::A {
                    return self.reply(ticket, Err(refused(code::STONITH_AND_PROTOCOL_A)));
                }
                let unfenced = self.devices.values().any(|d| d.fencing() == DONT_CARE);
                if options.allow_two_primaries && unfenced {
                    let text = "allow-two-primaries is set without a fencing policy: a lost connection causes a split brain";
                    self.ctx.log(Level::Warning, text);
                }
                self.connection.configure(NetConfig { local, peer, options, params: connect_params });
                self.start_connecting(true);
                self.reply(ticket, Ok(Vec::new()));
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
                self.verify(ticket, volume, start_sector, stop_sector);
            }
            AdminCommand::NewCurrentUuid { volume, clear_bitmap } => {
                self.new_current_uuid(ticket, volume, clear_bitmap);
            }
        }
    }

    /// Runs the commands that waited for the initial state exchange, once it is complete.
    pub(crate) fn run_delayed_commands(&mut self) {
        while !self.is_exchanging_state()
            && let Some((ticket, command)) = self.delayed.pop_front()
        {
            self.run_command(ticket, command);
        }
    }
}
