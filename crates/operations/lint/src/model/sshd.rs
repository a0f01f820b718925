//! The global settings of sshd_config and its includes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use conf::Files;

use super::Value;
use crate::input::Root;

/// The limit on nested `Include` statements, as in sshd.
const DEPTH_MAX: usize = 16;

#[derive(Default)]
pub struct Sshd {
    /// Maps each sshd_config keyword to its first argument, both in lower case.
    settings: BTreeMap<String, Value>,
    files: BTreeSet<PathBuf>,
}

impl Sshd {
    pub fn get(&self, keyword: &str) -> Option<&Value> {
        self.settings.get(&keyword.to_ascii_lowercase())
    }

    /// Reads one file and its includes. The first value of a keyword counts, and a `Match` block ends with
    /// its file at the latest.
    fn add(&mut self, path: &Path, root: &Root, depth: usize) {
        if depth > DEPTH_MAX || !self.files.insert(root.identity(path)) {
            return;
        }
        let Some(document) = root.document(path) else { return };
        let mut is_global = true;
        for (at, words) in document.map(|line| line.replace(['=', '"'], " ")).records() {
            let [keyword, value, ..] = words[..] else { continue };
            match keyword.to_ascii_lowercase().as_str() {
                "match" => is_global = value.eq_ignore_ascii_case("all"),
                _ if !is_global => {}
                "include" => {
                    let patterns = words[1..].iter().map(|pattern| Path::new("/etc/ssh").join(pattern));
                    for included in patterns.flat_map(|pattern| root.glob(pattern)) {
                        self.add(&included, root, depth + 1);
                    }
                }
                keyword => {
                    self.settings
                        .entry(keyword.into())
                        .or_insert(Value { text: value.to_ascii_lowercase(), at });
                }
            }
        }
    }
}

pub fn read(root: &Root) -> Sshd {
    let mut sshd = Sshd::default();
    let main = "/etc/ssh/sshd_config";
    let pattern = if root.exists(main.as_ref()) { main } else { "/etc/ssh/sshd_config.d/*.conf" };
    root.glob(pattern).iter().for_each(|path| sshd.add(path, root, 0));
    // A file that cannot be read may override any of the settings.
    if root.has_failed("/etc/ssh") { Sshd::default() } else { sshd }
}
