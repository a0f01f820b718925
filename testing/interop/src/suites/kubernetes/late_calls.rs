//! Calls that stall, or run beside those of another controller.

use std::fmt::Debug;

use tonic::{Code, Status};

use super::calls::{QUOTA, SNAPSHOTS, list_claims, refused};
use super::plugins::{MIB, Plugins, Pool, creation, publication};
use super::snapshots::from;

const BRICK: &str = "/var/lib/lockstep/data-0";
const CLAIM: &str = "data/claims/b";
const FILES: usize = 120;

/// Stops the controller of `late` in its `call` as soon as the pool's `condition` holds, and lets it go on after `meanwhile`.
fn stall<T: Debug + Send>(
    late: &Plugins,
    call: impl FnOnce() -> Result<T, Status> + Send,
    condition: &str,
    meanwhile: impl FnOnce(),
) -> Result<T, Status> {
    std::thread::scope(|scope| {
        let stalled = scope.spawn(call);
        late.pool().run(&format!("timeout 60 bash -c 'until {condition}; do sleep 0.01; done'"));
        late.node().run("systemctl kill --signal STOP csi-controller");
        assert!(!stalled.is_finished(), "the call has ended before it was stopped");
        meanwhile();
        late.node().run("systemctl kill --signal CONT csi-controller");
        stalled.join().unwrap()
    })
}

fn count_files(plugins: &Plugins) -> usize {
    plugins.pool().run(&format!("find {BRICK}/claims/b -type f")).lines().count()
}

pub fn controllers() {
    let [late, rival] = &Plugins::start_two(Pool::Lockstep);
    late.use_reflinks();
    late.add_volume("data", "", 1, &[QUOTA, SNAPSHOTS]);
    let source = late.create(creation("data", "a", 8 * MIB)).unwrap().volume_id;
    rival.publish(publication(&source, "a")).unwrap();
    // Writers overshoot a limit by chance. Lowering it gives the same state every time.
    late.pool().run("gluster volume quota data limit-usage /claims/a 64MB");
    rival.node().run(&format!(
        "cd /mnt/a; mkdir {{1..{FILES}}}; for d in *; do echo $d > $d/file; done; head -c 24M /dev/urandom > 1/file"
    ));
    late.pool().run("gluster volume quota data limit-usage /claims/a 8MB");
    let snapshot = late.take_snapshot(&source, "full").unwrap();
    assert_eq!(snapshot.size_bytes, 8 * MIB);
    rival.unpublish("a").unwrap();
    let restore = || from(&snapshot.snapshot_id, "data", snapshot.size_bytes);

    let has_begun = format!("ls {BRICK}/claims/b/*/file &> /dev/null");
    let outcome = stall(
        late,
        || late.create(restore()),
        &has_begun,
        || {
            refused(rival.take_snapshot(CLAIM, "early"), Code::NotFound, "is being created");
            rival.create(restore()).unwrap();
            rival.expand(CLAIM, 64 * MIB).unwrap();
            rival.publish(publication(CLAIM, "b")).unwrap();
            rival.node().wait("echo precious | dd of=/mnt/b/new conv=fsync");
        },
    );
    outcome.expect_err("the stalled attempt was abandoned");
    assert_eq!(count_files(late), FILES + 1);
    assert_eq!(late.create(restore()).unwrap().capacity_bytes, 64 * MIB);
    assert_eq!(late.expand(CLAIM, 16 * MIB).unwrap(), 64 * MIB);
    late.pool().prints(0, "gluster volume quota data list /claims/b", &["64.0MB"]);
    assert_eq!(rival.node().run("cat /mnt/b/new"), "precious\n");
    rival.unpublish("b").unwrap();

    // The new claim is empty, so rmdir(2) by name would remove it and its record.
    let has_begun = format!("test ! -e {BRICK}/claims/b/new");
    let outcome = stall(
        late,
        || late.delete(CLAIM),
        &has_begun,
        || {
            rival.delete(CLAIM).unwrap();
            rival.create(creation("data", "b", MIB)).unwrap();
        },
    );
    assert_eq!(rival.expand(CLAIM, 2 * MIB).unwrap(), 2 * MIB, "after a late {outcome:?}");
    rival.delete(CLAIM).unwrap();

    std::thread::scope(|scope| {
        let calls = [late, rival].map(|plugins| scope.spawn(|| plugins.create(restore())));
        for call in calls {
            // A copy may take longer than a call waits for it.
            let outcome = call.join().unwrap();
            assert!(
                outcome.as_ref().err().is_none_or(|status| status.code() == Code::Aborted),
                "{outcome:?}"
            );
        }
    });
    assert_eq!(count_files(late), FILES);
    late.pool().prints(0, "gluster volume quota data list /claims/b", &["8.0MB"]);

    late.delete(&source).unwrap();
    assert_eq!(rival.take_snapshot(&source, "full").unwrap(), snapshot);
    late.delete(CLAIM).unwrap();
    assert_eq!(late.pool().run(&list_claims(BRICK)), "");
}
