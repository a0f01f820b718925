//! Checks a volfile for unsupported settings, and builds the [`Volume`] that it describes.

use std::ffi::CString;
use std::io;
use std::path::Path;
use std::sync::Arc;

use gluster_client::{self as client, FileSystem, Graph, Resources, Volume};
use gluster_conf::client_options;
use gluster_format::volfile::{self, Volume as Translator};
use gluster_mount_options::TranslatorOption;
use observe::{Subject, condition};
use support::{Risk, Unsupported};

use crate::connections::{BrickConnections, TimestampMode};
use crate::error::DaemonError;

/// The changes that mount options make to every volfile of a mount.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// `volume-name=`: the translator to use as the top of the graph.
    pub top: Option<String>,
    /// `xlator-option=`: options to set on matching translators.
    pub options: Vec<TranslatorOption>,
}

impl Overrides {
    fn apply(&self, translators: &mut Vec<Translator>) -> Result<(), Findings> {
        if let Some(top) = &self.top {
            let missing =
                || Findings::refusal(format!("volume-name={top}"), "the volfile has no such translator");
            let at = translators.iter().position(|node| node.name == *top).ok_or_else(missing)?;
            translators.truncate(at + 1);
        }
        for TranslatorOption { pattern, name, value } in &self.options {
            let is_meant = |node: &&mut Translator| {
                matches(pattern, &node.name) && client_options::support(&node.kind, name, value).is_some()
            };
            let meant: Vec<&mut Translator> = translators.iter_mut().filter(is_meant).collect();
            if meant.is_empty() {
                tracing::warn!("xlator-option={pattern}.{name} matches no translator of this volume");
            }
            for node in meant {
                node.options.retain(|(key, _)| key != name);
                node.options.push((name.clone(), value.clone()));
            }
        }
        Ok(())
    }
}

fn matches(pattern: &str, name: &str) -> bool {
    let (Ok(pattern), Ok(name)) = (CString::new(pattern), CString::new(name)) else { return false };
    // SAFETY: both are C strings that outlive the call.
    unsafe { libc::fnmatch(pattern.as_ptr(), name.as_ptr(), libc::FNM_NOESCAPE) == 0 }
}

/// The settings in a volfile that this client does not support. When displayed as an error, it names only
/// those that are unsafe to ignore.
#[derive(Clone, Debug, Default, thiserror::Error)]
#[error("{}", self.objection().unwrap_or_default())]
pub struct Findings(Vec<Unsupported>);

impl Findings {
    pub fn refusal(setting: impl Into<String>, reason: impl ToString) -> Self {
        Self(vec![Unsupported { setting: setting.into(), reason: reason.to_string(), risk: Risk::Unsafe }])
    }

    fn of(translators: &[Translator]) -> Self {
        let mut found: Vec<Unsupported> =
            translators.iter().flat_map(client_options::unsupported_in).collect();
        found.sort();
        found.dedup();
        Self(found)
    }

    /// Describes the unsafe settings, because of which the volume must not be served. `None` if there are
    /// none.
    pub fn objection(&self) -> Option<String> {
        let serious = self.0.iter().filter(|found| found.risk == Risk::Unsafe);
        Some(serious.map(ToString::to_string).collect::<Vec<_>>().join("; ")).filter(|text| !text.is_empty())
    }

    /// Adds a condition for each unsupported volfile setting to `subject`, the daemon's entry in `lockstep
    /// status`.
    pub fn raise(&self, subject: &mut Subject) {
        for found in &self.0 {
            let code = match found.risk {
                Risk::Degraded => &condition::SETTING_UNSUPPORTED,
                Risk::Unsafe => &condition::SETTING_HELD,
            };
            subject.raise_for(code, &found.setting, found.to_string());
        }
    }
}

impl From<client::Unsupported> for Findings {
    fn from(why: client::Unsupported) -> Self {
        match why {
            client::Unsupported::Kind { kind, name } => {
                Self::refusal(kind, format!("this client cannot run it where {name} stands"))
            }
            client::Unsupported::Option(name) => {
                Self::refusal(format!("option {name}"), "this client cannot evaluate its value")
            }
            malformed => Self::refusal("the volfile", malformed),
        }
    }
}

