//! Checks the claims of docs/security.md on one server that runs every daemon: roles, secrets, file modes,
//! ports and capabilities.

use std::time::Duration;

use capabilities::Daemon;
use fixtures::{TestLab, can_run};

const SERVER: &str = "node";
const TIMEOUT: Duration = Duration::from_secs(90);

/// A marker contained in every secret that the test's `security/start.sh` configures, so that a leaked secret
/// can be recognized.
const PLANTED: &str = "planted-secret";

/// The bytes with which a client opens a connection to a daemon's control socket, escaped for printf(1).
const HELLO: &str = r"LKSTPctl\000\001\000\001";

/// The access roles that the test tries, in ascending order. `nothing` is a group that gives no role.
const ROLES: [&str; 4] = ["nothing", "view", "operate", "admin"];

/// The commands whose access control is tested. Each entry has the lowest role that may run the command, the
/// command line, and its exit status when the next lower role runs it.
const COMMANDS: &[(&str, &str, i32)] = &[
    ("view", "drbdadm status", 20),
    ("view", "drbdadm role r0", 20),
    ("view", "drbdsetup status", 20),
    ("view", "drbdsetup show", 20),
    ("operate", "drbdadm primary r0", 20),
    ("admin", "drbdadm primary --force r0", 20),
    ("admin", "drbdsetup new-resource r1", 20),
    ("view", "lockstep gfs2 quota list /gfs2", 1),
    ("operate", "lockstep gfs2 freeze /gfs2", 1),
    ("operate", "lockstep gfs2 thaw /gfs2", 1),
    ("admin", "lockstep gfs2 upgrade /gfs2", 1),
    ("view", "crm_mon -1", 4),
    ("view", "cibadmin -Q", 4),
    ("view", "crm configure show", 1),
    ("view", "corosync-quorumtool -l", 1),
    ("view", "dlm_tool ls", 1),
    ("operate", "crm -w resource restart app", 1),
    ("operate", "crm resource move app node", 1),
    ("operate", "crm node online", 1),
    ("admin", "crm configure property dc-deadtime=21s", 1),
    ("admin", "dlm_tool join space", 1),
    ("view", "gluster volume info", 1),
    ("view", "gluster volume status v", 1),
    ("view", "gluster volume get v all", 1),
    ("view", "gluster volume heal v statistics heal-count", 1),
    ("operate", "gluster volume log v rotate", 1),
    ("admin", "gluster volume statedump v", 1),
    ("admin", "gluster get-state", 1),
    ("admin", "gluster system:: getspec v", 1),
];

/// The daemons that run on the test server. Each entry has a command line pattern for pgrep(1) and the
/// expected number of matching processes.
const DAEMONS: &[(&str, usize, Daemon)] = &[
    ("drbd (daemon|worker)$", 2, Daemon::Drbd),
    ("cluster daemon$", 1, Daemon::Cluster),
    ("witness --roo[t]", 1, Daemon::Witness),
    ("mount.gfs2 --(holder|worker)", 2, Daemon::Gfs2Mount),
    ("^glusterd", 1, Daemon::Glusterd),
    ("^glusterfsd", 2, Daemon::Brick),
    ("mount.glusterfs --(daemon|worker)", 2, Daemon::GlusterMount),
    ("^lockstep gluster(shd|-rebalance)", 2, Daemon::GlusterClient),
    ("^lockstep mount-health", 1, Daemon::MountHealth),
];

struct Server {
    lab: TestLab,
    /// The password that glusterd generated for the volume.
    brick_password: String,
}

/// Wraps `command` to run as an unprivileged user with `role`. The role's group comes after 40 others, more
/// than the daemon's initial buffer holds.
fn with_role(role: &str, command: &str) -> String {
    format!("setpriv --reuid 4242 --regid 4242 --groups $(seq -s, 1 40),lockstep-{role} {command}")
}

