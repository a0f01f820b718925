//! `cibadmin`: prints or replaces the CIB as XML.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use cluster_cib::Element;
use cluster_cib::table::{self, Row, Scope};
use support::Support;

use crate::{CommandResult, old_manager as manager};

/// Query or replace the cluster configuration as XML
#[derive(Debug, Parser)]
#[command(name = "cibadmin", no_binary_name = true)]
struct CommandLine {
    /// Print the configuration
    #[arg(short = 'Q', long, required_unless_present = "replace")]
    query: bool,
    /// Replace the configuration with a file
    #[arg(short = 'R', long, requires = "xml_file", conflicts_with = "query")]
    replace: bool,
    /// Print only this section: nodes, resources, constraints, crm_config, rsc_defaults or op_defaults
    #[arg(short = 'o', long, value_name = "SECTION", requires = "query")]
    scope: Option<String>,
    /// The XML file with the new configuration
    #[arg(short = 'x', long, value_name = "FILE")]
    xml_file: Option<PathBuf>,
}

/// The clap definition of `cibadmin`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

pub fn cibadmin(args: Vec<OsString>) -> ExitCode {
    let line: CommandLine = cli::parse(args, 2);
    crate::pacemaker_exit_status(
        "cibadmin",
        if line.replace { replace(&line) } else { query(line.scope.as_deref()) },
    )
}

fn query(scope: Option<&str>) -> CommandResult {
    let cib = manager::cib(&manager::status()?)?;
    let Some(scope) = scope else {
        print!("{cib}");
        return Ok(());
    };
    let found = cib.child("configuration").and_then(|configuration| configuration.child(scope));
    print!("{}", found.ok_or_else(|| format!("there is no section `{scope}`"))?);
    Ok(())
}

fn replace(line: &CommandLine) -> CommandResult {
    let file = line.xml_file.as_ref().expect("clap requires it");
    let in_file = |why: &dyn std::fmt::Display| format!("{}: {why}", file.display());
    let bytes: Vec<u8> = std::fs::read(file).map_err(|why| in_file(&why))?;
    let new = Element::from_bytes(&bytes).map_err(|why| in_file(&why))?;
    if let Some(id) = cluster_cib::duplicate_id(&new) {
        return Err(
            in_file(&format!("the duplicate id `{id}` is unsupported: every id must be unique")).into()
        );
    }
    let configuration = new.child("configuration");
    let configuration = configuration.ok_or_else(|| in_file(&"expected a <cib> with a <configuration>"))?;
    manager::change(|cib| {
        *cib.child_mut("configuration") = configuration.clone();
        // Keep the cluster's own version and bookkeeping attributes. Everything else in the file is validated
        // like the configuration.
        let is_record = |name: &str| {
            let support = table::find(Scope::Attribute("cib"), name).map(Row::support);
            matches!(support, Some(Support::Implemented | Support::NoEffect(_)))
        };
        cib.attributes.retain(|(name, _)| is_record(name));
        cib.attributes.extend(new.attributes.iter().filter(|(name, _)| !is_record(name)).cloned());
        cib.children.retain(|child| ["configuration", "status"].contains(&child.name.as_str()));
        let others = new
            .children
            .iter()
            .filter(|child| !std::ptr::eq(*child, configuration) && child.name != "status");
        cib.children.extend(others.cloned());
        Ok(())
    })?;
    Ok(())
}
