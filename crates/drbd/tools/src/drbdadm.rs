//! `drbdadm`: loads and checks the configuration, selects resources, and runs the command on them.

mod checks;
pub mod cli;
mod cluster_scripts;
mod execute;
mod handler;
mod hint;
mod plan;
mod select;
pub mod setup_option;
mod shell;
mod stages;
mod step;
#[cfg(test)]
mod tests;
mod unprivileged;
mod verb;

use std::ffi::OsString;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use drbd_conf::model::Config;
use drbd_conf::{dump, dump_xml, effective};

use checks::{
    check_consistency, check_secret_permissions, refuse_proxy, verify_addresses, warn_of_two_primaries,
};
use cli::{Cli, Parsed};
use execute::Executor;
use select::{Selected, select};
use verb::Verb;

/// Exit status for an invalid command line or an unknown resource (`E_USAGE`).
const EXIT_USAGE: u8 = 1;

/// The configuration file used without `--config-file`.
const CONFIG_DEFAULT: &str = "/etc/drbd.conf";

/// Exit status for an invalid configuration (`E_CONFIG_INVALID`).
const EXIT_CONFIGURATION: u8 = 10;

/// Runs drbdadm. `args` excludes the program name.
pub fn drbdadm(args: Vec<OsString>) -> ExitCode {
    let cli = match cli::parse(args) {
        Parsed::Run(cli) => cli,
        Parsed::Exit { text, status: 0 } => {
            print!("{text}");
            return ExitCode::SUCCESS;
        }
        Parsed::Exit { text, status } => {
            eprint!("{text}");
            return ExitCode::from(status);
        }
    };
    ExitCode::from(run(&cli).unwrap_or_else(|status| status))
}

/// This machine's name, as printed by `uname -n`.
fn node_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

fn run(cli: &Cli) -> Result<u8, u8> {
    if cli.config_to_test.is_some() && !cli.verb.tests_configurations() {
        eprintln!("The --config-to-test (-t) option is only allowed with the dump and sh-nop commands");
        return Err(EXIT_USAGE);
    }
    if cli.verb == Verb::HiddenCommands {
        print!("{}", shell::hidden_commands());
        return Ok(0);
    }
    let path = config_path(cli);
    let loaded = match cli.config_file.is_some() || path != Path::new(CONFIG_DEFAULT) {
        true => drbd_conf::load_also(&path, cli.config_to_test.as_deref()),
        false => drbd_conf::load_default(cli.config_to_test.as_deref()),
    };
    if loaded.as_ref().is_err_and(|invalid| unprivileged::applies(cli, &invalid.render(false))) {
        return unprivileged::run(cli).map_err(|error| execute::report(&error));
    }
    let mut config = loaded.map_err(|invalid| {
        eprint!("{}", invalid.render(has_colour()));
        // As in drbd-utils, an unreadable file is an execution error rather than an invalid configuration.
        if std::fs::File::open(&path).is_ok() { EXIT_CONFIGURATION } else { execute::EXIT_EXECUTION }
    })?;
    for warning in &config.warnings {
        eprint!("{}", warning.render(&config.sources, has_colour()));
    }
    let node = node_name();
    if !cli.verb.is_dump() || cli.dry_run || cli.verbose {
        effective::expand(&mut config);
    } else if cli.verb == Verb::DumpXml {
        drbd_conf::v9::lower(&mut config);
    }
    check_consistency(&config, &node)?;
    if matches!(cli.verb, Verb::Attach | Verb::Connect) {
        let settings: Vec<_> = cli.setup.iter().map(|option| option.setting.clone()).collect();
        effective::append(&mut config, &settings);
    }
    if !cli.verb.is_dump() {
        name_minors(&mut config, &node)?;
    }
    if cli.verb.ignores_names() {
        return run_global_command(cli, &config, &node);
    }
    let selected = select(cli, &config, &node)?;
    if cli.verb.uses_secrets() && !cli.dry_run {
        check_secret_permissions(&config, cli.require_private_config)?;
    }
    if cli.verb.verifies_addresses() && !cli.dry_run && !config.global.disable_ip_verification {
        verify_addresses(&config, &selected, &node)?;
    }
    if cli.verb.uses_secrets() && !cli.dry_run {
        selected.iter().for_each(|one| warn_of_two_primaries(one.resource, &node));
    }
    if cli.verb.is_dump() {
        return Ok(print_dump(cli, &config, &selected, &node));
    }
    match cli.verb {
        Verb::ProxyUp | Verb::ProxyDown => return Ok(refuse_proxy(cli, &selected, &node)),
        Verb::ShLrOf if !cli.stacked => {
            eprintln!("sh-lower-resource only available in stacked mode");
            return Err(EXIT_USAGE);
        }
        _ => {}
    }
    let plan = plan::Plan::new(cli, &config, &node);
    if selected.iter().all(|&one| print_script_output(cli, &plan, one)) {
        return Ok(0);
    }
    if cli.verb.is_handler() {
        return Ok(handler::run(cli, &config, &plan, &selected, &path));
    }
    let outcome = Executor::new(cli, &node).run(&plan, &selected);
    if cli.verb.makes_minors() && !cli.dry_run {
        handler::register(&plan, &selected, &path);
    }
    outcome
}

