//! The page with real daemons: three lab servers with a cluster, GFS2 on a mirror, and a GlusterFS volume.

use std::time::{Duration, Instant};

use fixtures::{TestLab, can_run, cluster, mirror};

use crate::browser::Browser;
use crate::site::{PASSWORD, Site, free_port};

const TEST: &str = "a_cluster_is_drawn_and_a_power_cut_shows_within_two_seconds";
const TIMEOUT: Duration = Duration::from_secs(60);
const SERVERS: [(&str, &str); 3] = [("alpha", "10.1.0.2"), ("beta", "10.1.0.3"), ("gamma", "10.1.0.4")];

/// The mirror's options. With them, its first sync outlasts the test.
const MIRROR: &str = r#"net { cram-hmac-alg sha1; shared-secret "planted-secret"; }
    disk { c-plan-ahead 0; resync-rate 5M; }"#;

const LOAD: &str = "while sleep 0.5; do dd if=/dev/zero of=$0/$((RANDOM % 40)) bs=64k count=$((RANDOM % 12)) conv=fsync; done";

#[test]
fn a_cluster_is_drawn_and_a_power_cut_shows_within_two_seconds() {
    let Some(mut browser) = can_run(TEST).then(|| Browser::start(TEST)).flatten() else { return };
    let lab = TestLab::with_network("console");
    boot(&lab);
    start_storage(&lab);
    browser.resize(1360, 1250);
    sign_in(&mut browser, &start_consoles(&lab));
    local_users(&lab);
    overview(&mut browser);
    other_pages(&mut browser);

    // With its links down first, the server's connections end without a reset, as in a real power cut.
    let silent = cut_power(&lab, &mut browser, "gamma", &["link-down", "power-cut"]);
    browser.shows(".problem:first-child", "Check that gamma is on");
    browser.shows(".volume .mark", "to heal");
    browser.shows(".volume .mark", "down");
    browser.until("/To heal\\s+[1-9]/.test(one('[data-key=Healing]').innerText)");
    browser.inspect("lab-power-cut");
    browser.press("3");
    browser.click(".choices a", "beta");
    browser.shows("td", "would lose quorum");
    browser.shows("td", "depends on the volume www");
    browser.press("1");
    let reset = cut_power(&lab, &mut browser, "beta", &["power-cut"]);
    browser.until("one('.mirror .wire.broken')");
    browser.prefer("dark");
    browser.inspect("lab-dark");
    lab.fault(&["power-on", "beta"]);
    cluster::daemon(&lab, "beta", "web --share");
    browser.shows(".headline", "2 of 3 servers answering");
    browser.click("button", "Sign out");
    browser.until("!one('form').hidden && one('main').innerText === ''");
    assert!(silent.max(reset) < Duration::from_secs(2), "{silent:?}, {reset:?}");
}

fn boot(lab: &TestLab) {
    let site = Site::certified(&SERVERS.map(|(name, _)| name));
    for (server, _) in SERVERS {
        let init = if server == "alpha" { "systemd" } else { "tiny" };
        let options =
            format!("--flavor 4 --no-limits --no-public --no-service-net --nic net-id=net --init {init}");
        lab.nova(&Vec::from_iter(
            ["boot", "--image", "This system", server].into_iter().chain(options.split(' ')),
        ));
        let mut script =
            "set -e; groupadd -fr lockstep-view; mkdir -p /root/tls /bricks /srv/www /srv/data\n".to_owned();
        for file in ["node.pem", "ca.pem", "console.pem", "console-ca.pem"] {
            let text = std::fs::read_to_string(site.path(&format!("tls/{server}/{file}"))).unwrap();
            script += &format!("echo '{text}' > /root/tls/{file}\n");
        }
        script
            .extend(SERVERS.map(|(name, address)| format!("echo {address} {name}-storage >> /etc/hosts\n")));
        lab.inside(server, &(script + "lockstep tls install /root/tls"));
    }
}

fn start_storage(lab: &TestLab) {
    // The token is longer than the console may take, and long enough that load evicts no node.
    cluster::configure(lab, &SERVERS, None, 3000);
    for (server, _) in SERVERS {
        lab.inside(server, "glusterd");
        cluster::daemon(lab, server, "cluster daemon");
    }
    mirror::up(lab, [SERVERS[0], SERVERS[1]], MIRROR);
    lab.wait_until(TIMEOUT, "alpha", "crm configure property stonith-enabled=false");
    lab.inside(
        "alpha",
        "set -e; crm configure primitive dlm ocf:pacemaker:controld; crm -w configure clone dlms dlm
         drbdadm wait-connect r0; drbdadm primary --force r0
         mkfs.gfs2 -O -K -J 8 -j 1 -t lab:data -p lock_dlm /dev/drbd0 32768; mount -t gfs2 /dev/drbd0 /srv/data
         gluster peer probe beta-storage; gluster peer probe gamma-storage
         gluster volume create www replica 3 $(printf '%s-storage:/bricks/www ' alpha beta gamma) force
         gluster volume set www network.ping-timeout 3; gluster volume start www",
    );
    for (server, directory) in [("alpha", "/srv/data"), ("beta", "/srv/www")] {
        lab.inside(server, "mount -t glusterfs alpha-storage:/www /srv/www");
        lab.inside(server, &format!("setsid bash -c '{LOAD}' {directory} </dev/null >/dev/null 2>&1 &"));
    }
}