impl Server {
    fn start() -> Self {
        let lab = TestLab::with_network("security");
        lab.boot_with("This system", "tiny", SERVER, &["net"]);
        lab.boot_with("This system", "systemd", "client", &["net"]);
        lab.add_disk(SERVER, "disk", "/dev/xvdb");
        let groups = include_str!("../../../../crates/lockstep/units/lockstep.sysusers");
        lab.inside(SERVER, &format!("systemd-sysusers - <<'FILE'\n{groups}g lockstep-nothing -\nFILE"));
        lab.inside(
            SERVER,
            &format!("cat > /root/start.sh <<'FILE'\n{}FILE", include_str!("../security/start.sh")),
        );
        lab.inside(SERVER, "setsid strace -f -s 4096 -e trace=execve,execveat -o /root/execs sh /root/start.sh > /root/out 2>&1 < /dev/null &");
        lab.wait_until(TIMEOUT, SERVER, "cat /root/out; test -s /root/status");
        lab.inside(SERVER, "cat /root/out; exit $(cat /root/status)");
        let brick_password =
            lab.inside(SERVER, "sed -n 's/^password=//p' /var/lib/glusterd/vols/v/info").trim().to_owned();
        Self { lab, brick_password }
    }

    #[track_caller]
    fn run(&self, command: &str) -> String {
        self.lab.inside(SERVER, command)
    }

    fn has_secret(&self, text: &str) -> bool {
        text.contains(PLANTED) || text.contains(&self.brick_password)
    }

    fn tools_need_their_role(&self) {
        for &(role, command, status) in COMMANDS {
            let below = ROLES.windows(2).find(|pair| pair[1] == role).unwrap()[0];
            let refusal = self.lab.expect_status(SERVER, &with_role(below, command), status);
            assert!(refusal.contains(&format!("usermod -aG lockstep-{role}")), "{command}: {refusal}");
            let output = self.run(&with_role(role, command));
            assert!(role != "view" || command == "dlm_tool ls" || !output.is_empty(), "{command}");
            assert!(role == "admin" || !self.has_secret(&output), "{command}: {output}");
        }
        assert_eq!(self.run(&with_role("view", "drbdadm status r0")), self.run("drbdadm status r0"));
        assert!(self.has_secret(&self.run("cibadmin -Q")), "an operator's change keeps what it cannot see");
        for entry in ["request refused.*new-resource.*uid=4242 pid=[1-9]", "primary.*uid=4242.*role=operate"]
        {
            self.lab.wait_until(TIMEOUT, SERVER, &format!("grep '{entry}' /var/log/lockstep/drbd.log"));
        }
    }

