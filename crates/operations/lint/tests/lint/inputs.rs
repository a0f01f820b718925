//! Odd and hostile files.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use lint::{Code, Severity};

use crate::right::RIGHT;
use crate::scratch::{Scratch, assert_clean, roots};

#[test]
fn links_and_includes_stay_inside_the_root() {
    let outside = roots().join("tutorial-drbd/etc");
    for prefix in ["", "../../../../../../../.."] {
        let mut root = Scratch::empty();
        root.write("etc/drbd.conf", format!("include \"{prefix}{}/drbd.d/*.res\";", outside.display()));
        symlink(format!("{prefix}{}/cluster", outside.display()), root.path("etc/cluster")).unwrap();
        assert_eq!(root.lint().findings, []);
        for file in ["drbd.d/r0.res", "cluster/cluster.conf"].map(|file| outside.join(file)) {
            root.write(file.strip_prefix("/").unwrap(), fs::read(&file).unwrap());
        }
        root.expect(Code::DrbdDualPrimaryNoFencing, "allow-two");
        root.expect(Code::TwoNodeMissing, "cman");
    }
}

#[test]
fn an_unreadable_file_does_not_hide_the_others() {
    let makers: [fn(&Path); 6] = [
        |path| assert!(std::process::Command::new("mkfifo").arg(path).status().unwrap().success()),
        |path| fs::File::create(path).unwrap().set_len(1 << 36).unwrap(),
        |path| fs::write(path, b"\x7fELF\0\0").unwrap(),
        |path| fs::create_dir(path).unwrap(),
        |path| symlink(path.file_name().unwrap(), path).unwrap(),
        |path| symlink("/dev/zero", path).unwrap(),
    ];
    for make in makers {
        for name in ["fstab", "global_common.conf"] {
            let root = Scratch::of("tutorial-drbd");
            fs::remove_file(root.file(name)).unwrap();
            make(root.file(name));
            assert!(root.find(Code::Unreadable).unwrap().file.ends_with(name));
            root.expect(Code::TwoNodeMissing, "cman");
            assert_eq!(root.lint().exit_status(), 3);
        }
    }
}

#[test]
fn line_ends_and_latin_1_change_nothing() {
    for root in
        ["tutorial-drbd", "tutorial-gluster", "tutorial-runbook"].into_iter().chain(RIGHT).map(Scratch::of)
    {
        let before = root.lint().findings;
        for file in &root.files {
            let text = fs::read_to_string(file).unwrap().replace('\n', "\r\n");
            let comment: &[u8] = if text.starts_with('<') { b"<!-- caf\xe9 -->" } else { b"# caf\xe9" };
            fs::write(file, [text.as_bytes(), comment].concat()).unwrap();
        }
        assert_eq!(root.lint().findings, before);
    }
}

#[test]
fn a_resource_file_may_be_utf_16_as_for_drbdadm() {
    let root = Scratch::of("tutorial-drbd");
    let text = format!("\u{feff}{}", fs::read_to_string(root.file("r0.res")).unwrap());
    fs::write(root.file("r0.res"), Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
    assert!(root.find(Code::Unreadable).is_none() && root.find(Code::DrbdDualPrimaryNoFencing).is_some());
}

#[test]
fn nesting_and_loops_are_bounded() {
    for (file, text, status) in [
        ("etc/cib.xml", "<a>".repeat(30_000) + &"</a>".repeat(30_000), 3),
        ("etc/corosync/corosync.conf", "a {\n".repeat(100_000) + &"}\n".repeat(100_000), 3),
        ("etc/drbd.conf", "include drbd.conf;".into(), 2),
        ("etc/ssh/sshd_config", "Include sshd_config ../ssh/sshd_config ./../ssh/*fig".into(), 0),
        ("etc/nftables.conf", "include \"nftables.conf\"".into(), 0),
        ("etc/iptables/rules.v4", "-A INPUT -j INPUT\n".repeat(3), 0),
    ] {
        let mut root = Scratch::of("gluster");
        root.write(file, text);
        assert_eq!(root.lint().exit_status(), status, "{file}");
    }
}

#[test]
fn a_path_can_be_part_of_a_root() {
    for path in ["etc", "etc/drbd.d", "etc/drbd.conf", "etc/drbd.d/r0.res"] {
        let wrong = lint::check(&roots().join("tutorial-drbd").join(path));
        assert!(
            wrong.findings.iter().any(|finding| finding.code == Code::DrbdDualPrimaryNoFencing),
            "{path}"
        );
        assert_clean(&lint::check(&roots().join("pair").join(path)));
    }
}

#[test]
fn loose_files_can_include_each_other() {
    let mut directory = Scratch::empty();
    directory.write("drbd.conf", "include r0.res;");
    directory.write("r0.res", fs::read(roots().join("single-primary/etc/drbd.conf")).unwrap());
    assert_clean(&directory.lint());
    assert_clean(&lint::check(directory.file("drbd.conf")));
}

#[test]
fn a_disabled_firewall_blocks_nothing() {
    let mut root = Scratch::of("single-primary");
    root.replace("nftables.conf", "7788", "80");
    root.write("etc/systemd/system/multi-user.target.wants/ssh.service", "");
    assert_clean(&root.lint());
    root.write("etc/systemd/system/sysinit.target.wants/nftables.service", "");
    root.expect(Code::FirewallBlocksPort, "drop");
}

#[test]
fn shell_history_gives_notes() {
    let mut root = Scratch::empty();
    root.write("root/.bash_history", "ls\nPASSWORD=hunter2 yum install yum install lvm2\n");
    assert_eq!(root.expect(Code::InstallRepeated, "lvm2").severity, Severity::Note);
}

/// Lints randomly damaged copies of the test fixtures. The environment variable `LINT_MUTATIONS` sets the
/// number of rounds for each fixture.
#[test]
fn mutated_files_cause_no_panic() {
    let splinters: Vec<_> =
        "{|}|\"|\\|\n| |;|=|:|,|#|<|*|!|-|/|é|0|4294967295|99999999999999999999|".split('|').collect();
    let rounds = std::env::var("LINT_MUTATIONS").map_or(100, |rounds| rounds.parse().unwrap());
    for name in ["tutorial-drbd", "tutorial-gluster", "tutorial-runbook"].into_iter().chain(RIGHT) {
        let root = Scratch::of(name);
        let originals: Vec<_> = root.files.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
        let target = if let [runbook] = &root.files[..] { runbook.clone() } else { root.path("") };
        for seed in 0..rounds {
            let mut random = fastrand::Rng::with_seed(seed);
            for (file, original) in root.files.iter().zip(&originals) {
                let mut pieces: Vec<_> = original
                    .as_bytes()
                    .chunk_by(|a, b| [a, b].iter().all(|c| c.is_ascii_alphanumeric()))
                    .collect();
                for _ in 0..random.usize(..=2 + 20 / root.files.len().pow(2)) {
                    let [to, from] = [(); 2].map(|()| random.usize(..pieces.len()));
                    pieces[to] = if random.bool() {
                        pieces[from]
                    } else {
                        random.choice(&splinters).unwrap().as_bytes()
                    };
                }
                fs::write(file, pieces.concat()).unwrap();
            }
            assert!(std::panic::catch_unwind(|| lint::check(&target)).is_ok(), "{name}, seed {seed}");
        }
    }
}
