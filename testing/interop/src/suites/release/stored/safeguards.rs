//! The state of snapshots, bitrot detection, geo-replication and claims, which release 0.3.0 has added.

use std::path::Path;

use fixtures::{START_SSHD, Server, Site};
use gluster_csi::messages::{
    ContentSource, CreateSnapshotRequest, CreateSnapshotResponse, CreateVolumeRequest, CreateVolumeResponse,
    DeleteVolumeRequest, Empty, SnapshotReference, Volume,
};
use tonic::{Code, Status};

use super::super::gluster::{await_bricks, await_heal, mount};
use super::pool::PATHS;
use super::{FILL, Kind, RECORDED, assert_recorded, assert_tree, crash, record, record_tree};
use crate::suites::kubernetes::client::Client;
use crate::suites::kubernetes::plugins::{MIB, creation};

/// An upgrade test fixture: a volume with a schedule, an activated snapshot and an inactive one, and a clone.
pub const SNAPSHOTS: Kind =
    Kind { name: "snapshots", servers: &["a"], paths: PATHS, write: write_snapshots, check: check_snapshots };

/// An upgrade test fixture: signed files, of which one copy is damaged and not yet found.
pub const BITROT: Kind =
    Kind { name: "bitrot", servers: &["a"], paths: PATHS, write: write_bitrot, check: check_bitrot };

/// An upgrade test fixture: a started geo-replication session with changes that it has not sent.
pub const SESSION: Kind =
    Kind { name: "session", servers: &["a", "b"], paths: PATHS, write: write_session, check: check_session };

/// An upgrade test fixture: a claim of the CSI driver, with a snapshot.
pub const CLAIMS: Kind =
    Kind { name: "claims", servers: &["a"], paths: PATHS, write: write_claims, check: check_claims };

const SNAPSHOT_STATE: &str = "gluster snapshot list; gluster snapshot schedule data
    gluster snapshot info | grep -E 'Snap UUID|Description|Status'";

const GEO: &str = "gluster --mode=script volume geo-replication data b::copy";

/// The files that let the servers of a session log in to each other.
const SSH_FILES: &str = "root/.ssh etc/ssh/ssh_host_ed25519_key";

/// Moves /bricks, with what a fixture has put there, to a file system that has reflinks.
fn use_xfs(server: Server<'_>) {
    server.add_disk("/dev/xvdb", 320);
    server.run(
        "mkdir -p /bricks /run/xfs; mkfs.xfs -q -K /dev/xvdb1; mount /dev/xvdb1 /run/xfs
        cp -a /bricks/. /run/xfs; umount /run/xfs; mount /dev/xvdb1 /bricks",
    );
}

/// Cuts the power, and mounts the bricks' disk again for the archive.
fn crash_with_xfs(site: &Site) {
    site.all("sync -f /bricks");
    crash(site);
    site.all("mount /dev/xvdb1 /bricks");
}

fn serve(server: Server<'_>, volume: &str, bricks: usize) {
    await_bricks(server, volume, bricks);
    mount(server, volume);
}

fn create(server: Server<'_>, volume: &str, bricks: &str, count: usize) {
    server.run(&format!(
        "gluster --mode=script volume create {volume} {bricks} force; gluster volume start {volume}"
    ));
    serve(server, volume, count);
}

fn write_snapshots(site: &Site, _old: &Path) {
    let a = site.server("a");
    use_xfs(a);
    a.run("glusterd");
    create(a, "data", "replica 2 a:/bricks/data{1,2}", 2);
    a.run(&format!("cd /srv/data; {FILL}"));
    record_tree(a, "/srv/data");
    a.run(
        "gluster snapshot create monday data no-timestamp description 'before the change'
        gluster snapshot activate monday; gluster snapshot clone twin monday
        echo changed > /srv/data/docs/note; rm /srv/data/large
        gluster snapshot create tuesday data no-timestamp; gluster snapshot schedule data every 1d keep 3",
    );
    record(a, "snapshots", SNAPSHOT_STATE);
    crash_with_xfs(site);
}

