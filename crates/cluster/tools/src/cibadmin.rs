//! `cibadmin`: queries and edits the CIB as XML.

mod edit;
mod patch;
mod xpath;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgAction, ArgGroup, Parser};
use cluster_cib::Element;

use crate::manager;
use crate::tool::{self, Failure, Output, OutputOptions, exit};
use edit::Target;

/// The newest schema of Pacemaker 2.1.5.
pub const LATEST_SCHEMA: &str = "pacemaker-3.9";

const SECTIONS: [&str; 14] = [
    "cib",
    "all",
    "status",
    "configuration",
    "crm_config",
    "nodes",
    "resources",
    "constraints",
    "rsc_defaults",
    "op_defaults",
    "fencing-topology",
    "tags",
    "acls",
    "alerts",
];

/// Query and edit the cluster configuration as XML
#[derive(Debug, Parser)]
#[command(name = "cibadmin", no_binary_name = true, infer_long_args = true)]
#[command(group(ArgGroup::new("command").required(true)))]
struct CommandLine {
    /// Print the CIB, or a part of it
    #[arg(short = 'Q', long, group = "command")]
    query: bool,
    /// Add an object to a section; it must not exist yet
    #[arg(short = 'C', long, group = "command")]
    create: bool,
    /// Merge the input into the object with its tag and id
    #[arg(short = 'M', long, group = "command", short_alias = 'U', alias = "update")]
    modify: bool,
    /// Replace the CIB, a section, or the object with the input's tag and id
    #[arg(short = 'R', long, group = "command")]
    replace: bool,
    /// Delete the first object that has the input's tag and attributes, or that --xpath selects
    #[arg(short = 'D', long, group = "command")]
    delete: bool,
    /// Delete every object that --xpath selects; needs --force
    #[arg(short = 'd', long, group = "command", requires = "xpath")]
    delete_all: bool,
    /// Apply a patch in format 2, as crm_diff prints it
    #[arg(short = 'P', long, group = "command")]
    patch: bool,
    /// Erase the configuration; needs --force
    #[arg(short = 'E', long, group = "command")]
    erase: bool,
    /// Raise the epoch by one
    #[arg(short = 'B', long, group = "command")]
    bump: bool,
    /// Raise an older validate-with to pacemaker-3.9; needs --force
    #[arg(short = 'u', long, group = "command")]
    upgrade: bool,
    /// Print an empty CIB
    #[arg(short = 'a', long, group = "command", value_name = "SCHEMA", num_args = 0..=1, default_missing_value = LATEST_SCHEMA)]
    empty: Option<String>,
    /// Print the version and features
    #[arg(short = '!', long, group = "command")]
    features: bool,
    /// Unsupported
    #[arg(short = '5', long, group = "command", short_alias = '6', alias = "md5-sum-versioned")]
    md5_sum: bool,
    /// Read the input from this text
    #[arg(short = 'X', long, value_name = "XML")]
    xml_text: Option<String>,
    /// Read the input from this file
    #[arg(short = 'x', long, value_name = "FILE")]
    xml_file: Option<PathBuf>,
    /// Read the input from standard input
    #[arg(short = 'p', long)]
    xml_pipe: bool,
    /// Act on this section only
    #[arg(short = 'o', long, value_name = "SECTION", value_parser = SECTIONS, alias = "obj_type")]
    scope: Option<String>,
    /// Act on what this XPath 1.0 expression selects, instead of a section
    #[arg(short = 'A', long, value_name = "XPATH")]
    xpath: Option<String>,
    /// Let --modify create the object
    #[arg(short = 'c', long)]
    allow_create: bool,
    /// Print objects without their children
    #[arg(short = 'n', long)]
    no_children: bool,
    /// Print the paths of the objects that --xpath selects
    #[arg(short = 'e', long, requires = "xpath")]
    node_path: bool,
    /// Confirm a dangerous command
    #[arg(short = 'f', long)]
    force: bool,
    /// Unsupported, as there are no ACLs
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// Unsupported, as there are no ACLs
    #[arg(short = 'S', long, value_name = "STYLE", num_args = 0..=1, default_missing_value = "auto", require_equals = true)]
    show_access: Option<String>,
    /// No effect: all members have the same CIB
    #[arg(short = 'l', long)]
    local: bool,
    /// No effect: all members have the same CIB
    #[arg(short = 'N', long, value_name = "NODE")]
    node: Option<String>,
    /// No effect: every call waits for its result
    #[arg(short = 's', long)]
    sync_call: bool,
    /// Give up after this many seconds
    #[arg(short = 't', long, value_name = "SECONDS")]
    timeout: Option<u32>,
    /// No effect
    #[arg(short = 'V', long, action = ArgAction::Count)]
    verbose: u8,
}

/// The clap definition of `cibadmin`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    tool::command::<CommandLine>()
}

pub fn cibadmin(args: Vec<OsString>) -> ExitCode {
    let line: CommandLine = tool::parse(&args);
    if let Some(seconds) = line.timeout.filter(|seconds| *seconds > 0) {
        tool::give_up_after("cibadmin", std::time::Duration::from_secs(seconds.into()));
    }
    tool::run("cibadmin", &args, &OutputOptions::default(), |output| line.execute(output))
}

