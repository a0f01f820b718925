use cluster_cib::{crm, empty, unpack};
use cluster_resources::Instance;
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
    unpack(&cib).configuration
}

/// With node 3 of three absent.
fn holds(
    text: &str,
    absence: AbsenceState,
    accounted: &Accounted,
    change: impl Fn(&mut Situation<'_>),
) -> Holds {
    let mut situation = Situation {
        configuration: &configuration(text),
        absence_states: &[(3, absence)].into(),
        names: &[(1, "a"), (2, "b"), (3, "c")].into(),
        has_evicted_member: false,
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
fn only_what_obeys_the_lease_is_taken_over_from_a_lost_node() {
    let gfs2 = "primitive dlm ocf:pacemaker:controld
        primitive gfs Filesystem params device=/dev/sdb directory=/srv fstype=gfs2
        primitive web systemd:nginx
        group base dlm gfs
        order base-first inf: bases web
        clone bases base";
    let cases = [
        (format!("{MIRROR}\ngroup site fs ip web"), ""),
        (format!("{MIRROR}\ngroup site ip fs web"), ""),
        (format!("{MIRROR}\n{DB} params datadir=/srv/mysql\ngroup site fs ip db web"), ""),
        (format!("{MIRROR}\n{DB} params datadir=/srv/../var\ngroup site fs ip web db"), "db"),
        (format!("{MIRROR}\n{DB}\ngroup site fs ip db web"), "db web"),
        (format!("{MIRROR}\n{DB} meta requires=quorum\ngroup site fs ip db web"), ""),
        (format!("{MIRROR}\n{SAN}\n{DB} params datadir=/srv/san/db\ngroup site fs ip web san db"), "db san"),
        (format!("{MIRROR}\n{SAN}\ngroup site fs ip web\norder o 0: san site"), "fs ip san web"),
        (format!("{MIRROR}\n{SAN}\ngroup site fs ip web\norder o inf: san disks"), "disk fs ip san web"),
        (format!("{MIRROR}\n{SAN}\ngroup site fs ip web\norder o inf: san web"), "san web"),
        (format!("{MIRROR}\ngroup site fs web"), "ip"),
        (format!("{MIRROR}\ngroup site fs ip web").replace("lockstep", "linbit"), "disk fs ip web"),
        (gfs2.to_owned(), ""),
        (gfs2.replace("fstype=gfs2", "fstype=ocfs2"), "web"),
        ("primitive gfs Filesystem params device=/dev/sdb directory=/srv fstype=gfs2".to_owned(), "gfs"),
        ("primitive power stonith:fence_apc".to_owned(), ""),
        (format!("{DB}\nclone dbs db"), ""),
        (format!("{DB}\nclone dbs db meta clone-max=2"), "db"),
    ];
    for (text, expected) in cases {
        assert_eq!(held(&text, AbsenceState::Lost), expected, "{text}");
    }
}

#[test]
fn a_promotion_waits_although_the_start_does_not() {
    let holds = holds(&format!("{DB}\nms dbs db"), AbsenceState::Lost, &Accounted::default(), |_| ());
    let allows = |operation| holds.allows(&Command { node: "a".into(), resource: "db".into(), operation });
    assert!(allows(Operation::Start) && allows(Operation::Stop) && !allows(Operation::Promote));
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
        let found = (holds.unclean().contains(&3), listed(&holds) == "db");
        assert_eq!(found, (is_unclean, is_unclean), "{property} {absence:?}");
    }
}

#[test]
fn drbd_that_was_left_running_has_no_lease() {
    let site = format!("{MIRROR}\ngroup site fs ip web");
    assert_eq!(held(&site, AbsenceState::Detached(["disk", "fs"].map(str::to_owned).into())), "disk fs");
    assert_eq!(held(&site, AbsenceState::UnseenInMaintenance), "disk");
    assert_eq!(held(&site, AbsenceState::Unseen), "");
}

#[test]
fn a_resource_that_ran_on_a_member_may_be_recovered() {
    let (text, mut accounted) = (format!("{DB}\n{SAN}"), Accounted::default());
    let report = Report::from([("db".to_owned(), Instance { role: Role::Started, ..Instance::default() })]);
    accounted.observe(&configuration(&text), &[("a".to_owned(), report)].into());
    assert_eq!(listed(&holds(&text, AbsenceState::Lost, &accounted, |_| ())), "san");
}

#[test]
fn without_fencing_a_returning_node_and_the_lease_are_still_awaited() {
    let text = format!("{MIRROR}\ngroup site fs ip web\n{DB}\nproperty stonith-enabled=false");
    let none = Accounted::default();
    assert_eq!(listed(&holds(&text, AbsenceState::Lost, &none, |it| it.has_evicted_member = true)), "db");
    assert_eq!(listed(&holds(&text, AbsenceState::Lost, &none, |it| it.has_write_lease = false)), "disk");
}

#[test]
fn a_returning_node_keeps_what_was_not_taken_over() {
    let text = format!(
        "{MIRROR}\nprimitive app ocf:heartbeat:Dummy\ngroup site fs ip web app\n{SAN}\n{DB}\ngroup own san db"
    );
    let configuration = configuration(&text);
    let takeover = Takeover::new(&configuration);
    assert_eq!(takeover.not_taken_over(|_| false), ["db", "san"].into());
    assert_eq!(takeover.not_taken_over(|id| id == "db"), ["san"].into());
    assert_eq!(takeover.not_taken_over(|id| id == "san"), [].into());
}
