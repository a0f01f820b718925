//! `crm_attribute`: cluster properties, defaults and node attributes. `crm_master` and `crm_standby` are
//! short forms of it.

mod location;
mod properties;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{ArgAction, Parser};
use cluster_cib::Element;
use cluster_manager_api::{AttributeUpdate, Request};
use regex::Regex;

use crate::manager;
use crate::tool::attribute_set::{Selector, increment};
use crate::tool::{self, Failure, Output, OutputOptions};
use location::{Location, Section};

/// Query and change cluster properties, defaults and node attributes
#[derive(Clone, Debug, Parser)]
#[command(name = "crm_attribute", no_binary_name = true)]
struct CommandLine {
    /// Print the attribute, or all of them if none is named (the default)
    #[arg(short = 'G', long, alias = "get-value", overrides_with_all = ["update", "delete"])]
    query: bool,
    /// Set the attribute; `value++` and `value+=N` add to it
    #[arg(
        short = 'v',
        long,
        alias = "attr-value",
        value_name = "VALUE",
        allow_hyphen_values = true,
        overrides_with = "delete"
    )]
    update: Option<String>,
    /// Delete the attribute
    #[arg(short = 'D', long, alias = "delete-attr")]
    delete: bool,
    /// Describe the cluster properties
    #[arg(short = 'L', long, value_name = "TYPE", value_parser = ["cluster"], conflicts_with_all = ["update", "delete"])]
    list_options: Option<String>,
    /// With --list-options: also those that have no effect or are unsupported
    #[arg(short = 'a', long, requires = "list_options")]
    all: bool,
    /// The attribute's name
    #[arg(short = 'n', long, alias = "attr-name")]
    name: Option<String>,
    /// Act on all attributes that match this regular expression; only transient ones can be changed this way
    #[arg(short = 'P', long, value_name = "REGEX", conflicts_with = "name")]
    pattern: Option<Regex>,
    /// Act on the promotion score of this resource (default: OCF_RESOURCE_INSTANCE)
    #[arg(short = 'p', long, value_name = "RESOURCE", num_args = 0..=1, default_missing_value = "")]
    promotion: Option<String>,
    /// The id of the <nvpair>
    #[arg(short = 'i', long, alias = "attr-id")]
    id: Option<String>,
    /// The id of the attribute set; no effect on transient attributes
    #[arg(short = 's', long, value_name = "ID")]
    set_name: Option<String>,
    /// Act on an attribute of this node (default: the local node, if a node attribute is meant)
    #[arg(short = 'N', long, short_alias = 'U', alias = "node-uname")]
    node: Option<String>,
    /// `reboot` for a transient node attribute, `forever` for a permanent one
    #[arg(short = 'l', long, value_enum, ignore_case = true, overrides_with = "section")]
    lifetime: Option<Section>,
    /// The section of the CIB (default: crm_config, or nodes with --node)
    #[arg(short = 't', long = "type", value_name = "SECTION", value_enum, ignore_case = true)]
    section: Option<Section>,
    /// Act on the node's utilization
    #[arg(short = 'z', long)]
    utilization: bool,
    /// The value to print if the attribute is not set
    #[arg(short = 'd', long, value_name = "VALUE", allow_hyphen_values = true)]
    default: Option<String>,
    /// Print only values
    #[arg(short = 'q', long, short_alias = 'Q')]
    quiet: bool,
    /// No effect
    #[arg(short = 'V', long, action = ArgAction::Count)]
    verbose: u8,
    #[command(flatten)]
    output: OutputOptions,
}

/// The clap definition of `crm_attribute`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    tool::command::<CommandLine>()
}

pub fn master_command_line() -> clap::Command {
    command_line()
        .name("crm_master")
        .about("Query and change a resource's promotion score: crm_attribute --promotion")
}

pub fn standby_command_line() -> clap::Command {
    command_line()
        .name("crm_standby")
        .about("Query and change a node's standby mode: crm_attribute --name standby")
}

pub fn crm_attribute(args: Vec<OsString>) -> ExitCode {
    let line: CommandLine = tool::parse(&args);
    tool::run("crm_attribute", &args, &line.output, |output| line.execute(output))
}

pub fn crm_master(args: Vec<OsString>) -> ExitCode {
    // Only this form has -r.
    let renamed = |arg: &OsString| match arg.to_str() {
        Some("-r" | "--resource") => "--promotion".into(),
        Some(text) if text.starts_with("--resource=") => text.replacen("resource", "promotion", 1).into(),
        _ => arg.clone(),
    };
    let mut line: CommandLine = tool::parse(&Vec::from_iter(args.iter().map(renamed)));
    line.promotion.get_or_insert_default();
    tool::run("crm_master", &args, &line.output, |output| line.execute(output))
}

pub fn crm_standby(args: Vec<OsString>) -> ExitCode {
    let line = CommandLine { name: Some("standby".to_owned()), ..tool::parse(&args) };
    let in_section = |section: Section, default: Option<&str>| CommandLine {
        lifetime: line.lifetime.or(line.section).or(Some(section)),
        default: default.map(str::to_owned),
        ..line.clone()
    };
    tool::run("crm_standby", &args, &line.output, |output| match (&line.update, line.delete) {
        (Some(_), _) => in_section(Section::Nodes, None).execute(output),
        (None, true) => [Section::Nodes, Section::Status]
            .into_iter()
            .try_for_each(|section| in_section(section, None).execute(output)),
        (None, false) => in_section(Section::Nodes, None)
            .execute(output)
            .or_else(|_| in_section(Section::Status, Some("off")).execute(output)),
    })
}

impl CommandLine {
    fn is_change(&self) -> bool {
        self.update.is_some() || self.delete
    }