impl CommandLine {
    fn execute(&self, output: &mut Output) -> Result<(), Failure> {
        if self.user.is_some() || self.show_access.is_some() {
            return Err(Failure::unsupported("access control with ACLs (--user, --show-access)"));
        } else if self.md5_sum {
            return Err(Failure::unsupported("--md5-sum"));
        } else if (self.erase || self.upgrade || self.delete_all) && !self.force {
            return Err(Failure::dangerous());
        } else if self.erase && !matches!(self.target(), Target::Whole | Target::Section("configuration")) {
            return Err(Failure::usage(
                "--erase erases the whole configuration; use --replace or --delete for a part",
            ));
        }
        if self.features {
            let build = env!("CARGO_PKG_VERSION");
            output.line(format!(
                "Pacemaker {} (Build: lockstep-{build}): corosync-ge-2 systemd",
                tool::PACEMAKER_VERSION
            ));
        } else if let Some(schema) = &self.empty {
            output.line(empty(schema).to_string());
        } else if self.query {
            self.print(&manager::query()?, output)?;
        } else {
            let input = tool::read_xml(
                self.xml_file.as_deref(),
                self.xml_text.as_deref(),
                self.xml_pipe,
                exit::CONFIG,
            )?;
            if self.force {
                manager::overrule_safeguard();
            }
            manager::transact(|cib| self.edit(cib, input.as_ref()))?;
        }
        Ok(())
    }

    fn target(&self) -> Target<'_> {
        match (&self.xpath, self.scope.as_deref()) {
            (Some(xpath), _) => Target::XPath(xpath),
            (None, None | Some("cib" | "all")) => Target::Whole,
            (None, Some(section)) => Target::Section(section),
        }
    }

    fn print(&self, cib: &Element, output: &mut Output) -> Result<(), Failure> {
        let paths = self.target().require(cib)?;
        if self.node_path {
            paths.iter().for_each(|path| output.line(xpath::spell(cib, path)));
            return Ok(());
        }
        let shown = |path: &xpath::Path| match xpath::element(cib, path) {
            found if self.no_children => {
                Element { attributes: found.attributes.clone(), ..Element::new(&found.name) }
            }
            found => found.clone(),
        };
        match &paths[..] {
            [only] => output.line(shown(only).to_string()),
            _ => output.line(Element::new("xpath-query").with_children(paths.iter().map(shown)).to_string()),
        }
        Ok(())
    }

    fn edit(&self, cib: &mut Element, input: Option<&Element>) -> Result<(), Failure> {
        let needed = || input.ok_or_else(|| Failure::usage("Please supply XML to process with -X, -x or -p"));
        let had_duplicate = cluster_cib::duplicate_id(cib).is_some();
        let target = self.target();
        let sections = mandatory_sections(cib);
        if self.create {
            edit::create(cib, target, needed()?)?;
        } else if self.modify {
            edit::modify(cib, target, needed()?, self.allow_create)?;
        } else if self.replace {
            // A file is loaded whatever its version, because that is how a backup is restored.
            let accepts_older = self.xml_file.is_some() && manager::file().is_none();
            edit::replace(cib, target, needed()?, accepts_older)?;
            if !self.force && manager::file().is_none() && manager::erases_running_resources(cib)? {
                return Err(Failure::dangerous());
            }
        } else if self.patch {
            patch::apply(cib, needed()?)?;
        } else if self.erase {
            edit::erase(cib);
        } else if self.bump {
            edit::raise(cib, "epoch");
        } else if self.upgrade {
            // Pacemaker 3's schema changes defaults, so no CIB is raised to it.
            if cluster_cib::schema(cib) < cluster_cib::schema(&empty(LATEST_SCHEMA)) {
                cib.set("validate-with", LATEST_SCHEMA);
            }
        } else if let Target::XPath(xpath) = target {
            edit::delete_selected(cib, xpath, self.delete_all)?;
        } else {
            edit::delete(cib, target, needed()?)?;
        }
        if let Some(lost) = sections.into_iter().find(|section| !mandatory_sections(cib).contains(section)) {
            let why =
                format!("Update does not conform to the configured schema: the section `{lost}` is required");
            return Err(Failure::new(exit::CONFIG, why));
        }
        match cluster_cib::duplicate_id(cib).filter(|_| !had_duplicate) {
            Some(id) => Err(Failure::new(
                exit::CONFIG,
                format!("the duplicate id `{id}` is unsupported: every id must be unique"),
            )),
            None => Ok(()),
        }
    }
}

/// Those of the sections that the schema demands which the CIB has.
fn mandatory_sections(cib: &Element) -> Vec<&'static str> {
    let has = |name: &&str| cib.child("configuration").is_some_and(|own| own.child(name).is_some());
    cluster_cib::MANDATORY_SECTIONS.into_iter().filter(has).collect()
}

/// A CIB without any configuration.
pub fn empty(schema: &str) -> Element {
    let mut cib = cluster_cib::empty().with("validate-with", schema).with("epoch", "1");
    cib.child_mut("status");
    cib
}
