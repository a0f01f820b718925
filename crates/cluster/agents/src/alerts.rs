//! Runs alert agents as Pacemaker does, and the external agent of `crm_mon`.

mod event;
mod queue;

use std::path::Path;
use std::process::Command;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use cluster_model::Alert;
use jiff::ZonedDateTime;
use jiff::fmt::strtime::{BrokenDownTime, Config};

use crate::tools;
pub use event::Event;
use queue::{Delivery, Queues};

/// Agents refuse to run without a version of Pacemaker, and some compare it.
const VERSION: &str = "2.1.5";

/// Pacemaker's account.
const USER: &str = "hacluster";

/// The daemon has dropped the capability to change its user, which a program that it starts regains.
const SETPRIV: &str = "/usr/bin/setpriv";

/// Runs agents in the background. No call but [`Self::drain`] waits for one.
#[derive(Default)]
pub struct Dispatcher {
    queues: Queues,
    sequence: AtomicU64,
}

impl Dispatcher {
    /// Calls the alerts that have selected the event.
    pub fn send(&self, alerts: &[Alert], event: &Event<'_>) {
        let now = ZonedDateTime::now();
        for alert in alerts.iter().filter(|alert| event.is_selected(&alert.selection)) {
            let mut variables = event.alert_variables();
            variables.extend([
                ("version", VERSION.to_owned()),
                ("recipient", alert.recipient.clone()),
                ("node_sequence", (self.sequence.fetch_add(1, Relaxed) + 1).to_string()),
                ("timestamp", timestamp(&alert.timestamp_format, &now)),
                ("timestamp_epoch", now.timestamp().as_second().to_string()),
                ("timestamp_usec", format!("{:06}", now.timestamp().subsec_microsecond())),
            ]);
            let mut environment = prefixed("CRM_alert_", &variables);
            environment.extend(prefixed("CRM_notify_", &variables));
            environment.extend(alert.environment.clone());
            let path = alert.path.clone();
            let timeout = alert.timeout;
            let delivery = Delivery { path, command: as_cluster_user, environment, timeout };
            self.queues.submit((alert.id.clone(), alert.recipient.clone()), delivery);
        }
    }

    /// Calls the agent of `crm_mon --external-agent`, as this process's user.
    pub fn send_external(&self, path: &str, recipient: Option<&str>, event: &Event<'_>) {
        let mut variables = event.external_variables();
        variables.extend(recipient.map(|recipient| ("recipient", recipient.to_owned())));
        let delivery = Delivery {
            path: path.to_owned(),
            command: |path| Command::new(path),
            environment: prefixed("CRM_notify_", &variables),
            timeout: Alert::DEFAULT_TIMEOUT,
        };
        self.queues.submit((path.to_owned(), String::new()), delivery);
    }

    /// Waits until all agents have exited, but no longer than `timeout`.
    pub fn drain(&self, timeout: Duration) {
        self.queues.drain(timeout);
    }
}

fn prefixed(prefix: &str, variables: &[(&str, String)]) -> Vec<(String, String)> {
    variables.iter().map(|(name, value)| (format!("{prefix}{name}"), value.clone())).collect()
}

fn as_cluster_user(path: &str) -> Command {
    let mut command = Command::new(Path::new("/").join(path));
    if let Some(group) = cluster_group()
        && rustix::process::geteuid().is_root()
    {
        let agent = command.get_program().to_owned();
        command = Command::new(SETPRIV);
        command.args(["--reuid", USER, "--regid", &group, "--init-groups"]).arg(agent);
    }
    tools::prefer(command.current_dir("/"));
    command
}

/// The id of the primary group of [`USER`], if that account exists.
fn cluster_group() -> Option<String> {
    let accounts = std::fs::read("/etc/passwd").ok()?;
    let accounts = String::from_utf8_lossy(&accounts);
    let fields = accounts.lines().find_map(|line| line.strip_prefix(USER)?.strip_prefix(':'))?;
    fields.split(':').nth(2).map(str::to_owned)
}

/// Formats as date(1) does. An unknown conversion stays as it is.
fn timestamp(format: &str, time: &ZonedDateTime) -> String {
    let config = Config::new().custom(jiff::fmt::strtime::PosixCustom::new()).lenient(true);
    BrokenDownTime::from(time).to_string_with_config(&config, format).unwrap_or_else(|_| format.to_owned())
}

#[cfg(test)]
mod tests {
    use super::timestamp;

    #[test]
    fn timestamps_take_the_conversions_of_date() {
        let time = "2030-01-16T12:03:04.012345678+01:00[+01:00]".parse().unwrap();
        for (format, text) in [
            ("%H:%M:%S.%06N", "12:03:04.012345"),
            ("%Y-%m-%d,%T.%01N %z", "2030-01-16,12:03:04.0 +0100"),
            ("%3N %N %s %%N", "012 012345678 1894791784 %N"),
            ("%c", "Wed Jan 16 12:03:04 2030"),
            ("%D %! %", "01/16/30 %! %"),
        ] {
            assert_eq!(timestamp(format, &time), text);
        }
    }
}
