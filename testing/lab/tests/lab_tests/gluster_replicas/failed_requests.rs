//! A mount's log says which request has failed, and on which file.

use fixtures::can_run;

use super::{TIMEOUT, gluster, servers};

#[test]
fn a_failed_request_is_logged_with_its_path() {
    if !can_run("a_failed_request_is_logged_with_its_path") {
        return;
    }
    let lab = servers("failed-request", &["a"]);
    let await_line = |operation: &str, path: &str, errno: &str| {
        let lines = format!("grep 'request has failed' /var/log/glusterfs/v.log | grep -i {operation}");
        lab.wait_until(TIMEOUT, "a", &format!("{lines} | grep -F '{path}' | grep {errno}"));
    };
    gluster(&lab, "a", "volume create v a:/bricks/v");
    gluster(&lab, "a", "volume start v");
    lab.inside("a", "mount -t glusterfs a:/v /v && mkdir /v/d && echo old > /v/d/file && ! cat /v/absent");
    lab.inside("a", "! fallocate -l 1T /v/d/file");
    await_line("fallocate", "/d/file", "ENOSPC");
    lab.inside("a", "! grep absent /var/log/glusterfs/v.log");

    gluster(&lab, "a", "volume set v features.read-only on");
    lab.wait_until(TIMEOUT, "a", "! mkdir /v/d/new-$(date +%s%N)");
    await_line("mkdir", "/d/new", "EROFS");
}
