//! `crm_verify`: checks a CIB for settings that are invalid or unsupported.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgAction, Parser};

use crate::manager;
use crate::tool::{self, Failure, OutputOptions, exit};

/// Check a configuration for invalid and unsupported settings
#[derive(Debug, Parser)]
#[command(name = "crm_verify", no_binary_name = true)]
struct CommandLine {
    /// Check the running cluster's configuration
    #[arg(short = 'L', long, group = "source")]
    live_check: bool,
    /// Check this file
    #[arg(short = 'x', long, group = "source", value_name = "FILE")]
    xml_file: Option<PathBuf>,
    /// Check standard input
    #[arg(short = 'p', long, group = "source")]
    xml_pipe: bool,
    /// Check this text
    #[arg(short = 'X', long, group = "source", value_name = "XML")]
    xml_text: Option<String>,
    /// Save the checked CIB in this file
    #[arg(short = 'S', long, value_name = "FILE")]
    save_xml: Option<PathBuf>,
    /// Also print warnings
    #[arg(short = 'V', long, action = ArgAction::Count)]
    verbose: u8,
    #[command(flatten)]
    output: OutputOptions,
}

/// The clap definition of `crm_verify`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    tool::command::<CommandLine>()
}

pub fn crm_verify(args: Vec<OsString>) -> ExitCode {
    let line: CommandLine = tool::parse(&args);
    tool::run("crm_verify", &args, &line.output, |_| line.execute())
}

impl CommandLine {
    fn execute(&self) -> Result<(), Failure> {
        let cib = match tool::read_xml(
            self.xml_file.as_deref(),
            self.xml_text.as_deref(),
            self.xml_pipe,
            exit::ERROR,
        )? {
            Some(cib) => cib,
            None if self.live_check => manager::query()?,
            None => return Err(Failure::new(exit::ERROR, "name the configuration with -L, -x, -p or -X")),
        };
        if cib.name != "cib" || cib.child("configuration").is_none() {
            return Err(Failure::new(exit::CONFIG, "expected a <cib> with a <configuration>"));
        }
        if let Some(path) = &self.save_xml {
            tool::save(path, &cib)?;
        }
        let reading = cluster_cib::read(&cib, &jiff::ZonedDateTime::now());
        if self.verbose > 0 {
            reading.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
        }
        let duplicate = cluster_cib::duplicate_id(&cib).map(|id| format!("the id `{id}` is not unique"));
        let errors: String =
            manager::findings(&reading).chain(duplicate).map(|error| format!("\nerror: {error}")).collect();
        if errors.is_empty() {
            return Ok(());
        }
        Err(Failure::new(exit::CONFIG, format!("Errors found during check: config not valid{errors}")))
    }
}