fn check_snapshots(site: &Site) {
    let a = site.server("a");
    use_xfs(a);
    a.run("glusterd");
    serve(a, "data", 2);
    // The schedule may have taken more snapshots by now.
    a.run(&format!("({SNAPSHOT_STATE}) > /run/now; ! grep -vxFf /run/now {RECORDED}/snapshots"));
    assert_eq!(a.run("cat /srv/data/docs/note; umount /srv/data"), "changed\n");
    a.run("gluster volume start twin");
    for source in ["snaps/monday/data", "twin"] {
        a.wait(&format!("mount -t glusterfs a:/{source} /srv/data"));
        assert_tree(a, "/srv/data");
        a.run("umount /srv/data");
    }
    a.run("gluster --mode=script snapshot delete tuesday; gluster --mode=script volume stop data");
    a.run("gluster --mode=script snapshot restore monday; gluster volume start data");
    a.wait("mount -t glusterfs a:/data /srv/data");
    assert_tree(a, "/srv/data");
}

fn write_bitrot(site: &Site, _old: &Path) {
    let a = site.server("a");
    a.run("mkdir /bricks; glusterd");
    create(a, "data", "replica 2 a:/bricks/data{1,2}", 2);
    a.run(
        "gluster volume bitrot data enable; gluster volume bitrot data signing-time 1
        gluster volume bitrot data scrub-frequency monthly; gluster volume bitrot data scrub pause",
    );
    // The brick keeps a sum for each block only of a file above 4 MiB.
    a.run(&format!("cd /srv/data; {FILL}; printf '%1024s' {{1..5000}} > huge"));
    record_tree(a, "/srv/data");
    a.run("umount /srv/data");
    a.wait("getfattr -e hex -n trusted.bit-rot.signature /bricks/data{1,2}/{large,huge}");
    record(a, "volumes", "gluster volume info");
    crash(site);
    a.run(
        "for file in /bricks/data1/{large,huge}; do
            touch -r $file /run/time; echo rot | dd of=$file bs=1k seek=100 conv=notrunc; touch -r /run/time $file
        done",
    );
}

fn check_bitrot(site: &Site) {
    let a = site.server("a");
    a.expect(1, "cmp -s /bricks/data{1,2}/huge");
    a.run("glusterd");
    serve(a, "data", 2);
    assert_recorded(a, "volumes", "gluster volume info");
    a.run("gluster volume bitrot data scrub resume");
    // Only the stored signatures can tell which copy is right.
    a.wait(
        "gluster volume bitrot data scrub ondemand; cmp /bricks/data{1,2}/large; cmp /bricks/data{1,2}/huge",
    );
    await_heal(a, "data", 2);
    assert_tree(a, "/srv/data");
}

fn await_checkpoint(primary: Server<'_>) {
    primary.run(&format!("sleep 1; {GEO} config checkpoint now"));
    primary.wait_for(&format!("{GEO} status detail"), &[" Yes "]);
}

fn write_session(site: &Site, _old: &Path) {
    let a = site.server("a");
    let b = site.server("b");
    site.allow_ssh();
    site.all("mkdir /bricks; glusterd");
    create(a, "data", "a:/bricks/data", 1);
    create(b, "copy", "b:/bricks/copy", 1);
    a.run(&format!("gluster system:: execute gsec_create; {GEO} create push-pem; {GEO} start"));
    a.run(&format!("mkdir /srv/data/tree; cd /srv/data/tree; {FILL}"));
    await_checkpoint(a);
    b.power_cut();
    a.run("cd /srv/data/tree; echo unsent > late; echo more >> large; rm empty; mv many/entry-1 moved; sync late large .");
    record_tree(a, "/srv/data/tree");
    a.power_cut();
    site.servers().for_each(|server| server.power_on());
    site.all(&format!("tar -C / -cf {RECORDED}/ssh.tar {SSH_FILES}"));
}

