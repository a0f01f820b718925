//! The options of `fence_openstack`, from the command line or from standard input, and its metadata.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use clap::{Arg, CommandFactory, Parser, ValueEnum};
use cluster_cib::Element;

use super::account::Account;
use crate::CommandResult;

/// Cluster managers pass these to every fence agent.
const FOR_ALL_AGENTS: [&str; 3] = ["agent", "nodeid", "nodename"];

/// Fence a server of an OpenStack cloud
///
/// Without arguments, options are read from standard input as `name=value` lines, as cluster managers pass
/// them.
#[derive(Debug, Parser)]
#[command(name = "fence_openstack", no_binary_name = true, args_override_self = true)]
pub struct Options {
    /// The fencing action
    #[arg(short = 'o', long, value_enum, ignore_case = true, default_value_t = Action::Reboot)]
    pub action: Action,
    /// The UUID or name of the server; several are separated by commas
    #[arg(short = 'n', long)]
    plug: Option<String>,
    /// An older name of plug, which plug overrides
    #[arg(long)]
    port: Option<String>,
    /// An older name of plug, which overrides plug
    #[arg(long)]
    uuid: Option<String>,
    /// Take the account from this cloud in ~/.config/openstack/clouds.yaml or /etc/openstack/clouds.yaml
    #[arg(long)]
    cloud: Option<String>,
    /// Take the account from the OS_* variables that this shell script sets
    #[arg(long)]
    openrc: Option<PathBuf>,
    /// The URL of the identity service, such as https://cloud.example:5000/v3
    #[arg(long)]
    auth_url: Option<String>,
    /// How to authenticate: password or v3applicationcredential
    #[arg(long)]
    auth_plugin: Option<String>,
    /// Further settings of the account as NAME=VALUE,NAME=VALUE, such as application_credential_id and
    /// application_credential_secret
    #[arg(long)]
    auth_options: Option<String>,
    /// The OpenStack user
    #[arg(short = 'l', long, alias = "login")]
    username: Option<String>,
    /// The user's password; prefer standard input, because other users can see command lines
    #[arg(short = 'p', long, alias = "passwd", conflicts_with = "password_script")]
    password: Option<String>,
    /// A program or shell command that prints the password
    #[arg(short = 'S', long, alias = "passwd-script")]
    password_script: Option<String>,
    /// The project that owns the servers (default: admin)
    #[arg(long)]
    project_name: Option<String>,
    /// The user's domain (default: Default)
    #[arg(long)]
    user_domain_name: Option<String>,
    /// The project's domain (default: Default)
    #[arg(long)]
    project_domain_name: Option<String>,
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
    pub apitimeout: u64,
    /// The timeout for a server to power off or on, in seconds; 0 for none
    #[arg(long, default_value_t = 120)]
    pub power_timeout: u64,
    /// With true, wait for the server until the caller gives up; the default when the cluster is the caller
    #[arg(long)]
    pub disable_timeout: Option<String>,
    /// Seconds to wait before powering a server off
    #[arg(long, default_value_t = 0)]
    pub delay: u64,
    /// Seconds to wait after asking for a change of power
    #[arg(long, default_value_t = 0)]
    pub power_wait: u64,
    /// Seconds between two looks at a server that is powering off or on (default: half a second)
    #[arg(long)]
    pub stonith_status_sleep: Option<u64>,
    /// How many times to try to power a server on
    #[arg(long, default_value_t = 1)]
    pub retry_on: u32,
    /// What separates the columns of a list
    #[arg(short = 'C', long, default_value = ",")]
    pub separator: String,
    /// What separates several servers in plug
    #[arg(long, default_value_t = ',')]
    plug_separator: char,
    /// Has no effect: only errors are printed
    #[arg(short = 'q', long)]
    quiet: bool,
    /// Has no effect: only errors are printed
    #[arg(short = 'v', long)]
    verbose: bool,
    /// Has no effect: only errors are printed
    #[arg(long)]
    verbose_level: Option<String>,
    /// Has no effect: only errors are printed
    #[arg(short = 'D', long, alias = "debug")]
    debug_file: Option<String>,
    /// Has no effect: this agent uses no shell
    #[arg(long, alias = "login-timeout")]
    shell_timeout: Option<String>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum Action {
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
    /// List all servers as `UUID,name,ON` or `UUID,name,OFF`
    ListStatus,
    /// Check the options, without contacting the cloud
    ValidateAll,
    /// Print the agent's XML description, for cluster managers
    Metadata,
}

impl Options {
    /// The servers to act on; never empty.
    pub fn plugs(&self) -> CommandResult<Vec<&str>> {
        let text = [&self.uuid, &self.plug, &self.port].into_iter().flatten().find(|own| !own.is_empty());
        let plugs = text.into_iter().flat_map(|text| text.split(self.plug_separator)).map(str::trim);
        let plugs: Vec<&str> = plugs.filter(|plug| !plug.is_empty()).collect();
        if plugs.is_empty() {
            Err("the option `plug` is required to name the server".into())
        } else {
            Ok(plugs)
        }
    }