/// Resolves the resource names in `resync-after` to minors. A missing resource is fatal only on a terminal,
/// so that scripts survive a deleted resource (upstream: `no_tty`).
fn name_minors(config: &mut Config, node: &str) -> Result<(), u8> {
    let missing = effective::resolve_resync_after(config, node);
    for finding in &missing {
        eprint!("{}", finding.render(&config.sources, has_colour()));
    }
    let is_script = !(std::io::stdin().is_terminal() && std::io::stdout().is_terminal());
    if missing.is_empty() || is_script { Ok(()) } else { Err(EXIT_CONFIGURATION) }
}

/// Prints the output of an `sh-*` command for one resource. Returns false for any other command.
fn print_script_output(cli: &Cli, plan: &plan::Plan<'_>, selected: Selected<'_>) -> bool {
    let text = shell::resource_output(cli.verb, plan, selected);
    print!("{}", text.as_deref().unwrap_or_default());
    text.is_some()
}

/// Runs a command that applies to the whole configuration and ignores resource names.
fn run_global_command(cli: &Cli, config: &Config, node: &str) -> Result<u8, u8> {
    if !cli.resources.is_empty() {
        eprintln!("This command will ignore resource names!");
    }
    if let Some(text) = shell::global_output(cli, config, node) {
        print!("{text}");
        return Ok(0);
    }
    let plan = plan::Plan::new(cli, config, node);
    let mut executor = Executor::new(cli, node);
    match cli.verb {
        Verb::WaitConInt => executor.wait_con_int(&plan, config),
        _ => executor.sh_status(&plan, config, &config_path(cli)),
    }
}

fn config_path(cli: &Cli) -> PathBuf {
    let registered = || match cli.names() {
        [name] if cli.verb.is_handler() => handler::registered_config(name),
        _ => None,
    };
    cli.config_file.clone().or_else(registered).unwrap_or_else(|| CONFIG_DEFAULT.into())
}

fn has_colour() -> bool {
    std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none()
}

fn print_dump(cli: &Cli, config: &Config, selected: &[Selected<'_>], node: &str) -> u8 {
    let path = config_path(cli);
    if cli.verb == Verb::DumpXml {
        let resources: Vec<_> = selected.iter().map(|selected| selected.resource).collect();
        print!("{}", dump_xml::document(config, &path, &resources));
        return 0;
    }
    let is_whole = cli.resources.is_empty() || cli.resources == ["all"];
    if is_whole {
        print!("{}", dump::head(config, &path, cli.verbose));
        if selected.is_empty() {
            println!("# no resources configured");
        }
    }
    for selected in selected {
        print!("{}", dump::resource(config, selected.resource, node));
    }
    0
}
