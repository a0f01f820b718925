//! Describes the mount for statedumps and for the `.meta` directory.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use fuse::abi::ROOT_ID;
use gluster_client::TranslatorState;
use gluster_connections::connections::LeasedCache;
use gluster_connections::statedump;
use gluster_format::volfile::Volume as Translator;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tracing::level_filters::LevelFilter;
use uuid::Uuid;

use super::Handler;
use super::locks::BlockedRequest;
use crate::meta::Tree;
use crate::options::MountRequest;

/// How many graphs `.meta` shows, the current one included.
const GRAPHS_MAX: usize = 4;

/// What the handler keeps only to describe the mount.
pub(super) struct Introspection {
    mount_point: String,
    log_level: LevelFilter,
    started: Instant,
    /// The number and the translators of the latest graphs. The last is the current one.
    graphs: Mutex<VecDeque<(u64, Vec<Translator>)>>,
}

impl Introspection {
    pub fn new(request: &MountRequest) -> Self {
        let mount_point = request.directory.display().to_string();
        Self { mount_point, log_level: request.log_level, started: Instant::now(), graphs: Mutex::default() }
    }

    /// How long this process has served the mount.
    pub fn age(&self) -> Duration {
        self.started.elapsed()
    }

    /// The current volfile, with the mount's overrides.
    pub fn volfile(&self) -> String {
        self.graphs
            .lock()
            .back()
            .iter()
            .flat_map(|(_, translators)| translators)
            .map(ToString::to_string)
            .collect()
    }

    /// The name of the current graph's top translator, which is usually the volume's.
    pub fn top_name(&self) -> String {
        let graphs = self.graphs.lock();
        graphs
            .back()
            .and_then(|(_, translators)| translators.last())
            .map(|top| top.name.clone())
            .unwrap_or_default()
    }

    /// The log level as upstream's `gf_loglevel_t`.
    fn log_level_number(&self) -> u8 {
        match self.log_level {
            LevelFilter::OFF => 0,
            LevelFilter::ERROR => 4,
            LevelFilter::WARN => 5,
            LevelFilter::INFO => 7,
            LevelFilter::DEBUG => 8,
            _ => 9,
        }
    }
}

impl Handler {
    /// Records the translators of the volfile that the mount serves from now on.
    pub fn set_translators(&self, translators: &[Translator]) {
        if self.snapshots.follow(translators) {
            // The kernel may have cached the absence of the name.
            Arc::clone(&self.kernel).invalidate_metadata();
        }
        let graphs: &mut VecDeque<(u64, Vec<Translator>)> = &mut self.introspection.graphs.lock();
        graphs.push_back((graphs.back().map_or(0, |(number, _)| number + 1), translators.to_vec()));
        graphs.drain(..graphs.len().saturating_sub(GRAPHS_MAX));
    }

    /// The sections of a statedump.
    pub fn dumped_states(&self) -> Vec<TranslatorState> {
        let mut states = self.translator_states();
        states.extend([self.fuse_state(), self.inode_table_state()]);
        let blocked = self.waiters.lock().blocked();
        states.extend(blocked.iter().zip(1..).flat_map(|(request, number)| self.call_stack(request, number)));
        states
    }

    /// A snapshot of `.meta`.
    pub(super) fn meta_tree(&self) -> Tree {
        let states = self.translator_states();
        let mut tree = Tree::new(self.introspection.graphs.lock().make_contiguous(), &states);
        tree.add_root(&self.introspection.mount_point, &self.fuse_state());
        tree.add_file("logging/loglevel", &self.introspection.log_level_number().to_string());
        // The supervisor has the arguments that the user gave.
        let words = std::fs::read(format!("/proc/{}/cmdline", std::os::unix::process::parent_id()))
            .unwrap_or_default();
        let line = String::from_utf8_lossy(&words).trim_end_matches('\0').replace('\0', " ");
        tree.add_file("cmdline", &format!("{:#}", json!({ "Cmdlinestr": line })));
        let frame = |request: &BlockedRequest| json!({ "Unique": request.number, "Type": "LK", "UID": request.uid, "Creation_time": request.since.to_string() });
        let stacks: Vec<Value> = self.waiters.lock().blocked().iter().map(frame).collect();
        tree.add_file("frames", &format!("{:#}", json!({ "Call_Count": stacks.len(), "Stack": stacks })));
        tree
    }

    fn translator_states(&self) -> Vec<TranslatorState> {
        let (Some(volume), graphs) = (self.connections.volume(), self.introspection.graphs.lock()) else {
            return Vec::new();
        };
        let translators: &[Translator] = graphs.back().map_or(&[], |(_, translators)| translators);
        let mut states = statedump::states(translators, &volume, &self.connections);
        states.extend(self.current.try_read().and_then(|top| top.sharding_state()));
        states
    }

    fn fuse_state(&self) -> TranslatorState {
        let mut state = TranslatorState::new("xlator.mount.fuse", "priv");
        state.add("mount_point", &self.introspection.mount_point);
        state.add("direct_io_mode", u8::from(self.options.direct_io));
        state.add("entry_timeout", format!("{:.6}", self.options.entry_timeout.as_secs_f64()));
        state.add("attribute_timeout", format!("{:.6}", self.options.attribute_timeout.as_secs_f64()));
        state.add("use_readdirp", u8::from(self.options.lists_attributes));
        state
    }

    /// An inode is active if the mount needs it itself: the root, an open file or directory, or a cached shard.
    /// All others are kept only for the kernel's cache.
    fn inode_table_state(&self) -> TranslatorState {
        let in_use: BTreeSet<u64> =
            [vec![ROOT_ID], self.files.nodes(), self.directories.nodes()].concat().into_iter().collect();
        let internal = self.current.try_read().map_or(0, |top| top.internal_inodes());
        let mut state = TranslatorState::new("xlator.mount.fuse", "itable");
        state.add("xlator.mount.fuse.itable.lru_limit", self.options.inodes_max);
        state.add("xlator.mount.fuse.itable.active_size", in_use.len() + internal);
        state.add("xlator.mount.fuse.itable.lru_size", self.nodes.count().saturating_sub(in_use.len()));
        state
    }

    /// A blocked request as a stack of one frame.
    fn call_stack(&self, request: &BlockedRequest, number: u64) -> [TranslatorState; 2] {
        let time = statedump::time_text(request.since);
        let mut stack = TranslatorState::new("global.callpool.stack", &number.to_string());
        stack.add("callstack-creation-time", &time);
        stack.add("uid", request.uid);
        stack.add("pid", request.pid);
        stack.add("unique", request.number);
        stack.add("op", "LK");
        let mut frame = TranslatorState::new(&stack.section, "frame.1");
        frame.add("frame-creation-time", &time);
        frame.add("translator", "fuse");
        frame.add("gfid", Uuid::from_bytes(self.nodes.gfid(request.node).unwrap_or_default()));
        [stack, frame]
    }
}