    /// The other options override what `cloud` or `openrc` names.
    pub fn account(&self) -> CommandResult<Account> {
        let mut account = Account::default();
        match (&self.cloud, &self.openrc) {
            (Some(cloud), _) => account.read_cloud(cloud)?,
            (None, Some(openrc)) => account.read_openrc(openrc)?,
            (None, None) => {}
        }
        for (name, value) in [
            ("auth_url", &self.auth_url),
            ("auth_type", &self.auth_plugin),
            ("username", &self.username),
            ("password", &self.password),
            ("password", &self.password_script.as_deref().map(run_password_script).transpose()?),
            ("project_name", &self.project_name),
            ("user_domain_name", &self.user_domain_name),
            ("project_domain_name", &self.project_domain_name),
            ("region_name", &self.region_name),
            ("cacert", &self.cacert),
            ("insecure", &self.ssl_insecure.then(|| "true".to_owned())),
        ] {
            account.set(name, value.as_deref().unwrap_or_default());
        }
        for pair in
            self.auth_options.iter().flat_map(|pairs| pairs.split(',')).filter(|pair| !pair.is_empty())
        {
            let (name, value) =
                pair.split_once('=').ok_or("`auth_options` must look like NAME=VALUE,NAME=VALUE")?;
            account.set(name, value);
        }
        Ok(account)
    }
}

fn run_password_script(script: &str) -> CommandResult<String> {
    let is_program = std::path::Path::new(script).is_file();
    let output = if is_program {
        Command::new(script).output()
    } else {
        Command::new("sh").args(["-c", script]).output()
    };
    let output = output.map_err(|why| format!("password_script: {why}"))?;
    match String::from_utf8_lossy(&output.stdout).trim_end_matches('\n') {
        "" => Err(format!("password_script has printed no password ({})", output.status).into()),
        password => Ok(password.to_owned()),
    }
}

fn names(option: &Arg) -> impl Iterator<Item = &str> {
    option.get_long().into_iter().chain(option.get_all_aliases().unwrap_or_default())
}

/// Converts `name=value` lines to arguments. As with all fence agents, an unknown option only causes a warning.
pub fn arguments(text: &str) -> Vec<OsString> {
    let command = Options::command();
    let argument = |line: &str| {
        let (name, value) = line.trim().split_once('=')?;
        let name = name.trim().replace('_', "-");
        let Some(option) = command.get_arguments().find(|option| names(option).any(|own| own == name)) else {
            if !FOR_ALL_AGENTS.contains(&name.as_str()) {
                eprintln!("fence_openstack: ignoring the unknown option `{name}`");
            }
            return None;
        };
        match value.trim() {
            value if option.get_action().takes_values() => Some(format!("--{name}={value}").into()),
            value => cluster_cib::is_yes(value).then(|| format!("--{name}").into()),
        }
    };
    text.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(argument).collect()
}

/// The agent's XML description of its options and actions (FenceAgentAPI).
pub fn metadata() -> String {
    let text = |tag: &str, text: String| Element::new(tag).with("lang", "en").with_text(text);
    let mut parameters = Element::new("parameters");
    let mut actions = Element::new("actions");
    for option in Options::command().get_arguments() {
        let long = option.get_long().unwrap_or_default();
        let mut keys: Vec<String> = names(option).map(|name| name.replace('-', "_")).collect();
        keys.extend((long == "auth-url" || long.ends_with("-name")).then(|| long.to_owned()));
        for key in keys {
            let kind = if option.get_action().takes_values() { "string" } else { "boolean" };
            let mut parameter =
                Element::new("parameter").with("name", key).with("unique", "0").with("required", "0");
            parameter.children = vec![
                Element::new("getopt").with("mixed", format!("--{long}")),
                Element::new("content").with("type", kind),
                text("shortdesc", option.get_help().map(ToString::to_string).unwrap_or_default()),
            ];
            parameters.children.push(parameter);
        }
    }
    let values = Action::value_variants().iter().filter_map(Action::to_possible_value);
    actions.children = values.map(|value| Element::new("action").with("name", value.get_name())).collect();
    let about = "Fence a server of an OpenStack cloud";
    let mut root = Element::new("resource-agent").with("name", "fence_openstack").with("shortdesc", about);
    root.children = vec![text("longdesc", about.to_owned()), parameters, actions];
    format!("<?xml version=\"1.0\" ?>\n{root}")
}
