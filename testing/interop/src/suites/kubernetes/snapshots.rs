//! Snapshots of claims, and claims that are filled from them.

use std::time::Duration;

use gluster_csi::messages::{ContentSource, CreateVolumeRequest, SnapshotReference};
use tonic::Code;

use super::calls::{QUOTA, SNAPSHOTS, list_claims, refused};
use super::plugins::{MIB, Plugins, Pool, creation, publication};

const FILL: &str = "cd /mnt/a; mkdir -p d/e; head -c 9M /dev/urandom >d/large; ln d/large link; ln -s d/e symbolic; mkfifo pipe
    truncate -s 20M sparse; echo middle >>sparse; truncate -s 30M sparse; setfattr -n user.a -v b link; chown 5:6 . d link; chmod 4750 link
    for n in $(seq 300); do echo $n >d/e/$n; done";

const LISTING: &str = r"find . -printf '%p %y %m %U:%G %l %T@\n' -type f -printf '%p %n %s\n' | sort; find . -type f | sort | xargs cksum; getfattr -d link";

/// The request for the claim `b` with a snapshot's contents.
pub fn from(snapshot_id: &str, volume: &str, bytes: i64) -> CreateVolumeRequest {
    let snapshot =
        Some(SnapshotReference { snapshot_id: snapshot_id.to_owned(), ..SnapshotReference::default() });
    CreateVolumeRequest {
        volume_content_source: Some(ContentSource { snapshot }),
        ..creation(volume, "b", bytes)
    }
}

pub fn claims() {
    let mut plugins = Plugins::start(Pool::Lockstep);
    plugins.use_reflinks();
    let shards = ["set @ features.shard on", "set @ features.shard-block-size 4MB", QUOTA, SNAPSHOTS];
    plugins.add_volume("data", "replica 3", 3, &shards);
    plugins.add_volume("fragments", "disperse 3", 3, &[QUOTA, SNAPSHOTS]);
    restore(&mut plugins, "data", "fragments");
    restore(&mut plugins, "fragments", "data");
    refusals(&plugins);
}

fn restore(plugins: &mut Plugins, origin: &str, target: &str) {
    let claim = plugins.create(creation(origin, "a", 128 * MIB)).unwrap().volume_id;
    plugins.publish(publication(&claim, "a")).unwrap();
    let before = plugins.node().run(&format!("{FILL}; {LISTING}"));
    let snapshot = plugins.take_snapshot(&claim, "first").unwrap();
    assert_eq!(
        (snapshot.size_bytes, &plugins.take_snapshot(&claim, "first").unwrap()),
        (128 * MIB, &snapshot)
    );
    plugins.unpublish("a").unwrap();
    plugins.delete(&claim).unwrap();

    let request = from(&snapshot.snapshot_id, target, 128 * MIB);
    refused(plugins.create(from(&snapshot.snapshot_id, target, MIB)), Code::OutOfRange, "ask for as many");
    std::thread::scope(|scope| {
        let plugins = &*plugins;
        scope.spawn(move || {
            plugins.pool().wait(&format!("test -e /var/lib/lockstep/{target}-0/claims/b/link"));
            std::thread::sleep(Duration::from_millis(50));
            plugins.node().run("systemctl stop csi-controller");
        });
        plugins.create(request.clone()).expect_err("the copy is interrupted");
    });
    plugins.restart();
    let copy = plugins.create(request.clone()).unwrap();
    plugins.publish(publication(&copy.volume_id, "b")).unwrap();
    assert_eq!(plugins.node().run(&format!("cd /mnt/b; {LISTING}")), before);
    plugins.node().run("test $(du -m /mnt/b/sparse | cut -f1) -le 2");
    plugins.unpublish("b").unwrap();
    refused(plugins.create(creation(target, "b", 128 * MIB)), Code::AlreadyExists, "other parameters");

    (0..2).for_each(|_| plugins.delete_snapshot(&snapshot.snapshot_id).unwrap());
    assert_eq!(plugins.create(request.clone()).unwrap(), copy);
    plugins.delete(&copy.volume_id).unwrap();
    refused(plugins.create(request), Code::NotFound, "does not exist");
    plugins.pool().prints(0, "gluster snapshot list", &["No snapshots present"]);
    assert_eq!(plugins.pool().run(&list_claims(&format!("/var/lib/lockstep/{target}-0"))), "");
}

/// A client cannot get rid of the administrator's snapshots.
fn refusals(plugins: &Plugins) {
    let claim = plugins.create(creation("data", "a", MIB)).unwrap().volume_id;
    let gluster = |words: &str| plugins.pool().run(&format!("gluster --mode=script {words}"));
    gluster("snapshot create own-one data no-timestamp");
    refused(
        plugins.delete_snapshot(&format!("{claim}#own-one")),
        Code::FailedPrecondition,
        "not taken for a client",
    );
    gluster("snapshot config snap-max-hard-limit 2 snap-max-soft-limit 50");
    gluster("snapshot config auto-delete enable");
    refused(plugins.take_snapshot(&claim, "second"), Code::ResourceExhausted, "limit of 1 snapshots");
    gluster("volume set data user.csi-snapshots off");
    refused(plugins.take_snapshot(&claim, "second"), Code::FailedPrecondition, "user.csi-snapshots on");
    refused(plugins.take_snapshot("data/claims/absent", "second"), Code::NotFound, "does not exist");
    assert_eq!(gluster("snapshot list").trim(), "own-one");
}
