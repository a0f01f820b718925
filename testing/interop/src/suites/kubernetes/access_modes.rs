//! Which nodes and users can write to a claim.

use std::time::{Duration, Instant};

use gluster_csi::messages::{CreateVolumeRequest, MountVolume, PublishRequest, mode};
use tonic::Code;

use super::calls::refused;
use super::plugins::{MIB, Plugins, Pool, capability, creation, map, publication};

const ONCE: i32 = mode::SINGLE_NODE_MULTI_WRITER;
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(120);

/// Makes /mnt/mapped an ID-mapped mount of /mnt/a, on which the user 100005 is the volume's 5, and uses it as that user.
const MAP_IDS: &str = r#"mkdir /mnt/mapped; python3 - << 'END'
import ctypes, os, struct, subprocess, time
libc = ctypes.CDLL(None, use_errno=True)
def call(*words):
    result = libc.syscall(*(ctypes.c_long(word) if isinstance(word, int) else word for word in words))
    assert result >= 0, os.strerror(ctypes.get_errno())
    return result
holder = subprocess.Popen(["unshare", "--user", "sleep", "60"])
while os.readlink(f"/proc/{holder.pid}/ns/user") == os.readlink("/proc/self/ns/user"):
    time.sleep(0.01)
for name in "uid_map", "gid_map":
    with open(f"/proc/{holder.pid}/{name}", "w") as file:
        file.write("0 100000 65536")
OPEN_TREE, MOVE_MOUNT, MOUNT_SETATTR, AT_FDCWD, AT_EMPTY_PATH, IDMAP = 428, 429, 442, -100, 0x1000, 0x100000
tree = call(OPEN_TREE, AT_FDCWD, b"/mnt/a", 1)
namespace = os.open(f"/proc/{holder.pid}/ns/user", os.O_RDONLY)
call(MOUNT_SETATTR, tree, b"", AT_EMPTY_PATH, struct.pack("4Q", IDMAP, 0, 0, namespace), 32)
call(MOVE_MOUNT, tree, b"", AT_FDCWD, b"/mnt/mapped", 4)
holder.kill()
END
setpriv --reuid 100005 --regid 100005 --clear-groups sh -ec 'cd /mnt/mapped; umask 77; mkdir d; echo 1 > d/f; mv d/f d/g; echo 2 >> d/g'
stat -c '%u:%g %s' /mnt/{mapped,a}/d/g; umount /mnt/mapped"#;

fn in_mode(mode: i32, id: &str, target: &str) -> PublishRequest {
    PublishRequest {
        volume_capability: Some(capability(mode, MountVolume::default())),
        ..publication(id, target)
    }
}

fn create(plugins: &Plugins, volume: &str, name: &str, modes: &[i32]) -> String {
    let volume_capabilities = modes.iter().map(|mode| capability(*mode, MountVolume::default())).collect();
    let parameters = map(&[("volume", volume), ("quota", "false")]);
    plugins
        .create(CreateVolumeRequest { volume_capabilities, parameters, ..creation(volume, name, 8 * MIB) })
        .unwrap()
        .volume_id
}

#[track_caller]
fn assert_excluded(plugins: &Plugins, id: &str, holder: &str) {
    let text = format!("{id} is ReadWriteOnce, and {holder} has it mounted");
    refused(plugins.publish(in_mode(ONCE, id, "a")), Code::FailedPrecondition, &text);
}

pub fn one_node(pool: Pool) {
    let [mut first, second] = Plugins::start_two(pool);
    first.add_volume("data", "replica 3", 3, &["set @ network.ping-timeout 5"]);
    first.add_volume("fragments", "disperse 3", 3, &[]);
    handover(&first, &second, "fragments");
    replaced_directory(&first, &second);
    let id = handover(&first, &second, "data");
    first.publish(in_mode(ONCE, &id, "a")).unwrap();

    first.restart();
    first.publish(in_mode(ONCE, &id, "a")).unwrap();
    first.node().run("mount.glusterfs --upgrade /mnt/a; pkill -KILL -f 'mount[.]glusterfs --worker'");
    assert_excluded(&second, &id, "node");
    first.node().run("echo restarted >> /mnt/a/file");
    first.pool().run("gluster --mode=script volume stop data; gluster volume start data");
    first.node().wait("echo started | dd of=/mnt/a/other conv=fsync");
    first.pool().run("gluster volume add-brick data pool:/var/lib/lockstep/data-{3,4,5} force");
    first.node().wait("echo grown | dd of=/mnt/a/other conv=fsync");
    assert_excluded(&second, &id, "node");
    takeover(&first, &second, &id);
}

/// The claim goes to the second node when the first node's last pod has ended.
fn handover(first: &Plugins, second: &Plugins, volume: &str) -> String {
    let id = create(first, volume, "a", &[ONCE]);
    for target in ["a", "b"] {
        first.publish(in_mode(ONCE, &id, target)).unwrap();
    }
    first.node().run("echo first > /mnt/a/file");
    first.unpublish("a").unwrap();
    assert_excluded(second, &id, "node");
    second.publish(PublishRequest { readonly: true, ..in_mode(ONCE, &id, "reader") }).unwrap();
    assert_eq!(second.node().run("cd /mnt/reader; ls -A; cat file"), "file\nfirst\n");
    second.unpublish("reader").unwrap();
    first.unpublish("b").unwrap();
    second.publish(in_mode(ONCE, &id, "a")).unwrap();
    second.node().run("echo second >> /mnt/a/file; ! grep -r 'taking the directory over' /var/log/glusterfs");
    second.unpublish("a").unwrap();
    id
}

