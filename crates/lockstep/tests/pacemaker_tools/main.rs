//! Runs each line of `commands.sh` on a CIB file, once with Pacemaker's tools and once with Lockstep's. The
//! standard output, the exit status and the resulting CIB must be the same.

mod pacemaker_3;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

const ORIGINALS: &str = "/usr/sbin:/usr/bin:/bin";

const TOOLS: &str =
    "cibadmin crm_attribute crm_failcount crm_master crm_resource crm_standby crm_verify crmadmin";

/// Starts the resources of `cib.xml`, and lets one of them fail and recover.
const SIMULATION: &str = "set -e; crm_simulate -x cib.xml -u a -u b -S -O cib.xml
    crm_attribute -N a -p data -v 10; crm_attribute -N b -p data -v 5; crm_simulate -x cib.xml -S -O cib.xml
    crm_simulate -x cib.xml -i ip_monitor_10000@a=7 -S -O cib.xml";

/// The command's output and exit status, and the CIB afterwards.
fn run(path: &str, cib: &str, line: &str) -> (String, String) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("cib.xml");
    fs::write(&file, cib).unwrap();
    let mut shell = Command::new("bash");
    shell.args(["-c", line]).current_dir(&directory).env("PATH", path).env("CIB_file", &file);
    let output = shell.output().unwrap();
    (
        format!("{}{}\n", String::from_utf8_lossy(&output.stdout), output.status),
        fs::read_to_string(file).unwrap(),
    )
}

/// The first line that differs. The `<cib>` tag is left out: Pacemaker counts the steps of a change in it.
fn difference(path: &str, cib: &str, line: &str) -> Option<String> {
    let [theirs, ours] = [ORIGINALS, path].map(|path| {
        let (output, cib) = run(path, cib, line);
        output + cib.split_once('\n').unwrap().1
    });
    let (theirs, ours) = theirs.lines().zip(ours.lines()).find(|(theirs, ours)| theirs != ours)?;
    Some(format!("$ {line}\nPacemaker: {theirs}\nLockstep:  {ours}\n"))
}

fn compare(prefix: &str) {
    if !Path::new("/usr/sbin/crm_simulate").exists() {
        return eprintln!("skip {prefix}: no pacemaker-cli-utils");
    }
    let links = tempfile::tempdir().unwrap();
    TOOLS
        .split(' ')
        .for_each(|name| symlink(env!("CARGO_BIN_EXE_lockstep"), links.path().join(name)).unwrap());
    let path = format!("{}:{ORIGINALS}", links.path().display());
    let (output, cib) = run(ORIGINALS, include_str!("cib.xml"), SIMULATION);
    assert!(cib.contains("fail-count-ip"), "{output}");
    let sections = include_str!("commands.sh").split("# ");
    let lines = sections.filter_map(|section| section.strip_prefix(prefix)).flat_map(str::lines);
    let lines: Vec<&str> = lines.filter(|line| !line.is_empty()).collect();
    assert!(lines.len() > 20);
    let differences: String = lines.iter().filter_map(|line| difference(&path, &cib, line)).collect();
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn cibadmin_agrees_with_pacemakers() {
    compare("cibadmin");
}

#[test]
fn the_small_tools_agree_with_pacemakers() {
    compare("small tools");
}

#[test]
fn crm_resource_agrees_with_pacemakers() {
    compare("crm_resource");
}
