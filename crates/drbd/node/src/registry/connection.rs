//! The commands that configure a resource's connection.

use drbd_api::admin::{Command, ConnectParams, NetOptions};
use drbd_engine::event::AdminCommand;

use super::{Registry, code, execute, refused};
use crate::resource_thread::Outcome;

impl Registry {
    pub(super) fn net_options(&self, resource: &str, options: NetOptions) -> Outcome {
        let entry = self.find_resource(resource)?;
        let mut config = entry.config.lock();
        let outcome = execute(&entry.thread, AdminCommand::NetOptions(options.clone()), None)?;
        if let Some(Command::Connect { options: recorded, .. }) = &mut config.record.connect {
            *recorded = options;
        }
        self.handover.store_resource(&config.record);
        Ok(outcome)
    }

    pub(super) fn connect(&self, resource: &str, command: Command) -> Outcome {
        let entry = self.find_resource(resource)?;
        let Command::Connect { local, peer, ref options, params: connect_params, .. } = command else {
            return Ok(Vec::new());
        };
        for existing in self.configurations(None).into_iter().filter_map(|other| other.connection) {
            // As in the kernel, two connections may share neither a local nor a peer address.
            if existing.local == local || existing.peer == peer {
                let code = if existing.local == local { code::LOCAL_ADDRESS } else { code::PEER_ADDRESS };
                return Err(refused(code, ""));
            }
        }
        let mut config = entry.config.lock();
        let connect = AdminCommand::Connect { local, peer, options: options.clone(), connect_params };
        let outcome = execute(&entry.thread, connect, None)?;
        let reconnect = Command::Connect {
            resource: resource.to_owned(),
            local,
            peer,
            options: options.clone(),
            params: ConnectParams::default(),
        };
        config.record.connect = Some(reconnect);
        self.handover.store_resource(&config.record);
        Ok(outcome)
    }

    pub(super) fn disconnect(&self, resource: &str, force: bool) -> Outcome {
        let entry = self.find_resource(resource)?;
        let mut config = entry.config.lock();
        let outcome = execute(&entry.thread, AdminCommand::Disconnect { force }, None)?;
        config.record.connect = None;
        self.handover.store_resource(&config.record);
        Ok(outcome)
    }
}
