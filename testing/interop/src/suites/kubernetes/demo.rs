//! `cargo xtask demo kubernetes`: web pods share a volume under load, while a server loses power and the driver is upgraded.

use std::time::{Duration, Instant};

use super::cluster::{Cluster, NODES};
use super::manifests::{existing, pod, writer};
use super::pods::assert_writing;

/// Fetches a page that a pod keeps replacing, from each web pod in turn, until /run/stop exists. Logs each status and time.
const LOAD: &str = r"until test -e /run/stop; do
        curl -s -m 30 -w '%{http_code} %{time_total}\n' -o /dev/null -o /dev/null http://node{0,1}:8080/editor.now || :
        sleep 0.05
    done > /run/requests";

/// An attempt to connect to the dead server takes longer.
const PAUSE_S_MAX: f64 = 9.0;

pub fn web_pods(cluster: &Cluster) {
    let control = cluster.control();
    let begun = Instant::now();
    let tell = |text: &str| println!("{:5.1} s  {text}", begun.elapsed().as_secs_f64());
    let tally = || {
        let log = control.run("cat /run/requests");
        let slowest = log.lines().filter_map(|line| line.split_once(' ')?.1.parse().ok()).fold(0.0, f64::max);
        let all = log.lines().count();
        let failed = log.lines().filter(|line| !line.starts_with("200 ")).count();
        tell(&format!("  {all} requests so far, {failed} failed; the slowest took {slowest:.2} s."));
        assert!(slowest < PAUSE_S_MAX);
        assert!(all > 0 && failed == 0, "{}", control.run("grep -v ^200 /run/requests | head"));
    };
    let check = || assert_writing(cluster, "editor", "bravo", "/mnt/www/editor.log");

    tell("A web pod on each node serves the directory data/www, and a third pod keeps changing it.");
    cluster.server("bravo").run("mountpoint -q /mnt || mount -t glusterfs bravo:/data /mnt; mkdir /mnt/www");
    let web = NODES.map(|node| pod(&format!("web-{node}"), node, &["www"], "exec httpd -f -p 8080 -h /www"));
    cluster.apply(&[&existing("www", "data/www")[..], &web, &[writer("editor", "node0", "www")]].concat());
    cluster.await_pods("pod -l scenario");
    print!("{}", control.run("kubectl get pods,pvc"));
    check();
    control.wait("curl -sf http://node{0,1}:8080/editor.now; rm -f /run/stop");
    let mut load = control.command(LOAD).spawn().unwrap();
    std::thread::sleep(Duration::from_secs(3));
    tally();

    tell("The storage server alpha loses power.");
    cluster.cut_power("alpha");
    check();
    tally();
    tell(
        "While it is down, `helm upgrade` replaces the driver on both nodes, and the daemons of their mounts.",
    );
    cluster.await_upgrade(cluster.begin_upgrade());
    check();
    tally();
    tell("alpha comes back, and gets what it has missed.");
    cluster.restore_power("alpha");
    let lines = cluster.server("bravo").run("wc -l < /mnt/www/editor.log");
    cluster
        .server("alpha")
        .wait(&format!("head -n {0} /bricks/data/www/editor.log | cmp - <(seq {0})", lines.trim()));
    check();
    control.run("touch /run/stop");
    assert!(load.wait().unwrap().success());
    tally();
    tell("No pod was restarted, no request failed, and the editor has kept its lock and every write.");
    print!("{}", control.run("kubectl get pods"));
    cluster.server("alpha").wait("mount -t glusterfs alpha:/data /mnt");
    cluster.clean();
}
