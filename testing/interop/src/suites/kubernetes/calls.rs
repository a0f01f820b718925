//! The driver's calls, and their effects on a node and on the bricks.

use std::fmt::Debug;
use std::path::Path;

use gluster_csi::messages::{
    ContentSource, CreateVolumeRequest, Empty, MountVolume, PublishRequest, VolumeCapability, mode,
};
use tonic::{Code, Status};

use super::plugins::{MIB, Plugins, Pool, capability, creation, map, publication};

pub const QUOTA: &str = "quota @ enable";
pub const SNAPSHOTS: &str = "set @ user.csi-snapshots on";

/// A command that lists the claims and their records in the bricks or mounts `roots`.
pub fn list_claims(roots: &str) -> String {
    format!("find {roots}/claims -mindepth 1 ! -name .lockstep-records")
}

#[track_caller]
pub fn refused<T: Debug>(outcome: Result<T, Status>, code: Code, text: &str) {
    let status = outcome.expect_err(text);
    assert!(
        status.code() == code && status.message().contains(text),
        "expected {code:?} with {text:?}: {status:?}"
    );
}

pub fn sanity(pool: Pool, program: &Path) {
    let plugins = Plugins::start(pool);
    plugins.use_reflinks();
    plugins.add_volume("data", "replica 3", 3, &[QUOTA, SNAPSHOTS]);
    plugins.node().upload(program, "install /dev/stdin /root/csi-sanity");
    let report = plugins.node().run(
        "echo 'volume: data' > /root/parameters
        /root/csi-sanity --ginkgo.no-color --csi.endpoint /run/node.sock --csi.controllerendpoint /run/controller.sock \
            --csi.testvolumeparameters /root/parameters --csi.testvolumesize $((1 << 30))",
    );
    println!(
        "    {}",
        report.lines().find(|line| line.starts_with("SUCCESS!")).expect("csi-sanity has a summary")
    );
    plugins.await_clean_node();
    assert_eq!(plugins.pool().run(&list_claims("/var/lib/lockstep/data-0")), "");
}

/// The whole life of claims, on each kind of volume.
pub fn claims(pool: Pool) {
    let plugins = Plugins::start(pool);
    plugins.add_volume("data", "replica 2", 4, &[QUOTA, "quota @ hard-timeout 0", "quota @ soft-timeout 0"]);
    limits_and_isolation(&plugins);
    existing_directories(&plugins);
    plugins.add_volume(
        "shards",
        "",
        1,
        &["set @ features.shard on", "set @ features.shard-block-size 4MB", QUOTA],
    );
    plugins.add_volume("fragments", "disperse 3", 3, &[QUOTA]);
    for volume in ["data", "shards", "fragments"] {
        deletion(&plugins, volume);
    }
    plugins.pool().wait("test -z \"$(find /var/lib/lockstep/shards-0/.shard -type f)\"");
    plugins.await_clean_node();
    new_bricks(&plugins);
}

/// A claim keeps its limit and can be deleted after the volume has moved to another brick.
fn new_bricks(plugins: &Plugins) {
    plugins.add_volume("moved", "", 1, &[QUOTA]);
    let id = plugins.create(creation("moved", "a", 8 * MIB)).unwrap().volume_id;
    plugins.publish(publication(&id, "a")).unwrap();
    plugins.node().run("echo kept > /mnt/a/file");
    let (pool, removal) =
        (plugins.pool(), "gluster --mode=script volume remove-brick moved pool:/var/lib/lockstep/moved-0");
    pool.run(&format!(
        "gluster volume add-brick moved pool:/var/lib/lockstep/moved-1 force; {removal} start"
    ));
    pool.wait_for(&format!("{removal} status"), &["completed"]);
    pool.run(&format!("{removal} commit"));
    plugins.node().wait("grep -x kept /mnt/a/file; test $(df --output=size -m /mnt/a | tail -n 1) = 8");
    plugins.unpublish("a").unwrap();
    assert_eq!(plugins.create(creation("moved", "a", 8 * MIB)).unwrap().capacity_bytes, 8 * MIB);
    plugins.delete(&id).unwrap();
    assert_eq!(pool.run(&list_claims("/var/lib/lockstep/moved-1")), "");
}

