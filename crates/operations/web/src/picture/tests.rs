//! Merging and predictions, on the reports of a few nodes.

use std::sync::Arc;

use observe::{Kind, Severity, Status, Subject, condition, metric};
use serde_json::json;

use super::Picture;
use crate::collect::{Contact, Report, Snapshot, Source};

fn node(name: &str, subjects: Vec<Subject>) -> Source {
    predicting(name, subjects, None)
}

/// `loss` is the scheduler's prediction for the loss of this node.
fn predicting(name: &str, subjects: Vec<Subject>, loss: Option<&str>) -> Source {
    let losses = loss.map(|text| (name.to_owned(), text.to_owned())).into_iter().collect();
    let (time, severity, daemons, events) = Default::default();
    let status = Status { schema_version: 1, host: name.to_owned(), time, severity, subjects, daemons };
    let snapshot = Snapshot { run: uuid::Uuid::new_v4(), uptime_ms: 0, status, events, lint: None, losses };
    Source::local(Arc::new(Report::new(snapshot, None)))
}

fn silent(source: Source) -> Source {
    Source { contact: Contact::Silent("off".to_owned()), ..source }
}

/// `state` has the peer, the connection, the role and the disk.
fn end(name: &str, state: &str) -> Source {
    let mut subject = Subject::new(Kind::Mirror, "r0/0", state);
    for (key, value) in ["peer_address", "connection", "role", "disk"].into_iter().zip(state.split(' ')) {
        subject.set(key, value);
    }
    subject.measure(&metric::MIRROR_CONNECTED, !state.contains("WFConnection"));
    subject.set(&format!("link.{}", &state[..1]), if name == "a" { "clear" } else { "tls" });
    node(name, vec![subject])
}

#[test]
fn a_mirror_has_a_direction_and_needs_its_good_copy() {
    use Severity::{Critical, Warning};
    for (a, b, receivers, verdicts) in [
        ("b Connected Primary UpToDate", "a Connected Secondary UpToDate", json!([1]), [Warning, Warning]),
        ("b Connected Primary UpToDate", "a Connected Primary UpToDate", json!([0, 1]), [Warning, Warning]),
        (
            "b SyncTarget Primary Inconsistent",
            "a SyncSource Secondary UpToDate",
            json!([0]),
            [Warning, Critical],
        ),
        (
            "b WFConnection Primary UpToDate",
            "a WFConnection Secondary UpToDate",
            json!([]),
            [Critical, Warning],
        ),
    ] {
        let picture = Picture::new(&[end("a", a), end("b", b)]);
        assert_eq!(json!(picture.rows(None))[0]["strands"][0]["receivers"], receivers, "{a}");
        assert_eq!(picture.loss_verdicts(), verdicts, "{a}");
    }
}

#[test]
fn separate_pairs_may_use_one_name() {
    let pairs = [("a", "b"), ("b", "a"), ("c", "d"), ("d", "c")];
    let picture =
        Picture::new(&pairs.map(|(own, peer)| end(own, &format!("{peer} Connected Primary UpToDate"))));
    assert_eq!(
        Vec::from_iter(picture.objects.iter().map(|object| object.id())),
        ["mirror/r0/0@a", "mirror/r0/0@c"]
    );
    assert_eq!(Vec::from_iter(picture.link_states()), [((0, ["a", "b"]), false), ((1, ["c", "d"]), true)]);
}

#[test]
fn a_node_is_shown_once_and_two_nodes_never_as_one() {
    let b = node("b10", Vec::new());
    let at = |name: &str, source: &Source| Source { names: vec![name.to_owned()], ..source.clone() };
    let sources =
        [node("b9", Vec::new()), silent(at("x", &b)), at("y", &b), b, at("z", &node("b9", Vec::new()))];
    let picture = Picture::new(&sources);
    assert_eq!(Vec::from_iter(picture.nodes.iter().map(|node| node.name())), ["b9", "b9 (z)", "b10"]);
    assert_eq!((picture.nodes.find("x"), picture.problems(None).len()), (Some(2), 0));
}

#[test]
fn the_last_report_of_a_silent_node_is_not_current() {
    let mut mount = Subject::new(Kind::Filesystem, "/data", "gfs2");
    mount.raise(&condition::FILESYSTEM_FROZEN, "frozen");
    let picture = Picture::new(&[node("a", Vec::new()), silent(node("b", vec![mount]))]);
    assert_eq!(picture.problems(None).len(), 1);
    assert_eq!(json!(picture.problems(None))[0]["code"], "server-silent");
    assert_eq!(json!(picture.rows(None))[0]["severity"], "unknown");
    assert_eq!(picture.detail("filesystem//data").unwrap()["views"], json!([]));
}

#[test]
fn a_volume_needs_the_quorum_of_each_subvolume() {
    use Severity::{Critical, Ok, Unknown, Warning};
    for (up, [size, quorum, with_first], pending, verdicts) in [
        (&[true, true, true][..], [3, 2, 2], 0_u64, [Warning, Warning, Warning]),
        (&[true, true, false], [3, 2, 2], 0, [Critical, Critical, Warning]),
        (&[true, true], [2, 2, 1], 0, [Critical, Warning, Ok]),
        (&[true, true], [2, 1, 1], 5, [Unknown, Warning, Ok]),
        (&[true, true], [1, 1, 1], 0, [Critical, Critical, Ok]),
        (&[true, true], [0, 0, 0], 0, [Unknown, Unknown, Ok]),
    ] {
        let mut volume = Subject::new(Kind::Volume, "v", "Started");
        volume.set("set_size", size);
        volume.set("quorum", quorum);
        volume.set("quorum_with_first", with_first);
        for (brick, is_up) in ["a:/v", "b:/v", "c:/v"].into_iter().zip(up) {
            volume.measure_with(&metric::BRICK_UP, &[("brick", brick)], *is_up);
        }
        volume.measure_with(&metric::BRICK_PENDING_HEALS, &[("brick", "a:/v")], pending);
        let picture = Picture::new(&[node("a", vec![volume]), node("b", Vec::new()), node("c", Vec::new())]);
        assert_eq!(picture.loss_verdicts(), verdicts, "{up:?} in sets of {size}");
    }
}

