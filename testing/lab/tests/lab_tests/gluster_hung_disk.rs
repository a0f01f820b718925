//! A brick whose disk hangs counts as offline, although its process cannot exit.

use std::time::Duration;

use fixtures::{SharedDisk, TestLab, can_run};

const TIMEOUT: Duration = Duration::from_secs(60);

/// More than a brick has threads. Each SETXATTR takes one, so the main thread blocks too.
const FILES: &str = "$(seq -f /v/%g 32)";

const MAIN_THREAD_HANGS: &str = "grep 'State:.D' /proc/$(cat /run/brick)/status";

#[test]
fn a_brick_that_cannot_exit_is_offline() {
    if !can_run("a_brick_that_cannot_exit_is_offline") {
        return;
    }
    let lab = TestLab::pair("hung-brick");
    let disk = SharedDisk::attach(&lab, &["a"], "/dev/brick");
    lab.inside(
        "a",
        &format!(
            "mkfs.ext4 -q -O ^has_journal -N 256 /dev/brick && mkdir /srv/b /v && mount /dev/brick /srv/b && glusterd &&
            gluster volume create v 10.1.0.2:/srv/b/v && gluster volume set v storage.health-check-interval 2 &&
            gluster volume set v storage.health-check-timeout 6 && gluster volume start v &&
            pgrep -f ^glusterfsd > /run/brick && mount -t glusterfs 10.1.0.2:/v /v && touch {FILES}"
        ),
    );
    let is = |state| format!("gluster volume status v | grep -E '^Brick .* {state}'");
    lab.inside("a", &is("Y +[0-9]+"));

    let frozen = disk.freeze();
    lab.inside(
        "a",
        &format!("for file in {FILES}; do setfattr -n user.a -v b $file > /dev/null 2>&1 & done"),
    );
    lab.wait_until(TIMEOUT, "a", MAIN_THREAD_HANGS);
    lab.wait_until(TIMEOUT, "a", &is("N +N/A"));
    lab.inside("a", MAIN_THREAD_HANGS);

    drop(frozen);
    lab.inside("a", "gluster volume start v force");
    lab.inside("a", &is("Y +[0-9]+"));
    lab.wait_until(TIMEOUT, "a", "chmod 640 /v/1");
}
