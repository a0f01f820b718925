//! The writer's checks notice what a fault of the storage could do.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};

use checked_writer::Reports;
use rustix::process::{Pid, Signal, kill_process};

fn writer(words: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_checked-writer"));
    command.args(words.split(' ')).stdout(Stdio::piped());
    command
}

fn output(words: &str) -> String {
    String::from_utf8(writer(words).output().unwrap().stdout).unwrap()
}

/// Runs a writer until it has printed `lines` lines, and returns all that it prints until SIGTERM has ended it.
fn terminated_after(lines: usize, words: &str) -> String {
    let mut child = writer(words).spawn().unwrap();
    let mut stdout = BufReader::new(child.stdout.take().unwrap());
    let mut text = String::new();
    (0..lines).for_each(|_| assert_ne!(stdout.read_line(&mut text).unwrap(), 0));
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    stdout.read_to_string(&mut text).unwrap();
    assert!(child.wait().unwrap().success());
    text
}

#[test]
fn a_record_whose_file_is_lost_is_written_twice() {
    let directory = tempfile::tempdir().unwrap();
    let log = format!("{}/log", directory.path().display());
    let mut text = output(&format!("records {log} --files --last 20"));
    text += &output(&format!("records {log} --files --last 30"));
    assert_eq!(Reports::parse(&text, &log).unwrap().last_synced(), 30);
    assert_eq!(output(&format!("count {log} --files")), "30\n");

    fs::remove_file(directory.path().join("records/1/log-17")).unwrap();
    assert_eq!(output(&format!("count {log} --files")), "16\n");
    text += &output(&format!("records {log} --files --last 30"));
    let error = Reports::parse(&text, &log).unwrap_err().to_string();
    assert!(error.starts_with("record 17 "), "{error}");
}

#[test]
fn a_doubled_line_ends_the_count() {
    let log = tempfile::NamedTempFile::new().unwrap();
    fs::write(&log, "1\n2\n2\n3\n").unwrap();
    assert_eq!(output(&format!("count {}", log.path().display())), "2\n");
}

#[test]
fn an_error_is_reported() {
    let error = Reports::parse(&output("records /no/such/log"), "/no/such/log").unwrap_err().to_string();
    assert!(error.contains("No such file"), "{error}");
}

#[test]
fn a_lingering_writer_ends_with_unsynced_records() {
    let directory = tempfile::tempdir().unwrap();
    let log = format!("{}/log", directory.path().display());
    let text = terminated_after(5, &format!("records {log} --pause-ms 1 --sync-every 5 --linger 25"));
    let reports = Reports::parse(&text, &log).unwrap();
    assert!(reports.last_synced() >= 5 && reports.last_written() >= reports.last_synced() + 25, "{text}");
    assert_eq!(output(&format!("count {log}")), format!("{}\n", reports.last_written()));
}

#[test]
fn a_scan_finds_whole_files_with_a_name() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().display();
    let text = terminated_after(2, &format!("files {root} --host a --first-turn 0"));
    let scan = || output(&format!("scan {root}"));
    assert!(text.lines().all(|line| scan().contains(&format!("{root} {line} "))), "{text}");

    let page = directory.path().join("page-0");
    let handles = directory.path().join(".glusterfs");
    fs::create_dir(&handles).unwrap();
    fs::copy(&page, handles.join("handle")).unwrap();
    truncate(&page, 4096);
    assert!(!scan().contains("page-0"), "{}", scan());
}

fn truncate(file: &Path, size: u64) {
    fs::OpenOptions::new().write(true).open(file).unwrap().set_len(size).unwrap();
}
