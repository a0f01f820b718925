//! Tells local clients whether the cluster is configured to start the lock manager.

use cluster_cib::{Element, read};
use cluster_manager_api::Reply;
use cluster_model::Primitive;
use jiff::ZonedDateTime;

/// Sets `has_lock_manager` in a status reply.
pub fn with_lock_manager_flag(mut reply: Reply) -> Reply {
    if let Reply::Status(status) = &mut reply {
        let has_it = |cib: Element| {
            read(&cib, &ZonedDateTime::now()).configuration.primitives().any(Primitive::is_lock_manager)
        };
        // `crm` polls the status, so the CIB is read only if it can name the agent.
        status.has_lock_manager =
            status.cib.contains("controld") && Element::parse(&status.cib).is_ok_and(has_it);
    }
    reply
}

#[cfg(test)]
mod tests {
    use cluster_api::resources as api;
    use cluster_cib::crm;
    use cluster_manager_api::{Request, Status};
    use conf::Sources;

    use super::*;

    fn expects_lock_manager(reply: &Reply) -> bool {
        let reply: api::Reply = serde_json::from_value(serde_json::to_value(reply).unwrap()).unwrap();
        reply.expects_lock_manager()
    }

    #[test]
    fn a_client_learns_whether_a_lock_manager_is_configured() {
        for (text, expected) in [
            ("primitive dlm ocf:pacemaker:controld\nclone dlms dlm", true),
            ("primitive dlm ocf:lockstep:controld\ngroup base dlm\nclone bases base", true),
            ("primitive controld systemd:controld", false),
            (r#"primitive x ocf:heartbeat:Dummy params fake='x type="controld"'"#, false),
        ] {
            let mut sources = Sources::new();
            let file = sources.add("test".as_ref(), text.to_owned()).unwrap();
            let mut cib = cluster_cib::empty();
            crm::update(&mut cib, crm::read(&sources, file).unwrap()).unwrap();
            let reply = Reply::Status(Box::new(Status { cib: cib.to_string(), ..Status::default() }));
            assert_eq!(expects_lock_manager(&with_lock_manager_flag(reply)), expected, "{text}");
        }
    }

    #[test]
    fn a_client_keeps_waiting_while_the_cluster_forms() {
        assert!(expects_lock_manager(&with_lock_manager_flag(Reply::Status(Box::default()))));
        assert!(expects_lock_manager(&Reply::Refused(String::new())));
    }

    #[test]
    fn both_status_requests_have_the_same_json() {
        assert_eq!(
            serde_json::to_value(api::Request::Status).unwrap(),
            serde_json::to_value(Request::Status).unwrap()
        );
    }
}
