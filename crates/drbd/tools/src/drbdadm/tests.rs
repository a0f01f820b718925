//! Compares drbdadm's dry runs and dumps with the recorded output of drbd-utils.

use std::path::Path;

use super::cli::{self, Parsed};
use super::execute::Executor;
use super::plan::Plan;
use super::{select, shell};
use drbd_conf::{effective, load};

/// Compares each command's dry run on `node` with the recorded output of drbdadm 9.22 for DRBD 8.4
/// (tests/conf/README.md).
fn check_dry_runs(name: &str, calls: &str, option: Option<&str>, node: &str) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/conf");
    let golden = std::fs::read_to_string(directory.join(format!("{calls}.dry-run"))).unwrap();
    let golden = without_secrets(&golden);
    let mut config = load(&directory.join(format!("{name}.conf"))).unwrap();
    effective::expand(&mut config);
    assert!(effective::resolve_resync_after(&mut config, node).is_empty());
    let mut checked = 0;
    for section in golden.split("## ").skip(1) {
        let (verb, expected) = section.split_once('\n').unwrap();
        let Parsed::Run(cli) =
            cli::parse(["-d", verb, "all"].into_iter().chain(option).map(Into::into).collect())
        else {
            panic!("{verb}")
        };
        let selected = select(&cli, &config, node).unwrap();
        let plan = Plan::new(&cli, &config, node);
        let mut lines = String::new();
        let status = Executor::printing_to(&cli, node, &mut lines).run(&plan, &selected);
        assert_eq!((lines.as_str(), status), (expected, Ok(0)), "{calls}: {verb}");
        checked += 1;
    }
    assert_eq!(checked, 31);
}

/// Compares dry runs of randomly generated configurations with drbd-utils, if it is installed.
#[test]
fn generated_configurations_match_drbd_utils() {
    const ORIGINAL: &str = "/lib/drbd/drbdadm-84";
    if !Path::new(ORIGINAL).exists() {
        eprintln!("skip generated_configurations_match_drbd_utils: needs {ORIGINAL} (package drbd-utils)");
        return;
    }
    for number in 1..=12 {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/conf");
        let path = directory.join(format!("generated-{number:02}.conf"));
        let mut config = load(&path).unwrap();
        effective::expand(&mut config);
        for verb in ["up", "adjust", "down", "primary", "create-md"] {
            let mut original = std::process::Command::new(ORIGINAL);
            original.env("__DRBD_NODE__", "drbd0").arg("-c").arg(&path).args(["-d", verb, "all"]);
            let theirs = String::from_utf8(original.output().unwrap().stdout).unwrap();
            let theirs = without_secrets(&theirs.replace("/lib/drbd/drbdsetup-84", "drbdsetup-84"));
            let Parsed::Run(cli) = cli::parse(["-d", verb, "all"].map(Into::into).to_vec()) else {
                panic!("{verb}")
            };
            let selected = select(&cli, &config, "drbd0").unwrap();
            let plan = Plan::new(&cli, &config, "drbd0");
            let mut lines = String::new();
            Executor::printing_to(&cli, "drbd0", &mut lines).run(&plan, &selected).unwrap();
            assert_eq!(lines, theirs, "{}: {verb}", path.display());
        }
    }
}

/// Replaces shared secrets, which drbd-utils prints and Lockstep hides.
fn without_secrets(text: &str) -> String {
    const OPTION: &str = "--shared-secret=";
    let hidden = |word: &str| match word.strip_prefix(OPTION) {
        Some(secret) => format!("{OPTION}_hidden_{}", if secret.ends_with('\n') { "\n" } else { "" }),
        None => word.to_owned(),
    };
    let lines = text.split_inclusive('\n');
    lines.map(|line| line.split(' ').map(hidden).collect::<Vec<_>>().join(" ")).collect()
}

/// Compares the output of each `sh-*` command with the recorded output of drbd-utils.
#[test]
fn sh_commands_match_drbd_utils() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/conf");
    for name in ["tutorial", "tutorial-dual", "debian/drbd", "spelling-83", "spelling-84"] {
        let golden = std::fs::read_to_string(directory.join(format!("{name}.shell"))).unwrap();
        let mut config = load(&directory.join(format!("{name}.conf"))).unwrap();
        effective::expand(&mut config);
        for section in golden.split("## ").skip(1) {
            let (verb, expected) = section.split_once('\n').unwrap();
            let Parsed::Run(cli) = cli::parse([verb, "all"].map(Into::into).to_vec()) else {
                panic!("{verb}")
            };
            let plan = Plan::new(&cli, &config, "drbd0");
            let text = shell::global_output(&cli, &config, "drbd0").unwrap_or_else(|| {
                let selected = select(&cli, &config, "drbd0").unwrap();
                selected.iter().map(|&one| shell::resource_output(cli.verb, &plan, one).unwrap()).collect()
            });
            assert_eq!(text, expected, "{name}: {verb}");
        }
    }
}

#[test]
fn options_of_the_command_line_reach_drbdsetup() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/conf");
    let mut config = load(&directory.join("spelling-84.conf")).unwrap();
    effective::expand(&mut config);
    for (words, expected) in [
        ("disk-options --c-max-rate 10M pair/0", "drbdsetup-84 disk-options 10 --c-max-rate=10M\n"),
        ("-- --al-updates disk-options pair/1", "drbdsetup-84 disk-options 11 --al-updates\n"),
        (
            "net-options -W--shared-secret=x pair",
            "drbdsetup-84 net-options ipv6:\\[fd00::0004\\]:7791 ipv6:\\[fd00::3\\]:7791 --shared-secret=_hidden_\n",
        ),
        ("set-gi pair/0 A0:::: --force", "drbdmeta 10 v08 /dev/vg/a internal set-gi A0:::: --force\n"),
    ] {
        let words = std::iter::once("-d").chain(words.split(' ')).map(Into::into).collect();
        let Parsed::Run(cli) = cli::parse(words) else { panic!("{expected}") };
        let selected = select(&cli, &config, "drbd0").unwrap();
        let plan = Plan::new(&cli, &config, "drbd0");
        let mut lines = String::new();
        Executor::printing_to(&cli, "drbd0", &mut lines).run(&plan, &selected).unwrap();
        assert_eq!(lines, expected);
    }
    let words = ["net-options", "--ping-timeout=70000", "pair"].map(Into::into).to_vec();
    let Parsed::Exit { text, status: 1 } = cli::parse(words) else { panic!() };
    assert!(text.contains("--ping-timeout"), "{text}");
}

#[test]
fn dry_runs_match_drbd_utils() {
    for name in ["tutorial", "tutorial-dual", "debian/drbd", "spelling-83", "spelling-84", "stacked"] {
        check_dry_runs(name, name, None, "drbd0");
    }
    check_dry_runs("stacked", "stacked-top", Some("--stacked"), "drbd0");
    check_dry_runs("floating", "floating", None, "172.16.16.4");
}