fn limits_and_isolation(plugins: &Plugins) {
    let node = plugins.node();
    let [first, second] =
        ["first", "second"].map(|name| plugins.create(creation("data", name, 8 * MIB)).unwrap());
    assert_eq!((first.volume_id.as_str(), first.capacity_bytes), ("data/claims/first", 8 * MIB));
    plugins.pool().prints(0, "gluster volume quota data list /claims/first", &["8.0MB"]);
    let grouped = MountVolume { volume_mount_group: "2000".into(), ..MountVolume::default() };
    let unrunnable = MountVolume { mount_flags: vec!["noexec".into()], ..MountVolume::default() };
    plugins.publish(publication(&first.volume_id, "first")).unwrap();
    node.run("mkdir /mnt/first/d; install -m 700 /bin/true /mnt/first/d/true");
    for request in [
        publication(&second.volume_id, "second"),
        PublishRequest { readonly: true, ..publication(&first.volume_id, "reader") },
        PublishRequest {
            volume_capability: Some(capability(mode::MULTI_NODE_MULTI_WRITER, unrunnable)),
            ..publication(&first.volume_id, "noexec")
        },
        PublishRequest {
            volume_capability: Some(capability(mode::MULTI_NODE_MULTI_WRITER, grouped)),
            volume_context: first.volume_context.clone(),
            ..publication(&first.volume_id, "grouped")
        },
    ] {
        plugins.publish(request).unwrap();
    }
    assert_eq!(node.run("cd /mnt/first; stat -c '%g %a' . d d/true"), "2000 2777\n2000 2775\n2000 760\n");
    node.prints(1, "touch /mnt/reader/new 2>&1", &["Read-only file system"]);
    node.prints(
        126,
        "/mnt/first/d/true; /mnt/noexec/d/true 2>&1",
        &["/mnt/noexec/d/true: Permission denied"],
    );
    assert_eq!(
        node.run("ls -A /mnt/second; ls -d /mnt/second/{.meta,.gfid,../claims} 2> /dev/null || :"),
        ""
    );
    // Root in a container has no CAP_SYS_ADMIN.
    let upgrade = "setpriv --bounding-set -sys_admin mount.glusterfs --upgrade /mnt/second 2>&1";
    node.prints(32, upgrade, &["Operation not permitted"]);
    let nuke = "setpriv --bounding-set -sys_admin setfattr -n glusterfs.dht.nuke -v 1 /mnt/second 2>&1";
    node.prints(1, nuke, &["Operation not permitted"]);
    refused(plugins.delete(&format!("{}#copy", first.volume_id)), Code::FailedPrecondition, "Retain");

    let fill = "dd if=/dev/zero of=/mnt/first/large bs=1M count=24 oflag=sync 2>&1";
    node.prints(1, fill, &["Disk quota exceeded"]);
    node.run("echo unaffected > /mnt/second/file");
    assert_eq!([32, 16].map(|mib| plugins.expand(&first.volume_id, mib * MIB).unwrap()), [32 * MIB; 2]);
    node.wait(fill);
    node.wait("test $(df --output=used -m /mnt/first | tail -n 1) -ge 24");
    let stats = plugins.stats("first").unwrap();
    assert!(!stats.volume_condition.unwrap().abnormal);
    assert_eq!((stats.usage[0].total / MIB, stats.usage[0].used / MIB), (32, 24));

    plugins.delete(&second.volume_id).unwrap();
    node.wait("! stat /mnt/second/file");
    let condition = plugins.stats("second").unwrap().volume_condition.unwrap();
    assert!(condition.abnormal && condition.message.contains("deleted"), "{condition:?}");
    ["first", "second", "reader", "noexec", "grouped"]
        .iter()
        .for_each(|target| plugins.unpublish(target).unwrap());
    plugins.delete(&first.volume_id).unwrap();
}

