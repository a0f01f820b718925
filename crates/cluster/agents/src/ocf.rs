//! OCF resource agents (OCF Resource Agent API 1.1).

use std::process::Command;

use cluster_model::{Agent, Call, Outcome};

use crate::catalogue::OCF_ROOT;
use crate::outcome::{self, EXIT_REASON_PREFIX};
use crate::{Output, tools};

/// Agents choose the options of Pacemaker's tools by this version.
const FEATURE_SET: &str = "3.16.2";

const CHECK_LEVEL: &str = "OCF_CHECK_LEVEL";

pub fn own_command(agent: &Agent) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.args(["ocf", &agent.name]);
    command
}

/// Sets the variables that do not depend on a resource.
pub fn prepare(command: &mut Command, agent: &Agent) {
    tools::prefer(command);
    command.envs([
        ("OCF_ROOT", OCF_ROOT),
        ("OCF_RA_VERSION_MAJOR", "1"),
        ("OCF_RA_VERSION_MINOR", "1"),
        ("OCF_EXIT_REASON_PREFIX", EXIT_REASON_PREFIX),
        ("OCF_RESOURCE_TYPE", &agent.name),
        ("OCF_RESOURCE_PROVIDER", agent.provider.as_deref().unwrap_or("heartbeat")),
        ("OCF_RESKEY_crm_feature_set", FEATURE_SET),
        ("HA_cluster_type", "corosync"),
        ("PCMK_cluster_type", "corosync"),
        // Agents parse the output of other programs.
        ("LC_ALL", "C"),
    ]);
}

pub fn run(mut command: Command, call: &Call) -> (Outcome, Output) {
    prepare(&mut command, &call.agent);
    command.env("OCF_RESOURCE_INSTANCE", &call.resource);
    if call.agent.provider.as_deref() == Some("linbit") && tools::is_own("drbdadm") {
        // LINBIT's agent, a bash script, takes DRBD for stopped unless /proc/drbd exists.
        command.env("BASH_FUNC_test%%", r#"() { [ "$*" = "-f /proc/drbd" ] || builtin test "$@"; }"#);
    }
    command.envs(call.meta.iter().map(|(name, value)| (format!("OCF_RESKEY_CRM_meta_{name}"), value)));
    command.env("OCF_RESKEY_CRM_meta_timeout", call.timeout.as_millis().to_string());
    command.envs(call.parameters.iter().map(|(name, value)| (format!("OCF_RESKEY_{name}"), value)));
    command.envs(call.parameters.get_key_value(CHECK_LEVEL));
    outcome::execute(command.arg(&call.action), call.timeout, &call.parameters)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cluster_model::ExecutionStatus;

    use super::*;

    fn run_script(script: &str, timeout_ms: u64) -> (Outcome, Output) {
        let call = Call {
            resource: "db:1".into(),
            agent: Agent { class: "ocf".into(), provider: Some("test".into()), name: "Db".into() },
            action: "monitor".into(),
            interval: Duration::from_secs(5),
            timeout: Duration::from_millis(timeout_ms),
            parameters: [(CHECK_LEVEL, "10"), ("password", "hunter2")]
                .map(|(a, b)| (a.into(), b.into()))
                .into(),
            meta: [("clone_max".into(), "2".into())].into(),
        };
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        run(command, &call)
    }

    #[test]
    fn an_agent_gets_pacemakers_environment() {
        let (_, output) = run_script("echo action=$0; env | grep ^OCF_", 30_000);
        for line in [
            "action=monitor",
            "OCF_CHECK_LEVEL=10",
            "OCF_RESOURCE_INSTANCE=db:1",
            "OCF_RESOURCE_PROVIDER=test",
            "OCF_RESKEY_CRM_meta_clone_max=2",
            "OCF_RESKEY_CRM_meta_timeout=30000",
            "OCF_RESKEY_password=hunter2",
        ] {
            assert!(output.stdout.lines().any(|own| own == line), "{line} in {output:?}");
        }
    }

    #[test]
    fn the_outcome_tells_how_the_agent_ended() {
        let reasons = "echo ocf-exit-reason:one >&2; echo ocf-exit-reason:two >&2; echo more; exit 6";
        for (script, timeout_ms, code, execution, reason) in [
            (reasons, 30_000, 6, ExecutionStatus::Done, "two"),
            ("echo one; echo two >&2; exit 7", 30_000, 7, ExecutionStatus::Done, "one; two"),
            ("echo $OCF_RESKEY_password", 30_000, 0, ExecutionStatus::Done, "_hidden_"),
            ("kill -KILL $$", 30_000, 1, ExecutionStatus::Error, "signal: 9 (SIGKILL)"),
            ("trap '' TERM; sleep 60", 100, 1, ExecutionStatus::Timeout, ""),
        ] {
            let (outcome, _) = run_script(script, timeout_ms);
            assert_eq!((outcome.exit_code, outcome.execution, &*outcome.reason), (code, execution, reason));
        }
    }
}
