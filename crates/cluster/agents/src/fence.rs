//! Runs fence agents through their standard interface (FenceAgentAPI): `key=value` lines on standard input,
//! and exit status 0 for success.

mod device;

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use cluster_conf::sbd_file;
use cluster_model::{Agent, Attributes};
use conf::{FileSystem, Files};

use crate::catalogue::Implementation;
use crate::subprocess::{ProcessResult, run_to_completion};
use crate::{outcome, tools};

pub use device::{Device, DeviceError, HostCheck, cluster_parameters};

/// Why a fence agent has not succeeded.
#[derive(Debug, thiserror::Error)]
pub enum FenceError {
    #[error("{agent}: {source}")]
    Spawn { agent: String, source: io::Error },
    #[error("{agent}: {status}: {output}")]
    Failed { agent: String, status: ExitStatus, output: String },
    #[error("{agent}: timed out after {} s", timeout.as_secs())]
    TimedOut { agent: String, timeout: Duration },
    /// The agent would succeed without having an effect on the node.
    #[error("{0}")]
    Misdirected(String),
    /// The agent has succeeded, but the node may still be running.
    #[error("{0}")]
    Unconfirmed(String),
}

/// The program of a `stonith:` agent, if it is installed.
pub fn program(agent: &Agent) -> Option<PathBuf> {
    match Implementation::of(agent)? {
        Implementation::Fence(program) => Some(program),
        _ => None,
    }
}

/// Runs a fence agent once, for `node` if the action has a target. Returns its standard output.
///
/// # Errors
/// If the agent cannot be started, fails or times out. The error includes its output, with secrets hidden.
pub fn execute(
    program: &Path,
    node: Option<&str>,
    options: &Attributes,
    timeout: Duration,
) -> Result<String, FenceError> {
    let agent = name(program);
    let ended = spawn(program, node, options, timeout)?;
    match ended.status {
        Some(status) if status.success() => Ok(ended.output.stdout),
        Some(status) => Err(FenceError::Failed {
            agent,
            status,
            output: outcome::reason(&ended.redacted_output(options)),
        }),
        None => Err(FenceError::TimedOut { agent, timeout }),
    }
}

/// Has an agent check the parameters of a device, without acting on any node.
///
/// # Errors
/// If the agent cannot be started.
pub fn validate(
    program: &Path,
    parameters: &Attributes,
    timeout: Duration,
) -> Result<ProcessResult, FenceError> {
    let mut options = parameters.clone();
    let for_cluster = cluster_parameters();
    options.retain(|name, _| !for_cluster.contains(name));
    options.insert("action".to_owned(), "validate-all".to_owned());
    // Agents insist on a port, which the cluster supplies later.
    let port = parameters.get("pcmk_host_argument").map_or("port", String::as_str);
    if port != "none" && !options.contains_key("plug") {
        options.entry(port.to_owned()).or_insert_with(|| "node1".to_owned());
    }
    spawn(program, None, &options, timeout)
}

fn name(program: &Path) -> String {
    program.file_name().unwrap_or_default().display().to_string()
}

/// The variables that pacemaker.service takes from SBD's file. `fence_sbd` needs them if it has no parameter `devices`.
fn sbd_variables(files: &impl Files) -> Vec<(String, String)> {
    let Some(path) = sbd_file::path(files) else { return Vec::new() };
    let variables = sbd_file::read(files, path).unwrap_or_else(|why| {
        let file = path.display();
        tracing::warn!(%file, line = why.line, %why, "cannot pass SBD's settings to a fence agent");
        Vec::new()
    });
    // A NUL in the environment would keep every agent from starting.
    let is_passed = |own: &sbd_file::Variable| own.name.starts_with("SBD_") && !own.value.contains('\0');
    variables.into_iter().filter(is_passed).map(|own| (own.name, own.value)).collect()
}

fn spawn(
    program: &Path,
    node: Option<&str>,
    options: &Attributes,
    timeout: Duration,
) -> Result<ProcessResult, FenceError> {
    let mut input = node.map(|node| format!("nodename={node}\n")).unwrap_or_default();
    // A further line could name another action.
    input.extend(options.iter().map(|(key, value)| format!("{key}={value}").replace('\n', " ") + "\n"));
    let mut command = Command::new(program);
    tools::prefer(&mut command);
    // With this, the agents drop their own timeouts in favour of the caller's.
    command.env("PCMK_service", "pacemaker-fenced");
    command.envs(sbd_variables(&FileSystem));
    run_to_completion(&mut command, &input, timeout)
        .map_err(|source| FenceError::Spawn { agent: name(program), source })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn an_agent_gets_its_options_on_stdin_and_its_exit_status_counts() {
        let directory = tempfile::tempdir().unwrap();
        let agent = directory.path().join("fence_test");
        let script = "#!/bin/sh\nsort > $0.input\ngrep -q port=1 $0.input && exit 0\ngrep passwd $0.input\necho no such port >&2\nexit 1\n";
        std::fs::write(&agent, script).unwrap();
        std::fs::set_permissions(&agent, std::fs::Permissions::from_mode(0o755)).unwrap();
        let run = |agent: &Path, port: &str| {
            let options =
                [("port", port), ("passwd", "hunter2")].map(|(key, value)| (key.into(), value.into()));
            execute(agent, Some("b"), &options.into(), Duration::from_secs(60)).map_err(|why| why.to_string())
        };
        run(&agent, "1").unwrap();
        let input = std::fs::read_to_string(agent.with_extension("input")).unwrap();
        assert_eq!(input, "nodename=b\npasswd=hunter2\nport=1\n");
        assert_eq!(
            run(&agent, "2").unwrap_err(),
            "fence_test: exit status: 1: passwd=_hidden_; no such port"
        );
        assert!(run(Path::new("fence_absent"), "1").unwrap_err().starts_with("fence_absent: "));
    }
}
