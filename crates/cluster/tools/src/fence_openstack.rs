//! `fence_openstack`: a fence agent that powers OpenStack servers off and on. It takes the options of the
//! fence-agents program of that name, but needs no Python client.

mod cloud;
mod http;

use std::ffi::OsString;
use std::io::Read;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{CommandFactory, Parser, ValueEnum};

use crate::CommandResult;
use cloud::{Account, Cloud};
use http::Http;

/// The interval for polling a server's power state.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The FenceAgentAPI exit status of `status` for a server that is off.
const OFF: u8 = 2;

/// Fence a server of an OpenStack cloud
///
/// Without arguments, options are read from standard input as `name=value` lines, as cluster managers pass
/// them.
#[derive(Debug, Parser)]
#[command(name = "fence_openstack", no_binary_name = true)]
struct Options {
    /// The fencing action
    #[arg(short = 'o', long, value_enum, default_value_t = Action::Reboot)]
    action: Action,
    /// The UUID or name of the server
    #[arg(short = 'n', long, alias = "port", alias = "uuid")]
    plug: Option<String>,
    /// The URL of the identity service, such as https://cloud.example:5000/v3
    #[arg(long)]
    auth_url: Option<String>,
    /// The OpenStack user
    #[arg(short = 'l', long, alias = "login")]
    username: Option<String>,
    /// The user's password; prefer standard input, because other users can see command lines
    #[arg(short = 'p', long, alias = "passwd", conflicts_with = "password_script")]
    password: Option<String>,
    /// A program that prints the password
    #[arg(short = 'S', long, alias = "passwd-script")]
    password_script: Option<String>,
    /// The project that owns the servers
    #[arg(long, default_value = "admin")]
    project_name: String,
    /// The user's domain
    #[arg(long, default_value = "Default")]
    user_domain_name: String,
    /// The project's domain
    #[arg(long, default_value = "Default")]
    project_domain_name: String,
    /// The region of the compute service, if the cloud has several
    #[arg(long)]
    region_name: Option<String>,
    /// A file with the CA certificates to trust
    #[arg(long)]
    cacert: Option<String>,
    /// Do not verify the server's TLS certificate
    #[arg(long)]
    ssl_insecure: bool,
    /// The timeout for each API request, in seconds
    #[arg(long, default_value_t = 60)]
    apitimeout: u64,
    /// The timeout for a server to power off or on, in seconds
    #[arg(long, default_value_t = 120)]
    power_timeout: u64,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Action {
    /// Power the server off, then on again
    Reboot,
    Off,
    On,
    /// Exit with 0 if the server is on, and with 2 if it is off
    Status,
    /// Check that the cloud's API answers
    Monitor,
    /// List all servers as `UUID,name`
    List,
    /// Print the agent's XML description, for cluster managers
    Metadata,
}

/// The clap definition of `fence_openstack`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    Options::command()
}

/// Runs `fence_openstack` with the given arguments, or with options from standard input if there are none.
pub fn fence_openstack(args: Vec<OsString>) -> ExitCode {
    let args = if args.is_empty() { arguments_from_stdin() } else { Ok(args) };
    let args = match args {
        Ok(args) => args,
        Err(why) => return crate::exit_status("fence_openstack", Err(format!("standard input: {why}"))),
    };
    let options: Options = cli::parse(args, 2);
    if options.action == Action::Metadata {
        print!("{}", metadata());
        return ExitCode::SUCCESS;
    }
    match run_action(&options) {
        Ok(status) => status,
        Err(why) => crate::exit_status("fence_openstack", Err(why)),
    }
}

/// Converts the options on standard input to arguments. Unknown options are meant for other agents and are
/// ignored.
fn arguments_from_stdin() -> std::io::Result<Vec<OsString>> {
    let mut text = String::new();
    std::io::stdin().read_to_string(&mut text)?;
    Ok(arguments(&text))
}