    fn promoted_resource(&self) -> Result<Option<String>, Failure> {
        match self.promotion.as_deref() {
            Some("") => std::env::var("OCF_RESOURCE_INSTANCE").map(Some).map_err(|_| {
                Failure::usage(
                    "OCF_RESOURCE_INSTANCE is not set: name an attribute with -n, or a resource with -p",
                )
            }),
            named => Ok(named.map(str::to_owned)),
        }
    }

    fn execute(&self, output: &mut Output) -> Result<(), Failure> {
        if self.list_options.is_some() {
            properties::list(self.all, output);
            return Ok(());
        }
        let resource = self.promoted_resource()?;
        let name: Option<String> = resource.as_ref().map(|id| format!("master-{id}")).or(self.name.clone());
        let section = match self.lifetime.or(self.section) {
            Some(Section::Tickets) => return Err(Failure::unsupported("a ticket")),
            Some(section) => section,
            None if resource.is_some() => Section::Status,
            None if self.node.is_some() || self.utilization => Section::Nodes,
            None => Section::CrmConfig,
        };
        let location = Location::new(section, self.node.as_deref(), self.utilization)?;
        let selector = Selector {
            tag: location.tag(),
            set_id: self
                .set_name
                .as_deref()
                .filter(|_| section != Section::Status || manager::file().is_some()),
            id: self.id.as_deref(),
            name: name.as_deref(),
        };
        if !self.is_change() {
            return self.print(&location, selector, output);
        } else if self.pattern.is_some() && section != Section::Status {
            return Err(Failure::usage(
                "--pattern can only query attributes, or change those with --lifetime reboot",
            ));
        }
        let is_absolute = self.update.as_ref().is_none_or(|value| increment("value", value).is_none());
        match name.as_deref() {
            Some(name) if section == Section::Status && is_absolute && manager::file().is_none() => {
                self.send_transient(name, resource)
            }
            _ => self.change(&location, selector, output),
        }
    }

    /// Agents do this in every monitor, so it does not read the CIB.
    fn send_transient(&self, name: &str, resource: Option<String>) -> Result<(), Failure> {
        let membership = tool::membership()?;
        let node = tool::cluster_node(&membership, self.node.as_deref())?;
        let request: Request = match resource {
            Some(resource) if node.id == membership.node => {
                let score = |text: &String| {
                    cluster_cib::score(text)
                        .ok_or_else(|| Failure::usage(format!("`{text}` is not a valid score")))
                };
                Request::Score { resource, score: self.update.as_ref().map(score).transpose()? }
            }
            _ if self.delete && !node.is_member => return Ok(()),
            _ => {
                let update = AttributeUpdate {
                    name: name.to_owned(),
                    value: self.update.clone(),
                    delay_ms: None,
                    is_private: false,
                };
                manager::attribute_request(&node.name, update)?
            }
        };
        manager::call(&request)?;
        Ok(())
    }

    fn matches<'e>(&self, selector: Selector<'_>, owner: &'e Element) -> Vec<&'e Element> {
        let fits = |pair: &&Element| {
            self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(pair.get("name").unwrap_or_default()))
        };
        selector.find(owner).into_iter().filter(fits).collect()
    }

    fn print(&self, location: &Location, selector: Selector<'_>, output: &mut Output) -> Result<(), Failure> {
        let mut cib = manager::query()?;
        let (owner, _) = location.owner(&mut cib)?;
        let mut pairs: Vec<(&str, &str)> = self
            .matches(selector, owner)
            .into_iter()
            .filter_map(|pair| pair.get("name").zip(pair.get("value")))
            .collect();
        if pairs.is_empty() {
            let missing = || Failure::not_found("Error performing operation: No such device or address");
            pairs.push((selector.name.unwrap_or_default(), self.default.as_deref().ok_or_else(missing)?));
        }
        let id: String = self.id.as_ref().map(|id| format!("id={id}")).unwrap_or_default();
        for (name, value) in pairs {
            let scope = location.scope();
            output.line(if self.quiet {
                value.to_owned()
            } else {
                format!("scope={scope} {id} name={name} value={value}")
            });
            let mut element = Element::new("attribute").with("name", name).with("value", value);
            element.attributes.extend(self.id.clone().map(|id| ("id".to_owned(), id)));
            output.element(element.with("scope", scope));
        }
        Ok(())
    }

    fn change(
        &self,
        location: &Location,
        selector: Selector<'_>,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let deleted = manager::transact(|cib| {
            // A deletion that finds nothing must not leave an empty section behind.
            let mut edited = cib.clone();
            let (owner, set_id) = location.owner(&mut edited)?;
            let ids: Vec<Option<String>> = match self.pattern {
                Some(_) => {
                    self.matches(selector, owner).iter().map(|pair| Some(pair.id().to_owned())).collect()
                }
                None => vec![self.id.clone()],
            };
            let mut deleted: Vec<Element> = Vec::new();
            for selector in ids.iter().map(|id| Selector { id: id.as_deref(), ..selector }) {
                match &self.update {
                    Some(value) => drop(selector.update(owner, &set_id, value)?),
                    None => deleted.extend(selector.delete(owner)?),
                }
            }
            if self.update.is_some() || !deleted.is_empty() {
                *cib = edited;
            }
            Ok::<_, Failure>(deleted)
        })?;
        if !self.quiet {
            for pair in deleted.iter() {
                let name = pair.get("name").unwrap_or_default();
                output.line(format!(
                    "Deleted {} {}: id={} name={name}",
                    location.scope(),
                    location.noun(),
                    pair.id()
                ));
            }
        }
        Ok(())
    }
}
