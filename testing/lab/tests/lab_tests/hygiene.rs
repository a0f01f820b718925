//! Labs leave nothing on the host, are isolated from each other, and are ignored by udev.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use fixtures::{TestLab, can_run, program};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Collects all paths below `directory`, down to a depth of `levels`.
fn tree(directory: &str, levels: usize, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path().display().to_string();
        if levels > 1 && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            tree(&path, levels - 1, found);
        }
        found.insert(path);
    }
}

fn lines(program: &str, arguments: &[&str], found: &mut BTreeSet<String>) {
    let output = Command::new(program).args(arguments).output().expect("the command starts");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    found.extend(text.lines().map(|line| format!("{program} {}: {line}", arguments.join(" "))));
}

/// Lists the files, cgroups, interfaces, mounts, loop devices and processes that a lab could leave on the
/// host.
fn host() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (directory, levels) in [
        ("/dev", 2),
        ("/run", 2),
        ("/run/lockstep", 4),
        ("/run/netns", 1),
        ("/run/udev/rules.d", 1),
        ("/var/lib/lockstep", 3),
        ("/etc/netns", 1),
    ] {
        tree(directory, levels, &mut found);
    }
    // These entries change with unrelated processes.
    found.retain(|path| !path.starts_with("/dev/pts/") && !path.starts_with("/dev/fd"));
    let mut cgroups = BTreeSet::new();
    tree("/sys/fs/cgroup", 4, &mut cgroups);
    found.extend(cgroups.into_iter().filter(|path| path.contains("lockstep")));
    lines("ip", &["-o", "link"], &mut found);
    lines("ip", &["-o", "address"], &mut found);
    lines("ip", &["netns"], &mut found);
    let mounts = fs::read_to_string("/proc/self/mounts").expect("mounts");
    found.extend(mounts.lines().map(|line| format!("mount {line}")));
    for entry in fs::read_dir("/sys/block").expect("sysfs").flatten() {
        if let Ok(file) = fs::read_to_string(entry.path().join("loop/backing_file")) {
            found.insert(format!("{}: {file}", entry.path().display()));
        }
    }
    for entry in fs::read_dir("/proc").expect("proc").flatten() {
        let words = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let words = String::from_utf8_lossy(&words).replace('\0', " ");
        if words.starts_with("lockstep lab") {
            found.insert(format!("{} {words}", entry.path().display()));
        }
    }
    found
}

/// Whether no lab exists on the host.
fn alone() -> bool {
    let listing = Command::new(program()).args(["lab", "ps", "--json"]).output().expect("the program starts");
    String::from_utf8_lossy(&listing.stdout).trim() == "[]"
}

