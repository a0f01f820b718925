//! Test fixture: two lab servers, each with a disk, and a DRBD resource `r0` between them.

use std::fmt::Write;
use std::time::{Duration, Instant};

use crate::load::LOAD;
use testing_lab::TestLab;

/// The names of the two lab servers. They are the names used in the DRBD tutorial, so that the servers also
/// get the tutorial's IP addresses.
pub const SERVERS: [&str; 2] = ["drbd0", "drbd1"];

/// The DRBD resource definition from the tutorial that the lab reproduces, verbatim.
pub const TUTORIAL_RES: &str = r#"    resource r0 {
      protocol C;
        net {
            cram-hmac-alg sha1;
            shared-secret "dupersupersecret";
            timeout 180;
            ping-int 3;
            ping-timeout 9;
        }
        on drbd0 {
            device /dev/drbd0;
            disk /dev/xvdb1;
            address 172.16.16.4:7788;
            meta-disk internal;
        }
        on drbd1 {
            device /dev/drbd0;
            disk /dev/xvdf1;
            address 172.16.16.3:7788;
            meta-disk internal;
        }
}
"#;

/// How long a test waits for a lab server to reach an expected DRBD state.
const STATE_TIMEOUT: Duration = Duration::from_secs(45);

/// The image, machine size and disks of the two lab servers in a DRBD test.
#[derive(Clone, Copy, Debug)]
pub struct PairOptions {
    /// The test's name, which becomes part of the name of the lab that it runs in.
    pub test: &'static str,
    /// The name of the lab image that the two servers boot from.
    pub image: &'static str,
    /// The lab's flavor (machine size) for the two servers. Flavor 2 has 512 MiB of memory.
    pub flavor: &'static str,
    /// The lab's volume type for the servers' disks, such as `SATA`.
    pub volume_type: &'static str,
    /// The size of the partition on each lab server that the DRBD test uses as its backing device.
    pub partition_mib: u32,
}

impl PairOptions {
    /// Options for two small lab servers with 64 MiB partitions, for fast tests.
    pub fn small(test: &'static str) -> Self {
        Self { test, image: "This system", flavor: "2", volume_type: "SATA", partition_mib: 64 }
    }
}

/// Two lab servers for DRBD tests. If the test panics, their logs are printed on drop.
#[derive(Debug)]
pub struct Pair {
    pub lab: TestLab,
}

impl Pair {
    /// Boots the two lab servers of a DRBD test, with partitioned disks and the load generator `mirror-load`
    /// installed. DRBD is not configured yet.
    ///
    /// # Panics
    /// If a lab command fails.
    #[track_caller]
    pub fn booted(options: PairOptions, mirror_load: &str) -> Self {
        Self::with_files(options, &["--file", &format!("{LOAD}={mirror_load}")])
    }

    /// Boots the two lab servers of a DRBD test with partitioned disks, but without the load generator
    /// `mirror-load`. DRBD is not configured yet.
    ///
    /// # Panics
    /// If a lab command fails.
    #[track_caller]
    pub fn bare(options: PairOptions) -> Self {
        Self::with_files(options, &[])
    }

    #[track_caller]
    fn with_files(options: PairOptions, files: &[&str]) -> Self {
        let lab = TestLab::new(options.test);
        lab.nova(&["network-create", "drbd0", "172.16.16.0/24"]);
        for (server, device) in SERVERS.into_iter().zip(["/dev/xvdb", "/dev/xvdf"]) {
            let kind = options.volume_type;
            lab.nova(&["volume-create", "--display-name", server, "--volume-type", kind, "1"]);
            let network = ["--init", "tiny", "--no-public", "--no-service-net", "--nic", "net-id=drbd0"];
            let boot = ["boot", "--image", options.image, "--flavor", options.flavor];
            lab.nova(&[&boot, &network[..], files, &[server]].concat());
            lab.nova(&["volume-attach", server, server, device]);
            // The root file system is a view of the host's, which may have its own DRBD log and resources.
            lab.inside(server, "rm -rf /var/log/lockstep /etc/drbd.d/*.res");
            let typed = format!("n\\np\\n1\\n2048\\n+{}M\\nw\\n", options.partition_mib);
            lab.inside(server, &format!("printf '{typed}' | fdisk {device}"));
            lab.wait_until(Duration::from_secs(1), server, &format!("test -b {device}1"));
        }
        Self { lab }
    }

    /// Writes the DRBD resource definition `resource` to the configuration of both lab servers.
    ///
    /// # Panics
    /// If a command fails.
    #[track_caller]
    pub fn configure(&self, resource: &str) {
        for server in SERVERS {
            self.configure_one(server, resource);
        }
    }

    /// Writes the resource definition to one server.
    ///
    /// # Panics
    /// If the command fails.
    #[track_caller]
    pub fn configure_one(&self, server: &str, resource: &str) {
        let script = format!(
            "mkdir -p /etc/drbd.d && cat > /etc/drbd.d/r0.res <<'END_OF_RESOURCE'\n{resource}END_OF_RESOURCE"
        );
        self.lab.inside(server, &script);
    }

