//! Resource agents: programs that start and stop one thing (OCF Resource Agent API 1.1), or systemd's units.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use cluster_resources::{OpResult, Operation, Primitive, status};

use cluster_agents::run_to_completion;

/// Some agents log all they know in one line.
const OUTPUT_CHARS_MAX: usize = 300;

/// Between two looks at a service that is just starting or ending.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const OCF_ROOT: &str = "/usr/lib/ocf";

/// What agents run to tell their cluster manager something.
const TOOLS: &[&str] = &["crm_attribute", "crm_master"];

fn tools() -> PathBuf {
    cluster_conf::resources_socket().with_file_name("sbin")
}

/// Where Debian's agents keep what they know of the machine's present life.
const STATE: &str = "/run/resource-agents";

/// Puts those where agents are told to look, for another cluster manager's may be installed, too, and makes what agents rely on.
///
/// # Errors
/// From the file system.
pub fn install_tools() -> std::io::Result<()> {
    let program = std::fs::read_link("/proc/self/exe")?;
    control::create_socket_directory(&tools())?;
    std::fs::create_dir_all(STATE)?;
    TOOLS.iter().try_for_each(|name| {
        let link = tools().join(name);
        // An earlier daemon's.
        let _ = std::fs::remove_file(&link);
        std::os::unix::fs::symlink(&program, link)
    })
}

/// One run of an agent.
struct Call<'a> {
    operation: Operation,
    /// Zero unless it recurs.
    interval: Duration,
    timeout: Duration,
    /// The nodes that are here.
    members: &'a [String],
}

/// What came of it.
struct Outcome {
    /// One of [`status`]; none if it was not done in time.
    status: Option<i32>,
    /// What the agent said last.
    output: String,
}

/// Has an agent do something; `interval` if it is repeated. `members` are the nodes that are here.
pub fn run(
    primitive: &Primitive,
    operation: Operation,
    interval: Option<Duration>,
    timeout: Duration,
    members: &[String],
) -> OpResult {
    let at_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let began = Instant::now();
    let call = Call { operation, interval: interval.unwrap_or_default(), timeout, members };
    let Outcome { status, output } = outcome(primitive, &call);
    OpResult {
        operation,
        interval_ms: interval.unwrap_or_default().as_millis() as u64,
        at_s,
        took_ms: began.elapsed().as_millis() as u64,
        status,
        output,
    }
}

fn outcome(primitive: &Primitive, call: &Call<'_>) -> Outcome {
    match primitive.class.as_str() {
        "ocf" => ocf(primitive, call),
        "systemd" | "service" | "lsb" => service(primitive, call.operation, call.timeout),
        "stonith" => fence_device(primitive, call),
        other => {
            Outcome { status: Some(status::INSTALLED), output: format!("unknown resource class `{other}`") }
        }
    }
}

/// A device has no state to start or stop. One with a recurring monitor is asked whether it works, also at its start.
fn fence_device(primitive: &Primitive, call: &Call<'_>) -> Outcome {
    let silent = |status: i32| Outcome { status: Some(status), output: String::new() };
    let is_checked: bool = primitive.agent.starts_with("fence_") && !primitive.monitors.is_empty();
    match call.operation {
        Operation::Monitor if call.interval.is_zero() => return silent(status::NOT_RUNNING),
        Operation::Monitor | Operation::Start if is_checked => {}
        _ => return silent(status::SUCCESS),
    }
    let is_for_agent = |name: &str| !name.starts_with("pcmk_") && !["action", "hostlist"].contains(&name);
    let options = primitive.parameters.iter().filter(|(name, _)| is_for_agent(name));
    let mut input: String = options.map(|(name, value)| format!("{name}={value}\n")).collect();
    let action: &str = primitive.parameters.get("pcmk_monitor_action").map_or("monitor", String::as_str);
    input += &format!("action={action}\n");
    let own = primitive.parameters.get("pcmk_monitor_timeout").and_then(|text| cluster_cib::duration(text));
    let timeout: Duration = own.filter(|own| !own.is_zero()).unwrap_or(call.timeout);
    let outcome: Outcome =
        execute_with_input(&mut Command::new(&primitive.agent), &input, primitive, timeout);
    // A fence agent's exit codes are not OCF's.
    Outcome {
        status: outcome.status.map(|code| if code == 0 { status::SUCCESS } else { status::GENERIC }),
        ..outcome
    }
}

