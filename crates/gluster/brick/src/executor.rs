//! Surrounds a handler with what the volume options add to it: admission, the trash, the arbiter and accounting.

use std::sync::Arc;

use gluster_format::fop::Request;

use crate::admission::Admission;
use crate::client::Call;
use crate::dispatch::Handlers;
use crate::ops::Arbiter;
use crate::policy::CurrentPolicy;
use crate::quota::Accounting;
use crate::response::{Response, error_response};
use crate::trash::Trash;
use crate::upcall::ClientCaches;

#[derive(Debug)]
pub struct Executor {
    policy: Arc<CurrentPolicy>,
    trash: Arc<Trash>,
    accounting: Arc<Accounting>,
    caches: Arc<ClientCaches>,
    admission: Admission,
    arbiter: Arbiter,
    handlers: Handlers,
}

impl Executor {
    pub fn new(
        policy: &Arc<CurrentPolicy>,
        trash: &Arc<Trash>,
        accounting: &Arc<Accounting>,
        caches: &Arc<ClientCaches>,
        admission: Admission,
        arbiter: Arbiter,
        handlers: Handlers,
    ) -> Self {
        Self {
            policy: Arc::clone(policy),
            trash: Arc::clone(trash),
            accounting: Arc::clone(accounting),
            caches: Arc::clone(caches),
            admission,
            arbiter,
            handlers,
        }
    }

    /// Executes a request unless the volume options forbid it. Ignores leases. `payload` is the data that
    /// followed the request.
    pub fn execute(&self, call: &Call<'_>, xid: u32, request: &Request<'_>, payload: &[u8]) -> Response {
        let policy = self.policy.get();
        let mut answer = match self.admission.rejection(call, request) {
            Some(errno) => error_response(request, errno),
            None => {
                self.handlers.captures.before_request(request);
                if let Some(trash) = &policy.trash {
                    self.trash.copy_into_trash(trash, call, request);
                }
                let arbitrated =
                    if policy.is_arbiter { self.arbiter.serve_as_arbiter(call, request) } else { None };
                let dispatch = || self.handlers.dispatch(call, xid, request, payload);
                let answer =
                    arbitrated.unwrap_or_else(|| self.accounting.with_accounting(call, request, dispatch));
                self.handlers.journal.note(call, request, &answer);
                self.handlers.foreign_writes.note(call, request, &answer);
                answer
            }
        };
        // An UNLINK can announce a migration.
        if policy.invalidation_timeout.is_some() || matches!(request, Request::Unlink(_)) {
            answer.upcalls.append(&mut self.caches.take_upcalls());
        }
        answer
    }
}
