//! The real agents and daemons.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use cluster_agents::fence::{self, Device, FenceError};
use cluster_agents::{Metadata, Orphans, orphans};
use cluster_conf::FenceDevice;
use cluster_format::NodeId;
use cluster_model::{Call, Outcome};
use cluster_sbd::format::Message;
use cluster_sbd::{ReportedFencing, protocol as sbd};
use control::{Client, ControlError, Server};
use drbd_api::admin::Command;
use observe::{Kind, Subject};
use parking_lot::Mutex;

use super::{System, SystemSocket};
use crate::host::{FenceAgents, LockClientHandler, Programs, Stop};
use crate::{drbd_lease, real_time, upgrade};

const SBD_TIMEOUT: Duration = Duration::from_secs(2);

fn with_client<T>(idle: &Mutex<Option<Client>>, call: impl FnOnce(&mut Option<Client>) -> T) -> T {
    let slot = || idle.lock();
    let mut client = slot().take();
    let result = call(&mut client);
    *slot() = client;
    result
}

impl Programs for System {
    fn prepare_agents(&self) -> io::Result<()> {
        cluster_agents::install_tools()?;
        let directory = orphans::directory();
        let named = |why: io::Error| io::Error::new(why.kind(), format!("{}: {why}", directory.display()));
        let found = Orphans::find(&directory).map_err(named)?;
        self.orphans.get_or_init(|| found);
        Ok(())
    }

    fn await_orphans(&self) {
        self.orphans.get().into_iter().for_each(Orphans::await_all);
    }

    fn run_agent(&self, call: &Call) -> Outcome {
        cluster_agents::run(call)
    }

    fn announce_address(&self, call: &Call) {
        cluster_agents::announce(call);
    }

    fn permit_drbd(&self, until_ns: Option<u64>) -> bool {
        with_client(&self.drbd, |daemon| drbd_lease::call(daemon, &Command::Permit { until_ns })).is_some()
    }

    fn has_lease_users(&self) -> bool {
        control::run_directory().join(drbd_api::admin::SOCKET).exists()
            || cluster_conf::dlm_client_socket().exists()
    }

    fn call_sbd(&self, request: sbd::Request) -> Option<sbd::Status> {
        let call = |client: &mut Option<Client>| {
            let mut connected =
                client.take().or_else(|| Client::connect(&sbd::socket(), SBD_TIMEOUT).ok())?;
            connected.call(&request).ok().inspect(|_| *client = Some(connected))
        };
        // Only a report is repeated if it finds the idle connection closed.
        if matches!(request, sbd::Request::Report(_)) {
            with_client(&self.sbd, call)
        } else {
            call(&mut None)
        }
    }

    fn serve_lock_clients(&self, handler: LockClientHandler) -> Result<Stop, ControlError> {
        let server = Server::bind(&cluster_conf::dlm_client_socket())?;
        let stopper = server.stopper();
        std::thread::spawn(move || {
            server.serve_streams(|peer, stream| handler(peer.pid, SystemSocket::shared(stream)))
        });
        Ok(Box::new(move || {
            stopper.stop();
            let _ = std::fs::remove_file(cluster_conf::dlm_client_socket());
        }))
    }

    fn publish(&self, kind: Kind, subjects: &dyn Fn() -> Vec<Subject>) {
        observe::publish_all(kind, subjects());
    }

    fn raise_priority(&self) {
        real_time::raise_priority();
    }

    fn execute(&self, record: &[u8], is_too_late: &dyn Fn() -> bool) -> io::Error {
        upgrade::execute(record, is_too_late)
    }
}

impl FenceAgents for System {
    fn metadata(&self, device: &Device) -> Option<Metadata> {
        device.metadata()
    }

    fn list(&self, device: &Device, timeout: Duration) -> Result<BTreeSet<String>, FenceError> {
        device.list(timeout)
    }

    fn monitor(&self, device: &Device, timeout: Duration) -> Result<(), FenceError> {
        device.monitor(timeout)
    }

    fn status(&self, device: &Device, target: &str, timeout: Duration) -> Result<(), FenceError> {
        device.status(target, timeout)
    }

    fn act(
        &self,
        device: &Device,
        action: &str,
        target: &str,
        target_id: Option<NodeId>,
        timeout: Duration,
    ) -> Result<(), FenceError> {
        if device.uses_sbd() {
            cluster_sbd::check_addressed_disks(device.sbd_disks(), device.read_disks())
                .map_err(FenceError::Misdirected)?;
        }
        if device.is_fence_sbd() {
            cluster_sbd::check_slot_is_read(device.sbd_disks(), device.addressed_port(target))
                .map_err(FenceError::Misdirected)?;
        }
        let began = Instant::now();
        device.act(action, target, target_id, timeout)?;
        let message = match action {
            "off" if device.is_fence_sbd() => Message::Off,
            "reboot" if device.is_fence_sbd() => Message::Reset,
            _ => return Ok(()),
        };
        let fencing = ReportedFencing {
            disks: device.sbd_disks(),
            slot: device.addressed_port(target),
            message,
            elapsed: began.elapsed(),
            timeout: device.timeout(action, timeout),
        };
        fencing.confirm().map_err(FenceError::Unconfirmed)
    }

    fn run_cman_device(
        &self,
        device: &FenceDevice,
        target: &str,
        timeout: Duration,
    ) -> Result<(), FenceError> {
        fence::execute(device.agent.as_ref(), Some(target), &device.options, timeout).map(drop)
    }
}