/// Asserts that test labs have left nothing behind: waits until the host has no files, mounts, processes or
/// the like beyond those in `before`. If unrelated labs exist, considers only entries that contain the name
/// of one of `labs`.
#[track_caller]
fn assert_nothing_new(before: &BTreeSet<String>, labs: &[&TestLab], was_alone: bool) {
    let end = Instant::now() + TIMEOUT;
    loop {
        let mut new: Vec<String> = host().difference(before).cloned().collect();
        if !was_alone || !alone() {
            new.retain(|line| labs.iter().any(|lab| line.contains(lab.name())));
        }
        if new.is_empty() {
            return;
        }
        assert!(Instant::now() < end, "left behind: {new:#?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn kill(pid: i32) {
    // The process may have exited already.
    let _ = rustix::process::Pid::from_raw(pid)
        .map(|pid| rustix::process::kill_process(pid, rustix::process::Signal::KILL));
}

/// Returns the PIDs of the processes that run `lockstep lab WORD` for this test lab, where WORD is `word`.
fn processes(lab: &TestLab, word: &str) -> Vec<i32> {
    let begin = ["lockstep", "lab", word, "--lab", lab.name(), ""].join("\0");
    let listing = fs::read_dir("/proc").expect("proc").flatten();
    let is_ours = |path: PathBuf| {
        fs::read(path.join("cmdline")).is_ok_and(|cmdline| cmdline.starts_with(begin.as_bytes()))
    };
    listing
        .filter(|entry| is_ours(entry.path()))
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect()
}

/// Fills a lab with a network, two servers, a mounted volume and a process that writes to it.
fn populate(lab: &TestLab) {
    lab.nova(&["network-create", "net", "10.99.0.0/24"]);
    lab.boot("one", &["net"]);
    lab.boot("two", &["net"]);
    lab.nova(&["volume-create", "--display-name", "v", "--volume-type", "volatile", "1"]);
    lab.nova(&["volume-attach", "one", "v", "/dev/xvdb"]);
    lab.inside("one", "echo ,500M | sfdisk -q /dev/xvdb");
    lab.wait_until(TIMEOUT, "one", "test -b /dev/xvdb1");
    lab.inside("one", "mkfs.ext4 -q /dev/xvdb1 && mount /dev/xvdb1 /mnt");
    lab.inside("one", "(setsid sh -c 'while echo x >> /mnt/log; do sync /mnt/log; done' >/dev/null 2>&1 &)");
}

#[test]
fn down_leaves_nothing() {
    if !can_run("down_leaves_nothing") {
        return;
    }
    let was_alone = alone();
    let before = host();
    let lab = TestLab::new("leaves");
    populate(&lab);
    lab.nova(&["volume-create", "--display-name", "r", "--volume-type", "raw", "1"]);
    lab.nova(&["volume-attach", "two", "r", "/dev/xvdb"]);
    lab.fault(&["partition", "one", "two"]);
    lab.fault(&["volume", "v", "slow", "5"]);
    lab.nova(&["volume-snapshot-create", "--force", "True", "v"]);
    assert!(host().difference(&before).any(|line| line.contains(lab.name())), "nothing to leave");
    lab.lab(&["down"]);
    assert_nothing_new(&before, &[&lab], was_alone);
}

#[test]
fn down_leaves_nothing_of_what_was_killed() {
    if !can_run("down_leaves_nothing_of_what_was_killed") {
        return;
    }
    let was_alone = alone();
    let before = host();
    for (index, word) in ["server", "store", "server-init"].into_iter().enumerate() {
        let lab = TestLab::new(&format!("killed{index}"));
        populate(&lab);
        // First kill a command in the middle of its work.
        let mut boot = lab.command("nova", &["boot", "--image", "This system", "--flavor", "2", "three"]);
        let mut boot = boot.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("nova starts");
        std::thread::sleep(Duration::from_millis(20 + 40 * index as u64));
        kill(boot.id() as i32);
        boot.wait().expect("waiting for the child succeeds");
        let victims = processes(&lab, word);
        assert!(!victims.is_empty(), "no process {word}");
        victims.into_iter().for_each(kill);
        lab.lab(&["down"]);
        assert_nothing_new(&before, &[&lab], was_alone);
    }
}

#[test]
fn two_labs_do_not_meet() {
    if !can_run("two_labs_do_not_meet") {
        return;
    }
    let a = TestLab::new("meet-a");
    let b = TestLab::new("meet-b");
    for (lab, word) in [(&a, "first"), (&b, "second")] {
        populate(lab);
        lab.inside("one", &format!("echo {word} > /mnt/name && sync && echo {word} > /etc/name"));
    }
    let address = |lab: &TestLab, server: &str| {
        let words = "ip -4 -o address show | grep -o '10\\.99\\.0\\.[0-9]*/' | tr -d /";
        lab.inside(server, words).trim().to_owned()
    };
    // Both labs use the same addresses, and each server answers only in its own lab.
    assert_eq!(address(&a, "two"), address(&b, "two"));
    assert!(
        a.eventually_reaches("one", &address(&a, "two")) && b.eventually_reaches("one", &address(&b, "two"))
    );
    let two = address(&b, "two");
    b.fault(&["power-cut", "two"]);
    assert!(a.eventually_reaches("one", &two), "the other lab's server was cut");
    assert!(!b.reaches("one", &two), "the other lab's server answered");
    for (lab, word) in [(&a, "first\n"), (&b, "second\n")] {
        assert_eq!(lab.inside("one", "cat /mnt/name"), word);
        assert_eq!(lab.inside("one", "cat /etc/name"), word);
    }
    a.lab(&["down"]);
    assert_eq!(b.inside("one", "cat /mnt/name"), "second\n", "one went down with the other");
}

/// Runs `udevadm test` on a device, `with` or `without` the rules. Uses a private mount namespace, so the
/// host's udev is unaffected.
fn udevadm_test(device: &Path, rules: &Path, with: &str) -> String {
    let script = format!(
        "mount -t tmpfs none /run && mkdir -p /run/udev/rules.d /run/udev/data && \
         {{ test $1 = without || cp {} /run/udev/rules.d/; }} && udevadm test --action=change {} 2>&1",
        rules.display(),
        device.display()
    );
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private", "sh", "-c", &script, "sh", with]);
    let output = command.output().expect("unshare is there");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn udev_leaves_volumes_alone() {
    if !can_run("udev_leaves_volumes_alone") {
        return;
    }
    if Command::new("udevadm").arg("--version").stdout(Stdio::null()).status().is_err() {
        eprintln!("skip udev_leaves_volumes_alone: no udevadm");
        return;
    }
    let lab = TestLab::new("udev");
    populate(&lab);
    let rules =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/operations/lab/udev/50-lockstep-lab.rules");
    let mut bound = fs::read_dir("/sys/block").expect("sysfs").flatten().map(|entry| entry.path());
    let is_ours = |path: &PathBuf| {
        fs::read_to_string(path.join("loop/backing_file")).is_ok_and(|file| file.contains(lab.name()))
    };
    let disk = bound.find(is_ours).expect("the volume's loop device");
    let partition = disk.join(format!("{}p1", disk.file_name().expect("a name").to_string_lossy()));
    for device in [&disk, &partition] {
        let test = |with: &str| udevadm_test(device, &rules, with);
        let output = test("with");
        for property in ["UDISKS_IGNORE=1", "SYSTEMD_READY=0", "UDEV_DISABLE_PERSISTENT_STORAGE_RULES_FLAG=1"]
        {
            assert!(output.contains(property), "{property} is not set for {}:\n{output}", device.display());
        }
        assert!(!output.contains("ID_FS_TYPE") && !output.contains("by-uuid"), "it was probed:\n{output}");
        if device == &partition {
            assert!(test("without").contains("ID_FS_TYPE=ext4"), "the test would not see a probe");
        }
    }
}

#[test]
fn a_lab_of_another_version_is_reported_and_removed() {
    if !can_run("a_lab_of_another_version_is_reported_and_removed") {
        return;
    }
    let was_alone = alone();
    let before = host();
    for (index, record) in ["lab.json", "servers", "store"].into_iter().enumerate() {
        let lab = TestLab::new(&format!("other{index}"));
        populate(&lab);
        lab.nova(&["volume-create", "--display-name", "w", "1"]);
        lab.nova(&["volume-attach", "two", "w", "/dev/xvdb"]);
        lab.fault(&["volume", "w", "hang"]);
        // A loop device on a file inside the server can be found only through that file system.
        lab.inside(
            "one",
            "truncate -s 8M /inner && mkfs.ext4 -qF /inner && mkdir /m && mount -o loop /inner /m",
        );
        let state = Path::new("/var/lib/lockstep/lab").join(lab.name());
        let run = Path::new("/run/lockstep/lab").join(lab.name());
        let damaged: Vec<PathBuf> = match record {
            "lab.json" => vec![state.join(record)],
            "servers" => fs::read_dir(run.join(record)).expect("lives").flatten().map(|e| e.path()).collect(),
            // Corrupt the store's process record, and replace its socket with one that never answers.
            _ => vec![run.join("store.json"), run.join("store.sock")],
        };
        let mute = (record == "store").then(|| {
            fs::remove_file(run.join("store.sock")).expect("a socket");
            std::os::unix::net::UnixListener::bind(run.join("store.sock")).expect("another")
        });
        for path in damaged.iter().filter(|path| path.extension().is_some_and(|e| e == "json")) {
            fs::write(path, r#"{"magic":"lockstep-lab","version":1,"servers":"elsewhere"}"#)
                .expect("a record");
        }
        if record != "store" {
            let listing = lab.lab(&["ps"]);
            let mut lines = listing.lines().filter(|line| line.contains(lab.name()));
            assert!(lines.any(|line| line.contains("UNREADABLE")), "{listing}");
            let json: serde_json::Value = serde_json::from_str(&lab.lab(&["ps", "--json"])).expect("JSON");
            assert!(json.to_string().contains("\"error\""), "{json}");
        }
        lab.lab(&["down"]);
        assert_nothing_new(&before, &[&lab], was_alone);
        drop(mute);
    }
}
