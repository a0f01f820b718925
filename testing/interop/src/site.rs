//! Lab servers, each with the version of Lockstep that a scenario installs.

use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use testing_lab::TestLab;

use crate::subprocess::{Finished, finish};

/// The time limit for one script on a lab server, and for repeating a script until it succeeds.
const TIMEOUT: Duration = Duration::from_secs(120);

const POLL: Duration = Duration::from_millis(400);

/// Replaces the program and its units as dpkg would: by a rename, so that running daemons keep the old file.
const INSTALL: &str = r#"cd /usr/local/bin
    if mountpoint -q lockstep; then umount --lazy lockstep; fi
    cat > lockstep.new; chmod 755 lockstep.new; mv lockstep.new lockstep
    if test -d /run/systemd/system; then
        for unit in $(lockstep --units); do lockstep --units $unit > /usr/local/lib/systemd/system/$unit; done
        systemctl daemon-reload
    fi"#;

/// A shell command that removes the host machine's own configuration, state and logs from a container of the
/// test lab. The container's root is an overlay on the host's, so these files show through, and they must not
/// affect a test or be recorded by one.
const CLEAR_HOST_STATE: &str = "rm -rf /etc/drbd.d/*.res /etc/corosync /var/lib/{drbd,glusterd,corosync,pacemaker} /var/log/{lockstep,glusterfs}";

