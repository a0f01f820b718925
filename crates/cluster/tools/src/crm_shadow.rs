//! `crm_shadow`: copies of the CIB in which changes are prepared. crmsh's `cib` commands use them.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::{ArgAction, ArgGroup, Parser};
use cluster_cib::Element;

use crate::manager;
use crate::tool::{self, Failure, Output, OutputOptions, exit};

/// Prepare changes in a copy of the CIB, which the tools use while CIB_shadow names it
#[derive(Debug, Parser)]
#[command(name = "crm_shadow", no_binary_name = true, infer_long_args = true)]
#[command(group(ArgGroup::new("command").required(true)))]
struct CommandLine {
    /// Copy the cluster's CIB to a new shadow
    #[arg(short = 'c', long, group = "command", value_name = "NAME", value_parser = name)]
    create: Option<String>,
    /// Create an empty shadow
    #[arg(short = 'e', long, group = "command", value_name = "NAME", value_parser = name)]
    create_empty: Option<String>,
    /// Copy the cluster's CIB over a shadow
    #[arg(short = 'r', long, group = "command", value_name = "NAME", value_parser = name)]
    reset: Option<String>,
    /// Replace the cluster's configuration with a shadow's; needs --force
    #[arg(short = 'C', long, group = "command", value_name = "NAME", value_parser = name)]
    commit: Option<String>,
    /// Delete a shadow; needs --force
    #[arg(short = 'D', long, group = "command", value_name = "NAME", value_parser = name)]
    delete: Option<String>,
    /// Print the command that selects a shadow
    #[arg(short = 's', long, group = "command", value_name = "NAME", value_parser = name)]
    switch: Option<String>,
    /// Print the selected shadow's name
    #[arg(short = 'w', long, group = "command")]
    which: bool,
    /// Print the selected shadow's path
    #[arg(short = 'F', long, group = "command")]
    file: bool,
    /// Print the selected shadow
    #[arg(short = 'p', long, group = "command")]
    display: bool,
    /// Unsupported
    #[arg(short = 'd', long, group = "command", visible_short_alias = 'E', visible_alias = "edit")]
    diff: bool,
    /// Unsupported: the status cannot be committed
    #[arg(short = 'a', long)]
    all: bool,
    /// The schema of an empty shadow
    #[arg(short = 'v', long, value_name = "SCHEMA", default_value = crate::cibadmin::LATEST_SCHEMA)]
    validate_with: String,
    /// Confirm a dangerous command, or overwrite a shadow
    #[arg(short = 'f', long)]
    force: bool,
    /// No effect: a shell is never started
    #[arg(short = 'b', long)]
    batch: bool,
    /// No effect
    #[arg(short = 'V', long, action = ArgAction::Count)]
    verbose: u8,
}

fn name(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.contains('/') {
        Err("expected a name without `/`")
    } else {
        Ok(text.to_owned())
    }
}

/// The clap definition of `crm_shadow`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    tool::command::<CommandLine>()
}

pub fn crm_shadow(args: Vec<OsString>) -> ExitCode {
    let line: CommandLine = tool::parse(&args);
    tool::run("crm_shadow", &args, &OutputOptions::default(), |output| line.execute(output))
}

fn load(name: &str) -> Result<Element, Failure> {
    let path = manager::shadow_file(name);
    Ok(tool::read_xml(Some(&path), None, false, exit::NO_SUCH_OBJECT)?.unwrap_or_default())
}

fn primitive_ids(cib: &Element) -> BTreeSet<&str> {
    let elements = cib.all("configuration").flat_map(Element::descendants);
    elements.filter(|element| element.name == "primitive").map(Element::id).collect()
}

impl CommandLine {
    fn execute(&self, output: &mut Output) -> Result<(), Failure> {
        if self.diff || self.all {
            return Err(Failure::unsupported("each of --diff, --edit and --all"));
        } else if (self.commit.is_some() || self.delete.is_some()) && !self.force {
            return Err(Failure { status: exit::USAGE, ..Failure::dangerous() });
        }
        if let Some(name) =
            [&self.create, &self.create_empty, &self.reset, &self.switch].into_iter().flatten().next()
        {
            self.prepare(name)?;
            output.line(format!("To use the shadow, run:\n  CIB_shadow={name} ; export CIB_shadow"));
        } else if let Some(name) = &self.commit {
            let shadow = load(name)?;
            let configuration = shadow
                .child("configuration")
                .ok_or_else(|| Failure::new(exit::CONFIG, "the shadow has no <configuration>"))?;
            if manager::erases_running_resources(&shadow)? {
                let why = "the shadow has no resources, and the cluster runs some: stop them first";
                return Err(Failure::new(exit::UNSAFE, why));
            }
            let removed = manager::transact_live(|cib| {
                let removed = Vec::from_iter(&primitive_ids(cib) - &primitive_ids(&shadow)).join(", ");
                *cib.child_mut("configuration") = configuration.clone();
                Ok::<_, Failure>(removed)
            })?;
            if !removed.is_empty() {
                eprintln!(
                    "WARNING: the commit has removed these resources, which the shadow lacks: {removed}"
                );
            }
        } else if let Some(name) = &self.delete {
            let path = manager::shadow_file(name);
            std::fs::remove_file(&path)
                .map_err(|why| Failure::not_found(format!("{}: {why}", path.display())))?;
        } else {
            let name = std::env::var("CIB_shadow")
                .map_err(|_| Failure::not_found("No active shadow configuration defined"))?;
            output.line(match (self.which, self.file) {
                (true, _) => name,
                (_, true) => manager::shadow_file(&name).display().to_string(),
                _ => load(&name)?.to_string(),
            });
        }
        Ok(())
    }

    fn prepare(&self, name: &str) -> Result<(), Failure> {
        let path = manager::shadow_file(name);
        if self.switch.is_some() {
            load(name).map(drop)
        } else if self.reset.is_none() && !self.force && path.exists() {
            Err(Failure::new(
                exit::CANNOT_CREATE,
                format!("the shadow `{name}` exists: overwrite it with --force"),
            ))
        } else if self.create_empty.is_some() {
            tool::save(&path, &crate::cibadmin::empty(&self.validate_with))
        } else {
            tool::save(&path, &manager::cib_with_status(&manager::status()?)?)
        }
    }
}
