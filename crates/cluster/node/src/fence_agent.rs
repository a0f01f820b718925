//! Runs fence agents through their standard interface (FenceAgentAPI): `key=value` lines on standard input,
//! and exit status 0 for success.

use std::io;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use cluster_conf::FenceDevice;

use crate::subprocess::run_to_completion;

/// A fence agent that runs longer than this counts as failed.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(120);

/// Why a node could not be fenced.
#[derive(Debug, thiserror::Error)]
pub enum FenceError {
    #[error(
        "no fence device is configured for this node: add a resource of class stonith, or a fence method in cluster.conf"
    )]
    NoDevice,
    #[error("{agent}: {source}")]
    Spawn { agent: String, source: io::Error },
    #[error("{agent}: {status}: {output}")]
    Failed { agent: String, status: ExitStatus, output: String },
    #[error("{agent}: timed out after {} s", timeout.as_secs())]
    TimedOut { agent: String, timeout: Duration },
}

/// Runs the device's agent to fence `node`, with the default timeout.
///
/// # Errors
/// If the agent cannot be started, fails or times out. The error includes its output, with secrets hidden.
pub fn run(device: &FenceDevice, node: &str) -> Result<(), FenceError> {
    run_with_timeout(device, node, DEFAULT_TIMEOUT)
}

/// Runs the device's agent to fence `node`, and kills it after `timeout`.
///
/// # Errors
/// If the agent cannot be started, fails or times out. The error includes its output, with secrets hidden.
pub fn run_with_timeout(device: &FenceDevice, node: &str, timeout: Duration) -> Result<(), FenceError> {
    let agent = &device.agent;
    let mut input = format!("nodename={node}\n");
    input.extend(device.options.iter().map(|(key, value)| format!("{key}={value}\n")));
    let outcome = run_to_completion(&mut Command::new(agent), &input, timeout)
        .map_err(|source| FenceError::Spawn { agent: agent.clone(), source })?;
    match outcome.status {
        Some(status) if status.success() => Ok(()),
        Some(status) => Err(FenceError::Failed {
            agent: agent.clone(),
            status,
            output: outcome.redacted_output(&device.options),
        }),
        None => Err(FenceError::TimedOut { agent: agent.clone(), timeout }),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use cluster_conf::FenceDevice;

    use super::run;

    #[test]
    fn an_agent_gets_its_options_on_stdin_and_its_exit_status_counts() {
        let directory = tempfile::tempdir().unwrap();
        let agent = directory.path().join("fence_test");
        let script = "#!/bin/sh\nsort > $(dirname $0)/input\ngrep -q port=1 $(dirname $0)/input && exit 0\ngrep passwd $(dirname $0)/input\necho no such port >&2\nexit 1\n";
        std::fs::write(&agent, script).unwrap();
        std::fs::set_permissions(&agent, std::fs::Permissions::from_mode(0o755)).unwrap();
        let device = |port: &str| FenceDevice {
            agent: agent.display().to_string(),
            options: [("port", port), ("action", "off")]
                .map(|(key, value)| (key.into(), value.into()))
                .into(),
        };
        run(&device("1"), "b").unwrap();
        assert_eq!(
            std::fs::read_to_string(directory.path().join("input")).unwrap(),
            "action=off\nnodename=b\nport=1\n"
        );
        assert!(run(&device("2"), "b").unwrap_err().to_string().ends_with("no such port"));
        let mut talkative = device("2");
        talkative.options.insert("passwd".into(), "hunter2".into());
        assert!(run(&talkative, "b").unwrap_err().to_string().contains("passwd=_hidden_\n"));
        let absent = FenceDevice { agent: "fence_absent".into(), options: Default::default() };
        assert!(run(&absent, "b").unwrap_err().to_string().starts_with("fence_absent: "));
    }
}
