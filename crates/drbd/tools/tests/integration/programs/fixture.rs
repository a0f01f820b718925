//! Test fixture: a runtime directory with a configuration, and a fake daemon on its control socket.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command as Process, Output, Stdio};
use std::thread;

use control::Server;
use drbd_api::admin::{Command, ReplicationProtocol, Response};
use drbd_api::status::{Counters, DeviceFlags, DeviceStatus, ResourceStatus};
use drbd_format::names::{ConnectionState, DiskState, Role};
use parking_lot::Mutex;

fn program(name: &str) -> Process {
    let test = std::env::current_exe().unwrap();
    let mut places = test.ancestors().map(|directory| directory.join("examples").join(name));
    Process::new(places.find(|place| place.is_file()).expect("build the examples first"))
}

/// Exit status, stdout and stderr.
pub type Printed = (i32, String, String);

/// A temporary runtime directory that contains a configuration and a disk image.
pub struct Fixture {
    directory: tempfile::TempDir,
}

impl Fixture {
    /// Creates a temporary directory with a disk image and a drbd.conf. That defines a resource r0 between
    /// this host and another, both with loopback addresses.
    pub fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("drbd")).unwrap();
        let disk = directory.path().join("disk");
        std::fs::File::create(&disk).unwrap().set_len(64 << 20).unwrap();
        let uname = Process::new("uname").arg("-n").output().unwrap();
        let node = String::from_utf8(uname.stdout).unwrap().trim().to_owned();
        let text = format!(
            "resource r0 {{\n  net {{ ping-int 3; unplug-watermark 130; }}\n  syncer {{ rate 30M; }}\n  on {node} {{ device \
             /dev/drbd7; disk {}; address 127.0.0.1:7788; meta-disk internal; }}\n  on elsewhere {{ device \
             /dev/drbd7; disk /dev/null; address 127.0.0.1:7789; meta-disk internal; }}\n}}\n",
            disk.display()
        );
        std::fs::write(directory.path().join("drbd.conf"), text).unwrap();
        Self { directory }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Runs drbdadm with the arguments `words` on the drbd.conf in the test's temporary directory.
    pub fn run(&self, words: &[&str]) -> Printed {
        self.printed(program("drbdadm").arg("-c").arg(self.path("drbd.conf")).args(words))
    }

    /// Runs drbdsetup.
    pub fn setup(&self, words: &[&str]) -> Printed {
        self.printed(program("drbdsetup").args(words))
    }

    /// Runs drbdsetup until it has printed `count` lines, then kills it.
    pub fn first_lines(&self, words: &[&str], count: usize) -> Vec<String> {
        let mut process = program("drbdsetup");
        process.args(words).env("LOCKSTEP_RUN", self.directory.path()).stdout(Stdio::piped());
        let mut running = process.spawn().unwrap();
        let lines = BufReader::new(running.stdout.take().unwrap()).lines();
        let lines = lines.take(count).map(Result::unwrap).collect();
        running.kill().unwrap();
        running.wait().unwrap();
        lines
    }

    fn printed(&self, process: &mut Process) -> Printed {
        let Output { status, stdout, stderr } =
            process.env("LOCKSTEP_RUN", self.directory.path()).env_remove("LOCKSTEP_ERA").output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (status.code().unwrap(), text(stdout), text(stderr))
    }

    /// Runs `test` while a fake daemon replies with `answer`. Returns the commands that it received, except
    /// for queries.
    pub fn with_daemon(
        &self,
        answer: impl Fn(&Command) -> Response + Send + Sync,
        test: impl FnOnce(),
    ) -> Vec<Command> {
        let server = Server::bind(&self.path("drbd/control.sock")).unwrap();
        let stopper = server.stopper();
        let commands = Mutex::new(Vec::new());
        thread::scope(|scope| {
            let commands = &commands;
            scope.spawn(move || {
                server.serve(move |_, command: Command| {
                    if let Command::Follow { seen: None } = command {
                        return Response::Changes { count: 0, changes: Some(Vec::new()) };
                    }
                    let response = answer(&command);
                    if !matches!(
                        command,
                        Command::Status { .. } | Command::Show { .. } | Command::Follow { .. }
                    ) {
                        commands.lock().push(command);
                    }
                    response
                })
            });
            let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(test));
            stopper.stop();
            outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        });
        commands.into_inner()
    }
}

/// A successful reply without warnings.
pub fn done() -> Response {
    Response::Done { warnings: Vec::new() }
}

/// The status of a resource r0 whose only volume is the source of a resync.
pub fn connected() -> ResourceStatus {
    let address = |text: &str| text.parse::<SocketAddr>().unwrap();
    ResourceStatus {
        name: "r0".into(),
        role: Role::Primary,
        peer_role: Role::Secondary,
        connection: ConnectionState::Connected,
        protocol: Some(ReplicationProtocol::C),
        addresses: Some((address("127.0.0.1:7788"), address("127.0.0.1:7789"))),
        devices: vec![DeviceStatus {
            volume: 0,
            minor: 7,
            role: Role::Primary,
            peer_role: Role::Secondary,
            connection: ConnectionState::SyncSource,
            disk: DiskState::UpToDate,
            peer_disk: DiskState::Inconsistent,
            size_sectors: 130_992,
            backing: "/dev/sda".into(),
            uuids: [0; 4],
            md_flags: 0,
            flags: DeviceFlags::default(),
            counters: Counters { out_of_sync_kib: 16_374, ..Counters::default() },
            sync: None,
            block_bytes: 512,
            was_degraded: false,
            is_recovering: false,
            unreadable: Vec::new(),
            awaits_unreadable: false,
            has_differences: false,
        }],
    }
}
