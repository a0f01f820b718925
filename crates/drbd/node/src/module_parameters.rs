//! The parameters that an administrator has set for the kernel's DRBD module, in modprobe.d(5) and on the kernel's
//! command line.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use os::atomic_file::{self, DEFAULT_MODE, Durability};

/// A file hides those of the same name in later directories.
const DIRECTORIES: [&str; 5] =
    ["etc/modprobe.d", "run/modprobe.d", "usr/local/lib/modprobe.d", "usr/lib/modprobe.d", "lib/modprobe.d"];

const COMMAND_LINE: &str = "proc/cmdline";

const DEFAULT_HELPER: &str = "/sbin/drbdadm";

/// The counterpart of the module's file in /sys, below the runtime directory.
const HELPER_FILE: &str = "sys/module/drbd/parameters/usermode_helper";

/// The last value of each parameter, with the file that sets it.
#[derive(Debug, Default)]
pub struct ModuleParameters {
    settings: BTreeMap<String, (String, PathBuf)>,
}

impl ModuleParameters {
    /// Reads the files below `root`. Like modprobe(8), it skips those that cannot be read.
    pub fn read(root: &Path) -> Self {
        let mut files = BTreeMap::new();
        for entry in
            DIRECTORIES.iter().flat_map(|name| std::fs::read_dir(root.join(name))).flatten().flatten()
        {
            if entry.path().extension().is_some_and(|extension| extension == "conf") {
                files.entry(entry.file_name()).or_insert_with(|| entry.path());
            }
        }
        let text =
            |path: &Path| String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned();
        let mut parameters = Self::default();
        for path in files.values() {
            for line in text(path).replace("\\\n", "").lines() {
                let mut words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
                if (words.next(), words.next()) == (Some("options"), Some("drbd")) {
                    words.for_each(|word| parameters.set(word, path));
                }
            }
        }
        let path = root.join(COMMAND_LINE);
        for word in text(&path).split_whitespace().filter_map(|word| word.strip_prefix("drbd.")) {
            parameters.set(word, &path);
        }
        parameters
    }

    fn set(&mut self, word: &str, file: &Path) {
        let (name, value) = word.split_once('=').unwrap_or((word, "1"));
        self.settings.insert(name.replace('-', "_"), (value.trim_matches('"').to_owned(), file.to_owned()));
    }

    /// A message for each setting that Lockstep does not apply.
    pub fn refusals(&self) -> Vec<String> {
        let refused = self.settings.iter().filter_map(|(name, (value, file))| {
            let why = refusal(name, value)?;
            Some(format!("{}: the module parameter {name}={value} is refused: {why}", file.display()))
        });
        refused.collect()
    }

    /// Stores `usermode_helper` for [`site_helper`]. The file lasts as long as the daemon, as the module's does.
    pub fn publish(&self, run: &Path) -> io::Result<()> {
        let name = "usermode_helper";
        let value = self.settings.get(name).map(|(value, _)| value.as_str());
        let helper = value.filter(|value| refusal(name, value).is_none()).unwrap_or(DEFAULT_HELPER);
        let path = run.join(HELPER_FILE);
        path.parent().map_or(Ok(()), control::create_socket_directory)?;
        atomic_file::replace(&path, format!("{helper}\n").as_bytes(), DEFAULT_MODE, Durability::Unsynced)
    }
}

fn refusal(name: &str, value: &str) -> Option<&'static str> {
    let why = match name {
        "usermode_helper" if value.starts_with('/') => return None,
        "usermode_helper" => return Some("expected an absolute path, such as /bin/true"),
        // These size the module's memory pools, and select how it passes pages to a socket.
        "minor_count" | "disable_sendpage" => return None,
        "allow_oos" => "a Secondary's device cannot be read",
        "proc_details" => "the status has no such details",
        "enable_faults" | "fault_rate" | "fault_count" | "fault_devs" => "the daemon injects no faults",
        _ => return Some("DRBD 8.4 has no such parameter"),
    };
    (!["0", "n", "N"].contains(&value)).then_some(why)
}

/// The program that `usermode_helper` puts in the place of drbdadm, if any. drbd-utils' drbdadm stands for Lockstep's.
pub fn site_helper(run: &Path) -> Option<PathBuf> {
    let helper = PathBuf::from(std::fs::read_to_string(run.join(HELPER_FILE)).ok()?.trim());
    let name = helper.file_name()?;
    (name != "drbdadm" && name != "drbdadm-84").then_some(helper)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(files: &[(&str, &str)]) -> (Option<PathBuf>, Vec<String>) {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let parameters = ModuleParameters::read(root.path());
        parameters.publish(root.path()).unwrap();
        let shorten = |message: &String| message.replace(root.path().to_str().unwrap(), "");
        (site_helper(root.path()), parameters.refusals().iter().map(shorten).collect())
    }

    #[test]
    fn the_last_setting_of_the_helper_applies() {
        let mut files = vec![
            ("etc/modprobe.d/z.conf.dpkg-old", "options drbd usermode_helper=/old"),
            ("etc/modprobe.d/z.conf", "# options drbd usermode_helper=/no\noptions loop max_part=8\n"),
            ("lib/modprobe.d/z.conf", "options drbd usermode_helper=/hidden"),
        ];
        assert_eq!(applied(&files), (None, Vec::new()));
        for (name, text, expected) in [
            (
                "etc/modprobe.d/a.conf",
                "options drbd minor_count=128 \\\n usermode_helper=/a # why",
                Some("/a"),
            ),
            ("lib/modprobe.d/b.conf", "options\tdrbd usermode-helper=\"/b\"", Some("/b")),
            ("run/modprobe.d/c.conf", "options drbd usermode_helper=/usr/sbin/drbdadm", None),
            ("proc/cmdline", "quiet drbd.usermode_helper=/bin/true\n", Some("/bin/true")),
        ] {
            files.push((name, text));
            assert_eq!(applied(&files), (expected.map(PathBuf::from), Vec::new()), "{name}");
        }
    }

    #[test]
    fn other_parameters_are_refused_by_name() {
        let text = "options drbd allow_oos disable_sendpage=1 fault_rate=0 minors=3 usermode_helper=true";
        let (helper, refusals) = applied(&[("etc/modprobe.d/drbd.conf", text)]);
        let expected = [
            "allow_oos=1 is refused: a Secondary's device cannot be read",
            "minors=3 is refused: DRBD 8.4 has no such parameter",
            "usermode_helper=true is refused: expected an absolute path, such as /bin/true",
        ];
        assert_eq!(
            refusals,
            expected.map(|end| format!("/etc/modprobe.d/drbd.conf: the module parameter {end}"))
        );
        assert_eq!(helper, None);
    }
}
