//! Runs the fence agents of dlm.conf. As in `dlm_controld`, they have no timeout, and their output is dropped.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use cluster_conf::{DlmFenceAgent, DlmFencing};
use cluster_format::NodeId;
use rustix::process::{Pid, Signal, kill_process_group};

/// The result of an agent that could not be started or was killed.
const NO_EXIT_STATUS: i32 = -1;

/// Where the dlm package installs the default agent.
const PACKAGED_AGENT: &str = "/usr/sbin/dlm_stonith";

/// Why this node could not be unfenced.
#[derive(Debug, thiserror::Error)]
#[error("cannot unfence this node with {program}: {why}")]
pub struct UnfenceError {
    program: String,
    why: String,
}

fn spawn(agent: &DlmFenceAgent, last_argument: &str) -> io::Result<Child> {
    let mut path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin".into());
    path.push(":/usr/sbin:/sbin");
    // A node without the dlm package has no `dlm_stonith`, and the package's cannot ask the cluster daemon.
    let is_own = ["dlm_stonith", PACKAGED_AGENT].contains(&agent.program.as_str())
        && (!Path::new(PACKAGED_AGENT).exists() || cluster_conf::socket().exists());
    let mut command = Command::new(if is_own { "/proc/self/exe" } else { &agent.program });
    if is_own {
        command.arg0("lockstep").arg("dlm_stonith");
    }
    let mut child = capabilities::without_memory_protection(&mut command)
        .env("PATH", path)
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()?;
    let lines = agent.arguments.iter().map(String::as_str).chain([last_argument]);
    let input: String = lines.map(|line| format!("{line}\n")).collect();
    // An agent that exits without reading is judged by its exit status.
    let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
    Ok(child)
}

/// Gives this node access to its storage, if dlm.conf has `unfence` lines.
pub fn unfence(fencing: &DlmFencing, me: NodeId) -> Result<(), UnfenceError> {
    for agent in fencing.unfencing(me) {
        let why = match spawn(&agent, "action=on").and_then(|mut child| child.wait()) {
            Ok(status) if status.success() => continue,
            Ok(status) => status.to_string(),
            Err(why) => why.to_string(),
        };
        return Err(UnfenceError { program: agent.program, why });
    }
    Ok(())
}

/// The attempts to fence that this node is making.
pub(super) struct FenceAgents {
    fencing: DlmFencing,
    attempts: BTreeMap<NodeId, Attempt>,
}

/// Tries one method after another, until all agents of one have succeeded.
struct Attempt {
    /// The agents that have not succeeded yet, by method. The first is running.
    methods: VecDeque<VecDeque<DlmFenceAgent>>,
    fail_time: String,
    child: Option<Child>,
}

impl Attempt {
    /// Returns the result once there is one: 0, or the status of the last agent that failed.
    fn advance(&mut self, node: NodeId) -> Option<i32> {
        loop {
            let method = self.methods.front_mut()?;
            let Some(agent) = method.front() else { return Some(0) };
            let ended = match &mut self.child {
                Some(child) => child.try_wait().transpose()?,
                None => match spawn(agent, &self.fail_time) {
                    Ok(child) => {
                        self.child = Some(child);
                        return None;
                    }
                    Err(why) => Err(why),
                },
            };
            self.child = None;
            let (status, why) = match ended {
                Ok(status) => (status.code().unwrap_or(NO_EXIT_STATUS), status.to_string()),
                Err(why) => (NO_EXIT_STATUS, why.to_string()),
            };
            if status == 0 {
                method.pop_front();
                continue;
            }
            tracing::warn!(node, agent = agent.program, why, "a fence agent of dlm.conf has failed");
            self.methods.pop_front();
            if self.methods.is_empty() {
                return Some(status);
            }
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
            // An agent in uninterruptible sleep must not hold up the groups.
            std::thread::spawn(move || child.wait());
        }
    }
}

impl FenceAgents {
    pub(super) fn new(fencing: DlmFencing) -> Self {
        Self { fencing, attempts: BTreeMap::new() }
    }

    /// Begins to fence `node`. The next call of [`results`](Self::results) starts the first agent.
    pub(super) fn start(&mut self, node: NodeId, failed_at_s: u64) {
        let methods = self.fencing.methods(node).into_iter().map(VecDeque::from).collect();
        self.attempts
            .insert(node, Attempt { methods, fail_time: format!("fail_time={failed_at_s}"), child: None });
    }

    pub(super) fn cancel(&mut self, node: NodeId) {
        self.attempts.remove(&node);
    }

    /// Starts the agents that are due, and returns the results of the attempts that have ended.
    pub(super) fn results(&mut self) -> Vec<(NodeId, i32)> {
        let mut results: Vec<(NodeId, i32)> = Vec::new();
        self.attempts.retain(|node, attempt| {
            attempt.advance(*node).map(|status| results.push((*node, status))).is_none()
        });
        results
    }
}
