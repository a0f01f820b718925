//! Upper bounds on the FUSE requests of GFS2's operations (docs/dev/costs.md).

use testing_lab::{TestLab, can_run, has_parent_getattr};

const FILES: u32 = 500;

/// Each row has the work for the file `$f`, and the requests that it may take. The fraction allows for the loop around it.
const BOUNDS: [(&str, f64); 2] = [("printf %4000s x > $f", 5.1), ("unlink $f", 2.1)];

#[test]
fn small_files_on_gfs2_take_few_requests() {
    if !can_run("small_files_on_gfs2_take_few_requests") {
        return;
    }
    let lab = TestLab::new("gfs2-costs");
    lab.boot("a", &[]);
    lab.nova(&["volume-create", "--display-name", "disk", "1"]);
    lab.nova(&["volume-attach", "a", "disk", "/dev/xvdb"]);
    lab.inside("a", "mkfs.gfs2 -O -q -p lock_nolock -J 16 /dev/xvdb && mount -t gfs2 /dev/xvdb /srv");
    let requests = || -> f64 {
        let script =
            "lockstep metrics gfs2-mount | awk '/^lockstep_filesystem_operations_total/ { print $NF }'";
        lab.inside("a", script).trim().parse().unwrap()
    };
    for (work, bound) in BOUNDS {
        let before = requests();
        lab.inside("a", &format!("cd /srv && for f in $(seq {FILES}); do {work} || exit; done"));
        let each = (requests() - before) / f64::from(FILES);
        assert!((1.0..=bound + f64::from(has_parent_getattr())).contains(&each), "{work}: {each} requests");
    }
    lab.inside("a", "umount /srv");
}
