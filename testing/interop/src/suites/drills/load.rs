//! The load of a drill: starting and stopping it, reading its ledger, and finding its files on the disks.

use std::collections::BTreeMap;

use super::promise::{Place, Promise, WholeCopy};
use super::step::Step;
use crate::site::Site;

const PROGRAM: &str = "/root/load.py";
const LEDGER: &str = "/root/synced";

/// A pattern for pgrep(1) that matches a writer, but not the shell that looks for it.
const WRITER: &str = "'^python3 -S /root/load.py (files|blocks)'";

pub fn install(site: &Site) {
    site.servers().for_each(|server| server.write(PROGRAM, include_str!("load.py")));
    site.all(&format!("touch {LEDGER}"));
}

/// A script that starts the writer with these arguments, unless one is running.
pub fn start_script(arguments: &str) -> String {
    format!(
        "pgrep -f {WRITER} || setsid -f python3 -S {PROGRAM} {arguments} < /dev/null &>> /root/writer.log"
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
    Step::run(server, format!("python3 -S {PROGRAM} large {mount}"))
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
        for line in server.run(&format!("python3 -S {PROGRAM} scan {}", paths.join(" "))).lines() {
            let words: Vec<&str> = line.split(' ').collect();
            let [path, name, version, has_its_name, is_kept, has_mode] = words[..] else {
                panic!("unexpected line: {line}")
            };
            for place in own.iter().filter(|place| place.path == path) {
                copies.push(WholeCopy {
                    place: (*place).clone(),
                    name: name.to_owned(),
                    version: version.parse().expect("a version"),
                    has_its_name: has_its_name == "True",
                    is_kept: is_kept == "True",
                    is_finished: has_mode == "True",
                });
            }
        }
    }
    copies
}
