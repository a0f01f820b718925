//! What Lockstep would not serve of a GlusterFS pool.

use lint::Code;

use crate::scratch::Scratch;

/// Lints the test fixture `root`, and returns the sorted names of the settings that are reported as
/// unsupported.
fn unsupported(root: &Scratch) -> Vec<String> {
    let notes = root.lint().findings.into_iter().filter(|finding| finding.code == Code::Unsupported);
    let mut names: Vec<String> =
        notes.filter_map(|note| Some(note.reason.split_once(" is unsupported")?.0.to_owned())).collect();
    names.sort();
    names
}

#[test]
fn each_unsupported_setting_is_noted_once() {
    let mut root = Scratch::empty();
    let info = "type=0\r\nnetwork.compression=on\r\nfeatures.trash=off\r\nperformance.parallel-readdir=on\r\nnfs.disable=off";
    for (path, text) in [
        ("var/lib/glusterd/vols/a/info", info),
        ("var/lib/glusterd/vols/b/info", "type=2\nthin_arbiter_count=1\nstripe_count=2\n"),
        ("var/lib/glusterd/options", "cluster.enable-shared-storage=on\n"),
        ("var/lib/glusterd/secure-access", ""),
        ("var/lib/glusterd/hooks/1/start/post/S30samba-start.sh", ""),
        ("var/lib/glusterd/hooks/1/start/post/S40backup.sh", ""),
        (
            "etc/glusterfs/glusterd.vol",
            "volume m\n option ping-timeout 0\n option mountbroker-root /m\nend-volume\n",
        ),
    ] {
        root.write(path, text);
    }
    let expected = [
        "cluster.enable-shared-storage=on",
        "mountbroker-root=/m",
        "volume a: network.compression=on",
        "volume a: nfs.disable=off",
        "volume b: stripe_count=2",
    ];
    assert_eq!(unsupported(&root), expected);
}

#[test]
fn commands_of_a_runbook_are_followed() {
    let mut root = Scratch::empty();
    let commands = "gluster volume create v a:/b\ngluster volume set v group virt\ngluster volume quota v enable\n\
                    gluster volume bitrot v enable\ngluster volume set v network.compression on\n";
    root.write("setup.sh", format!("#!/bin/sh\n{commands}"));
    assert_eq!(unsupported(&root), ["volume v: network.compression=on"]);
}
