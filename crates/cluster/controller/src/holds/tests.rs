use cluster_cib::{crm, empty, read};
use cluster_manager_api::History;
use cluster_model::OperationRecord;
use conf::Sources;

use super::*;

const MIRROR: &str = "primitive disk ocf:lockstep:drbd params drbd_resource=r0
    ms disks disk meta notify=true
    colocation with-data inf: site disks:Master
    order data-first inf: disks:promote site:start
    primitive fs Filesystem params device=/dev/drbd0 directory=/srv fstype=ext4
    primitive ip IPaddr2 params ip=10.0.0.9
    primitive web nginx";

const SAN: &str = "primitive san Filesystem params device=/dev/mapper/lun directory=/srv/san fstype=xfs";

const DB: &str = "primitive db ocf:heartbeat:mysql";

fn configuration(text: &str) -> Configuration {
    let mut sources = Sources::new();
    let file = sources.add("test".as_ref(), text.to_owned()).unwrap();
    let mut cib = empty();
    crm::update(&mut cib, crm::read(&sources, file).unwrap()).unwrap();
    read(&cib, &jiff::ZonedDateTime::now()).configuration
}

/// With node c of three absent.
fn holds(
    text: &str,
    absence: AbsenceState,
    accounted: &Accounted,
    change: impl Fn(&mut Situation<'_>),
) -> Holds {
    let mut situation = Situation {
        configuration: &configuration(text),
        absences: &[("c".to_owned(), absence)].into(),
        node_count: 3,
        has_evicted_member: false,
        has_evicted_member_in_maintenance: false,
        has_write_lease: true,
    };
    change(&mut situation);
    Holds::new(&situation, accounted)
}

fn listed(holds: &Holds) -> String {
    holds.resources().into_iter().collect::<Vec<_>>().join(" ")
}

fn held(text: &str, absence: AbsenceState) -> String {
    listed(&holds(text, absence, &Accounted::default(), |_| ()))
}

#[test]
fn a_clone_may_run_on_a_lost_node_although_nothing_waits_for_it() {
    let clone = format!("{DB}\nclone dbs db");
    let lost = holds(&clone, AbsenceState::Lost, &Accounted::default(), |_| ());
    assert!(lost.held().is_empty() && lost.unaccounted().contains("db"));
    assert!(holds(&clone, AbsenceState::Fenced, &Accounted::default(), |_| ()).unaccounted().is_empty());
}

#[test]
fn only_what_obeys_the_lease_is_taken_over_from_a_lost_node() {
    let cases = [
        (format!("{MIRROR}\ngroup site fs ip web"), ""),
        (format!("{MIRROR}\n{DB}\ngroup site fs ip db web"), "db web"),
        (format!("{DB}\nclone dbs db"), ""),
        (format!("{DB}\nclone dbs db meta clone-max=2"), "db"),
        (format!("{DB}\nclone dbs db meta globally-unique=true clone-max=3 clone-node-max=3"), "db"),
    ];
    for (text, expected) in cases {
        assert_eq!(held(&text, AbsenceState::Lost), expected, "{text}");
    }
}

#[test]
fn a_promotion_waits_although_the_start_does_not() {
    let holds = holds(&format!("{DB}\nms dbs db"), AbsenceState::Lost, &Accounted::default(), |_| ());
    assert_eq!(holds.held(), [("db".to_owned(), Level::Promoted)].into());
}

#[test]
fn absence_states_and_properties_decide_which_node_is_unclean() {
    let detached = || AbsenceState::Detached(["db".to_owned()].into());
    let cases = [
        ("", AbsenceState::Lost, true),
        ("", AbsenceState::Unseen, true),
        ("", AbsenceState::Left, false),
        ("", AbsenceState::Fenced, false),
        ("", detached(), true),
        ("property maintenance-mode=true", detached(), false),
        ("property stonith-enabled=false", AbsenceState::Lost, false),
        ("property startup-fencing=false", AbsenceState::Unseen, false),
        ("property startup-fencing=false", AbsenceState::Lost, true),
    ];
    for (property, absence, is_unclean) in cases {
        let holds = holds(&format!("{DB}\n{property}"), absence.clone(), &Accounted::default(), |_| ());
        let found = (holds.unclean().contains("c"), listed(&holds) == "db");
        assert_eq!(found, (is_unclean, is_unclean), "{property} {absence:?}");
    }
}

#[test]
fn a_members_record_does_not_outweigh_what_was_left_running() {
    let accounted = Accounted([("db".to_owned(), Level::Started)].into());
    for node in ["", "node c attributes maintenance=true"] {
        let absence = AbsenceState::Detached(["db".to_owned()].into());
        let holds = holds(&format!("{DB}\n{node}"), absence, &accounted, |_| ());
        assert_eq!(holds.held(), accounted.0);
    }
}

#[test]
fn nothing_is_promoted_beside_an_instance_that_was_left_running() {
    let accounted = Accounted([("db".to_owned(), Level::Promoted)].into());
    let absence = AbsenceState::Detached(["db".to_owned()].into());
    assert_eq!(holds(&format!("{DB}\nms dbs db"), absence, &accounted, |_| ()).held(), accounted.0);
}

#[test]
fn a_removed_resource_that_was_left_running_may_be_any_that_is_stopped() {
    let report =
        Report::from([("old".to_owned(), Instance { level: Level::Started, ..Instance::default() })]);
    let left = |text: &str| left_running(&configuration(text), &Attributes::new(), &report);
    assert_eq!(left("property maintenance-mode=true"), ["old".to_owned()].into());
    assert!(left("").is_empty() && left("property stop-orphan-resources=false").is_empty());

    let accounted = Accounted([("san".to_owned(), Level::Started)].into());
    let absence = AbsenceState::Detached(["old".to_owned()].into());
    let holds = holds(&format!("{DB}\n{SAN}"), absence, &accounted, |_| ());
    assert_eq!(holds.held(), [("db".to_owned(), Level::Started)].into());
    assert_eq!(holds.keepers(), ["c"].into());
}

#[test]
fn what_a_node_in_maintenance_has_left_running_starts_nowhere_else() {
    for property in ["", "property stonith-enabled=false"] {
        let text = format!("{DB}\n{SAN}\nnode c attributes maintenance=true\n{property}");
        let of = |absence| holds(&text, absence, &Accounted::default(), |_| ());
        let detached = of(AbsenceState::Detached(["db".to_owned()].into()));
        assert_eq!(detached.held(), [("db".to_owned(), Level::Started)].into());
        assert_eq!(detached.keepers(), ["c"].into());
        assert!(detached.unclean().is_empty() && !detached.affects_resources());
        assert!(of(AbsenceState::Fenced).held().is_empty());
    }
}

#[test]
fn drbd_that_was_left_running_has_no_lease() {
    let site = format!("{MIRROR}\ngroup site fs ip web");
    assert_eq!(held(&site, AbsenceState::Detached(["disk", "fs"].map(str::to_owned).into())), "disk fs");
    assert_eq!(held(&site, AbsenceState::UnseenInMaintenance), "disk");
    assert_eq!(held(&site, AbsenceState::Unseen), "");
}

/// What waits for a lost node although a member reports `db` as started, with this history.
fn held_while_db_is_started(text: &str, history: Option<History>) -> String {
    let mut accounted = Accounted::default();
    let report =
        Report::from([("db".to_owned(), Instance { level: Level::Started, history, ..Instance::default() })]);
    accounted.observe(&configuration(text), &[("a".to_owned(), report)].into());
    listed(&holds(text, AbsenceState::Lost, &accounted, |_| ()))
}

#[test]
fn a_resource_that_ran_on_a_member_may_be_recovered() {
    assert_eq!(held_while_db_is_started(&format!("{DB}\n{SAN}"), None), "san");
}

#[test]
fn a_resource_that_has_migrated_away_may_be_on_the_lost_node() {
    let departure = OperationRecord { action: "migrate_to".to_owned(), ..OperationRecord::default() };
    let history = History { operations: vec![departure], ..History::default() };
    assert_eq!(held_while_db_is_started(DB, Some(history)), "db");
}

#[test]
fn a_resource_that_may_migrate_is_never_accounted_for() {
    assert_eq!(held_while_db_is_started(&format!("{DB} meta allow-migrate=true"), None), "db");
}

#[test]
fn a_node_that_returns_in_maintenance_may_still_have_the_mirror_promoted() {
    let returning = |is_in_maintenance: bool| {
        let held = holds(MIRROR, AbsenceState::Left, &Accounted::default(), |it| {
            it.has_evicted_member = true;
            it.has_evicted_member_in_maintenance = is_in_maintenance;
        });
        held.held().contains(&("disk".to_owned(), Level::Promoted))
    };
    assert_eq!([returning(false), returning(true)], [false, true]);
}

#[test]
fn without_fencing_a_returning_node_and_the_lease_are_still_awaited() {
    let text = format!("{MIRROR}\ngroup site fs ip web\n{DB}\nproperty stonith-enabled=false");
    let none = Accounted::default();
    assert_eq!(listed(&holds(&text, AbsenceState::Lost, &none, |it| it.has_evicted_member = true)), "db");
    assert_eq!(
        listed(&holds(&text, AbsenceState::Lost, &none, |it| it.has_write_lease = false)),
        "disk fs ip web"
    );
}

#[test]
fn the_no_quorum_policy_never_keeps_what_is_taken_over_without_fencing() {
    let site = format!("{MIRROR}\ngroup site fs ip web\n{DB}\n{SAN} meta requires=nothing");
    for (policy, expected) in [("stop", "san"), ("demote", "san"), ("freeze", "db san"), ("ignore", "db san")]
    {
        let configuration = configuration(&format!("{site}\nproperty no-quorum-policy={policy}"));
        assert_eq!(
            Vec::from_iter(crate::kept_without_quorum(&configuration)).join(" "),
            expected,
            "{policy}"
        );
    }
}
