//! Requests from this node's tools and agents. What does not concern this node alone goes to the coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager_api::{AttributeUpdate, Reply, Request, Status};

use super::{ResourceService, State};
use crate::resources::now;

/// A reply may have to wait until all members have stored a CIB.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

impl ResourceService {
    pub fn handle_request(self: &Arc<Self>, request: Request) -> Reply {
        let own_name = self.node.own_name();
        let mut reply = match request {
            Request::Score { resource, score } => self.set_score(&resource, score),
            Request::SetAttribute { node, update } if node == own_name => self.set_attribute(update),
            Request::PrecedeShutdown => {
                self.precede_system_shutdown();
                Reply::Done
            }
            request => self.forward(request, REPLY_TIMEOUT),
        };
        if let Reply::Status(status) = &mut reply {
            self.complete_status(status);
        }
        reply
    }

    fn set_score(self: &Arc<Self>, resource: &str, score: Option<i32>) -> Reply {
        let state = self.state();
        if state.cib.configuration().primitive(resource).is_none()
            && !state.executor.report().contains_key(resource)
        {
            return Reply::Refused(format!("there is no resource `{resource}`"));
        }
        drop(state);
        let value = score.map(|score| score.to_string());
        self.set_attribute(AttributeUpdate {
            name: format!("master-{resource}"),
            value,
            delay_ms: None,
            is_private: false,
        })
    }

    fn set_attribute(self: &Arc<Self>, update: AttributeUpdate) -> Reply {
        let mut state = self.state();
        let result = state.executor.set_attribute(update, now());
        self.start_jobs(&mut state);
        self.changed.notify_all();
        result.map_or_else(|why| Reply::Refused(why.to_string()), |()| Reply::Done)
    }

    pub(super) fn forward(&self, request: Request, timeout: Duration) -> Reply {
        let mut state = self.state();
        let has_effect = request.way_to_check().is_some();
        let reply = match (&mut state.session, request) {
            (None, Request::Status) => return Reply::Status(Box::new(self.local_status(&state))),
            (None, _) => return Reply::Refused("the cluster is still forming: try again".to_owned()),
            (Some(session), request) => session.ask(request),
        };
        self.changed.notify_all();
        drop(state);
        reply.recv_timeout(timeout).unwrap_or_else(|_| {
            let why = "no reply from the coordinator (DC): it has failed or is waiting for a node";
            if has_effect { Reply::unknown(why) } else { Reply::Refused(why.to_owned()) }
        })
    }

    fn local_status(&self, state: &State) -> Status {
        Status {
            cib: state.cib.text().to_owned(),
            reports: BTreeMap::from([(self.node.own_name().to_owned(), state.executor.report())]),
            nodes: self.node.names().map(|(_, name)| name).collect(),
            ..Status::default()
        }
    }
}
