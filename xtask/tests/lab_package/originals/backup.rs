//! `lockstep backup` on nodes that have lost their configuration.

use super::take_over;
use crate::site::Site;

const STOP_AND_WIPE: &str = "systemctl stop corosync glusterd; lockstep stop bricks
    rm -r /etc/corosync /var/lib/{glusterd,corosync,pacemaker}";

const START: &str = "systemctl start corosync glusterd";

#[test]
fn a_restored_node_gets_the_current_state_and_a_restored_cluster_the_saved_one() {
    if !fixtures::can_run("a_restored_node_gets_the_current_state_and_a_restored_cluster_the_saved_one") {
        return;
    }
    let site = Site::boot("deb-backup", &["alpha", "bravo"], &[]);
    let alpha = site.server("alpha");
    let bravo = site.server("bravo");
    site.all(&format!("{}; {START}", take_over()));
    alpha.run("gluster peer probe bravo; gluster volume create v {alpha,bravo}:/srv/brick force; gluster volume start v");
    let set = |value: &str| {
        alpha.wait(&format!("crm configure property stonith-enabled=false cluster-name=is{value}"));
        alpha.wait(&format!("gluster volume set v user.note is{value}"));
    };
    let has = |value: &str| {
        format!(
            "crm configure show | grep is{value}; gluster volume info v | grep is{value}
            test $(gluster volume status v | grep -c 'Brick.* Y ') = 2"
        )
    };
    set("saved");
    bravo.wait("grep issaved /var/lib/glusterd/vols/v/info");
    site.all("lockstep backup create node.tar.gz; test $(stat -c %a node.tar.gz) = 600");
    alpha.says(1, "lockstep backup create node.tar.gz", &["exists"]);
    alpha.says(1, "lockstep backup restore node.tar.gz", &["stop them first"]);
    set("later");

    bravo.run(&format!("{STOP_AND_WIPE}; lockstep backup restore node.tar.gz; {START}"));
    bravo.wait(&has("later"));
    set("last");

    site.all(STOP_AND_WIPE);
    site.all(&format!("lockstep backup restore --shared node.tar.gz; {START}"));
    alpha.wait("gluster adopt");
    bravo.wait(&has("saved"));
    set("again");
}