fn existing_directories(plugins: &Plugins) {
    let node = plugins.node();
    plugins.publish(publication("data", "whole")).unwrap();
    node.run(
        "cd /mnt/whole; mkdir -p old/site claims/taken; echo kept > old/site/file; ln -s ../claims old/link",
    );
    let grouped = MountVolume { volume_mount_group: "2000".into(), ..MountVolume::default() };
    let volume_capability = Some(capability(mode::SINGLE_NODE_SINGLE_WRITER, grouped));
    let sole = |target| PublishRequest {
        volume_capability: volume_capability.clone(),
        ..publication("data/old/site#a", target)
    };
    plugins.publish(sole("site")).unwrap();
    refused(plugins.publish(sole("again")), Code::FailedPrecondition, "ReadWriteOncePod");
    assert_eq!(node.run("cd /mnt/site; cat file; stat -c '%g %a' . file"), "kept\n0 755\n0 644\n");
    refused(plugins.publish(publication("data/old/link", "link")), Code::FailedPrecondition, "symbolic link");
    refused(
        plugins.create(creation("data", "taken", MIB)),
        Code::AlreadyExists,
        "not created by this driver",
    );
    for id in ["data", "data/old", "data/old/site"] {
        refused(plugins.delete(id), Code::FailedPrecondition, "Retain");
    }
    assert_eq!(plugins.expand("data/old/site", MIB).unwrap(), MIB);
    node.run("head -c 3M /dev/zero > /mnt/site/unlimited; sync /mnt/site/unlimited; rm /mnt/site/unlimited");
    ["whole", "site"].iter().for_each(|target| plugins.unpublish(target).unwrap());
    plugins.await_clean_node();

    plugins.pool().run("gluster volume set data auth.allow '/(10.1.0.2),/old/site(10.1.0.3)'");
    refused(
        plugins.publish(publication("data/old/site", "site")),
        Code::PermissionDenied,
        "Authentication failed",
    );
    let volume_context = map(&[("mountDirectory", "true")]);
    plugins.publish(PublishRequest { volume_context, ..publication("data/old/site", "site") }).unwrap();
    assert_eq!(node.run("cat /mnt/site/file"), "kept\n");
    plugins.unpublish("site").unwrap();
    plugins.pool().run("gluster volume reset data auth.allow");
}

/// Deletes a claim with every kind of file, a directory of several batches, and a deep tree.
fn deletion(plugins: &Plugins, volume: &str) {
    let id = plugins.create(creation(volume, "full", 100 * MIB)).unwrap().volume_id;
    let parameters = map(&[("volume", volume), ("directory", "claims/full/below")]);
    let nested = CreateVolumeRequest { parameters, ..creation(volume, "nested", MIB) };
    refused(plugins.create(nested), Code::InvalidArgument, "inside the claim full");
    plugins.publish(publication(&id, "full")).unwrap();
    let files = if volume == "data" { 600 } else { 10 };
    plugins.node().run(&format!(
        "cd /mnt/full; mkdir -p wide $(printf 'd/%.0s' {{1..70}}); touch wide/{{1..{files}}}; mkfifo fifo; ln -s / link
        head -c 9M /dev/zero > large; ln large wide/large; chmod 0 wide"
    ));
    plugins.unpublish("full").unwrap();
    plugins.delete(&id).unwrap();
    plugins.delete(&id).unwrap();
    assert_eq!(plugins.pool().run(&format!("find /var/lib/lockstep/{volume}-*/claims -name full")), "");
}