    /// Boots two lab servers and brings a DRBD resource between them up and in sync, with the server `drbd0`
    /// as Primary.
    ///
    /// # Panics
    /// If that state is not reached.
    #[track_caller]
    pub fn mirrored(options: PairOptions, mirror_load: &str) -> Self {
        let pair = Self::booted(options, mirror_load);
        pair.mirror(&quick_resource());
        pair
    }

    /// Writes the resource definition to both lab servers, brings the resource up, promotes the server
    /// `drbd0` and waits for the initial resync.
    ///
    /// # Panics
    /// If that state is not reached.
    #[track_caller]
    pub fn mirror(&self, resource: &str) {
        self.configure(resource);
        for server in SERVERS {
            self.lab.inside(server, "drbdadm create-md r0 && drbdadm up r0");
        }
        self.await_state("drbd0", "Connected", "Secondary/Secondary", "Inconsistent/Inconsistent");
        self.lab.inside("drbd0", "drbdadm -- --overwrite-data-of-peer primary r0");
        self.await_in_sync("drbd0", "Primary/Secondary");
    }

    /// A server's connection state, roles and disk states, separated by spaces.
    pub fn state(&self, server: &str) -> String {
        let answer = self.lab.ssh(server, "drbdadm cstate r0; drbdadm role r0; drbdadm dstate r0");
        answer.text().split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// Waits until a lab server reports exactly this DRBD connection state, these roles and these disk
    /// states.
    ///
    /// # Panics
    /// On timeout.
    #[track_caller]
    pub fn await_state(&self, server: &str, connection: &str, roles: &str, disks: &str) {
        self.await_any(server, &format!("{connection} {roles} {disks}"), |found| {
            found == format!("{connection} {roles} {disks}")
        });
    }

    /// Waits until a server reports Connected, the given roles, and UpToDate/UpToDate.
    ///
    /// # Panics
    /// On timeout.
    #[track_caller]
    pub fn await_in_sync(&self, server: &str, roles: &str) {
        self.await_state(server, "Connected", roles, "UpToDate/UpToDate");
    }

    /// Waits until a server's [`state`](Self::state) satisfies `is_wanted`. `wanted` describes it for the
    /// failure message.
    ///
    /// # Panics
    /// On timeout.
    #[track_caller]
    pub fn await_any(&self, server: &str, wanted: &str, is_wanted: impl Fn(&str) -> bool) {
        let end = Instant::now() + STATE_TIMEOUT;
        loop {
            let found = self.state(server);
            if is_wanted(&found) {
                return;
            }
            assert!(Instant::now() < end, "{server} is {found}, not {wanted}");
            std::thread::sleep(Duration::from_millis(30));
        }
    }

    /// Takes the resource down on both servers and returns the contents of the backing devices, without their
    /// meta-data.
    ///
    /// # Panics
    /// If a command fails.
    #[track_caller]
    pub fn down_and_read(&self) -> [Vec<u8>; 2] {
        let size = self.lab.inside(
            "drbd0",
            "lockstep proc drbd >&2; grep -o 'size = [0-9]* KB' /var/log/lockstep/drbd.log | tail -n 1",
        );
        let kib: usize = size.split(' ').nth(2).and_then(|kib| kib.parse().ok()).expect("a size in the log");
        for server in SERVERS {
            self.lab.inside(server, "drbdadm down r0");
        }
        [("drbd0", "/dev/xvdb1"), ("drbd1", "/dev/xvdf1")].map(|(server, disk)| {
            let answer = self.lab.ssh(server, &format!("dd if={disk} bs=1M iflag=direct status=none"));
            assert_eq!(answer.status, 0, "{server}: {}", answer.stderr);
            let mut bytes = answer.stdout;
            assert!(bytes.len() > kib * 1024, "{server}: {} bytes of {disk}", bytes.len());
            bytes.truncate(kib * 1024);
            bytes
        })
    }

    /// The DRBD daemon's log on a server.
    pub fn log(&self, server: &str) -> String {
        self.lab.ssh(server, "cat /var/log/lockstep/drbd.log").text()
    }
}

/// Prints the end of each server's log if the test has failed.
impl Drop for Pair {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for server in SERVERS {
                let output = self
                    .lab
                    .ssh(server, "timeout 3 lockstep proc drbd; tail -n 60 /var/log/lockstep/drbd.log");
                eprintln!("--- {server}\n{}{}", output.text(), output.stderr);
            }
        }
    }
}

/// A resource definition that detects a lost peer within two seconds and resyncs at full speed.
pub fn quick_resource() -> String {
    let mut text = String::from("resource r0 {\n  protocol C;\n");
    text += "  disk { resync-rate 1G; c-plan-ahead 0; }\n";
    text += "  net { cram-hmac-alg sha1; shared-secret \"dupersupersecret\"; ";
    text += "timeout 20; ping-int 1; ping-timeout 5; connect-int 1; }\n";
    for (server, disk, address) in
        [("drbd0", "/dev/xvdb1", "172.16.16.4"), ("drbd1", "/dev/xvdf1", "172.16.16.3")]
    {
        write!(text, "  on {server} {{ device /dev/drbd0; disk {disk}; ")
            .expect("writing to a String cannot fail");
        writeln!(text, "address {address}:7788; meta-disk internal; }}")
            .expect("writing to a String cannot fail");
    }
    text + "}\n"
}
