//! `drbdadm`: loads and checks the configuration, selects resources, and runs the command on them.

pub mod cli;
mod execute;
mod handler;
mod hint;
mod plan;
mod select;
pub mod setup_option;
mod shell;
mod stages;
mod step;
mod unprivileged;
mod verb;

use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use conf::Diagnostic;
use drbd_conf::model::{Config, Resource, Setting, Volume};
use drbd_conf::{consistency, dump, dump_xml, effective};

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

/// Fails `proxy-up` and `proxy-down` as drbd-utils does without a proxy section. DRBD Proxy is not supported.
fn refuse_proxy(cli: &Cli, selected: &[Selected<'_>], node: &str) -> u8 {
    if cli.resources == ["all"] {
        eprintln!("WARN: no normal resources defined for this host ({node})!?");
    }
    for name in selected.iter().map(|one| &one.resource.name.text).filter(|_| cli.resources != ["all"]) {
        eprintln!("There is no proxy config for host {node} in resource {name}.");
    }
    EXIT_USAGE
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

/// Warns about `allow-two-primaries` without fencing. Two disconnected primaries both keep writing, which
/// ends in a split brain and the loss of one node's writes.
fn warn_of_two_primaries(resource: &Resource, node: &str) {
    let last = |settings: &[Setting], name: &str| {
        settings.iter().rfind(|setting| setting.option.name == name).map(|setting| setting.value.clone())
    };
    if last(&resource.sections.net, "allow-two-primaries").as_deref() != Some("yes") {
        return;
    }
    let unfenced =
        |volume: &Volume| last(&volume.disk_options, "fencing").is_none_or(|policy| policy == "dont-care");
    if resource.host(node).is_some_and(|host| host.volumes.iter().any(unfenced)) {
        let name = &resource.name.text;
        eprintln!("WARNING: {name} allows two primaries, but has no fencing for when they disconnect:");
        eprintln!("WARNING: both would keep writing, and one node's writes would have to be discarded.");
        eprintln!("  = help: `fencing resource-and-stonith;` in the disk section, and a fence-peer handler");
    }
}

/// Prints the configuration's inconsistencies. Fails if any is an error, whatever the command.
fn check_consistency(config: &Config, node: &str) -> Result<(), u8> {
    let findings = consistency::findings(config, node);
    for finding in &findings {
        eprint!("{}", finding.render(&config.sources, has_colour()));
    }
    if findings.iter().all(Diagnostic::is_warning) { Ok(()) } else { Err(EXIT_CONFIGURATION) }
}

/// Warns about world-readable configuration files that contain a shared secret, or fails if `is_required` is
/// set.
fn check_secret_permissions(config: &Config, is_required: bool) -> Result<(), u8> {
    let nets = config.resources.iter().map(|r| &r.sections.net).chain(config.common.iter().map(|c| &c.net));
    let mut reported = Vec::new();
    for setting in nets.flatten().filter(|setting| setting.option.is_secret()) {
        let path = config.sources.path(setting.span.file);
        let mode = std::fs::metadata(path).map_or(0, |metadata| metadata.permissions().mode());
        if mode & 0o004 == 0 || reported.contains(&path) {
            continue;
        }
        reported.push(path);
        let level = if is_required { "error" } else { "warning" };
        eprintln!("{level}: {} holds a shared-secret, and is world-readable", path.display());
        eprintln!("  = help: chmod o-rwx {}", path.display());
    }
    if is_required && !reported.is_empty() { Err(EXIT_CONFIGURATION) } else { Ok(()) }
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

/// Checks that this machine has each resource's local address. Otherwise the resource would wait for its peer
/// forever.
fn verify_addresses(config: &Config, selected: &[Selected<'_>], node: &str) -> Result<(), u8> {
    let mut is_valid = true;
    for resource in selected.iter().map(|selected| selected.resource) {
        let Some(host) = resource.host(node) else { continue };
        let Some(address) = &host.address else { continue };
        let mut probe = address.to_socket_addr();
        probe.set_port(0);
        if std::net::UdpSocket::bind(probe).is_ok() {
            continue;
        }
        is_valid = false;
        let message = format!(
            "in resource {}, on {}: IP {} not found on this host",
            resource.name.text,
            host.names_text(),
            address.written
        );
        let finding = Diagnostic::error(message, address.span, "")
            .help("give this machine the address, or `disable-ip-verification;` in the global section");
        eprint!("{}", finding.render(&config.sources, has_colour()));
    }
    if is_valid { Ok(()) } else { Err(EXIT_CONFIGURATION) }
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

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::cli::{self, Parsed};
    use super::execute::Executor;
    use super::plan::Plan;
    use super::{select, shell};
    use drbd_conf::{effective, load};

    /// Compares each command's dry run on `node` with the recorded output of drbdadm 9.22 for DRBD 8.4
    /// (tests/conf/README.md).
    fn check_dry_runs(name: &str, calls: &str, option: Option<&str>, node: &str) {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/conf");
        let golden = std::fs::read_to_string(directory.join(format!("{calls}.dry-run"))).unwrap();
        let golden = without_secrets(&golden);
        let mut config = load(&directory.join(format!("{name}.conf"))).unwrap();
        effective::expand(&mut config);
        assert!(effective::resolve_resync_after(&mut config, node).is_empty());
        let mut checked = 0;
        for section in golden.split("## ").skip(1) {
            let (verb, expected) = section.split_once('\n').unwrap();
            let Parsed::Run(cli) =
                cli::parse(["-d", verb, "all"].into_iter().chain(option).map(Into::into).collect())
            else {
                panic!("{verb}")
            };
            let selected = select(&cli, &config, node).unwrap();
            let plan = Plan::new(&cli, &config, node);
            let mut lines = String::new();
            let status = Executor::printing_to(&cli, node, &mut lines).run(&plan, &selected);
            assert_eq!((lines.as_str(), status), (expected, Ok(0)), "{calls}: {verb}");
            checked += 1;
        }
        assert_eq!(checked, 31);
    }

    /// Compares dry runs of randomly generated configurations with drbd-utils, if it is installed.
    #[test]
    fn generated_configurations_match_drbd_utils() {
        const ORIGINAL: &str = "/lib/drbd/drbdadm-84";
        if !Path::new(ORIGINAL).exists() {
            eprintln!(
                "skip generated_configurations_match_drbd_utils: needs {ORIGINAL} (package drbd-utils)"
            );
            return;
        }
        for number in 1..=12 {
            let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/conf");
            let path = directory.join(format!("generated-{number:02}.conf"));
            let mut config = load(&path).unwrap();
            effective::expand(&mut config);
            for verb in ["up", "adjust", "down", "primary", "create-md"] {
                let mut original = std::process::Command::new(ORIGINAL);
                original.env("__DRBD_NODE__", "drbd0").arg("-c").arg(&path).args(["-d", verb, "all"]);
                let theirs = String::from_utf8(original.output().unwrap().stdout).unwrap();
                let theirs = without_secrets(&theirs.replace("/lib/drbd/drbdsetup-84", "drbdsetup-84"));
                let Parsed::Run(cli) = cli::parse(["-d", verb, "all"].map(Into::into).to_vec()) else {
                    panic!("{verb}")
                };
                let selected = select(&cli, &config, "drbd0").unwrap();
                let plan = Plan::new(&cli, &config, "drbd0");
                let mut lines = String::new();
                Executor::printing_to(&cli, "drbd0", &mut lines).run(&plan, &selected).unwrap();
                assert_eq!(lines, theirs, "{}: {verb}", path.display());
            }
        }
    }

    /// Replaces shared secrets, which drbd-utils prints and Lockstep hides.
    fn without_secrets(text: &str) -> String {
        const OPTION: &str = "--shared-secret=";
        let hidden = |word: &str| match word.strip_prefix(OPTION) {
            Some(secret) => format!("{OPTION}_hidden_{}", if secret.ends_with('\n') { "\n" } else { "" }),
            None => word.to_owned(),
        };
        let lines = text.split_inclusive('\n');
        lines.map(|line| line.split(' ').map(hidden).collect::<Vec<_>>().join(" ")).collect()
    }

    /// Compares the output of each `sh-*` command with the recorded output of drbd-utils.
    #[test]
    fn sh_commands_match_drbd_utils() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/conf");
        for name in ["tutorial", "tutorial-dual", "debian/drbd", "spelling-83", "spelling-84"] {
            let golden = std::fs::read_to_string(directory.join(format!("{name}.shell"))).unwrap();
            let mut config = load(&directory.join(format!("{name}.conf"))).unwrap();
            effective::expand(&mut config);
            for section in golden.split("## ").skip(1) {
                let (verb, expected) = section.split_once('\n').unwrap();
                let Parsed::Run(cli) = cli::parse([verb, "all"].map(Into::into).to_vec()) else {
                    panic!("{verb}")
                };
                let plan = Plan::new(&cli, &config, "drbd0");
                let text = shell::global_output(&cli, &config, "drbd0").unwrap_or_else(|| {
                    let selected = select(&cli, &config, "drbd0").unwrap();
                    selected
                        .iter()
                        .map(|&one| shell::resource_output(cli.verb, &plan, one).unwrap())
                        .collect()
                });
                assert_eq!(text, expected, "{name}: {verb}");
            }
        }
    }

    #[test]
    fn options_of_the_command_line_reach_drbdsetup() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/conf");
        let mut config = load(&directory.join("spelling-84.conf")).unwrap();
        effective::expand(&mut config);
        for (words, expected) in [
            ("disk-options --c-max-rate 10M pair/0", "drbdsetup-84 disk-options 10 --c-max-rate=10M\n"),
            ("-- --al-updates disk-options pair/1", "drbdsetup-84 disk-options 11 --al-updates\n"),
            (
                "net-options -W--shared-secret=x pair",
                "drbdsetup-84 net-options ipv6:\\[fd00::0004\\]:7791 ipv6:\\[fd00::3\\]:7791 --shared-secret=_hidden_\n",
            ),
            ("set-gi pair/0 A0:::: --force", "drbdmeta 10 v08 /dev/vg/a internal set-gi A0:::: --force\n"),
        ] {
            let words = std::iter::once("-d").chain(words.split(' ')).map(Into::into).collect();
            let Parsed::Run(cli) = cli::parse(words) else { panic!("{expected}") };
            let selected = select(&cli, &config, "drbd0").unwrap();
            let plan = Plan::new(&cli, &config, "drbd0");
            let mut lines = String::new();
            Executor::printing_to(&cli, "drbd0", &mut lines).run(&plan, &selected).unwrap();
            assert_eq!(lines, expected);
        }
        let words = ["net-options", "--ping-timeout=70000", "pair"].map(Into::into).to_vec();
        let Parsed::Exit { text, status: 1 } = cli::parse(words) else { panic!() };
        assert!(text.contains("--ping-timeout"), "{text}");
    }

    #[test]
    fn dry_runs_match_drbd_utils() {
        for name in ["tutorial", "tutorial-dual", "debian/drbd", "spelling-83", "spelling-84", "stacked"] {
            check_dry_runs(name, name, None, "drbd0");
        }
        check_dry_runs("stacked", "stacked-top", Some("--stacked"), "drbd0");
        check_dry_runs("floating", "floating", None, "172.16.16.4");
    }
}