pub fn statuses() {
    let plugins = Plugins::start(Pool::Lockstep);
    plugins.add_volume("data", "", 1, &[]);
    let with =
        |pairs: &[(&str, &str)]| CreateVolumeRequest { parameters: map(pairs), ..creation("data", "a", MIB) };
    let of = |capability| CreateVolumeRequest {
        volume_capabilities: vec![capability],
        ..creation("data", "a", MIB)
    };
    let writer = |mount| capability(mode::MULTI_NODE_MULTI_WRITER, mount);
    let flagged =
        |flag: &str| writer(MountVolume { mount_flags: vec![flag.into()], ..MountVolume::default() });
    let invalid = Code::InvalidArgument;
    for (request, code, text) in [
        (with(&[]), invalid, "`volume` is missing"),
        (with(&[("volume", "dta")]), Code::FailedPrecondition, "pool:/dta: the volume does not exist"),
        (with(&[("volume", "data"), ("resturl", "x")]), invalid, "`resturl` is unknown"),
        (with(&[("volume", "data"), ("pool", "far")]), invalid, "no pool `far`"),
        (with(&[("volume", "data"), ("pool", "dead")]), Code::Unavailable, "10.1.0.3: Connection refused"),
        (with(&[("volume", "data")]), Code::FailedPrecondition, "gluster volume quota data enable"),
        (of(VolumeCapability { block: Some(Empty {}), mount: None, ..flagged("") }), invalid, "volumeMode"),
        (
            of(writer(MountVolume { fs_type: "ext4".into(), ..MountVolume::default() })),
            invalid,
            "fsType `ext4`",
        ),
        (of(flagged("nfsvers=4")), invalid, "nfsvers"),
        (
            CreateVolumeRequest { volume_content_source: Some(ContentSource::default()), ..with(&[]) },
            invalid,
            "dataSource",
        ),
        (CreateVolumeRequest { secrets: map(&[("key", "x")]), ..with(&[]) }, invalid, "tls.secretName"),
    ] {
        refused(plugins.create(request), code, text);
    }
    let unlimited = || with(&[("volume", "data"), ("quota", "false")]);
    let id = plugins.create(unlimited()).unwrap().volume_id;
    refused(plugins.create(creation("data", "a", MIB)), Code::AlreadyExists, "other parameters");
    refused(plugins.expand(&id, 1 << 60), Code::OutOfRange, "the whole volume data has");
    refused(plugins.expand("data/none", MIB), Code::NotFound, "data/none does not exist");
    refused(plugins.delete("dead:data/claims/a"), Code::Unavailable, "Connection refused");
    ["data/none/deeper", "dta/claims/a", "not an ID"].iter().for_each(|id| plugins.delete(id).unwrap());

    let good = || publication(&id, "a");
    plugins.publish(good()).unwrap();
    for (request, code, text) in [
        (PublishRequest { readonly: true, ..good() }, Code::AlreadyExists, "other options"),
        (publication("data", "a"), Code::AlreadyExists, "another volume"),
        (publication("data/none", "b"), Code::NotFound, "correct volumeHandle"),
        (publication("dta", "b"), Code::NotFound, "has no volume `dta`"),
        (publication("pool:/data", "b"), Code::NotFound, "[POOL:]VOLUME"),
        (publication("dead:data", "b"), Code::Unavailable, "Connection refused"),
        (publication(&id, "elsewhere/b"), Code::FailedPrecondition, "kubeletDirectory"),
        (PublishRequest { target_path: "b".into(), ..good() }, invalid, "no absolute path"),
        (
            PublishRequest { volume_context: map(&[("server", "x")]), ..good() },
            invalid,
            "`server` is unknown",
        ),
        (PublishRequest { volume_capability: Some(flagged("exclusive")), ..good() }, invalid, "`exclusive`"),
    ] {
        refused(plugins.publish(request), code, text);
    }
    plugins.node().run("mkdir /mnt/b; touch /mnt/b/own");
    refused(plugins.unpublish("b"), Code::Unavailable, "not empty");
    plugins.unpublish("a").unwrap();
    plugins.await_clean_node();
    plugins.pool().run("gluster volume set data features.read-only on");
    let read_only = plugins.create(CreateVolumeRequest { name: "b".into(), ..unlimited() });
    refused(read_only, Code::FailedPrecondition, "Read-only file system");
}