const LOGS: &str = "timeout 5 lockstep status; test -d /run/systemd/system && journalctl --lines 60 --output cat
    tail -n 30 /root/writer.log /var/log/cluster /var/log/lockstep/*.log /var/log/glusterfs/{,bricks/}*.log 2> /dev/null";

/// The path at which a lab server has a second Lockstep version, for running its tools against the first
/// version's daemons.
pub const OTHER: &str = "/opt/other/lockstep";

/// Starts sshd on a lab server without systemd, unless it is running.
pub const START_SSHD: &str =
    "mkdir -p -m 755 /run/sshd; pgrep -fx 'sshd: .*listener.*' > /dev/null || /usr/sbin/sshd";

/// The program that runs as PID 1 in a container of the test lab.
#[derive(Clone, Copy)]
pub enum Init {
    /// The test container boots with a minimal init process that starts no services.
    Tiny,
    /// The test container boots with systemd, for tests that involve Lockstep's unit files.
    Systemd,
    /// Like `Tiny`, with the originals' commands in place of Lockstep's.
    Originals,
}

/// The lab servers (containers that stand in for machines) of one test. They share a network, with
/// addresses from 10.1.0.2 and each other's names in /etc/hosts.
pub struct Site {
    lab: TestLab,
    names: &'static [&'static str],
}

impl Site {
    /// Boots lab servers (containers that stand in for machines) with these names and the executable under
    /// test.
    pub fn boot(names: &'static [&'static str], init: Init) -> Self {
        Self::boot_each("release", names, |_| init)
    }

    /// Like [`Self::boot`], in a lab that is named after `test`, and with an init for each name.
    pub fn boot_each(test: &str, names: &'static [&'static str], init: impl Fn(&str) -> Init) -> Self {
        let lab = TestLab::new(test);
        lab.nova(&["network-create", "net", "10.1.0.0/24"]);
        for name in names {
            let (init, image) = match init(name) {
                Init::Tiny => ("tiny", "This system"),
                Init::Systemd => ("systemd", "This system"),
                Init::Originals => ("tiny", "Originals"),
            };
            let boot = "boot --flavor 4 --no-public --no-service-net --nic net-id=net --init";
            lab.nova(&Vec::from_iter(boot.split(' ').chain([init, "--image", image, name])));
        }
        let hosts: String = (2..).zip(names).map(|(host, name)| format!("10.1.0.{host} {name}\n")).collect();
        let site = Self { lab, names };
        site.on(names, &format!("{CLEAR_HOST_STATE}; echo '127.0.0.1 localhost\n{hosts}' > /etc/hosts"));
        site
    }

    pub fn lab(&self) -> &TestLab {
        &self.lab
    }

    pub fn server(&self, name: &'static str) -> Server<'_> {
        Server { lab: &self.lab, name }
    }

    pub fn servers(&self) -> impl Iterator<Item = Server<'_>> {
        self.names.iter().map(|name| self.server(name))
    }

    /// Runs a shell script in the named test containers in parallel. Running it in one after another could
    /// hang, because some commands wait for the peer.
    pub fn on(&self, names: &[&'static str], script: &str) {
        std::thread::scope(|scope| {
            for name in names {
                scope.spawn(|| self.server(name).run(script));
            }
        });
    }

    /// Runs a shell script in all containers of the test in parallel, and asserts that it succeeds in each.
    pub fn all(&self, script: &str) {
        self.on(self.names, script);
    }

    /// Installs the Lockstep executable `program` on all lab servers.
    pub fn install(&self, program: &Path) {
        self.servers().for_each(|server| server.install(program));
    }

    /// Starts sshd on every server, and lets root log in from each to each.
    pub fn allow_ssh(&self) {
        let first = self.server(self.names[0]);
        let key = first.run("ssh-keygen -q -t ed25519 -N '' -f /run/key; cat /run/key");
        self.all(&format!(
            "umask 077; rm -rf /root/.ssh /etc/ssh/ssh_host_*; mkdir /root/.ssh; cd /root/.ssh
            echo '{key}' > id_ed25519; ssh-keygen -y -f id_ed25519 > authorized_keys
            echo 'StrictHostKeyChecking accept-new' > config
            ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
            {START_SSHD}"
        ));
    }

    /// Archives every server's logs in a new directory, for a scenario that has failed. Returns that directory.
    pub fn save_logs(&self, scenario: &str) -> anyhow::Result<String> {
        let directory = tempfile::Builder::new().prefix(&format!("lockstep-{scenario}-")).tempdir()?.keep();
        for server in self.servers() {
            // A log that grows while tar reads it is no error here.
            let pack = "tar -c /var/log/{lockstep,glusterfs} /root/writer.log 2> /dev/null || true";
            server.download(pack, &directory.join(format!("{}.tar", server.name())));
        }
        Ok(directory.display().to_string())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for name in self.names {
                let logs =
                    finish(&mut self.lab.command("nova", &["ssh", name, LOGS]), Duration::from_secs(20));
                eprintln!("--- {name}\n{}", logs.map_or_else(|error| error.to_string(), |logs| logs.stdout));
            }
        }
    }
}

/// One lab server (a container that stands in for a machine) of a [`Site`].
#[derive(Clone, Copy)]
pub struct Server<'a> {
    lab: &'a TestLab,
    name: &'static str,
}

impl Server<'_> {
    pub fn name(&self) -> &'static str {
        self.name
    }

    pub fn command(&self, script: &str) -> Command {
        let strict = format!("exec bash -eo pipefail -c '{}'", script.replace('\'', r"'\''"));
        self.lab.command("nova", &["ssh", self.name, &strict])
    }

    /// Runs a shell script in this container of the test lab, and returns its exit status and output without
    /// checking them. The script stops at its first failing command.
    #[track_caller]
    pub fn attempt(&self, script: &str) -> Finished {
        match finish(&mut self.command(script), TIMEOUT) {
            Ok(finished) => finished,
            Err(error) => panic!("{}# {script}\n{error:#}", self.name),
        }
    }

    /// Runs a shell script in this container of the test lab, asserts that it exits with `status`, and
    /// returns its standard output.
    #[track_caller]
    pub fn expect(&self, status: i32, script: &str) -> String {
        let Finished { status: found, stdout, stderr } = self.attempt(script);
        assert_eq!(found, Some(status), "{}# {script}\n{stdout}{stderr}", self.name);
        stdout
    }

    /// Runs a script on this lab server, asserts that it succeeds, and returns its output.
    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        self.expect(0, script)
    }

    /// Runs a script on this lab server, and asserts that it exits with `status` and prints every string in
    /// `texts`.
    #[track_caller]
    pub fn prints(&self, status: i32, script: &str, texts: &[&str]) {
        let output = self.expect(status, script);
        for text in texts {
            assert!(output.contains(text), "{}# {script}\nno {text:?} in\n{output}", self.name);
        }
    }

    /// Repeats a shell script in this container of the test lab until it succeeds.
    #[track_caller]
    pub fn wait(&self, script: &str) {
        self.wait_for(script, &[]);
    }

    /// Repeats a script on this lab server until it succeeds and prints every string in `texts`.
    #[track_caller]
    pub fn wait_for(&self, script: &str, texts: &[&str]) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let Finished { status, stdout, stderr } = self.attempt(script);
            if status == Some(0) && texts.iter().all(|text| stdout.contains(text)) {
                return;
            }
            let name = self.name;
            assert!(Instant::now() < deadline, "{name}# {script}\nwaited for {texts:?}\n{stdout}{stderr}");
            std::thread::sleep(POLL);
        }
    }

    /// Runs a shell script in this container of the test lab, with the host machine's `file` as its standard
    /// input.
    #[track_caller]
    pub fn upload(&self, file: &Path, script: &str) {
        let input = File::open(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let status = self.command(script).stdin(input).status().expect("nova starts");
        assert!(status.success(), "{}# {script}\n{status}", self.name);
    }

    /// Runs a shell script in this container of the test lab, and saves its standard output as `file` on the
    /// host machine.
    #[track_caller]
    pub fn download(&self, script: &str, file: &Path) {
        let output = File::create(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let status = self.command(script).stdout(output).status().expect("nova starts");
        assert!(status.success(), "{}# {script}\n{status}", self.name);
    }

    /// Creates or replaces a text file in this container of the test lab.
    #[track_caller]
    pub fn write(&self, path: &str, text: &str) {
        self.run(&format!("install -D -m 644 /dev/stdin {path} << 'END_OF_FILE'\n{text}\nEND_OF_FILE"));
    }

    /// Installs a Lockstep executable on this lab server until the next boot, which restores the executable
    /// under test. Running daemons are not restarted.
    pub fn install(&self, program: &Path) {
        self.upload(program, INSTALL);
    }

    /// Installs a second Lockstep executable on this lab server, at the path [`OTHER`].
    pub fn add_other_tools(&self, program: &Path) {
        self.upload(program, &format!("install -D /dev/stdin {OTHER}"));
    }

    /// Asserts that both Lockstep versions installed on this lab server succeed with these arguments and
    /// print every string in `texts`.
    #[track_caller]
    pub fn both_tools_print(&self, arguments: &str, texts: &[&str]) {
        for program in ["lockstep", OTHER] {
            self.wait_for(&format!("{program} {arguments}"), texts);
        }
    }

    /// Asserts that `lockstep status` and `lockstep metrics` of both installed versions can read the daemons'
    /// reports and print every string in `subjects`.
    #[track_caller]
    pub fn both_tools_report(&self, subjects: &[&str]) {
        // Status 1 is a warning, such as a cluster without a fence device. An unreadable report gives 3.
        self.both_tools_print("status --json || test $? = 1", subjects);
        self.both_tools_print("metrics", subjects);
    }

    /// Attaches a disk to the lab server as `device`, with a first partition of `size_mib`. The disk loses
    /// unflushed writes in a power cut.
    pub fn add_disk(&self, device: &str, size_mib: u32) {
        let volume = format!("{}{}", self.name, device.replace('/', "-"));
        self.lab.nova(&["volume-create", "--display-name", &volume, "--volume-type", "volatile", "1"]);
        self.lab.nova(&["volume-attach", self.name, &volume, device]);
        self.run(&format!("printf 'n\\np\\n1\\n2048\\n+{size_mib}M\\nw\\n' | fdisk {device}"));
        self.wait(&format!("test -b {device}1"));
    }

    /// Installs a certificate with the current release. The authority is created on `issuer`, and stays there.
    #[track_caller]
    pub fn install_certificate(&self, issuer: Server<'_>) {
        issuer.run(&format!("lockstep tls create /root/tls {}", self.name));
        self.install_issued_certificate(issuer);
    }

    /// Installs the certificate that `issuer` already has for this server in /root/tls.
    #[track_caller]
    pub fn install_issued_certificate(&self, issuer: Server<'_>) {
        let name = self.name();
        let archive = issuer.run(&format!("tar czC /root/tls {name} | base64 -w0"));
        self.run(&format!(
            "echo {} | base64 -d | tar xzC /run; lockstep tls install /run/{name}",
            archive.trim()
        ));
    }

    pub fn power_cut(&self) {
        self.lab.fault(&["power-cut", self.name]);
    }

    pub fn power_on(&self) {
        self.lab.fault(&["power-on", self.name]);
    }

    /// Reboots cleanly and asserts that no unit failed or timed out during the shutdown.
    #[track_caller]
    pub fn reboot(&self) {
        self.lab.nova(&["reboot", self.name]);
        let journal = self.run("journalctl --boot -1 --output cat");
        for bad in ["timed out. ", ".service: Failed", "ordering cycle"] {
            assert!(!journal.contains(bad), "the journal of {} has {bad:?}:\n{journal}", self.name);
        }
    }
}