fn arguments(text: &str) -> Vec<OsString> {
    let command = Options::command();
    let known = |name: &str| {
        command.get_arguments().find(|option| {
            option.get_long() == Some(name) || option.get_all_aliases().is_some_and(|all| all.contains(&name))
        })
    };
    let argument = |line: &str| {
        let (name, value) = line.trim().split_once('=')?;
        let name = name.trim().replace('_', "-");
        let takes_value = known(&name)?.get_action().takes_values();
        match value.trim() {
            value if takes_value => Some(format!("--{name}={value}").into()),
            "1" | "true" | "yes" | "on" => Some(format!("--{name}").into()),
            _ => None,
        }
    };
    text.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(argument).collect()
}

fn run_action(options: &Options) -> CommandResult<ExitCode> {
    let password = match (&options.password, &options.password_script) {
        (Some(password), _) => password.clone(),
        (None, Some(script)) => {
            let output = std::process::Command::new(script).output();
            let output = output.map_err(|why| format!("{script}: {why}"))?;
            String::from_utf8_lossy(&output.stdout).trim_end_matches('\n').to_owned()
        }
        (None, None) => return Err("the option `password` or `password_script` is required".into()),
    };
    let http = Http {
        timeout: Duration::from_secs(options.apitimeout),
        cacert: options.cacert.clone(),
        is_insecure: options.ssl_insecure,
    };
    let account = Account {
        auth_url: options.auth_url.clone().ok_or("the option `auth_url` is required")?,
        username: options.username.clone().ok_or("the option `username` is required")?,
        password,
        project: options.project_name.clone(),
        user_domain: options.user_domain_name.clone(),
        project_domain: options.project_domain_name.clone(),
        region: options.region_name.clone(),
    };
    let cloud = Cloud::log_in(http, &account)?;
    match options.action {
        Action::Monitor => Ok(cloud.servers().map(|_| ExitCode::SUCCESS)?),
        Action::List => {
            let servers = cloud.servers()?;
            servers.iter().for_each(|server| println!("{},{}", server.id, server.name));
            Ok(ExitCode::SUCCESS)
        }
        action => {
            let plug = options.plug.as_ref().ok_or("the option `plug` is required to name the server")?;
            let timeout = Duration::from_secs(options.power_timeout);
            if action == Action::Status {
                let is_on = cloud.server(plug)?.status != "SHUTOFF";
                println!("Status: {}", if is_on { "ON" } else { "OFF" });
                return Ok(if is_on { ExitCode::SUCCESS } else { ExitCode::from(OFF) });
            }
            if action != Action::On {
                set_power_and_wait(&cloud, plug, false, timeout)?;
            }
            if action == Action::Off {
                return Ok(ExitCode::SUCCESS);
            }
            match set_power_and_wait(&cloud, plug, true, timeout) {
                // The server was powered off, so fencing has succeeded.
                Err(why) if action == Action::Reboot => {
                    eprintln!("fence_openstack: the server is off, but could not be powered on again: {why}");
                    Ok(ExitCode::SUCCESS)
                }
                done => done.map(|()| ExitCode::SUCCESS),
            }
        }
    }
}

