//! The figures and names in predictions.

use lint::{Code, Severity};

use crate::scratch::Scratch;

#[track_caller]
fn assert_predicts(root: &Scratch, code: Code, text: &str) {
    let finding = root.expect(code, "");
    assert!(finding.severity == Severity::Note && finding.reason.contains(text), "{finding:#?}");
}

#[test]
fn failover_time() {
    let root = Scratch::of("tutorial-drbd");
    assert_predicts(
        &root,
        Code::FailoverTime,
        "if drbd0 dies, writes stop for 6.6 s: token 3000 + consensus 3600",
    );
    std::fs::remove_file(root.file("corosync.conf")).unwrap();
    assert_predicts(&root, Code::FailoverTime, "writes stop for 12 s: token 10000 + consensus 2000");
    let root = Scratch::of("three-nodes");
    assert_predicts(&root, Code::FailoverTime, "8 s: token 3650 + consensus 4380");
    root.replace("corosync.conf", "version: 2", "token: 5000\ntoken_coefficient: 0");
    assert_predicts(&root, Code::FailoverTime, "11 s: token 5000 + consensus 6000");
    assert_predicts(&Scratch::of("gluster"), Code::GlusterFailoverTime, "42 s");
}

#[test]
fn split_brain() {
    let why = "this pair can split brain, because both nodes may be primary, DRBD has no fencing policy, stonith:null \
               fences nothing, and no-quorum-policy=ignore";
    assert_predicts(&Scratch::of("tutorial-drbd"), Code::SplitBrain, why);
}

#[test]
fn sync_time() {
    assert_predicts(&Scratch::of("tutorial-drbd"), Code::SyncTime, "4.9 days");
    assert_predicts(&crate::tutorial::mended("tutorial-drbd"), Code::SyncTime, "57 min for every 100 GiB");
    let root = Scratch::of("pair");
    root.replace("r0.res", "net {", "disk { size 360G; c-max-rate 10M; } net {");
    assert_predicts(&root, Code::SyncTime, "10.2 h for its 360 GiB");
}

#[test]
fn volume_survival() {
    for (settings, servers, expected) in [
        (
            "replica_count=2",
            "abcd",
            "this volume survives the loss of any one server, and of these pairs: a + c, a + d, b + c, b + d; \
             but not of a + b, c + d",
        ),
        ("sub_count=2", "abbcca", "any one server, but not of two"),
        ("replica_count=2\ncluster.quorum-type=auto", "abcd", "cannot lose a, c;"),
        ("replica_count=2\ncluster.server-quorum-type=server", "abcd", "any one server, but not of two"),
        ("replica_count=2\ncluster.quorum-type=fixed\ncluster.quorum-count=2", "ab", "does not survive"),
        ("replica_count=3", "abc", "any one server, but not of two"),
        ("replica_count=3\ncluster.quorum-type=none", "abc", "and of any two"),
        ("replica_count=3\narbiter_count=1\ncluster.quorum-type=none", "abc", "but not of a + b"),
        ("disperse_count=6\nredundancy_count=2", "abcdef", "and of any two"),
        ("disperse_count=6\nredundancy_count=2", "aabbcc", "any one server, but not of two"),
        ("type=0", "ab", "does not survive"),
    ] {
        let bricks: String =
            servers.char_indices().map(|(n, server)| format!("brick-{n}={server}:/b{n}\n")).collect();
        let mut root = Scratch::empty();
        root.write("var/lib/glusterd/vols/v/info", format!("{settings}\n{bricks}"));
        assert_predicts(&root, Code::VolumeSurvival, expected);
        crate::scratch::assert_clean(&root.lint());
    }
}
