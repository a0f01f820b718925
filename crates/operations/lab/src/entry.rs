//! `lockstep lab entry`: runs HAProxy in one server as a load balancer for the web heads whose mounts are
//! healthy.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::error::{Context, Error, Result};
use crate::incarnation::Incarnation;
use crate::layout::Lab;
use crate::root::PROGRAM;
use crate::state::{Init, Records, Server};
use crate::{bandwidth, table};

/// The port on which `lockstep mount-health` listens in each web server behind the load balancer.
const HEALTH_PORT: u16 = 24080;

const HEALTH_UNIT: &str = "lockstep-mount-health.service";

/// The path of HAProxy's runtime API socket, inside the test lab's server that acts as the load balancer.
const SOCKET: &str = "/run/haproxy-entry.sock";

/// An HAProxy setting that shrinks the TCP receive window, for web servers with a bandwidth limit. Larger
/// windows overflow the limiter's queue, and the resulting losses starve individual responses.
const SMALL_WINDOWS: &str = "    tune.rcvbuf.server 8192\n";

/// How long HAProxy may take to load a configuration and check every web server once.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The arguments of `lockstep lab entry`.
#[derive(Debug, clap::Args)]
pub struct EntryArgs {
    /// The lab server that runs the load balancer on port 80
    server: String,
    /// The complete new list of web servers; requests in progress continue. If omitted, show the state of the
    /// current ones
    #[arg(requires = "mount")]
    heads: Vec<String>,
    /// The GlusterFS mount from which the web servers serve their files
    #[arg(long, value_name = "DIRECTORY", requires = "heads", value_parser = mount_point)]
    mount: Option<String>,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

/// The state of one web server behind the load balancer, as HAProxy reports it.
#[derive(Debug, Serialize)]
struct Head {
    name: String,
    /// HAProxy's status of the web server: `UP` or `DOWN`.
    status: String,
    /// The number of requests that HAProxy sent to this web server since its list of web servers was last
    /// set.
    requests: u64,
    /// The result of the latest health check, or `None` before the first.
    check: Option<String>,
}

/// Validates `--mount`. Rejects characters that are special in a systemd unit file, where the path is used.
fn mount_point(path: &str) -> std::result::Result<String, &'static str> {
    let is_plain = path.starts_with('/') && !path.contains(|c: char| c.is_control() || "\"\\$%".contains(c));
    is_plain.then(|| path.to_owned()).ok_or("expected an absolute path without \", \\, $ or %")
}

/// Reconfigures the HAProxy load balancer if `args` lists web servers, and returns the state of all its web
/// servers as a table or JSON.
pub fn run(lab: &Lab, args: &EntryArgs) -> Result<String> {
    let records = Records::load(lab)?;
    let entry = records.server("entry", &args.server)?;
    let incarnation = running(lab, entry)?;
    let heads = if let Some(mount) = &args.mount {
        let heads =
            args.heads.iter().map(|name| records.server("entry", name)).collect::<Result<Vec<_>>>()?;
        if !incarnation.host_path("usr/sbin/haproxy").exists() {
            return Err(Error::refused(
                "entry: servers have the host's packages, and `haproxy` is not installed",
            ));
        }
        configure(lab, entry, &heads, mount)?;
        await_checks(&incarnation, &heads)?
    } else {
        let name = &entry.name;
        query_heads(&incarnation).context(|| {
            format!(
                "entry: ask HAProxy in {name} (`lockstep lab entry {name} --mount DIRECTORY HEAD…` starts it)"
            )
        })?
    };
    if args.json {
        return Ok(serde_json::to_string_pretty(&heads).unwrap_or_default() + "\n");
    }
    let row =
        |head: Head| vec![head.name, head.status, head.requests.to_string(), head.check.unwrap_or_default()];
    Ok(table::render(
        &["Head", "Status", "Requests", "Last check"],
        &heads.into_iter().map(row).collect::<Vec<_>>(),
    ))
}

fn running(lab: &Lab, server: &Server) -> Result<Incarnation> {
    let refused = |why| Error::refused(format!("entry: server {} {why}", server.name));
    if server.init != Init::Systemd {
        return Err(refused("needs systemd, and was booted with `--init tiny`"));
    }
    Incarnation::running(lab, server.id)?
        .filter(|incarnation| !incarnation.paused)
        .ok_or_else(|| refused("is off or paused"))
}

fn configure(lab: &Lab, entry: &Server, heads: &[&Server], mount: &str) -> Result<()> {
    let configuration = configuration(entry, heads)?;
    heads.iter().try_for_each(|head| running(lab, head).map(drop))?;
    let unit = format!(
        "[Unit]\nDescription=Health of {mount}, for the HTTP entry\n\n\
         [Service]\nExecStart={PROGRAM} mount-health --listen 0.0.0.0:{HEALTH_PORT} \"{mount}\"\nRestart=always\n\n\
         [Install]\nWantedBy=multi-user.target\n"
    );
    for head in heads {
        install(lab, head, &format!("/etc/systemd/system/{HEALTH_UNIT}"), &unit, HEALTH_UNIT)?;
    }
    install(lab, entry, "/etc/haproxy/haproxy.cfg", &configuration, "haproxy.service")
}

