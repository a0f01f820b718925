//! Access control: the role that each request needs, and what is hidden from lower roles.

use cluster_api::{fencing, membership};
use cluster_cib::{Element, redact, unpack};
use cluster_resources::admin::Reply;
use control::{Access, Role};

/// The access role that a client needs for a request on the membership socket, `cluster.sock`.
pub fn membership(request: &cluster_api::membership::Request) -> Role {
    use cluster_api::membership::Request::*;
    match request {
        Status => Role::View,
        // A false confirmation would let two nodes write.
        Fenced(_) => Role::Admin,
        Fencing(fencing::Request::History { .. } | fencing::Request::Devices { target: None }) => Role::View,
        Fencing(fencing::Request::CleanUp { .. }) => Role::Operate,
        // These run fence agents.
        Fencing(_) => Role::Admin,
    }
}

/// Removes the output of fence agents from a reply on the membership socket, unless the client has the admin role.
pub fn without_agent_output(mut reply: membership::Reply, role: Role) -> membership::Reply {
    if let (membership::Reply::Fencing(fencing::Reply::History(events)), true) =
        (&mut reply, role < Role::Admin)
    {
        events.iter_mut().for_each(|event| event.reason.clear());
    }
    reply
}

/// The access role that a client needs for a request on the DLM administration socket, `locks.sock`.
pub fn locks(request: &cluster_api::dlm::admin::Request) -> Role {
    use cluster_api::dlm::admin::Request::*;
    match request {
        Status | Resources(_) | Plocks(_) | Events => Role::View,
        Start | Stop | Join(_) | Leave(_) => Role::Admin,
    }
}

/// The access role that a client needs for a request on the resource manager's socket, `resources.sock`.
pub fn resources(request: &cluster_resources::admin::Request) -> Access {
    use cluster_resources::admin::Request::*;
    let role = match request {
        Status => Role::View,
        Adjust(_) | CleanUp { .. } => Role::Operate,
        // The CIB names programs that run as root on every node.
        Configure { .. } | Fence { .. } | Score { .. } => Role::Admin,
    };
    Access { role, is_periodic: matches!(request, Score { .. }) }
}

/// Removes secrets from the resource manager's `reply`, unless the client has the admin role.
pub fn redacted(mut reply: Reply, role: Role) -> Reply {
    let (Reply::Status(status), true) = (&mut reply, role < Role::Admin) else { return reply };
    let mut cib = Element::parse(&status.cib).unwrap_or_else(|_| cluster_cib::empty());
    let real = unpack(&cib).configuration;
    redact(&mut cib);
    let shown = unpack(&cib).configuration;
    status.cib = cib.to_string();
    for (id, instance) in status.reports.values_mut().flatten() {
        // A fingerprint would confirm a guessed password. Clients only need to know whether it is the current one.
        let is_current = real.primitive(id).is_some_and(|real| instance.is_current(real));
        instance.full_fingerprint = None;
        instance.fingerprint =
            shown.primitive(id).filter(|_| is_current).map_or(0, |shown| shown.fingerprint());
        if let Some(failure) = &mut instance.failure {
            // An agent may print any of its parameters.
            failure.output.clear();
        }
    }
    reply
}
