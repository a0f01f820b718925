//! `attrd_updater`: transient node attributes, with dampening.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgAction, Parser};
use cluster_cib::Element;
use cluster_manager_api::AttributeUpdate;

use crate::manager;
use crate::tool::attribute_set::{increment, incremented};
use crate::tool::{self, Failure, Output, OutputOptions, exit};

/// Query and change transient node attributes
#[derive(Debug, Parser)]
#[command(name = "attrd_updater", no_binary_name = true)]
struct CommandLine {
    /// The attribute's name
    #[arg(short = 'n', long, required_unless_present = "refresh")]
    name: Option<String>,
    /// Print the attribute's latest value (the default)
    #[arg(short = 'Q', long, group = "command")]
    query: bool,
    /// Set the attribute; `value++` and `value+=N` add to it
    #[arg(
        short = 'U',
        long,
        short_alias = 'v',
        group = "command",
        value_name = "VALUE",
        allow_hyphen_values = true
    )]
    update: Option<String>,
    /// Set the attribute and its delay
    #[arg(short = 'B', long, group = "command", value_name = "VALUE", allow_hyphen_values = true)]
    update_both: Option<String>,
    /// Set only the attribute's delay
    #[arg(short = 'Y', long, group = "command", requires = "delay")]
    update_delay: bool,
    /// Delete the attribute
    #[arg(short = 'D', long, group = "command")]
    delete: bool,
    /// No effect: the status section cannot get out of date
    #[arg(short = 'R', long, group = "command")]
    refresh: bool,
    /// How long the scheduler keeps the previous value
    #[arg(short = 'd', long, value_name = "DURATION", value_parser = tool::duration)]
    delay: Option<Duration>,
    /// The node (default: the local one)
    #[arg(short = 'N', long)]
    node: Option<String>,
    /// Query all nodes
    #[arg(short = 'A', long)]
    all: bool,
    /// Keep a new attribute out of the CIB, and so from the scheduler
    #[arg(short = 'p', long)]
    private: bool,
    /// No effect: a node has one set of transient attributes
    #[arg(short = 's', long, value_name = "ID")]
    set: Option<String>,
    /// No effect, as in Pacemaker
    #[arg(short = 'l', long, short_alias = 'S', alias = "section")]
    lifetime: Option<String>,
    /// No effect
    #[arg(short = 'q', long)]
    quiet: bool,
    /// No effect
    #[arg(short = 'V', long, action = ArgAction::Count)]
    verbose: u8,
    #[command(flatten)]
    output: OutputOptions,
}

/// The clap definition of `attrd_updater`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    tool::command::<CommandLine>()
}

pub fn attrd_updater(args: Vec<OsString>) -> ExitCode {
    let line: CommandLine = tool::parse(&args);
    tool::run("attrd_updater", &args, &line.output, |output| line.execute(output))
}

impl CommandLine {
    fn execute(&self, output: &mut Output) -> Result<(), Failure> {
        let named = self.node.as_deref().filter(|name| !["", "auto", "localhost"].contains(name));
        let node = tool::cluster_node(&tool::membership()?, named)?;
        let Some(name) = self.name.as_deref().filter(|_| !self.refresh) else { return Ok(()) };
        let current = || Ok::<_, Failure>(values(name)?.remove(&node.name));
        let value: Option<String> = match self.update.as_ref().or(self.update_both.as_ref()) {
            Some(sum) if increment("value", sum).is_some() => {
                Some(incremented("value", current()?.as_deref(), sum))
            }
            Some(value) => Some(value.clone()),
            None if self.update_delay => current()?,
            None if self.delete && node.is_member => None,
            None if self.delete => return Ok(()),
            None => return self.print(name, &node.name, output),
        };
        let delay_ms = self.delay.map(|delay| delay.as_millis() as u64);
        let update = AttributeUpdate { name: name.to_owned(), value, delay_ms, is_private: self.private };
        manager::call(&manager::attribute_request(&node.name, update)?)?;
        Ok(())
    }

    fn print(&self, name: &str, node: &str, output: &mut Output) -> Result<(), Failure> {
        let mut values = values(name)?;
        if values.is_empty() {
            return Err(Failure::new(
                exit::CONFIG,
                format!("Could not query value of {name}: attribute does not exist"),
            ));
        } else if !self.all {
            values = [(node.to_owned(), values.remove(node).unwrap_or_default())].into();
        }
        for (host, value) in values {
            output.line(format!("name=\"{name}\" host=\"{host}\" value=\"{value}\""));
            output.element(
                Element::new("attribute").with("name", name).with("value", value).with("host", host),
            );
        }
        Ok(())
    }
}

/// The latest value of an attribute, by the names of the nodes that have one.
fn values(name: &str) -> Result<BTreeMap<String, String>, Failure> {
    let status = manager::status()?;
    let mut values: BTreeMap<String, String> = BTreeMap::new();
    // Fail counts and some promotion scores are derived from the resources' reports.
    if ["fail-count-", "last-failure-", "master-"].iter().any(|prefix| name.starts_with(prefix)) {
        let configuration =
            cluster_cib::read(&manager::cib(&status)?, &jiff::ZonedDateTime::now()).configuration;
        let nodes = status.section(&configuration).nodes.into_iter();
        values.extend(nodes.filter_map(|mut node| Some((node.name, node.attributes.remove(name)?))));
    }
    values.extend(
        status
            .attributes
            .iter()
            .filter_map(|(node, own)| Some((node.clone(), own.get(name)?.value.clone()?))),
    );
    Ok(values)
}