/// Powers a server on or off, and waits until the cloud reports the new state.
fn set_power_and_wait(cloud: &Cloud, plug: &str, is_on: bool, timeout: Duration) -> CommandResult {
    let wanted = if is_on { "ACTIVE" } else { "SHUTOFF" };
    let server = cloud.server(plug)?;
    if server.status == wanted {
        return Ok(());
    }
    cloud.set_power(&server, is_on)?;
    let began = Instant::now();
    loop {
        let status = cloud.server(&server.id)?.status;
        if status == wanted {
            return Ok(());
        }
        if began.elapsed() >= timeout {
            return Err(format!("{plug} is {status} after {} s, not {wanted}", timeout.as_secs()).into());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The agent's XML description of its options and actions (FenceAgentAPI).
fn metadata() -> String {
    let mut text = "<?xml version=\"1.0\" ?>\n<resource-agent name=\"fence_openstack\" shortdesc=\"Fence a server of an OpenStack cloud\">\n\
                    <parameters>\n"
        .to_owned();
    let command = Options::command();
    for option in command.get_arguments() {
        let name = option.get_long().unwrap_or_default();
        let (key, help) =
            (name.replace('-', "_"), option.get_help().map(ToString::to_string).unwrap_or_default());
        let kind = if option.get_action().takes_values() { "string" } else { "boolean" };
        text += &format!(
            "\t<parameter name=\"{key}\" unique=\"0\" required=\"0\">\n\t\t<getopt mixed=\"--{name}\" />\n\
             \t\t<content type=\"{kind}\" />\n\t\t<shortdesc lang=\"en\">{help}</shortdesc>\n\t</parameter>\n"
        );
    }
    text += "</parameters>\n<actions>\n";
    for action in Action::value_variants() {
        let name = action.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
        text += &format!("\t<action name=\"{name}\" />\n");
    }
    text + "</actions>\n</resource-agent>\n"
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::thread::JoinHandle;

    use super::*;

    const TOKENS: &str = include_str!("../tests/openstack/tokens.json");
    const SERVERS: &str = include_str!("../tests/openstack/servers.json");

    /// Starts a mock OpenStack API that sends these responses (status, body) in order. Its thread returns
    /// each request's method, path and body.
    fn cloud(responses: Vec<(u16, String)>) -> (String, JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let host = format!("http://{}", listener.local_addr().unwrap());
        let input = host.clone();
        let served = std::thread::spawn(move || {
            let serve = |(status, body): (u16, String)| {
                let (mut caller, _) = listener.accept().unwrap();
                let mut from = BufReader::new(caller.try_clone().unwrap());
                let (mut requests, mut len, mut line) = (String::new(), 0, String::new());
                while from.read_line(&mut line).unwrap() > 2 {
                    match line.split_once(": ") {
                        None => requests = line.rsplit_once(' ').unwrap().0.to_owned(),
                        Some(("X-Auth-Token", token)) => assert_eq!(token.trim(), "secret"),
                        Some(("Content-Length", n)) => len = n.trim().parse().unwrap(),
                        _ => {}
                    }
                    line.clear();
                }
                let mut with = vec![0; len];
                from.read_exact(&mut with).unwrap();
                let body = body.replace("HOST", &input);
                let header = format!(
                    "HTTP/1.1 {status} X\r\nx-subject-token: secret\r\nContent-Length: {}",
                    body.len()
                );
                write!(caller, "{header}\r\nConnection: close\r\n\r\n{body}").unwrap();
                format!("{requests} {}", String::from_utf8(with).unwrap()).trim().to_owned()
            };
            responses.into_iter().map(serve).collect()
        });
        (host, served)
    }

    fn run(host: &str, input: &str) -> Result<ExitCode, String> {
        let text = format!(
            "auth_url={host}/v3\nlogin=me\npasswd=a\"b\\c\nnodename=drbd1\nregion_name=RegionTwo\n{input}"
        );
        run_action(&Options::try_parse_from(arguments(&text)).unwrap()).map_err(|why| why.to_string())
    }

    #[test]
    fn off_waits_for_the_shutoff_status() {
        let servers = |status: &str| (200, SERVERS.replace("STATUS", status));
        let responses = vec![
            (201, TOKENS.into()),
            servers("ACTIVE"),
            (202, String::new()),
            servers("ACTIVE"),
            servers("SHUTOFF"),
        ];
        let (host, served) = cloud(responses);
        run(&host, "action=off\nport=drbd1\n").unwrap();
        let requests = served.join().unwrap();
        assert!(
            requests[0].starts_with("POST /v3/auth/tokens ")
                && requests[0].contains(r#""password":"a\"b\\c""#)
        );
        let action = "POST /two/servers/0e44cc9c-e052-415d-afbf-469b0d384170/action {\"os-stop\":null}";
        let look = "GET /two/servers/detail";
        assert_eq!(requests[1..], [look, action, look, look]);
    }

    #[test]
    fn api_errors_are_reported() {
        let refused =
            r#"{"error": {"code": 401, "message": "The request you have made requires authentication."}}"#;
        let (host, served) = cloud(vec![(401, refused.into())]);
        let why = run(&host, "action=off\nplug=drbd1").unwrap_err();
        assert!(why.ends_with("status 401: The request you have made requires authentication."), "{why}");
        served.join().unwrap();
        let (host, served) = cloud(vec![(201, TOKENS.into()), (200, SERVERS.into())]);
        let why = run(&host, "action=off\nplug=drbd2").unwrap_err();
        assert_eq!(why, "the project has no server `drbd2`");
        served.join().unwrap();
    }
}