/// Generates haproxy.cfg for the load balancer `entry`. Each web server in `heads` is reached over the first
/// network that it shares with the load balancer.
fn configuration(entry: &Server, heads: &[&Server]) -> Result<String> {
    let mut servers = String::new();
    let mut tuning = "";
    for (index, head) in heads.iter().enumerate() {
        let refused = |why| Error::refused(format!("entry: server {} {why}", head.name));
        if head.id == entry.id || heads[..index].iter().any(|other| other.name == head.name) {
            return Err(refused("is named twice"));
        }
        let shared = head.nics.iter().find(|nic| entry.nics.iter().any(|own| own.network == nic.network));
        let nic = shared.ok_or_else(|| refused("shares no network with the entry"))?;
        if bandwidth::limit(head, nic).is_some() {
            tuning = SMALL_WINDOWS;
        }
        servers += &format!("    server {} {}:80\n", head.name, nic.address);
    }
    Ok(include_str!("entry/haproxy.cfg")
        .replace("@SOCKET@", SOCKET)
        .replace("@HEALTH_PORT@", &HEALTH_PORT.to_string())
        .replace("@TUNING@", tuning)
        .replace("@SERVERS@", &servers))
}

/// Writes a file in a server, then enables and reloads the unit that uses it. If the file is unchanged, only
/// starts the unit.
fn install(lab: &Lab, server: &Server, path: &str, text: &str, unit: &str) -> Result<()> {
    let script = format!(
        "set -e; cat > {path}.new <<'END'\n{text}END\n\
         if cmp -s {path}.new {path}; then rm {path}.new; exec systemctl start {unit}; fi\n\
         mv {path}.new {path}; systemctl --quiet enable {unit}; systemctl reload-or-restart {unit}"
    );
    // A process can enter only one server, so a child process does it.
    let ssh = std::env::current_exe().and_then(|program| {
        let words = ["nova", "ssh", &server.id.to_string(), &script];
        Command::new(program).args(words).env("LOCKSTEP_LAB", lab.name()).stdin(Stdio::null()).output()
    });
    let done = ssh.and_then(|output| {
        let message = String::from_utf8_lossy(&output.stderr);
        if output.status.success() { Ok(()) } else { Err(io::Error::other(message.trim_end())) }
    });
    done.context(|| format!("entry: start {unit} in {}", server.name))
}

/// Waits until HAProxy, which reloads asynchronously, lists exactly the web servers in `wanted` and has run a
/// health check on each.
fn await_checks(entry: &Incarnation, wanted: &[&Server]) -> Result<Vec<Head>> {
    let is_current = |heads: &Vec<Head>| {
        heads.iter().map(|head| &head.name).eq(wanted.iter().map(|head| &head.name))
            && heads.iter().all(|head| head.check.is_some())
    };
    let started = Instant::now();
    while started.elapsed() < RELOAD_TIMEOUT {
        if let Some(heads) = query_heads(entry).ok().filter(is_current) {
            return Ok(heads);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(Error::refused(
        "entry: HAProxy did not load the new list of heads in time; see `journalctl -u haproxy` in the entry",
    ))
}

fn query_heads(entry: &Incarnation) -> io::Result<Vec<Head>> {
    let mut socket = UnixStream::connect(entry.host_path(SOCKET.trim_start_matches('/')))?;
    socket.set_read_timeout(Some(RELOAD_TIMEOUT))?;
    // Lists all (-1) servers (4) of the backend, one line
    // `S.PROXY.SERVER.POSITION.FIELD.PROCESS:TAGS:TYPE:VALUE` per field.
    socket.write_all(b"show stat heads 4 -1 typed\n")?;
    let mut text = String::new();
    socket.read_to_string(&mut text)?;
    let head = |lines: &str| {
        let field = |name: &str| {
            let line = lines.lines().find(|line| line.split('.').nth(4) == Some(name))?;
            line.splitn(4, ':').nth(3)
        };
        // `* ` marks a check in progress.
        let check = match field("check_status")?.trim_start_matches("* ") {
            "INI" => None,
            "L7OK" => Some("healthy"),
            _ => field("last_chk").filter(|message| !message.is_empty()).or(field("check_desc")),
        };
        Some(Head {
            name: field("svname")?.to_owned(),
            status: field("status")?.split(' ').next()?.to_owned(),
            requests: field("stot")?.parse().ok()?,
            check: check.map(|message| message.trim().to_owned()),
        })
    };
    Ok(text.split(".pxname.").filter_map(head).collect())
}
