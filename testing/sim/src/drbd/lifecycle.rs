//! The life cycle of a simulated node: create-md, attach, connect, role changes, daemon crashes and power
//! cuts.

use drbd_api::admin::{ConnectParams, Refusal};
use drbd_api::status::DeviceFlags;
use drbd_engine::event::{AdminCommand, CommandId, Event as EngineEvent};
use drbd_format::activity_log::Transaction;
use drbd_format::meta::{DiskSizes, Layout, Placement, SuperBlock};
use drbd_format::names::DiskState as D;
use drbd_node::attach;

use crate::drbd::model::Model;
use crate::drbd::world::{VOLUME, World};
use crate::world::S;

/// The longest time that an administrative command may take.
const COMMAND_TIMEOUT: u64 = 120 * S;

/// The reply to a command, or `None` if the node stopped or the run failed first.
pub type CommandReply = Option<Result<Vec<String>, Refusal>>;

impl World {
    /// Returns the number that identifies the old data with which a simulated node's disk is filled before
    /// DRBD uses it. It differs between the nodes unless the run skips the initial sync.
    fn former_content(&self, node: usize) -> u64 {
        if self.plan.skips_first_sync { 1 } else { 1 + node as u64 }
    }

    /// Fills a node's disk with old data and creates fresh metadata on it.
    pub fn create_md(&mut self, node: usize) {
        let layout = match Layout::internal(self.plan.disk_bytes as u64) {
            Ok(layout) => layout,
            Err(small) => return self.expect(Err(("create_md", format!("{small:?}")))),
        };
        let superblock = SuperBlock::fresh(&layout, 0).encode();
        let ring = Transaction::initialized().encode();
        let former = self.former_content(node);
        let bitmap = vec![0; layout.bm_bytes as usize];
        let log = ring.repeat(layout.al_bytes as usize / ring.len());
        let disk = &mut self.nodes[node].disk;
        disk.fill(former);
        disk.overwrite(layout.bm_offset_bytes, &bitmap);
        disk.overwrite(layout.al_offset_bytes, &log);
        disk.overwrite(layout.md_offset_bytes, &superblock);
    }

    /// Issues a command without waiting for its reply.
    pub fn command(&mut self, node: usize, command: AdminCommand) -> CommandId {
        let ticket = CommandId(self.nodes[node].next_command_id);
        self.nodes[node].next_command_id += 1;
        let name = match &command {
            AdminCommand::Attach { .. } => "attach".to_owned(),
            AdminCommand::Connect { connect_params, .. } => {
                format!("connect, discard-my-data {}", connect_params.discard_my_data)
            }
            other => format!("{other:?}"),
        };
        self.note(|| format!("node {node}: ordered to {name}"));
        self.drive(node, |shell| shell.handle(EngineEvent::Admin { ticket, command }));
        ticket
    }

    /// Issues a command and runs the simulation until it is answered.
    pub fn run_command(&mut self, node: usize, order: AdminCommand) -> CommandReply {
        let incarnation = self.nodes[node].incarnation;
        let ticket = self.command(node, order);
        let done = |w: &Self| {
            w.nodes[node].incarnation != incarnation || w.nodes[node].replies.contains_key(&ticket)
        };
        if !self.run_until(COMMAND_TIMEOUT, done) && self.fault.is_none() {
            self.expect(Err(("orders_are_answered", format!("node {node}: {ticket:?} is not answered"))));
        }
        self.nodes[node].replies.remove(&ticket)
    }

    /// Attaches a node's disk, after the operations from its previous attachment have completed.
    pub fn attach(&mut self, node: usize) -> CommandReply {
        self.run_until(COMMAND_TIMEOUT, |w| w.nodes[node].disk.busy() == 0);
        let size = self.plan.disk_bytes as u64;
        let disk = &self.nodes[node].disk;
        let mut read = |offset: u64, bytes: &mut [u8]| {
            disk.read(offset, bytes);
            Ok(())
        };
        let found = attach::read_superblock(&mut read, Placement::Internal, size, size).and_then(
            |(superblock, layout)| {
                let place = Placement::Internal;
                let sizes = DiskSizes::of_one(size);
                attach::read_disk_state(&mut read, superblock, place, sizes, &layout, 512, 4096)
                    .map(|found| (found, layout))
            },
        );
        let (found, layout) = match found {
            Ok(found) => found,
            Err(error) => {
                self.expect(Err(("meta_data_survive", format!("node {node}: {error}"))));
                return None;
            }
        };
        self.note(|| {
            format!(
                "node {node}: finds {:x?} flags {:#x} bits {} hot {:?}",
                found.superblock.uuids,
                found.superblock.flags.0,
                found.bitmap.count(),
                found.hot_extents
            )
        });
        self.nodes[node].flags_at_attach = found.superblock.flags;
        if let Some(shell) = &mut self.nodes[node].driver {
            shell.set_layout(VOLUME, layout);
        }
        let options = self.plan.disk.clone();
        self.run_command(node, AdminCommand::Attach { volume: VOLUME, disk: Box::new(found), options })
    }

