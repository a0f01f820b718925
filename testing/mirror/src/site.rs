//! A highly available web server on DRBD, with a floating IP address, managed by a cluster.
//!
//! A client continuously PUTs numbered records over HTTP. No acknowledged record may be lost, whichever fault
//! is injected.

mod faults;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use cluster_cib::{Element, crm};
use conf::Sources;
use fixtures::CloudApi;
use fixtures::cluster::{self, Witness};
use fixtures::pair::{Pair, PairOptions, SERVERS, quick_resource};

pub use faults::{FAULTS, Fault};

const NODES: [(&str, &str); 3] = [("drbd0", "172.16.16.4"), ("drbd1", "172.16.16.3"), ("w", "172.16.16.2")];

const FENCING: &str = "  handlers { fence-peer \"/usr/local/bin/lockstep cluster fence-peer\"; }\n  disk { fencing resource-and-stonith; disk-timeout 10; ";

const TIMEOUT: Duration = Duration::from_secs(60);

const NGINX: &str =
    "user root; worker_processes 1; pid /run/nginx.pid; error_log /var/log/nginx/error.log; events {}
http { access_log off; server { listen 80; root /srv/site; client_body_temp_path /srv/site/tmp;
  location = /who { return 200 $hostname; } location /r/ { dav_methods PUT; create_full_put_path on; } } }";

const RESOURCES: &str = "
primitive disk ocf:lockstep:drbd params drbd_resource=r0 op monitor interval=1s
ms disks disk meta notify=true
primitive fs Filesystem params device=/dev/drbd0 directory=/srv fstype=ext4 options=sync,dirsync op monitor interval=2s
primitive ip IPaddr2 params ip=172.16.16.99 cidr_netmask=24 op monitor interval=1s
primitive web nginx params configfile=/etc/site.conf op monitor interval=1s
group site fs ip web
colocation site-with-data inf: site disks:Master
order data-before-site inf: disks:promote site:start
";

/// Additional cluster configuration for the test setups in which the third server is a full node instead of a
/// witness, so that lost nodes must be fenced.
const THREE_NODE_CONFIG: &str = "
primitive cloud stonith:fence_openstack params auth_url=http://127.0.0.1:5000/v3 username=lab password=lab pcmk_host_list=\"drbd0 drbd1 w\"
location disks-not-there disks -inf: w
location site-not-there site -inf: w
property stonith-action=off
";

/// The cluster software that a failover test runs: a membership layer and a resource manager, each Lockstep's
/// or upstream's.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Stack {
    /// The test cluster runs Lockstep's own membership layer and resource manager, with a witness on the
    /// third server.
    Ours,
    /// The test cluster runs Lockstep with a witness, and uses Lockstep's resource agents instead of
    /// Debian's.
    OursAlone,
    /// The test cluster runs Lockstep's resource manager, with Corosync as its membership layer.
    OursOnCorosync,
    /// The test cluster runs Pacemaker on Corosync, with Lockstep's DRBD resource agent.
    Pacemaker,
}

impl Stack {
    /// Whether the test cluster's third server is a witness, which only votes, rather than a full node.
    fn has_witness(self) -> bool {
        matches!(self, Self::Ours | Self::OursAlone)
    }
}

/// The shell script of the test's HTTP client, which uploads numbered records to the web site. It appends the
/// number and time of each acknowledged record to /var/log/acked.
const CLIENT: &str = "i=0; while test ! -e /run/enough; do i=$((i+1));
  curl -sf -m 0.5 -X PUT -d $i http://172.16.16.99/r/$i -o /dev/null && echo $i $(date +%s%N) >> /var/log/acked; sleep 0.01; done";

/// A test fixture that runs a highly available web site on DRBD. Two lab servers can host the site. A third
/// runs the HTTP client and is the cluster's witness or third node.
pub struct Site {
    stack: Stack,
    _cloud: CloudApi,
    /// The two lab servers that mirror a disk with DRBD and can each host the test's web site.
    pub pair: Pair,
}

impl Site {
    /// Boots the lab servers and starts the cluster, its resources (a web site on DRBD) and the HTTP client
    /// that uploads to it.
    ///
    /// # Panics
    /// If anything fails to start.
    #[track_caller]
    pub fn up(test: &'static str, stack: Stack) -> Self {
        Self::up_with_token(test, stack, cluster::TOKEN_MS)
    }

