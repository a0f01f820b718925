//! Lets a request pass once no snapshot, other client's lease, migration or mandatory lock conflicts with it, and grants the
//! leases that its reply carries.

use std::sync::Arc;

use gluster_format::fop::{Effect, Request};
use gluster_format::lease::Statement;

use crate::executor::Executor;
use crate::held_files::HeldFiles;
use crate::incoming::Incoming;
use crate::leases::Leases;
use crate::mandatory::MandatoryLocking;
use crate::removed_directories::RemovedDirectories;
use crate::response::{Response, error_response};
use crate::snapshot::Barrier;
use crate::statement::Statements;
use crate::store::Store;

#[derive(Debug)]
pub struct LeaseGate {
    pub store: Arc<Store>,
    pub barrier: Arc<Barrier>,
    pub leases: Arc<Leases>,
    pub statements: Arc<Statements>,
    pub held_files: Arc<HeldFiles>,
    pub removed_directories: Arc<RemovedDirectories>,
    pub mandatory: Arc<MandatoryLocking>,
    pub executor: Arc<Executor>,
}

impl LeaseGate {
    pub fn serve(&self, incoming: &Incoming<'_>) -> (Response, Statement<'static>) {
        let Some(_passage) = self.barrier.enter(incoming) else { return Default::default() };
        if let Some(parked) = self
            .held_files
            .wait_for_migration(incoming)
            .or_else(|| self.leases.wait_for_writers(incoming))
            .or_else(|| self.leases.leave_room_for_writers(incoming))
        {
            return (parked, Statement::default());
        }
        let done = match incoming.request.footprint() {
            Some(reach) if matches!(reach.effect, Effect::Changes | Effect::Locks) => {
                return self.leases.break_leases(
                    incoming,
                    &reach,
                    || self.run(incoming),
                    |grants| self.statements.build_statement(incoming, &reach, grants),
                );
            }
            Some(reach) if incoming.is_compound => {
                let client = incoming.call.client.id;
                let mut grants: Vec<_> = reach.inodes().map(|gfid| self.leases.grant(client, gfid)).collect();
                grants.extend(self.store.resolve_names(&reach).map(|gfid| self.leases.grant(client, gfid)));
                (self.run(incoming), self.statements.build_statement(incoming, &reach, grants))
            }
            _ if matches!(incoming.request, Request::ReadDirP(_)) => {
                let response = self.leases.list_after_writers(incoming, || self.run(incoming));
                if response.reply.is_none() {
                    return (response, Statement::default());
                }
                (response, Statement::default())
            }
            _ => (self.run(incoming), Statement::default()),
        };
        self.leases.park_if_lagging(incoming).map_or(done, |answer| (answer, Statement::default()))
    }

    fn run(&self, incoming: &Incoming<'_>) -> Response {
        let &Incoming { call, xid, request, payload, .. } = incoming;
        let mut names = request.footprint().into_iter().flat_map(|reach| reach.names());
        if let Err(errno) =
            names.try_for_each(|(parent, name)| self.removed_directories.flush_removals(&parent, Some(name)))
        {
            return error_response(request, errno);
        }
        self.mandatory.execute_under_locks(incoming, || self.executor.execute(call, xid, request, payload))
    }
}