/// A parsed volfile whose translator graph this client supports.
pub struct Volfile {
    translators: Vec<Translator>,
    graph: Graph,
    findings: Findings,
    times: TimestampMode,
    is_read_only: bool,
}

impl Volfile {
    /// Parses a volfile and applies the mount's overrides.
    ///
    /// # Errors
    /// If it is malformed or has a setting that is unsafe to ignore.
    pub fn read(text: &str, overrides: &Overrides) -> Result<Self, Findings> {
        let volfile = Self::read_structure(text, overrides)?;
        if volfile.findings.objection().is_some() { Err(volfile.findings) } else { Ok(volfile) }
    }

    /// Parses a volfile and applies the mount's overrides, but accepts options that are unsafe to ignore. For
    /// a volfile that an earlier version has already mounted.
    ///
    /// # Errors
    /// If it is malformed or has a translator that the client lacks.
    pub fn read_structure(text: &str, overrides: &Overrides) -> Result<Self, Findings> {
        let mut translators = volfile::parse(text).map_err(client::Unsupported::from)?;
        overrides.apply(&mut translators)?;
        let findings = Findings::of(&translators);
        let graph: Graph = match Graph::of(&translators) {
            Ok(graph) => graph,
            Err(_) if findings.objection().is_some() => return Err(findings),
            Err(why) => return Err(why.into()),
        };
        let of_kind = |kind: &'static str| translators.iter().filter(move |node| node.kind == kind);
        let times = match of_kind("features/utime").next().map(|node| node.flag("noatime")) {
            None => TimestampMode::None,
            Some(Some(false)) => TimestampMode::OfChangesAndReads,
            Some(_) => TimestampMode::OfChanges,
        };
        let is_read_only = of_kind("features/read-only").any(|node| node.flag("read-only") == Some(true));
        Ok(Self { translators, graph, findings, times, is_read_only })
    }

    pub fn translators(&self) -> &[Translator] {
        &self.translators
    }

    pub const fn graph(&self) -> &Graph {
        &self.graph
    }

    pub const fn findings(&self) -> &Findings {
        &self.findings
    }

    pub const fn times(&self) -> TimestampMode {
        self.times
    }

    /// Whether the client has to refuse changes, as for a snapshot.
    pub const fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// Connects to the bricks and creates the client's view of the volume. Also returns the numbers by which
    /// `connections` identifies these bricks.
    ///
    /// # Errors
    /// If a connection thread cannot be started.
    pub fn build(
        &self,
        connections: &Arc<BrickConnections>,
    ) -> Result<(Arc<Volume>, Vec<usize>), DaemonError> {
        self.connect(connections, |_| false)
    }

    /// Like [`Self::build`], but does not wait long for a silent server if every subvolume is available without it.
    pub fn build_promptly(
        &self,
        connections: &Arc<BrickConnections>,
    ) -> Result<(Arc<Volume>, Vec<usize>), DaemonError> {
        self.connect(connections, |volume| volume.health().unavailable_subvolumes().is_empty())
    }

    /// `suffices` says whether the volume can be used before all its bricks have been tried.
    fn connect(
        &self,
        connections: &Arc<BrickConnections>,
        suffices: fn(&Volume) -> bool,
    ) -> Result<(Arc<Volume>, Vec<usize>), DaemonError> {
        for found in self.findings.0.iter().filter(|found| found.risk == Risk::Degraded) {
            tracing::warn!("the volume is served without a setting: {found}");
        }
        let mut graph = self.graph.clone();
        for subvolume in graph.subvolumes.iter_mut().filter(|_| connections.subdirectory.get().is_some()) {
            // The anonymous inode directory belongs in the volume's real root, which a subdirectory mount
            // cannot reach.
            subvolume.replicate.options.retain(|(key, _)| key != "use-anonymous-inode");
        }
        let connecting = connections.connect(&graph.bricks).map_err(DaemonError::Threads)?;
        let volume = Arc::new(Volume::new(
            &graph,
            connecting.numbers(),
            Arc::clone(connections) as Arc<dyn client::Transport>,
        ));
        let bricks = connecting.wait(|| suffices(&volume));
        connections.set_volume(&volume);
        Ok((volume, bricks))
    }

