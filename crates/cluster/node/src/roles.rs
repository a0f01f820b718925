//! Access control: the role that each request needs, and what is hidden from lower roles.

use cluster_api::{fencing, membership};
use cluster_cib::{Element, HIDDEN, read, redact};
use cluster_manager_api::{Reply, fingerprint};
use cluster_model::{Primitive, Score};
use control::{Access, Role};
use jiff::ZonedDateTime;

/// The access role that a client needs for a request on the membership socket, `cluster.sock`.
pub fn membership(request: &cluster_api::membership::Request) -> Role {
    use cluster_api::membership::Request::*;
    match request {
        Status => Role::View,
        // A false confirmation would let two nodes write.
        Fenced(_) | ExpectVotes(_) | CancelWaitForAll | Reload | Upgrade { .. } => Role::Admin,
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
        Status | Resources(_) | Plocks(_) | Events | Controld => Role::View,
        Start | Stop | Join(_) | Leave(_) | FenceAck(_) => Role::Admin,
    }
}

/// The access role that a client needs for a request on the resource manager's socket, `resources.sock`.
pub fn resources(request: &cluster_manager_api::Request) -> Access {
    use cluster_manager_api::Request::{
        Adjust, CleanUp, Configure, Fail, Fence, PrecedeShutdown, Score, SetAttribute, Status,
    };
    let role = match request {
        Status => Role::View,
        Adjust(_) | CleanUp { .. } => Role::Operate,
        // The CIB names programs that run as root on every node. Attributes and failures can get a node fenced.
        Configure { .. } | Fence { .. } | Score { .. } | SetAttribute { .. } | Fail { .. } => Role::Admin,
        PrecedeShutdown => Role::Admin,
    };
    Access { role, is_periodic: matches!(request, Score { .. } | SetAttribute { .. }) }
}

/// Removes secrets from the resource manager's `reply`, unless the client has the admin role.
pub fn redacted(mut reply: Reply, role: Role) -> Reply {
    let (Reply::Status(status), true) = (&mut reply, role < Role::Admin) else { return reply };
    let mut cib = Element::parse(&status.cib).unwrap_or_else(|_| cluster_cib::empty());
    let real = read(&cib, &ZonedDateTime::now()).configuration;
    redact(&mut cib);
    let shown = read(&cib, &ZonedDateTime::now()).configuration;
    status.cib = cib.to_string();
    for attributes in status.attributes.values_mut() {
        attributes.retain(|_, attribute| attribute.published.is_some());
        let values = attributes.values_mut().flat_map(|own| [&mut own.value, &mut own.published]).flatten();
        // Scores, counts and switches explain a placement. Any other value may be a secret.
        let is_plain =
            |value: &str| Score::parse(value).is_some() || ["true", "false", "on", "off"].contains(&value);
        values.filter(|value| !is_plain(value)).for_each(|value| HIDDEN.clone_into(value));
    }
    // Digests and fingerprints would confirm a guessed password. Clients only need to know whether they are current.
    for (id, instance) in status.reports.values_mut().chain(status.unclean.values_mut()).flatten() {
        let is_current = |real: &Primitive| fingerprint(real) == instance.fingerprint;
        let is_current = real.primitive(id).is_some_and(is_current);
        instance.fingerprint = shown.primitive(id).filter(|_| is_current).map_or(0, fingerprint);
        instance.history = None;
        if let Some(failure) = &mut instance.failure {
            // An agent may print any of its parameters.
            failure.output.clear();
        }
    }
    reply
}

#[cfg(test)]
mod tests {
    use cluster_manager_api::{Attribute, Status};

    use super::*;

    #[test]
    fn a_viewer_sees_no_private_or_textual_attribute_values() {
        let attribute = |name: &str, value: &str, is_private: bool| {
            let value = Some(value.to_owned());
            (name.to_owned(), Attribute { published: value.clone().filter(|_| !is_private), value })
        };
        let all = [
            attribute("pingd", "100", false),
            attribute("pin", "4711", true),
            attribute("token", "s3cret", false),
        ];
        let status = Status { attributes: [("a".to_owned(), all.into())].into(), ..Status::default() };
        let shown = format!("{:?}", redacted(Reply::Status(Box::new(status)), Role::View));
        assert_eq!(["100", "4711", "s3cret"].map(|value| shown.contains(value)), [true, false, false]);
    }
}