/// What agents are told beside their orders (`notify`).
#[derive(Clone, Copy)]
pub enum Notification<'a> {
    /// It is to be demoted on this node, before anything that uses it is stopped.
    BeforeDemotion(&'a str),
    /// Another instance has been started on that node.
    AfterStart(&'a str),
    /// It runs there no more.
    AfterStop(&'a str),
}

/// Has all neighbours told where an address is. A server that had it, hung and went on has asked for its neighbours with it, and they send to
/// that one until they find out by themselves, which may last a minute.
pub fn announce(address: Primitive) {
    let timeout = address.timeouts[&Operation::Monitor];
    // Ours has the same parameters, and announces whenever it looks.
    let address = Primitive { provider: Some("lockstep".to_owned()), ..address };
    outcome(
        &address,
        &Call { operation: Operation::Monitor, interval: Duration::ZERO, timeout, members: &[] },
    );
}

/// Tells an agent. Whatever comes of it, things go on.
pub fn notify(primitive: &Primitive, notification: Notification<'_>) {
    let Some(timeout) = primitive.notify_timeout.filter(|_| primitive.class == "ocf") else { return };
    let Some(mut command) = ocf_command(primitive, timeout, &[]) else { return };
    let (when, operation, node) = match notification {
        Notification::BeforeDemotion(node) => ("pre", "demote", node),
        Notification::AfterStart(node) => ("post", "start", node),
        Notification::AfterStop(node) => ("post", "stop", node),
    };
    command.arg("notify");
    command.env("OCF_RESKEY_CRM_meta_notify_type", when);
    command.env("OCF_RESKEY_CRM_meta_notify_operation", operation);
    command.env(format!("OCF_RESKEY_CRM_meta_notify_{operation}_uname"), node);
    execute(&mut command, primitive, timeout);
}

fn ocf(primitive: &Primitive, call: &Call<'_>) -> Outcome {
    let Some(mut command) = ocf_command(primitive, call.timeout, call.members) else {
        let parts = [Some("ocf"), primitive.provider.as_deref(), Some(&primitive.agent)];
        let name = parts.into_iter().flatten().collect::<Vec<_>>().join(":");
        return Outcome {
            status: Some(status::INSTALLED),
            output: format!("the resource agent {name} is not installed"),
        };
    };
    command.env("OCF_RESKEY_CRM_meta_name", call.operation.name());
    command.env("OCF_RESKEY_CRM_meta_interval", call.interval.as_millis().to_string());
    let options = primitive.operations.get(&(call.operation, call.interval));
    for (name, value) in options.into_iter().flat_map(|options| &options.parameters) {
        command.env(format!("OCF_RESKEY_{name}"), value);
        if name == "OCF_CHECK_LEVEL" {
            command.env(name, value);
        }
    }
    execute(command.arg(call.operation.name()), primitive, call.timeout)
}

/// What runs an agent, without the action; none if there is no such agent.
fn ocf_command(primitive: &Primitive, timeout: Duration, members: &[String]) -> Option<Command> {
    let provider = primitive.provider.as_deref().unwrap_or("heartbeat");
    // Pacemaker's lock manager is the kernel's, and ours is this daemon's.
    let is_own = provider == "lockstep" || (provider, &*primitive.agent) == ("pacemaker", "controld");
    let mut command = if is_own {
        let mut own = Command::new("/proc/self/exe");
        own.args(["ocf", &primitive.agent]);
        own
    } else {
        let program: PathBuf = [OCF_ROOT, "resource.d", provider, &primitive.agent].iter().collect();
        if !program.exists() {
            return None;
        }
        Command::new(program)
    };
    let path = std::env::var("PATH").unwrap_or_default();
    let mut set = |name: &str, value: &str| {
        command.env(name, value);
    };
    set("PATH", &format!("{}:{path}", tools().display()));
    set("HA_SBIN_DIR", &tools().display().to_string());
    set("OCF_ROOT", OCF_ROOT);
    set("OCF_RA_VERSION_MAJOR", "1");
    set("OCF_RA_VERSION_MINOR", "1");
    set("OCF_RESOURCE_INSTANCE", &primitive.id);
    set("OCF_RESOURCE_TYPE", &primitive.agent);
    set("OCF_RESOURCE_PROVIDER", provider);
    for (name, value) in &primitive.meta {
        set(&format!("OCF_RESKEY_CRM_meta_{name}"), value);
    }
    set("OCF_RESKEY_CRM_meta_timeout", &timeout.as_millis().to_string());
    set("OCF_RESKEY_CRM_meta_notify_active_uname", &members.join(" "));
    set("OCF_RESKEY_crm_feature_set", "3.16.2");
    for (name, value) in &primitive.parameters {
        set(&format!("OCF_RESKEY_{name}"), value);
    }
    Some(command)
}

fn execute(command: &mut Command, primitive: &Primitive, timeout: Duration) -> Outcome {
    execute_with_input(command, "", primitive, timeout)
}

fn execute_with_input(
    command: &mut Command,
    input: &str,
    primitive: &Primitive,
    timeout: Duration,
) -> Outcome {
    match run_to_completion(command, input, timeout) {
        // One that was killed by a signal has failed like any other.
        Ok(ended) => Outcome {
            status: ended.status.map(|status| status.code().unwrap_or(status::GENERIC)),
            output: output_tail(&ended.redacted_output(&primitive.parameters)),
        },
        Err(why) => Outcome { status: Some(status::GENERIC), output: why.to_string() },
    }
}

/// The end of what was said, in one line.
fn output_tail(output: &str) -> String {
    let line: Vec<&str> = output.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let line = line.join("; ");
    let skipped = line.chars().count().saturating_sub(OUTPUT_CHARS_MAX);
    line.chars().skip(skipped).collect()
}

fn service(primitive: &Primitive, operation: Operation, timeout: Duration) -> Outcome {
    let verb = match operation {
        Operation::Monitor => "is-active",
        Operation::Start => "start",
        Operation::Stop => "stop",
        Operation::Promote | Operation::Demote => {
            return Outcome {
                status: Some(status::CONFIGURED),
                output: "services cannot be promoted".to_owned(),
            };
        }
    };
    let until = Instant::now() + timeout;
    loop {
        let outcome = execute(Command::new("systemctl").args([verb, &primitive.agent]), primitive, timeout);
        if operation != Operation::Monitor || outcome.status.is_none_or(|status| status == status::SUCCESS) {
            return outcome;
        }
        // `activating`, `deactivating`: which of both it is follows.
        if !outcome.output.ends_with("activating") {
            return Outcome { status: Some(status::NOT_RUNNING), ..outcome };
        }
        if Instant::now() >= until {
            return Outcome { status: None, ..outcome };
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