/// No console is told of another node. Returns the address of the one that runs as the shipped unit.
fn start_consoles(lab: &TestLab) -> String {
    cluster::daemon(lab, "beta", "web --share");
    cluster::daemon(lab, "gamma", "web --share");
    assert!(
        lab.expect_status("alpha", "lockstep web --listen 10.1.0.2:9955", 1).contains("a password is needed")
    );
    lab.inside("alpha", "systemctl start lockstep-web && useradd -G lockstep-view viewer");
    lab.inside("alpha", "runuser -u viewer -- curl -fsS http://127.0.0.1:9955/api/overview");
    assert_eq!(lab.inside("alpha", "ss -Hltn | grep -o '[^ ]*:995[56]'"), "127.0.0.1:9955\n");
    lab.inside("alpha", &format!("echo {PASSWORD} | lockstep web --set-password"));
    lab.inside("alpha", "echo OPTIONS=--share --listen 10.1.0.2:9955 > /etc/default/lockstep-web");
    let process = lab.inside(
        "alpha",
        "systemctl restart lockstep-web && cat /proc/$(systemctl show -P MainPID lockstep-web)/status",
    );
    assert!(!process.contains("Uid:\t0") && process.contains("CapBnd:\t0000000000000000"), "{process}");
    let port = free_port().to_string();
    lab.lab(&["forward", "--background", &port, "alpha:9955"]);
    format!("https://127.0.0.1:{port}/")
}

fn sign_in(browser: &mut Browser, url: &str) {
    browser.open(url);
    browser.until("document.activeElement.id === 'password'");
    browser.inspect("lab-sign-in");
    browser.write(PASSWORD);
    browser.press("Enter");
    browser
        .shows(".headline", "Cluster lab · 3 of 3 servers answering · 2 file systems · 1 mirror · 1 volume");
}

fn local_users(lab: &TestLab) {
    lab.inside("beta", "useradd -G lockstep-view viewer && useradd visitor");
    let pages = "curl -sS 'http://127.0.0.1:9955/api/{overview,events,detail?id=mirror/r0/0}'";
    let [viewer, visitor] =
        ["viewer", "visitor"].map(|user| lab.inside("beta", &format!("runuser -u {user} -- {pages}")));
    assert!(viewer.contains("r0/0") && !viewer.contains("planted-secret"), "{viewer}");
    assert!(visitor.contains("lacks the view role") && !visitor.contains("r0/0"), "{visitor}");
}

fn overview(browser: &mut Browser) {
    browser.until("one('.mirror .wire.rightward:not(.leftward)').title === 'copies to beta'");
    browser.shows(".filesystem", "gfs2 on mirror r0/0");
    browser.shows(".filesystem", "glusterfs on volume www");
    browser.shows(".problem", "drbdsetup wait-sync /dev/drbd0");
    for _ in 0..2 {
        let ratio = browser.value("one('.mirror progress').position").as_f64().unwrap();
        browser.until(&format!("one('.mirror progress').position > {ratio}"));
        println!("the resync bar has moved on from {ratio:.3}");
    }
    for layer in ["File system", "Mirror", "Brick"] {
        browser.until(&format!("/{layer} writes\\s+[1-9]/.test(one('[data-key=Throughput]').innerText)"));
        browser.until(&format!("/{layer}\\s+[1-9]/.test(one('[data-key=\"Mean latency\"]').innerText)"));
    }
    browser.until("/Speed\\s+[1-9]/.test(one('[data-key=Resync]').innerText)");
    browser.until("one('[data-key=Resync] path.series').getBBox().width > 1");
}

fn other_pages(browser: &mut Browser) {
    for (link, text, place, expected, name) in [
        (".label a", "r0/0", ".comparison", "SyncTarget", "mirror"),
        (".server", "alpha", "[data-key=Daemons] td", "glusterfsd", "server"),
        (".volume .mark", "/bricks/www", ".comparison", "pending heals", "brick"),
        ("nav a", "Events", "td", "mirror-syncing", "events"),
        ("nav a", "Lint", ".problem", "failover-time, on alpha, beta, gamma", "lint"),
        ("nav a", "Lint", ".problem", "The view role cannot check", "lint"),
        ("nav a", "Links", "tr", "In the clear\tmirror r0/0\talpha ↔ beta", "links"),
        ("nav a", "What if", ".choices .critical", "alpha", "verdicts"),
        (".choices a", "alpha", "pre", "dlm would keep running on beta and gamma", "loss"),
        ("nav a", "Overview", ".cluster .tag", "TLS", "overview"),
    ] {
        browser.click(link, text);
        browser.shows(place, expected);
        browser.inspect(&format!("lab-{name}"));
    }
    browser.resize(390, 1800);
    browser.inspect("lab-phone");
    assert_eq!(browser.value("one('.frame').scrollWidth <= one('.frame').clientWidth"), true);
    browser.resize(1360, 1250);
    browser.inspect("lab-overview");
}

/// Returns how long the page takes to show the loss, from before the first fault's command starts.
fn cut_power(lab: &TestLab, browser: &mut Browser, server: &str, faults: &[&str]) -> Duration {
    browser.shows(".servers .server:not(.silent)", server);
    let begun = Instant::now();
    std::thread::scope(|scope| {
        scope.spawn(|| faults.iter().for_each(|fault| lab.fault(&[fault, server])));
        browser.shows(".server.silent", server);
        println!("{faults:?} shown in {:?}", begun.elapsed());
        begun.elapsed()
    })
}