fn check_session(site: &Site) {
    let a = site.server("a");
    let b = site.server("b");
    b.run("cd /bricks/copy/tree; test -e empty; test ! -e late");
    site.all(&format!(
        "rm -rf /root/.ssh /etc/ssh/ssh_host_*; tar -C / -xf {RECORDED}/ssh.tar; {START_SSHD}; glusterd"
    ));
    await_bricks(a, "data", 1);
    await_checkpoint(a);
    a.run("mkdir -p /srv/data; mount -t glusterfs b:/copy /srv/data");
    assert_tree(a, "/srv/data/tree");
    a.prints(1, "touch /srv/data/new 2>&1", &["Read-only file system"]);
}

fn start_controller(server: Server<'_>) -> Client {
    server.run(
        "setsid -f lockstep csi controller --snapshots --endpoint unix:///run/csi.sock --servers a \
         < /dev/null &> /root/writer.log",
    );
    Client::connect(server, "/run/csi.sock")
}

fn create_claim(controller: &Client, request: CreateVolumeRequest) -> Result<Volume, Status> {
    let reply: CreateVolumeResponse = controller.call("Controller/CreateVolume", request)?;
    Ok(reply.volume.expect("a volume"))
}

/// Takes the claim's snapshot, or finds it again, and returns its ID.
fn snapshot_claim(controller: &Client) -> String {
    let request = CreateSnapshotRequest {
        source_volume_id: "data/claims/first".to_owned(),
        name: "nightly".to_owned(),
        ..CreateSnapshotRequest::default()
    };
    let reply: CreateSnapshotResponse = controller.call("Controller/CreateSnapshot", request).unwrap();
    reply.snapshot.expect("a snapshot").snapshot_id
}

fn write_claims(site: &Site, _old: &Path) {
    let a = site.server("a");
    use_xfs(a);
    a.run("glusterd");
    create(a, "data", "a:/bricks/data", 1);
    a.run("gluster volume quota data enable; gluster volume set data user.csi-snapshots on");
    let controller = start_controller(a);
    create_claim(&controller, creation("data", "first", 16 * MIB)).unwrap();
    a.run(&format!("cd /srv/data/claims/first; {FILL}"));
    record_tree(a, "/srv/data/claims/first");
    record(a, "snapshot-id", &format!("echo '{}'", snapshot_claim(&controller)));
    a.run("echo later > /srv/data/claims/first/late");
    drop(controller);
    crash_with_xfs(site);
}

fn check_claims(site: &Site) {
    let a = site.server("a");
    use_xfs(a);
    a.run("glusterd");
    serve(a, "data", 1);
    let controller = start_controller(a);
    let claim = create_claim(&controller, creation("data", "first", 16 * MIB)).unwrap();
    assert_eq!((claim.volume_id.as_str(), claim.capacity_bytes), ("data/claims/first", 16 * MIB));
    let larger = create_claim(&controller, creation("data", "first", 32 * MIB));
    assert_eq!(larger.unwrap_err().code(), Code::AlreadyExists);
    assert_eq!(a.run("cat /srv/data/claims/first/late"), "later\n");
    let snapshot_id = snapshot_claim(&controller);
    assert_recorded(a, "snapshot-id", &format!("echo '{snapshot_id}'"));

    let deletion = DeleteVolumeRequest { volume_id: claim.volume_id, ..DeleteVolumeRequest::default() };
    let Empty {} = controller.call("Controller/DeleteVolume", deletion).unwrap();
    a.run("test ! -e /bricks/data/claims/first");
    let snapshot = Some(SnapshotReference { snapshot_id, ..SnapshotReference::default() });
    let restore = CreateVolumeRequest {
        volume_content_source: Some(ContentSource { snapshot }),
        ..creation("data", "first", 16 * MIB)
    };
    create_claim(&controller, restore).unwrap();
    assert_tree(a, "/srv/data/claims/first");
}