#[test]
fn a_shared_file_system_needs_the_cluster_s_votes() {
    let mut cluster = Subject::new(Kind::Cluster, "c", "quorate");
    cluster.set("votes.a", 2);
    cluster.measure(&metric::CLUSTER_VOTES, 3_u64);
    cluster.measure(&metric::CLUSTER_QUORUM_VOTES, 2_u64);
    for name in ["a", "b"] {
        cluster.measure_with(&metric::CLUSTER_NODE_UP, &[("node", name)], true);
    }
    let mut mount = Subject::new(Kind::Filesystem, "/data", "gfs2");
    mount.set("type", "gfs2");
    mount.set("lock_table", "c:data");
    let picture = Picture::new(&["a", "b"].map(|name| node(name, vec![cluster.clone(), mount.clone()])));
    assert_eq!(picture.loss_verdicts(), [Severity::Critical, Severity::Warning]);
    assert!(picture.loss("a").unwrap().to_string().contains("depends on the cluster c"));
}

#[test]
fn nothing_is_predicted_for_a_pool_that_is_not_adopted() {
    let mut pool = Subject::new(Kind::Pool, "gluster", "not adopted");
    pool.raise(&condition::POOL_NOT_ADOPTED, "");
    assert_eq!(
        Picture::new(&[node("a", vec![pool]), node("b", Vec::new())]).loss_verdicts(),
        [Severity::Unknown, Severity::Ok]
    );
}

fn pair() -> Subject {
    let mut cluster = Subject::new(Kind::Cluster, "c", "quorate");
    cluster.measure(&metric::CLUSTER_VOTES, 2_u64);
    cluster.measure(&metric::CLUSTER_QUORUM_VOTES, 1_u64);
    for name in ["a", "b"] {
        cluster.measure_with(&metric::CLUSTER_NODE_UP, &[("node", name)], true);
    }
    cluster
}

fn gfs2(directory: &str, lock_table: &str) -> Subject {
    let mut mount = Subject::new(Kind::Filesystem, directory, "gfs2");
    mount.set("type", "gfs2");
    mount.set("lock_table", lock_table);
    mount
}

#[test]
fn the_loss_of_a_node_that_cannot_be_fenced_is_an_outage() {
    let mut cluster = pair();
    cluster.set("recovery.a", "manual");
    cluster.set("recovery.b", "fencing");
    let subjects = |at| vec![cluster.clone(), Subject::new(Kind::Lockspace, "data", ""), gfs2(at, "c:data")];
    let picture = Picture::new(&[node("a", subjects("/one")), node("b", subjects("/two"))]);
    assert_eq!(picture.loss_verdicts(), [Severity::Critical, Severity::Warning]);
    assert!(picture.loss("a").unwrap().to_string().contains("confirm-off"));
    assert!(picture.loss("b").unwrap().to_string().contains("replay its journal"));
}

#[test]
fn a_resource_that_stops_is_an_outage_unless_it_is_a_fence_device() {
    for (is_device, verdict) in [(false, Severity::Critical), (true, Severity::Info)] {
        let mut resource = Subject::new(Kind::Resource, "x", "started on a");
        resource.set("fence_device", is_device);
        let a = predicting("a", vec![pair(), resource], Some("  * x would NOT run (now it runs on a)."));
        assert_eq!(Picture::new(&[a, node("b", vec![pair()])]).loss_verdicts()[0], verdict);
    }
}

#[test]
fn different_file_systems_may_use_one_mount_point() {
    let mounts = [("a", "c:one"), ("b", "c:two"), ("c", "c:one")];
    let picture = Picture::new(&mounts.map(|(name, table)| node(name, vec![gfs2("/data", table)])));
    assert_eq!(
        Vec::from_iter(picture.objects.iter().map(|object| (object.id(), object.views().len()))),
        [("filesystem//data@a", 2), ("filesystem//data@b", 1)]
    );
}

#[test]
fn a_lost_node_with_the_survivor_s_host_name_is_shown() {
    let lost = Source { names: vec!["10.0.0.2".to_owned()], ..silent(node("localhost", Vec::new())) };
    let picture = Picture::new(&[node("localhost", Vec::new()), lost]);
    assert_eq!(json!(picture.problems(None))[0]["code"], "server-silent");
}

#[test]
fn a_mirror_with_silent_ends_is_neither_healthy_nor_disconnected() {
    let (a, b) =
        (end("a", "b Connected Primary UpToDate"), silent(end("b", "a Connected Secondary UpToDate")));
    assert_eq!(Picture::new(&[a.clone(), b.clone()]).detail("mirror/r0/0").unwrap()["severity"], "unknown");
    let picture = Picture::new(&[node("c", Vec::new()), silent(a), b]);
    assert_eq!(json!(picture.rows(None))[0]["strands"][0]["line"], "none");
}
