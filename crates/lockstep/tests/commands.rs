//! Every command of the built program has help, a manual page and completions, and they agree.

use std::fs;
use std::path::Path;
use std::process::Command;

const LOCKSTEP: &str = env!("CARGO_BIN_EXE_lockstep");

/// Runs a command, asserts success and an empty stderr, and returns stdout.
fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && errors.is_empty(), "{command:?}: {}\n{errors}", output.status);
    String::from_utf8(output.stdout).unwrap()
}

fn lockstep(args: &[&str]) -> String {
    output(Command::new(LOCKSTEP).args(args))
}

fn completions(line: &str) -> Vec<String> {
    lockstep(&["--complete", line]).lines().map(|line| line.split('\t').next().unwrap().to_owned()).collect()
}

fn can_run(test: &str, program: &str) -> bool {
    let is_installed = Command::new(program).arg("--version").output().is_ok();
    if !is_installed {
        eprintln!("skip {test}: no {program}");
    }
    is_installed
}

#[test]
fn help_manual_and_completions_agree() {
    let overview = lockstep(&["--help"]);
    let pages = lockstep(&["--manual"]);
    let names = completions("lockstep ");
    assert!(names.len() > 30);
    for name in &names {
        assert!(overview.contains(&format!("\n  {name} ")), "{name}");
        let is_its = |page: &&str| page.trim_start_matches("lockstep-").rsplit_once('.').unwrap().0 == name;
        let manual = lockstep(&["--manual", pages.lines().find(is_its).unwrap()]).replace("\\-", "-");
        let help = lockstep(&[name, "--help"]);
        assert!(help.to_lowercase().contains("usage"), "{name}: {help}");
        for option in completions(&format!("lockstep {name} -")) {
            assert!(manual.contains(&option), "the manual of {name} lacks {option}");
            assert!(help.contains(&option), "{name} --help lacks {option}");
        }
    }
}

#[test]
fn pages_reach_nested_commands_and_keyword_tables() {
    for (page, text) in [
        ("lockstep-lab.1", "--jitter"),
        ("drbdsetup.8", "discard-zero-changes"),
        ("mount.gfs2.8", "commit=SECONDS"),
        ("gluster.8", "gluster volume create <NEW-VOLNAME>"),
        ("lockstep-agents.7", "cidr_netmask"),
    ] {
        assert!(lockstep(&["--markdown", page]).contains(text), "{page} lacks {text}");
    }
    assert!(!lockstep(&["--markdown", "lockstep-lab.1"]).contains("server-init"), "it is hidden");
}

#[test]
fn manual_pages_format_without_warnings() {
    if !can_run("manual_pages_format_without_warnings", "groff") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    for page in lockstep(&["--manual"]).lines() {
        let path = directory.path().join(page);
        fs::write(&path, lockstep(&["--manual", page])).unwrap();
        output(Command::new("groff").args(["-man", "-Kutf8", "-Tutf8", "-ww", "-z"]).arg(path));
    }
}

/// Tests Lockstep's shell completion script `file`: writes it to a temporary directory, runs the shell code
/// `driver` there with `shell`, and checks the output against `expected`.
fn completes(shell: &str, file: &str, driver: &str, expected: &str) {
    if !can_run(&format!("{shell}_completes"), shell) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let script = directory.path().join(Path::new(file).file_name().unwrap());
    fs::write(script, lockstep(&["--completions", file])).unwrap();
    let path = format!("{}:/usr/bin:/bin", Path::new(LOCKSTEP).parent().unwrap().display());
    let mut command = Command::new("timeout");
    command.args(["60", shell, "-c", driver]).current_dir(&directory).env("HOME", directory.path());
    let printed =
        output(command.env("PATH", path).env("LINE", "lockstep drbdadm connect --after-sb-1pri=co"));
    assert!(printed.contains(expected), "{printed}");
}

#[test]
fn bash_completes() {
    let driver = r#". ./lockstep; COMP_LINE=$LINE COMP_POINT=${#LINE} _lockstep_complete lockstep co =
        echo "<${COMPREPLY[*]}>""#;
    completes("bash", "bash-completion/completions/lockstep", driver, "<consensus>");
}

#[test]
fn fish_completes() {
    let driver = "source lockstep.fish; complete -C $LINE";
    completes("fish", "fish/vendor_completions.d/lockstep.fish", driver, "--after-sb-1pri=consensus");
}

#[test]
fn zsh_completes() {
    // zsh completes only at a terminal. After the tab, Ctrl-A puts `echo` before the completed line.
    let driver = r#"zmodload zsh/zpty; zpty z zsh -f
        zpty -w z 'bindkey -e; fpath=($PWD $fpath); autoload compinit; compinit -u -D; PS1=ready$?'
        zpty -r z seen '*ready0*'
        zpty -w z $LINE$'\t end$?\C-aecho '
        zpty -r z seen '*end0*'; print -r $seen"#;
    completes("zsh", "zsh/site-functions/_lockstep", driver, "--after-sb-1pri=consensus end0");
}

#[test]
fn a_full_disk_under_the_output_is_an_error_and_no_panic() {
    for args in [
        &["status", "--json"][..],
        &["metrics"],
        &["lint", "--list"],
        &["crm", "ra", "classes"],
        &["gluster", "help"],
    ] {
        let full = fs::File::options().write(true).open("/dev/full").unwrap();
        let ended = Command::new(LOCKSTEP).args(args).stdout(full).output().unwrap();
        let errors = String::from_utf8_lossy(&ended.stderr);
        assert_eq!(ended.status.code(), Some(74), "{args:?}: {errors}");
        assert!(errors.contains("cannot write the output: No space left"), "{args:?}: {errors}");
    }
}
