//! GlusterFS volumes and peers, from glusterd's working directory.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;

use gluster_conf::findings::Finding;
use gluster_conf::store::{Companion, FileKind, path_in_name};
use gluster_format::store::StoreFile;

use super::{Value, is_within_limit};
use crate::input::{Document, Location, Root};
use crate::{Code, Report};

pub struct Pool {
    pub volumes: Vec<Volume>,
    pub peers: Vec<Peer>,
    pub port: u16,
    pub brick_ports: RangeInclusive<u16>,
}

pub struct Peer {
    pub names: Vec<String>,
    pub state: Option<Value>,
}

pub struct Volume {
    pub name: String,
    pub at: Location,
    pub bricks: Vec<Brick>,
    /// The settings in the volume's `info` file, together with glusterd's global options, which apply to all
    /// volumes.
    pub settings: BTreeMap<String, Value>,
}

pub struct Brick {
    pub host: String,
    /// The brick's directory with `-` for `/`, as in the `info` file.
    pub path: String,
    pub at: Location,
}

impl Brick {
    /// Parses a brick name: `HOST:/PATH`, or `HOST:-PATH` as in glusterd's `info` file, which writes `-` for
    /// `/`.
    pub fn parse(text: &str, at: &Location) -> Option<Self> {
        let (host, path) = text.rsplit_once(':')?;
        Some(Self { host: host.into(), path: path_in_name(path), at: at.clone() })
    }
}

impl Volume {
    pub fn text(&self, key: &str) -> Option<&str> {
        self.settings.get(key).map(|value| value.text.as_str())
    }

    /// The value of the volume setting `key`, if it is a number above 0.
    pub fn count(&self, key: &str) -> Option<usize> {
        self.settings.get(key)?.number().map(|number| number as usize).filter(|&count| count > 0)
    }

    /// The number of bricks in each replica set or disperse set.
    pub fn set_size(&self) -> usize {
        // Before 3.3 there was only sub_count, which for type 1 counts stripes.
        let old = self.count("sub_count").filter(|_| self.text("type") != Some("1"));
        self.count("disperse_count").or(self.count("replica_count")).or(old).unwrap_or(1)
    }

    /// Returns this GlusterFS volume if lint can check it. Otherwise adds a finding and returns `None`: if it
    /// is tiered, has too many bricks, or its bricks do not divide into whole replica or disperse sets.
    pub fn validated(self, report: &mut Report) -> Option<Self> {
        let name = &self.name;
        let bricks = self.bricks.len();
        let size = self.set_size();
        if self.text("type") == Some("5") {
            report.add(Code::Unsupported, &self.at, format!("volume {name} is tiered, and was not checked"));
            return None;
        }
        if !bricks.is_multiple_of(size) {
            let reason =
                format!("volume {name} has {bricks} bricks, which cannot be divided into sets of {size}");
            report.add(Code::Invalid, &self.at, reason).mend(format!("give it a multiple of {size} bricks"));
            return None;
        }
        is_within_limit(bricks, "bricks", &self.at, report).then_some(self)
    }
}

pub fn read(root: &Root, report: &mut Report) -> Pool {
    let volfile = root.document("/etc/glusterfs/glusterd.vol");
    let option = |name: &str| {
        let mut records = volfile.as_ref()?.records();
        records.find_map(|(_, words)| words.strip_prefix(&["option", name])?.first().map(ToString::to_string))
    };
    for (at, words) in volfile.iter().flat_map(|volfile| volfile.records()) {
        if let ["option", key, value, ..] = words[..] {
            note(Finding::of(FileKind::Daemon, key, value.trim_matches('"')), &at, report);
        }
    }
    let port = |name, default| option(name).and_then(|port| port.parse().ok()).unwrap_or(default);
    let mut pool = Pool {
        volumes: Vec::new(),
        peers: Vec::new(),
        port: port("transport.socket.listen-port", 24007),
        brick_ports: port("base-port", 49152)..=port("max-port", 60999),
    };
    let configured = option("working-directory");
    let mut directories =
        configured.as_deref().into_iter().chain(["/var/lib/glusterd", "/etc/glusterd", "/etc/glusterfs"]);
    let has_state = |directory: &&str| {
        ["vols", "peers"].iter().any(|d| !root.glob(format!("{directory}/{d}/*")).is_empty())
    };
    let Some(directory) = directories.find(has_state).map(Path::new) else { return pool };
    let global = root.document(directory.join("options")).and_then(|file| settings(&file, report));
    for (key, value) in global.iter().flatten() {
        note(Finding::of(FileKind::Options, key, &value.text), &value.at, report);
    }
    companions(root, directory, report);
    for path in root.glob(directory.join("vols/*/info")) {
        pool.volumes.extend(volume(root, &path, report).map(|mut volume| {
            volume.settings.extend(global.clone().unwrap_or_default());
            volume
        }));
    }
    for mut peer in root.documents(directory.join("peers/*")).filter_map(|file| settings(&file, report)) {
        let state = peer.remove("state");
        let names =
            peer.into_iter().filter(|(key, _)| key.starts_with("hostname")).map(|(_, name)| name.text);
        pool.peers.push(Peer { names: names.collect(), state });
    }
    pool
}

fn note(finding: Option<Finding>, at: &Location, report: &mut Report) {
    if let Some(finding) = finding {
        report.add(Code::Unsupported, at, finding.setting.to_string());
    }
}

/// Reports auxiliary files in glusterd's working directory that configure a feature that Lockstep does not
/// support.
fn companions(root: &Root, directory: &Path, report: &mut Report) {
    for kind in Companion::unsupported() {
        for path in root.glob(directory.join(kind.pattern)) {
            let file = root.optional(&path);
            let text: String = file.iter().flat_map(|file| file.lines()).map(|(_, line)| line).collect();
            let name = path.strip_prefix(directory).unwrap_or(&path).to_string_lossy();
            note(kind.check(&name, &text), &root.location(&path), report);
        }
    }
}

fn settings(document: &Document, report: &mut Report) -> Option<BTreeMap<String, Value>> {
    let mut settings = BTreeMap::new();
    for (at, line) in document.lines().filter(|(_, line)| !line.trim_start().starts_with('#')) {
        let Ok(StoreFile(pairs)) = StoreFile::parse(line.trim()) else {
            let mend = "restore the file from another server of the pool";
            report
                .add(Code::Syntax, &at, "this line is not key=value, so the file was not checked")
                .mend(mend);
            return None;
        };
        settings
            .extend(pairs.iter().map(|(key, text)| (key.trim().into(), Value::new(text.trim(), at.clone()))));
    }
    Some(settings)
}

fn volume(root: &Root, info: &Path, report: &mut Report) -> Option<Volume> {
    let document = root.document(info)?;
    let settings = settings(&document, report)?;
    let numbered = settings.iter().filter_map(|(key, value)| {
        Some((key.strip_prefix("brick-")?.parse().ok()?, Brick::parse(&value.text, &value.at)?))
    });
    let bricks = numbered.collect::<BTreeMap<u32, _>>().into_values().collect();
    let name = info.parent()?.file_name()?.to_string_lossy().into_owned();
    Volume { name, at: document.at(0), bricks, settings }.validated(report)
}