    /// The same with another `token`, which applies only to Lockstep's own membership.
    pub fn up_with_token(test: &'static str, stack: Stack, token_ms: u64) -> Self {
        let pair = Pair::bare(PairOptions::small(test));
        let lab = &pair.lab;
        lab.boot("w", &["drbd0"]);
        pair.mirror(&quick_resource().replacen("  disk { ", FENCING, 1));
        lab.inside("drbd0", "mkfs.ext4 -q /dev/drbd0 && mount /dev/drbd0 /mnt && mkdir -p /mnt/site/tmp /mnt/site/r && umount /mnt");
        lab.inside("drbd0", "drbdadm secondary r0");
        for server in SERVERS {
            lab.inside(server, &format!("mkdir -p /srv && cat > /etc/site.conf <<'END'\n{NGINX}\nEND"));
            // The root file system is a view of the host's, which may have Pacemaker state.
            lab.inside(server, "rm -rf /var/lib/pacemaker");
        }
        let site = Self { stack, _cloud: pair.lab.cloud(), pair };
        let lab = &site.pair.lab;
        if stack.has_witness() {
            let witness = Witness { server: "w", address: NODES[2].1 };
            cluster::configure(lab, &NODES[..2], Some(&witness), token_ms);
            cluster::start_configured(lab, &NODES[..2], Some(&witness));
        } else {
            cluster::corosync(lab, &NODES);
            NODES.iter().for_each(|(server, _)| site.start_manager(server));
        }
        let mon = site.mon();
        let third = if stack.has_witness() { "" } else { " w" };
        let whole = format!(
            "{mon} > /tmp/mon; grep -q 'with quorum' /tmp/mon && grep -q 'Online: . drbd0 drbd1{third} ' /tmp/mon"
        );
        lab.wait_until(TIMEOUT, "drbd0", &whole);
        match stack {
            Stack::Ours => site.configure(RESOURCES),
            Stack::OursAlone => {
                let web = "anything params binfile=/usr/sbin/nginx cmdline_options=\"-c /etc/site.conf -g 'daemon off;'\"";
                let own = RESOURCES
                    .replace("Filesystem", "ocf:lockstep:Filesystem")
                    .replace("IPaddr2", "ocf:lockstep:IPaddr2");
                site.configure(
                    &own.replace("nginx params configfile=/etc/site.conf", &format!("ocf:lockstep:{web}")),
                );
            }
            Stack::OursOnCorosync => site.configure(&format!("{RESOURCES}{THREE_NODE_CONFIG}")),
            Stack::Pacemaker => site.configure_pacemaker(&format!("{RESOURCES}{THREE_NODE_CONFIG}")),
        }
        lab.inside("w", &format!(": > /var/log/acked; cat > /root/client.sh <<'END'\n{CLIENT}\nEND"));
        lab.inside("w", "setsid bash /root/client.sh > /dev/null 2>&1 < /dev/null &");
        site.await_progress(0);
        site
    }

    fn configure(&self, resources: &str) {
        let command = format!("crm -w configure <<'END'\n{resources}END");
        self.pair.lab.inside_with_timeout(TIMEOUT, "drbd0", &command);
    }

    /// Converts the crm shell syntax to XML and loads it with Pacemaker's cibadmin, which validates it.
    fn configure_pacemaker(&self, resources: &str) {
        let mut sources = Sources::new();
        let file = sources
            .add("resources".as_ref(), resources.to_owned())
            .expect("the source text is within the size limit");
        let statements =
            crm::read(&sources, file).unwrap_or_else(|why| panic!("{}", why.render(&sources, false)));
        let mut cib = cluster_cib::empty();
        crm::update(&mut cib, statements).expect("nothing is there yet");
        let configuration = cib.child("configuration").expect("every CIB has this section");
        for section in ["crm_config", "resources", "constraints"] {
            let text =
                configuration.child(section).map(Element::to_string).expect("every CIB has this section");
            let take =
                format!("/usr/sbin/cibadmin --replace --scope {section} --xml-pipe <<'END'\n{text}\nEND");
            self.pair.lab.inside("drbd0", &take);
        }
    }

