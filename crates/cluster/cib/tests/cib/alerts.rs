//! Alerts in the CIB and in crm's language.

use std::time::Duration;

use cluster_cib::crm;
use cluster_model::AlertSelection;

use crate::{accepted, cib, read, statements, updated, with_xml};

const MAIL: &str = r#"alert mail "/bin/mail" description=ops \
	attributes color=red size=1 \
	meta timeout=5s \
	select fencing attributes { standby } \
	to root attributes color=blue meta timestamp-format=%s \
	to "/var/log/x" meta timeout=9s \
	to nobody meta enabled=false
"#;

#[test]
fn a_recipient_overrides_its_alert() {
    let alerts = accepted(&cib(&format!(
        "{MAIL}alert plain /p\nalert off /p meta enabled=false to x meta enabled=true"
    )))
    .alerts;
    let summary = alerts.iter().map(|own| {
        (
            &*own.recipient,
            own.timeout.as_secs(),
            &*own.timestamp_format,
            own.environment.values().cloned().collect::<String>(),
        )
    });
    assert_eq!(
        summary.collect::<Vec<_>>(),
        [
            ("root", 5, "%s", "blue1".into()),
            ("/var/log/x", 9, "%H:%M:%S.%06N", "red1".into()),
            ("", 30, "%H:%M:%S.%06N", "".into())
        ]
    );
    let attributes = Some(["standby".to_owned()].into());
    let chosen = AlertSelection { has_nodes: false, has_fencing: true, has_resources: false, attributes };
    assert_eq!([&alerts[0].selection, &alerts[2].selection], [&chosen, &AlertSelection::default()]);
}

#[test]
fn alerts_are_shown_replaced_and_deleted() {
    let mut stored = cib(MAIL);
    assert_eq!(crm::show(&stored, &["type:alert"]), MAIL);
    stored = updated(stored, "alert mail /p to { a } meta timeout=7");
    assert_eq!(crm::show(&stored, &[]), "alert mail \"/p\" \\\n\tmeta timeout=7 \\\n\tto a\n");
    assert_eq!(accepted(&stored).alerts[0].timeout, Duration::from_secs(7));
    crm::delete(&mut stored, &["mail"]).unwrap();
    assert_eq!(accepted(&stored).alerts, []);
}

#[test]
fn a_mistake_in_an_alert_is_named_and_holds_no_resource() {
    for (text, named) in [
        ("alert a", "without a name and the agent's path"),
        ("alert a /p to", "without a recipient"),
        ("alert a /p to { x", "not closed"),
        ("alert a /p select node", "`select` without"),
        ("alert a /p select nodes attributes to x", "`attributes` without names"),
        ("alert a /p timeout=5", "unexpected word"),
    ] {
        assert!(statements(text).unwrap_err().contains(named), "{text}");
    }
    let stored =
        with_xml("primitive db Dummy\nalert a /p meta enabled=maybe timout=5", "alerts", "<alert id='b'/>");
    let findings = read(&stored).findings;
    assert!(findings.len() == 3 && findings.iter().all(|own| own.held().is_empty()), "{findings:?}");
}
