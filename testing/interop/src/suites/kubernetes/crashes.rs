//! The driver's calls while plug-ins, daemons and bricks are killed.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::time::{Duration, Instant};

use gluster_csi::messages::{MountVolume, PublishRequest, mode};
use tonic::{Code, Status};

use super::calls::{QUOTA, list_claims, refused};
use super::plugins::{MIB, Plugins, Pool, capability, creation, publication};

const ROUNDS: usize = 12;

/// Repeats a call while its status says that a later one may succeed.
#[track_caller]
fn eventually<T>(call: impl Fn() -> Result<T, Status>) -> T {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        match call() {
            Err(status) if status.code() == Code::Unavailable && Instant::now() < deadline => {
                std::thread::sleep(Duration::from_millis(200));
            }
            outcome => return outcome.unwrap(),
        }
    }
}

/// Kills both plug-ins after `delay`, while `call` runs, and repeats it with new ones. Returns whether it was cut short.
fn interrupt(plugins: &mut Plugins, delay: Duration, call: &dyn Fn(&Plugins) -> Result<(), Status>) -> bool {
    let script = "pids=$(systemctl show --value -p MainPID csi-controller csi-node); echo ready; read _; kill -KILL $pids";
    let mut killer =
        plugins.node().command(script).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    BufReader::new(killer.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    let mut trigger = killer.stdin.take().unwrap();
    let first = std::thread::scope(|scope| {
        scope.spawn(move || {
            std::thread::sleep(delay);
            trigger.write_all(b"\n").unwrap();
        });
        call(plugins)
    });
    assert!(killer.wait().unwrap().success());
    plugins.restart();
    call(plugins).unwrap();
    first.is_err()
}

/// Each call is killed at moments that are spread over the time that it takes undisturbed.
pub fn killed_plugins() {
    let mut plugins = Plugins::start(Pool::Lockstep);
    plugins.add_volume("data", "replica 2", 4, &[QUOTA]);
    let id = "data/claims/a";
    let grouped = || {
        let mount = MountVolume { volume_mount_group: "2000".into(), ..MountVolume::default() };
        PublishRequest {
            volume_capability: Some(capability(mode::MULTI_NODE_MULTI_WRITER, mount)),
            volume_context: super::plugins::map(&[("applyFsGroup", "true")]),
            ..publication(id, "a")
        }
    };
    type Step<'a> = (&'a str, &'a dyn Fn(&Plugins) -> Result<(), Status>, &'a dyn Fn(&Plugins));
    let limit = |plugins: &Plugins, size| {
        plugins.pool().prints(0, "gluster volume quota data list /claims/a", &[size])
    };
    let steps: [Step<'_>; 5] = [
        ("create", &|it| it.create(creation("data", "a", 8 * MIB)).map(drop), &|it| {
            limit(it, "8.0MB");
            assert_eq!(it.pool().run("stat -c %a /var/lib/lockstep/data-?/claims/a"), "777\n".repeat(4));
        }),
        ("publish", &|it| it.publish(grouped()), &|it| {
            let script = "cd /mnt/a; mkdir -p d/e; touch {.,d,d/e}/{1..9}; stat -c %g 1; grep -c glusterfs /proc/mounts";
            assert_eq!(it.node().run(script), "2000\n2\n");
        }),
        ("expand", &|it| it.expand(id, 9 * MIB).map(drop), &|it| limit(it, "9.0MB")),
        ("unpublish", &|it| it.unpublish("a"), &|it| {
            it.node().run("test ! -e /mnt/a");
            it.await_clean_node();
        }),
        ("delete", &|it| it.delete(id), &|it| {
            assert_eq!(it.pool().run(&list_claims("/var/lib/lockstep/data-?")), "");
        }),
    ];
    let durations = steps.map(|(_, call, check)| {
        let begun = Instant::now();
        call(&plugins).unwrap();
        let taken = begun.elapsed();
        check(&plugins);
        taken
    });
    let mut cut = [0; 5];
    for round in 0..ROUNDS {
        for (at, (_, call, check)) in steps.iter().enumerate() {
            cut[at] += usize::from(interrupt(
                &mut plugins,
                durations[at].mul_f64(round as f64 / ROUNDS as f64),
                call,
            ));
            check(&plugins);
        }
    }
    println!(
        "    cut short in {ROUNDS} rounds: {:?}",
        Vec::from_iter(steps.iter().map(|step| step.0).zip(cut))
    );
    assert!([0, 1, 4].iter().all(|&at| cut[at] > 0), "the kills came too late");
}

pub fn outages() {
    let plugins = Plugins::start(Pool::Lockstep);
    let pool = plugins.pool();
    let node = plugins.node();
    plugins.add_volume("data", "", 2, &[QUOTA]);
    let id = plugins.create(creation("data", "a", 8 * MIB)).unwrap().volume_id;
    plugins.publish(publication(&id, "a")).unwrap();
    node.run(
        "echo kept > /mnt/a/file; sync /mnt/a/file; mkdir /mnt/a/nested; mount -t tmpfs nested /mnt/a/nested",
    );
    let condition = || plugins.stats("a").unwrap().volume_condition.unwrap();

    pool.run("gluster --mode=script volume stop data");
    node.wait("! lockstep mount-health /mnt/a");
    // A new worker has none of the inodes, and must still not pass for a dead one.
    node.run("pkill -KILL -f 'mount[.]glusterfs --worker'");
    let down = condition();
    assert!(down.abnormal && down.message.contains("too few bricks"), "{down:?}");
    refused(plugins.delete(&id), Code::Unavailable, "too few bricks");
    refused(plugins.create(creation("data", "b", MIB)), Code::Unavailable, "too few bricks");
    refused(plugins.publish(publication("data/claims/b", "b")), Code::Unavailable, "too few bricks");
    node.run("grep '^nested /mnt/a/nested ' /proc/mounts");
    pool.run("gluster volume start data; gluster volume add-brick data pool:/var/lib/lockstep/data-2 force");
    node.wait("grep -x kept /mnt/a/file; lockstep mount-health /mnt/a");
    assert!(!condition().abnormal);
    eventually(|| plugins.create(creation("data", "b", MIB)));
    pool.run("getfattr -m limit-set /var/lib/lockstep/data-2/claims/b 2>&1 | grep limit-set");

    node.run("pkill -KILL -f 'mount[.]glusterfs --daemon'; pkill -KILL -f 'mount[.]glusterfs --worker' || :");
    let dead = condition();
    assert!(dead.abnormal && dead.message.contains("delete the pod"), "{dead:?}");
    plugins.publish(publication("data/claims/b", "b")).unwrap();
    plugins.publish(publication(&id, "a")).unwrap();
    node.run("grep -x kept /mnt/a/file; touch /mnt/b/new");

    pool.run("gluster --mode=script volume stop data");
    ["a", "b"].iter().for_each(|target| plugins.unpublish(target).unwrap());
    plugins.await_clean_node();
}