    /// Checks that the daemons withhold secrets from roles below admin. It queries their sockets directly,
    /// because the command-line tools also hide secrets and would mask a leak.
    fn sockets_keep_secrets(&self) {
        let ask = |role, socket: &str, json: &str| {
            let socat = with_role(role, &format!("socat -t 60 - UNIX:{socket}"));
            self.run(&format!(
                r"printf '{HELLO}\000\000\000\{:03o}{json}' | {socat} | tail -c +21",
                json.len()
            ))
        };
        let drbd = "/run/lockstep/drbd/control.sock";
        let show = r#"{"show":{}}"#;
        assert!(ask("admin", drbd, show).contains("planted-secret-from-stdin"));
        for (socket, request) in [
            (drbd, show),
            ("/run/lockstep/resources.sock", r#""Status""#),
            ("/run/glusterd.control", r#""volumes""#),
        ] {
            let answer = ask("operate", socket, request);
            assert!(answer.starts_with(r#"{"reply""#) && !self.has_secret(&answer), "{answer}");
        }
        // GETSPEC for `v`: record mark, RPC call without credentials, flags, key, no xdata.
        let words = [0x8000_0038_u32, 1, 0, 2, 14_398_633, 2, 2, 0, 0, 0, 0, 0, 1, 0x7600_0000, 0];
        let call: String =
            words.iter().flat_map(|word| word.to_be_bytes()).map(|byte| format!(r"\{byte:03o}")).collect();
        let fetch = format!(
            r#"bash -c "exec 3<>/dev/tcp/127.0.0.1/24007; printf '{call}' >&3; sed /end-volume/q <&3" | tail -n +2"#
        );
        assert!(self.has_secret(&self.run(&fetch)));
        let volfile = self.run(&with_role("operate", &fetch));
        assert!(volfile.contains("remote-host") && !self.has_secret(&volfile), "{volfile}");
    }

    fn viewers_cannot_crowd_others_out(&self) {
        let idle = with_role("view", "socat -u -,ignoreeof UNIX:/run/lockstep/drbd/control.sock");
        self.run(&format!(
            "for _ in $(seq 70); do (printf '{HELLO}' | setsid {idle}) > /dev/null 2>&1 & done"
        ));
        self.lab.wait_until(
            TIMEOUT,
            SERVER,
            &with_role("view", "drbdsetup status 2>&1 | grep 'too many clients'"),
        );
        self.run(&with_role("operate", "drbdsetup status"));
        self.run("drbdsetup status");
    }

    fn command_lines_and_logs_have_no_secrets(&self) {
        self.lab.wait_until(TIMEOUT, SERVER, "grep passwd=_hidden_ /var/log/lockstep/cluster.out");
        let execs = self.run("cat /root/execs");
        for program in
            ["helper", "fence_test", "curl", "resource.d/test/App", "glusterfsd", "glustershd", "glfsheal"]
        {
            assert!(execs.contains(&format!("{program}\"")), "{program} did not run");
        }
        let logs = self.run("grep -r '' /root/out /var/log/lockstep /var/log/glusterfs");
        assert_eq!(execs.lines().chain(logs.lines()).find(|line| self.has_secret(line)), None);
    }

    fn files_are_private(&self) {
        self.lab.wait_until(TIMEOUT, SERVER, "ls /run/gluster/*.dump.*");
        let find = "find /run/lockstep /run/gluster* /var/lib/glusterd /var/lib/pacemaker /var/lib/lockstep /var/log/lockstep /var/log/glusterfs -xdev";
        assert_eq!(self.run(&format!("{find} -type f,d -perm /022")), "");
        let readable = self.run(&format!("{find} -type f -perm /044 -exec grep -aH '' {{}} +"));
        assert_eq!(readable.lines().find(|line| self.has_secret(line)), None);
        for socket in self.run(&format!("{find} -type s -perm /077")).lines() {
            if socket.starts_with("/run/gluster/relays/") {
                self.relay_serves_only_root(socket);
                continue;
            }
            let greeting = self.run(&with_role("nothing", &format!(r#"socat -T 60 -u 'UNIX:"{socket}"' -"#)));
            assert_eq!(
                greeting, "LKSTPctl\0\x01\0\x01\0\0\0\x02",
                "{socket} must refuse users without a role"
            );
        }
    }

    /// Any user can connect to a geo-replication relay. It refuses them this volume, which needs a privileged port.
    fn relay_serves_only_root(&self, socket: &str) {
        self.run(r#"printf '\0\0\0\11"volfile"' > /run/request; chmod 644 /run/request"#);
        let ask = format!("socat -t 60 - UNIX:{socket} < /run/request");
        let for_root = self.run(&ask);
        assert!(for_root.contains("option password"), "{for_root}");
        let for_others = self.run(&with_role("nothing", &ask));
        assert!(for_others.contains("root has not admitted this account"), "{for_others}");
        assert!(!for_others.contains("password") && !self.has_secret(&for_others), "{for_others}");
    }

    fn listeners_are_the_documented_ones(&self) {
        assert_eq!(self.run("ss -Hlx | sed -n /@/p"), "", "abstract sockets have no permissions");
        let ports = self.run(
            r#"ss -Hlntup | awk '!/glusterfsd/ { sub(/.*:/, "", $5); print $1 "/" $5 }' | sort -u | xargs"#,
        );
        assert_eq!(ports.trim(), "tcp/21064 tcp/21065 tcp/24007 tcp/5405 tcp/7788 tcp/900 udp/5405");
    }

    fn capabilities_are_dropped(&self) {
        let field = |status: &str, name: &str| -> Vec<u64> {
            let values = status.lines().filter_map(|line| line.strip_prefix(name));
            let mut values: Vec<_> =
                values.map(|value| u64::from_str_radix(value.trim(), 16).unwrap()).collect();
            values.dedup();
            values
        };
        let all = field(&self.run("cat /proc/self/status"), "CapBnd:")[0];
        for &(pattern, count, daemon) in DAEMONS {
            self.lab.wait_until(TIMEOUT, SERVER, &format!("test $(pgrep -cf '{pattern}') = {count}"));
            // The exit status is ignored, because a thread may exit meanwhile.
            let threads =
                format!("for pid in $(pgrep -f '{pattern}'); do cat /proc/$pid/task/*/status; done");
            let threads = self.lab.ssh(SERVER, &threads).text();
            let kept = daemon.kept().bits() & all;
            let (bounding, no_new_privs) = if daemon.runs_site_programs() { (all, 0) } else { (kept, 1) };
            for (name, expected) in
                [("CapEff:", kept), ("CapPrm:", kept), ("CapBnd:", bounding), ("NoNewPrivs:", no_new_privs)]
            {
                assert_eq!(field(&threads, name), [expected], "{name} of {pattern}");
            }
        }
        for program in ["handler", "agent"] {
            assert_eq!(
                field(&self.run(&format!("cat /root/{program}.status")), "CapEff:"),
                [all],
                "{program}"
            );
        }
    }

    fn bricks_still_do_what_root_asks(&self) {
        self.run("set -e; cd /volume; mknod null c 1 3; echo x > file; chown 7:7 file; chmod 2750 file; ln file link; setcap cap_net_raw=p file");
        let found = self.run("cd /bricks/a; stat -c '%u %A' file; stat -c %F null; getcap link");
        assert_eq!(found, "7 -rwxr-s---\ncharacter special file\nlink cap_net_raw=p\n");
    }

    fn the_witness_runs_in_its_sandbox(&self) {
        let configuration = self.run("cat /witness/etc/corosync/corosync.conf");
        let start = "set -e; rm -rf /etc/corosync; lockstep cluster keygen; cat > /etc/corosync/corosync.conf; systemctl start lockstep-witness";
        self.lab.inside("client", &format!("({start}) <<'FILE'\n{configuration}FILE"));
        self.lab.wait_until(TIMEOUT, "client", "systemctl status lockstep-witness && ss -Hlnu | grep :5405");
        let touch = "nsenter --mount --root --target $(systemctl show -P MainPID lockstep-witness) touch";
        self.lab.inside("client", &format!("{touch} /var/lib/probe /run/probe && ! {touch} /etc/probe"));
    }

    fn bricks_can_demand_privileged_ports(&self) {
        self.run("gluster volume set v server.allow-insecure off");
        let mount = "mkdir -p /volume && mount -t glusterfs 10.1.0.2:/v /volume";
        self.lab.wait_until(
            TIMEOUT,
            "client",
            &format!("umount /volume; {mount} 2>&1 | grep 'Authentication failed'"),
        );
        self.run("gluster volume set v client.bind-insecure off");
        self.lab.inside("client", &format!("{mount} && test -c /volume/null && umount /volume"));
    }
}

#[test]
fn a_server_with_every_daemon_is_as_the_security_guide_says() {
    if !can_run("a_server_with_every_daemon_is_as_the_security_guide_says") {
        return;
    }
    let server = Server::start();
    server.tools_need_their_role();
    server.sockets_keep_secrets();
    server.capabilities_are_dropped();
    server.listeners_are_the_documented_ones();
    server.bricks_still_do_what_root_asks();
    server.bricks_can_demand_privileged_ports();
    server.the_witness_runs_in_its_sandbox();
    server.command_lines_and_logs_have_no_secrets();
    server.viewers_cannot_crowd_others_out();
    server.files_are_private();
}