    /// Like [`Self::build`], with the layers that a mount has above DHT.
    ///
    /// # Errors
    /// Also if the volume is sharded and the bricks confine this client to a subdirectory.
    pub fn build_for_mount(
        &self,
        connections: &Arc<BrickConnections>,
        resources: &Resources,
    ) -> Result<(Arc<FileSystem>, Vec<usize>), DaemonError> {
        if self.graph.is_sharded() && connections.subdirectory.get().is_some() {
            let reason = "the bricks allow this client only a subdirectory, which does not contain /.shard";
            return Err(Findings::refusal("features.shard", reason).into());
        }
        // Applications are waiting for a worker that takes over, also while a server is down.
        let (volume, bricks) = self.build_promptly(connections)?;
        Ok((Arc::new(FileSystem::new(&self.graph, volume, resources)), bricks))
    }
}

/// Reads a volfile from disk and decodes it to text, whichever encoding it was saved in.
pub fn load(path: &Path) -> io::Result<String> {
    std::fs::read(path).map(|bytes| conf::decode(&bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAIR: &str = "volume v-client-0\n type protocol/client\n option ping-timeout 42\nend-volume\n\
        volume v-client-1\n type protocol/client\nend-volume\n\
        volume v-replicate-0\n type cluster/replicate\n subvolumes v-client-0 v-client-1\nend-volume\n";

    fn objection(text: &str) -> String {
        Volfile::read(text, &Overrides::default())
            .err()
            .map(|refusal| refusal.to_string())
            .unwrap_or_default()
    }

    #[test]
    fn a_saved_volfile_reads_like_a_clean_one() {
        let path = std::env::temp_dir().join(format!("lockstep-volfile-{}", std::process::id()));
        let saved =
            [b"\xef\xbb\xbf# gr\xfc\xdf\r\n", PAIR.replace('\n', "\r\n").trim_end().as_bytes()].concat();
        std::fs::write(&path, saved).unwrap();
        let text = load(&path).unwrap();
        std::fs::remove_file(path).unwrap();
        assert_eq!(volfile::parse(&text).unwrap(), volfile::parse(PAIR).unwrap());
    }

    #[test]
    fn refusals_name_the_setting() {
        assert_eq!(objection(PAIR), "");
        for (text, start) in [
            (
                format!("{PAIR}volume s type features/cdc subvolumes v-replicate-0 end-volume"),
                "network.compression (features/cdc)",
            ),
            (
                format!("{PAIR}volume w type features/locks subvolumes v-replicate-0 end-volume"),
                "features/locks",
            ),
            (PAIR.replace("ping-timeout 42", "novelty 1"), "option novelty of protocol/client"),
            (PAIR.replace("end-volume", ""), "the volfile"),
        ] {
            let message = objection(&text);
            assert!(message.starts_with(&format!("{start} is unsupported: ")), "{message}");
        }
    }

    #[test]
    fn overrides_reach_the_translators_that_match_and_have_the_option() {
        let [pattern, name, value] = ["*-0", "ping-timeout", "5"].map(str::to_owned);
        let mut overrides = Overrides { top: None, options: vec![TranslatorOption { pattern, name, value }] };
        let graph = Volfile::read(PAIR, &overrides).unwrap().graph;
        assert_eq!([0, 1].map(|at| graph.bricks[at].get("ping-timeout")), [Some("5"), None]);
        overrides.top = Some("v-client-1".to_owned());
        let graph = Volfile::read(PAIR, &overrides).unwrap().graph;
        assert_eq!(graph.bricks.iter().map(|brick| &*brick.name).collect::<Vec<_>>(), ["v-client-1"]);
    }
}