    /// The `crm_mon` command line that prints the test cluster's status once: Pacemaker's program or
    /// Lockstep's, whichever manages the cluster.
    fn mon(&self) -> &'static str {
        if self.stack == Stack::Pacemaker { "/usr/sbin/crm_mon -1" } else { "crm_mon -1" }
    }

    /// Starts the cluster's resource manager on a lab server, or the witness if that is the server's part in
    /// the test.
    fn start_manager(&self, server: &str) {
        let lab = &self.pair.lab;
        match self.stack {
            Stack::Ours | Stack::OursAlone if server == "w" => cluster::daemon(lab, server, "witness"),
            Stack::Ours | Stack::OursAlone => cluster::daemon(lab, server, "cluster daemon"),
            Stack::OursOnCorosync => cluster::daemon(lab, server, "cluster daemon --corosync"),
            Stack::Pacemaker => cluster::start_pacemaker(lab, server),
        }
    }

    /// The lab server that currently serves the test's web site at the floating IP address. It is found with
    /// an HTTP request, because a hung server may also hold the address.
    ///
    /// # Panics
    /// If no server answers.
    pub fn active(&self) -> &'static str {
        let asks = "until curl -sf -m 0.5 http://172.16.16.99/who; do sleep 0.1; done";
        let answer = self.pair.lab.ssh("w", &format!("timeout 30 bash -c '{asks}'"));
        let name = answer.text();
        SERVERS.into_iter().find(|server| *server == name.trim()).expect("a server answers at the address")
    }

    /// The passive one of the two lab servers, which is not serving the test's web site at the moment.
    pub fn other(&self) -> &'static str {
        let active = self.active();
        SERVERS[usize::from(active == SERVERS[0])]
    }

    /// The uploads that were acknowledged to the test's HTTP client: each one's number, and its time in
    /// nanoseconds.
    fn acknowledged(&self) -> Vec<(u64, u64)> {
        let text = self.pair.lab.inside("w", "cat /var/log/acked");
        let pair = |line: &str| {
            let (number, at) = line.split_once(' ')?;
            Some((number.parse().ok()?, at.parse().ok()?))
        };
        text.lines().filter_map(pair).collect()
    }

    /// Waits until the test's HTTP client has had `since` + 10 uploads acknowledged in total.
    fn await_progress(&self, since: usize) {
        let began = Instant::now();
        while self.acknowledged().len() < since + 10 {
            assert!(began.elapsed() < TIMEOUT, "nothing is acknowledged");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Asserts that the active web server has every upload that was acknowledged to the test's HTTP client.
    fn assert_no_record_lost(&self) {
        let acknowledged = self.acknowledged();
        let there = self.pair.lab.inside(self.active(), "cd /srv/site/r && grep -H . *");
        let there: BTreeSet<&str> = there.lines().collect();
        let is_lost = |number: &u64| !there.contains(format!("{number}:{number}").as_str());
        let lost: Vec<u64> = acknowledged.into_iter().map(|(number, _)| number).filter(is_lost).collect();
        assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
    }

    /// Waits until both web servers of the test cluster are online and their DRBD disks in sync, with one of
    /// them promoted.
    fn await_healthy(&self) {
        self.await_healthy_with(self.mon());
    }

    fn await_healthy_with(&self, mon: &str) {
        for server in SERVERS {
            let check = "grep -q 'Online: . drbd0 drbd1' /tmp/mon && grep -q ' Promoted: .' /tmp/mon && \
                grep -q ' Unpromoted: .' /tmp/mon && drbdadm dstate r0 | grep -qx UpToDate/UpToDate";
            self.pair.lab.wait_until(TIMEOUT, server, &format!("{mon} > /tmp/mon; {check}"));
        }
    }

    /// Injects a fault into the test cluster, checks that its web site keeps serving, repairs the fault and
    /// checks that the cluster recovers. Returns the longest time in which no upload of the HTTP client was
    /// acknowledged.
    ///
    /// # Panics
    /// If the web site does not recover or an acknowledged upload is lost.
    #[track_caller]
    pub fn survives(&self, fault: &Fault) -> Duration {
        let active = self.active();
        let other = self.other();
        let before = self.acknowledged().len();
        (fault.inject)(self, active, other);
        // Let acknowledgements from before the fault arrive.
        std::thread::sleep(Duration::from_millis(300));
        self.await_progress(self.acknowledged().len());
        let gap = self.gap_since(before);
        self.assert_no_record_lost();
        if self.stack.has_witness() {
            (fault.repair)(self, active, other);
        } else {
            self.revive(active);
        }
        self.await_healthy();
        self.await_progress(self.acknowledged().len());
        self.assert_no_record_lost();
        gap
    }

    /// Checks that a change to the cluster configuration survives the loss of the node that accepted it, and
    /// that the nodes agree when that node returns.
    ///
    /// # Panics
    /// If a change is lost.
    #[track_caller]
    pub fn check_configuration_survives(&self) {
        let active = self.active();
        let other = SERVERS[usize::from(active == SERVERS[0])];
        self.inside(active, "crm configure primitive told ocf:heartbeat:Dummy meta target-role=Stopped");
        self.fault(&["power-cut", active]);
        let timeout = Duration::from_secs(5);
        self.pair.lab.wait_until(timeout, other, "crm configure show told | grep -q Dummy");
        self.pair.lab.wait_until(timeout, other, "crm configure property told=later");
        self.boot(active);
        self.await_healthy();
        for server in SERVERS {
            let check = "crm configure show | grep -q told=later && grep -q 'name=\"told\" value=\"later\"' /var/lib/pacemaker/cib/cib.xml";
            self.pair.lab.wait_until(timeout, server, check);
        }
        self.inside(active, "crm configure delete told");
    }

    /// Hands the test cluster's running resources from Pacemaker to Lockstep and back. Returns the longest
    /// time in which no upload of the HTTP client was acknowledged.
    ///
    /// # Panics
    /// If the new manager does not adopt the resources or an acknowledged upload is lost.
    #[track_caller]
    pub fn hand_over_and_back(&self) -> Duration {
        let before = self.acknowledged().len();
        let maintain = |is_on: bool| format!("/usr/sbin/crm_attribute -n maintenance-mode -v {is_on}");
        self.inside("drbd0", &maintain(true));
        self.pair.lab.wait_until(TIMEOUT, "drbd1", "/usr/sbin/crm_mon -1 | grep -q '(unmanaged)'");
        self.stop_everywhere("pacemakerd");
        for (server, _) in NODES {
            cluster::daemon(&self.pair.lab, server, "cluster daemon --corosync");
        }
        self.pair.lab.wait_until(TIMEOUT, "drbd0", "crm_mon -1 | grep -q 'web.* Started .* (unmanaged)'");
        self.inside("drbd0", "crm -w configure property maintenance-mode=false");
        self.await_healthy_with("crm_mon -1");
        self.await_progress(self.acknowledged().len());

        self.inside("drbd0", "crm -w configure property maintenance-mode=true");
        self.stop_everywhere("lockstep");
        NODES.iter().for_each(|(server, _)| self.start_manager(server));
        self.pair.lab.wait_until(
            TIMEOUT,
            "drbd0",
            "/usr/sbin/crm_mon -1 | grep -q 'web.* Started .* (unmanaged)'",
        );
        self.inside("drbd0", &maintain(false));
        self.await_healthy();
        self.await_progress(self.acknowledged().len());
        self.assert_no_record_lost();
        self.gap_since(before)
    }

    /// Stops the named cluster manager cleanly on every node.
    fn stop_everywhere(&self, program: &str) {
        let own = format!("pgrep -f '^{program} (cluster daemon|-f)'");
        for (server, _) in NODES {
            self.inside(server, &format!("kill $({own})"));
        }
        for (server, _) in NODES {
            self.pair.lab.wait_until(TIMEOUT, server, &format!("! {own}"));
        }
    }

    /// The longest time that the test's HTTP client waited between two acknowledged uploads, ignoring the
    /// gaps among the first `records` uploads.
    fn gap_since(&self, records: usize) -> Duration {
        let times: Vec<u64> = self.acknowledged()[records - 1..].iter().map(|(_, at)| *at).collect();
        let gap = times.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max();
        Duration::from_nanos(gap.unwrap_or_default())
    }

    fn fault(&self, words: &[&str]) {
        self.pair.lab.fault(words);
    }

    fn boot(&self, server: &str) {
        self.fault(&["power-on", server]);
        self.start_manager(server);
    }

    /// Repairs all faults injected into the lab. If `server` was fenced, restarts Corosync and the resource
    /// manager on it.
    fn revive(&self, server: &str) {
        self.fault(&["heal", "--all"]);
        if self.pair.lab.ssh(server, "pgrep -x corosync").status != 0 {
            cluster::start_corosync(&self.pair.lab, server);
            self.start_manager(server);
        }
    }

    fn inside(&self, server: &str, script: &str) {
        self.pair.lab.inside(server, script);
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // Resume paused servers, which could not answer otherwise.
            self.fault(&["heal", "--all"]);
            for server in SERVERS {
                eprintln!(
                    "--- {server}\n{}",
                    self.pair.lab.ssh(server, "/usr/sbin/crm_mon -1; crm_mon -1; tail -n 60 /var/log/cluster; ps axo pid,stat,wchan:30,args | grep -v '\\['").text()
                );
            }
        }
    }
}