/// A directory is put back from a backup while a pod still uses the old one.
fn replaced_directory(first: &Plugins, second: &Plugins) {
    const ID: &str = "data/site";
    second.publish(publication("data", "whole")).unwrap();
    second.node().run("mkdir /mnt/whole/{site,backup}");
    first.publish(in_mode(ONCE, ID, "old")).unwrap();
    second.node().run("cd /mnt/whole; mv site damaged; mv backup site");
    refused(first.publish(in_mode(ONCE, ID, "new")), Code::FailedPrecondition, "has been replaced");
    first.unpublish("old").unwrap();
    first.publish(in_mode(ONCE, ID, "new")).unwrap();
    assert_excluded(second, ID, "node");
    first.unpublish("new").unwrap();
    second.unpublish("whole").unwrap();
}

/// A node that is cut off loses the claim, and writes nothing when it returns.
fn takeover(first: &Plugins, second: &Plugins, id: &str) {
    first.node().run(
        "systemd-run --quiet --unit writer bash -c 'exec 3>> /mnt/a/log; while :; do echo old >&3; echo old > /mnt/a/file; sleep 0.05; done'",
    );
    first.node().wait("test -s /mnt/a/log");
    first.fault("link-down");
    let deadline = Instant::now() + TAKEOVER_TIMEOUT;
    while let Err(status) = second.publish(in_mode(ONCE, id, "a")) {
        assert!(Instant::now() < deadline, "{status:?}");
    }
    let written = second.node().run("cd /mnt/a; echo new | tee file >> log; sync file log; cat file log");
    first.fault("link-up");
    first.node().wait("grep -r 'has lost its exclusive directory, and ends: rival' /var/log/glusterfs");
    first.node().wait("! pgrep -f 'mount[.]glusterfs.*exclusive'");
    first.node().run("systemctl stop writer");
    assert_eq!(second.node().run("cd /mnt/a; cat file log"), written);
    let condition = first.stats("a").unwrap().volume_condition.unwrap();
    assert!(condition.abnormal && condition.message.contains("another node"), "{condition:?}");
    first.unpublish("a").unwrap();
    assert_excluded(first, id, "rival");
    second.unpublish("a").unwrap();
    first.publish(in_mode(ONCE, id, "a")).unwrap();
}

/// A node that is admitted only to the directory, and a mount outside Kubernetes, take part in the same exclusion.
fn confined_node(first: &Plugins, second: &Plugins) {
    let id = create(first, "data", "f", &[ONCE]);
    first.pool().run("gluster volume set data auth.allow '/(10.1.0.2|10.1.0.3),/claims/f(10.1.0.4)'");
    let volume_context = map(&[("mountDirectory", "true")]);
    second.publish(PublishRequest { volume_context, ..in_mode(ONCE, &id, "f") }).unwrap();
    second.node().run("echo confined > /mnt/f/file");
    let mount = "mkdir -p /srv/f; mount -t glusterfs -o exclusive pool:/data/claims/f /srv/f 2>&1";
    first.node().prints(32, mount, &["the directory is mounted exclusively on rival"]);
    second.unpublish("f").unwrap();
    first.node().run(&format!("{mount}; grep confined /srv/f/file; umount /srv/f"));
    first.pool().run("gluster volume reset data auth.allow");
}

/// The kubelet sends only the first of a claim's modes.
pub fn several_modes_and_users() {
    let [first, second] = &Plugins::start_two(Pool::Lockstep);
    first.add_volume("data", "", 1, &[]);
    for (name, leading) in [("b", mode::MULTI_NODE_READER_ONLY), ("c", ONCE)] {
        let id = create(first, "data", name, &[leading, mode::MULTI_NODE_MULTI_WRITER]);
        for plugins in [first, second] {
            plugins.publish(in_mode(leading, &id, name)).unwrap();
            plugins.node().run(&format!("echo $HOSTNAME >> /mnt/{name}/file"));
        }
    }
    let readable = create(first, "data", "d", &[mode::MULTI_NODE_READER_ONLY]);
    first.publish(in_mode(mode::MULTI_NODE_READER_ONLY, &readable, "d")).unwrap();
    first.node().prints(1, "touch /mnt/d/file 2>&1", &["Read-only file system"]);
    refused(first.publish(in_mode(ONCE, "data/none", "e")), Code::NotFound, "No such file or directory");

    first.publish(publication(&create(first, "data", "a", &[mode::MULTI_NODE_MULTI_WRITER]), "a")).unwrap();
    assert_eq!(first.node().run(MAP_IDS), "100005:100005 4\n5:5 4\n");
    let as_user = |uid: u32, command: &str| {
        format!("setpriv --reuid {uid} --regid {uid} --clear-groups {command} 2>&1")
    };
    first.node().prints(1, &as_user(6, "cat /mnt/a/d/g"), &["Permission denied"]);
    first.node().prints(32, &as_user(5, "mount.glusterfs --upgrade /mnt/a"), &["Operation not permitted"]);
    first.publish(in_mode(ONCE, "data", "whole")).unwrap();
    assert_excluded(second, "data", "node");
    first.unpublish("whole").unwrap();
    confined_node(first, second);
    first.pool().run("gluster volume set data server.root-squash on");
    first.node().wait("! chown 7 /mnt/a");
    first.node().wait(&as_user(
        5,
        "sh -ec 'cd /mnt/a/d; echo 3 >> g; chmod 400 g; mv g h; cat h; mv h g; chmod 600 g'",
    ));
}