    /// Issues `connect` on a node and waits for the reply.
    pub fn connect(&mut self, node: usize, discard_my_data: bool) -> CommandReply {
        self.nodes[node].split_brain = false;
        self.nodes[node].split_brain_solved = false;
        self.discarding |= discard_my_data;
        let local = self.nodes[node].address;
        let peer = self.nodes[1 - node].address;
        let options = self.plan.net.clone();
        let connect_params = ConnectParams { discard_my_data, tentative: false };
        self.run_command(node, AdminCommand::Connect { local, peer, options, connect_params })
    }

    /// Boots a node: starts its daemon, attaches its disk and connects.
    pub fn up(&mut self, node: usize) {
        self.start_daemon(node);
        self.attach(node);
        self.connect(node, false);
    }

    /// Promotes a simulated node, and tells the reference model that its data is now authoritative, unless
    /// the other node is Primary too. Returns true on success.
    pub fn promote(&mut self, node: usize, force: bool) -> bool {
        let answer = self.run_command(node, AdminCommand::Primary { volume: VOLUME, force });
        if !matches!(answer, Some(Ok(_))) {
            return false;
        }
        self.has_no_successor = [false; 2];
        self.lost_primaries = [false; 2];
        let other_serves = self.nodes[1 - node].is_primary();
        match &mut self.model {
            Some(_) if other_serves => {}
            Some(model) => model.fail_over_to(node),
            None => {
                let sectors = self.nodes[node].size_sectors;
                let former = self.former_content(node);
                self.model = Some(Model::new(sectors, former, node));
            }
        }
        true
    }

    /// Stops a node's workload and demotes it. Returns true on success.
    pub fn demote(&mut self, node: usize) -> bool {
        // Suspended I/O would block the demotion forever if it waits for data, or for a fencing handler that
        // is not run because the disk is not UpToDate.
        let is_current = self.nodes[node].disk_state() == D::UpToDate;
        let waits =
            |f: &DeviceFlags| f.suspended_user || f.suspended_no_data || (f.suspended_fencing && !is_current);
        if self.nodes[node].device().is_some_and(|d| waits(&d.flags)) {
            let order = if self.handler_rng.chance(50) {
                AdminCommand::FailSuspendedIo
            } else {
                AdminCommand::ResumeIo { volume: VOLUME }
            };
            self.run_command(node, order);
        }
        self.stop_work_on(node);
        matches!(self.run_command(node, AdminCommand::Secondary { volume: VOLUME }), Some(Ok(_)))
    }

    /// Tells the simulation's reference model that a node has lost its disk. Does nothing after a split
    /// brain, or unless the other node's disk is UpToDate.
    pub(crate) fn disk_left(&mut self, node: usize) {
        let other = &self.nodes[1 - node];
        if other.disk_state() == D::UpToDate
            && self.rival.is_none()
            && let Some(model) = &mut self.model
        {
            model.disk_left(node);
        }
    }

    fn stop_daemon(&mut self, node: usize, silently: bool) {
        if self.nodes[node].is_primary() {
            self.abandon_requests(node);
        }
        self.drop_sockets(node, silently);
        self.was_in_sync = false;
        let n = &mut self.nodes[node];
        n.driver = None;
        n.incarnation += 1;
        n.listening = false;
        n.timer = None;
        n.timer_queued = None;
        n.state = None;
        n.replies.clear();
    }

    /// Cuts a node's power: its daemon stops, its sockets go silent, and its disk loses cached writes.
    pub fn power_cut(&mut self, node: usize) {
        if !self.nodes[node].is_up() {
            return;
        }
        let was_primary = self.nodes[node].is_primary();
        self.note(|| format!("node {node}: POWER CUT{}", if was_primary { " of the primary" } else { "" }));
        self.stop_daemon(node, true);
        self.nodes[node].disk.power_cut(&mut self.disk_rng);
        let rival = self.rival.as_mut().map(|(_, model)| model);
        for model in self.model.iter_mut().chain(rival) {
            model.power_cut(node);
        }
        self.lost_primaries[node] |= was_primary;
        self.has_no_successor[node] |= was_primary && !self.nodes[1 - node].is_primary();
    }

    /// Kills a node's daemon. The operating system keeps running, so sockets are closed and cached writes
    /// survive.
    pub fn kill_daemon(&mut self, node: usize) {
        if !self.nodes[node].is_up() {
            return;
        }
        self.note(|| format!("node {node}: the daemon is killed"));
        let was_primary = self.nodes[node].is_primary();
        self.stop_daemon(node, false);
        self.nodes[node].disk.abandon();
        self.lost_primaries[node] |= was_primary;
        self.has_no_successor[node] |= was_primary && !self.nodes[1 - node].is_primary();
    }
}
