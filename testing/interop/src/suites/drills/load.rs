//! The load of a drill: starting and stopping it, reading its ledger, and finding its files on the disks.

use std::collections::BTreeMap;

use fixtures::Site;
use fixtures::writer::{self, LOG, PROGRAM};

use super::promise::{Place, Promise, WholeCopy};
use super::step::Step;

const LEDGER: &str = "/root/synced";

/// A pattern for pgrep(1) that matches a writer, but not the shell that looks for it.
const WRITER: &str = "'^/root/checked-writer (files|blocks)'";

/// The subdirectory of a mount that gets the files. It exists only on the volume, so nothing is written while that is
/// not mounted.
const DIRECTORY: &str = "load";

pub fn install(site: &Site) {
    site.servers().for_each(writer::install);
    site.all(&format!("touch {LEDGER}"));
}

/// A script that starts a writer of files on `mount`, unless a writer is running.
pub fn start_files(mount: &str) -> String {
    start(&format!("files {mount}/{DIRECTORY} --host $HOSTNAME"))
}

/// A script that starts a writer of blocks on the server `a` or `b`, unless a writer is running.
pub fn start_blocks(devices: &str) -> String {
    start(&format!("blocks {devices} --node $(test $HOSTNAME = a && echo 0 || echo 1)"))
}

fn start(arguments: &str) -> String {
    // The ledger's size makes a new writer begin elsewhere than its predecessor.
    format!(
        "pgrep -f {WRITER} ||
            setsid -f {PROGRAM} {arguments} --first-turn $(stat -c %s {LEDGER}) < /dev/null >> {LEDGER} 2>> {LOG}"
    )
}

/// A script that ends the writer, and waits for its last write.
pub fn stop_script() -> String {
    format!("pkill -f {WRITER} || true; ! pgrep -f {WRITER}")
}

/// Waits until the writer on `server` has synced more.
pub fn progress(server: &'static str) -> Step {
    Step::wait(server, format!("before=$(wc -l < {LEDGER}); sleep 1; test $(wc -l < {LEDGER}) -gt $before"))
}

/// Writes and syncs one file that takes a slow link many seconds.
pub fn large_file(server: &'static str, mount: &str) -> Step {
    Step::run(server, format!("{PROGRAM} large {mount}/{DIRECTORY} >> {LEDGER}"))
}

/// The position up to which each writer's ledger has been read.
#[derive(Default)]
pub struct Ledgers(BTreeMap<&'static str, usize>);

impl Ledgers {
    /// Adds to `promise` what the writer on `server` has synced since the last call.
    pub fn read(&mut self, site: &Site, server: &'static str, promise: &mut Promise) {
        let offset = self.0.entry(server).or_default();
        let text = site.server(server).run(&format!("tail -c +{} {LEDGER}", *offset + 1));
        for line in text.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
            *offset += line.len();
            let (name, version) = line.trim_end().split_once(' ').expect("a name and a version");
            promise.add(name, version.parse().expect("a version"));
        }
    }
}

/// Reads `places` on their servers, and returns the whole copies. A place that does not exist has none.
pub fn scan(site: &Site, places: &[Place]) -> Vec<WholeCopy> {
    let mut copies = Vec::new();
    for server in site.servers() {
        let own: Vec<&Place> = places.iter().filter(|place| place.server == server.name()).collect();
        if own.is_empty() {
            continue;
        }
        let paths: Vec<&str> = own.iter().map(|place| place.path.as_str()).collect();
        for line in server.run(&format!("{PROGRAM} scan {}", paths.join(" "))).lines() {
            let words: Vec<&str> = line.splitn(5, ' ').collect();
            let [path, name, version, mode, file] = words[..] else { panic!("unexpected line: {line}") };
            for place in own.iter().filter(|place| place.path == path) {
                copies.push(WholeCopy {
                    place: (*place).clone(),
                    name: name.to_owned(),
                    version: version.parse().expect("a version"),
                    has_its_name: file == "-" || file == format!("{DIRECTORY}/{name}"),
                    is_kept: file.starts_with(".lockstep-geo-kept"),
                    is_finished: mode != "0",
                });
            }
        }
    }
    copies
}
