//! Checks with `dlm_controld`'s own rules whether it would start.

use std::path::Path;

use cluster_conf::{DLM_CONF, DlmArguments, DlmSettings};
use conf::Files;

use crate::input::{Location, Root};
use crate::model::{System, Value};
use crate::{Code, Report};

/// The environment files of dlm.service, the one with precedence first.
const ENVIRONMENT_FILES: [&str; 2] = ["/etc/default/dlm", "/etc/sysconfig/dlm"];

/// Exists if dlm.service is enabled.
const SERVICE_LINK: &str = "/etc/systemd/system/multi-user.target.wants/dlm.service";

/// Adds a finding for each way of starting Lockstep's `dlm_controld` that would fail.
pub fn check(system: &System, root: &Root, report: &mut Report) {
    for arguments in command_lines(system, root) {
        if let Err((at, why)) = check_start(&arguments, system, root) {
            report.add(Code::Unsupported, &at, format!("Lockstep's dlm_controld would not start: {why}"));
        }
    }
}

/// The arguments with which `ocf:pacemaker:controld` and dlm.service start the daemon. Empty if nothing uses or
/// configures it.
fn command_lines(system: &System, root: &Root) -> Vec<Value> {
    let resources = system.cib.iter().flat_map(|cib| cib.of_agent("controld"));
    let mut lines: Vec<Value> = resources
        .map(|resource| {
            resource.value_of("args").cloned().unwrap_or_else(|| Value::new("-s 0", resource.at.clone()))
        })
        .collect();
    if lines.is_empty() || root.exists(Path::new(SERVICE_LINK)) {
        let options = ENVIRONMENT_FILES.iter().find_map(|path| {
            root.document(path)?.variable("DLM_CONTROLD_OPTS").map(|(at, text)| Value::new(text, at))
        });
        let is_used = system.uses_dlm() || root.exists(Path::new(DLM_CONF));
        lines.extend(options.or_else(|| is_used.then(|| Value::new("", root.location(Path::new(DLM_CONF))))));
    }
    lines
}

/// Returns where and why the daemon would refuse to start with `arguments`.
fn check_start(arguments: &Value, system: &System, root: &Root) -> Result<(), (Location, String)> {
    let path = Path::new(DLM_CONF);
    let parsed = DlmArguments::parse(arguments.text.split_whitespace().map(Into::into).collect())
        .map_err(|error| (arguments.at.clone(), usage_error(&error)))?;
    let read = |files: &Root, at: Location| {
        DlmSettings::read(files, path, &parsed.overrides()).map_err(|why| (at, why.to_string()))
    };
    // Without dlm.conf, only the arguments can be at fault.
    read(&Root::default(), arguments.at.clone())?;
    let settings = read(root, root.location(path))?;
    let Some(mode) = system.cluster().and_then(|cluster| cluster.get("rrp_mode")) else { return Ok(()) };
    settings.check_transport(Some(&mode.text)).map_err(|why| (mode.at.clone(), why.to_string()))
}

fn usage_error(error: &clap::Error) -> String {
    if !error.use_stderr() {
        return "with these arguments it would only print its help or its version".to_owned();
    }
    error.to_string().lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned()
}
