//! The command line of `crm_mon`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, ArgMatches, Parser, ValueEnum};

use crate::display::{Options, Section};

const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Show nodes, resources and failures
#[derive(Parser)]
#[command(name = "crm_mon")]
#[command(after_help = format!("The sections are all, none, default, bans:PREFIX, {}.", section_names()))]
pub struct CommandLine {
    /// Print once and exit. This is the default unless the output is a terminal
    #[arg(short = '1', long)]
    pub one_shot: bool,
    /// Refresh at this interval, such as 500ms or 5s (default on a terminal: 1s)
    #[arg(short, long, value_name = "TIME", value_parser = interval)]
    pub interval: Option<Duration>,
    /// The format; only `console` refreshes
    #[arg(long, value_name = "FORMAT", default_value = "console")]
    pub output_as: Format,
    /// Write once to this file instead of standard output (`-`)
    #[arg(long, value_name = "FILE")]
    pub output_to: Option<PathBuf>,
    /// Print the older XML format, whose root element is `crm_mon`
    #[arg(short = 'X', long, conflicts_with = "output_as")]
    pub as_xml: bool,
    /// Print one line for Nagios, and exit with 0 (OK), 1 (warning) or 2 (critical)
    #[arg(short, long, conflicts_with_all = ["output_as", "as_xml"])]
    pub simple_status: bool,
    /// Include inactive resources
    #[arg(short = 'r', long)]
    inactive: bool,
    /// List resources below their nodes
    #[arg(short = 'n', long)]
    group_by_node: bool,
    /// Show node ids, each clone instance, and failures as they are recorded
    #[arg(short = 'R', long)]
    show_detail: bool,
    /// Count resources by their agents instead of listing them
    #[arg(short, long)]
    brief: bool,
    /// Show fail counts
    #[arg(short, long)]
    failcounts: bool,
    /// Show each resource's operations
    #[arg(short, long)]
    operations: bool,
    /// Show operations with their times and results
    #[arg(short, long)]
    timing_details: bool,
    /// Show node attributes
    #[arg(short = 'A', long)]
    show_node_attributes: bool,
    /// Show the constraints that ban resources from nodes, or those whose ids start with PREFIX
    #[arg(short = 'L', long, value_name = "PREFIX", num_args = 0..=1, default_missing_value = "", require_equals = true)]
    neg_locations: Option<String>,
    /// Show fencing: 0 none, 1 failed and pending (the default), 2 also successful, 3 every action
    #[arg(short = 'm', long, value_name = "LEVEL", num_args = 0..=1, default_missing_value = "2")]
    #[arg(value_parser = clap::value_parser!(u8).range(0..=3))]
    fence_history: Option<u8>,
    /// Show tickets, of which Lockstep has none
    #[arg(short = 'c', long)]
    tickets: bool,
    /// Leave out the cluster summary
    #[arg(short = 'D', long)]
    hide_headers: bool,
    /// Leave out the times in the cluster summary
    #[arg(short = 'Q', long)]
    quiet: bool,
    /// Add sections
    #[arg(short = 'I', long, value_name = "SECTIONS", value_delimiter = ',', value_parser = section_name)]
    include: Vec<String>,
    /// Remove sections
    #[arg(short = 'U', long, value_name = "SECTIONS", value_delimiter = ',', value_parser = section_name)]
    exclude: Vec<String>,
    /// Show only this node, or the nodes with this tag
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Show only this resource, or the resources with this tag
    #[arg(long, value_name = "RESOURCE")]
    pub resource: Option<String>,
    /// The same as --output-as=text
    #[arg(short = 'N', long)]
    pub disable_ncurses: bool,
    /// No effect: pending actions are always shown
    #[arg(short = 'j', long)]
    pending: bool,
    /// No effect: there is no debug output
    #[arg(short = 'V', long, action = ArgAction::Count)]
    verbose: u8,
}

#[derive(Clone, Copy, Eq, PartialEq, ValueEnum)]
pub enum Format {
    Console,
    Text,
    Xml,
    None,
}

/// Pacemaker's options that are refused, each with its letter if it has one.
pub const UNSUPPORTED: &[(&str, Option<char>)] = &[
    ("as-html", None),
    ("daemonize", Some('d')),
    ("external-agent", Some('E')),
    ("external-recipient", Some('e')),
    ("html-cgi", None),
    ("html-stylesheet", None),
    ("html-title", None),
    ("pid-file", Some('p')),
    ("text-fancy", None),
    ("watch-fencing", Some('W')),
    ("web-cgi", Some('w')),
];

/// Turns `-LPREFIX` into `-L=PREFIX`. Pacemaker takes the rest of the word, also after other letters.
pub fn separate_ban_prefix(word: OsString) -> OsString {
    let is_flag = |letter: char| "1AbcDfjNnoQRrtV".contains(letter);
    let parts = word.to_str().and_then(|word| word.strip_prefix('-')?.split_once('L'));
    match parts.filter(|(flags, prefix)| {
        flags.chars().all(is_flag) && !prefix.is_empty() && !prefix.starts_with('=')
    }) {
        Some((flags, prefix)) => format!("-{flags}L={prefix}").into(),
        None => word,
    }
}

fn section_names() -> String {
    Section::NAMES.iter().map(|(name, _)| *name).collect::<Vec<&str>>().join(", ")
}

fn section_name(name: &str) -> Result<String, String> {
    let is_known: bool = ["all", "none", "default"].contains(&name)
        || name.starts_with("bans:")
        || Section::NAMES.iter().any(|(own, _)| *own == name);
    is_known
        .then(|| name.to_owned())
        .ok_or_else(|| format!("the sections are all, none, default, {}", section_names()))
}

fn interval(text: &str) -> Result<Duration, &'static str> {
    cluster_cib::duration(text)
        .filter(|time| *time >= INTERVAL_MIN)
        .ok_or("expected a time of 100ms or more, such as 5s")
}

impl CommandLine {
    pub fn is_xml(&self) -> bool {
        self.as_xml || self.output_as == Format::Xml
    }

    /// The display's options, apart from the filters, which depend on the CIB's tags.
    pub fn options(&self, matches: &ArgMatches) -> Options {
        let default: BTreeSet<Section> = if self.is_xml() { Section::all() } else { Section::usual() };
        let mut options: Options = Options {
            sections: default.clone(),
            shows_inactive: self.inactive || self.is_xml(),
            shows_detail: self.show_detail,
            shows_timing: self.timing_details,
            shows_all_fencing: self.fence_history == Some(3) || self.is_xml(),
            groups_by_node: self.group_by_node,
            is_brief: self.brief,
            ban_prefix: self.neg_locations.clone().unwrap_or_default(),
            ..Options::default()
        };
        for (is_included, name) in self.section_changes(matches) {
            let (name, prefix): (&str, Option<&str>) =
                name.split_once(':').map_or((name, None), |(name, prefix)| (name, Some(prefix)));
            prefix.into_iter().for_each(|prefix| prefix.clone_into(&mut options.ban_prefix));
            let named: BTreeSet<Section> = match name {
                "all" | "none" => Section::all(),
                "default" => default.clone(),
                _ => Section::NAMES
                    .iter()
                    .filter(|(own, _)| *own == name)
                    .flat_map(|(_, own)| *own)
                    .copied()
                    .collect(),
            };
            match is_included == (name != "none") {
                true => options.sections.extend(named),
                false => options.sections.retain(|section| !named.contains(section)),
            }
        }
        options
    }

    /// Whether each named section is added or removed: first by the flags, then from left to right.
    fn section_changes(&self, matches: &ArgMatches) -> Vec<(bool, &str)> {
        let flags: [(bool, (bool, &str)); 8] = [
            (self.failcounts, (true, "failcounts")),
            (self.operations || self.timing_details, (true, "operations")),
            (self.show_node_attributes, (true, "attributes")),
            (self.neg_locations.is_some(), (true, "bans")),
            (self.fence_history == Some(0), (false, "fencing")),
            (self.fence_history >= Some(2), (true, "fencing")),
            (self.hide_headers, (false, "summary")),
            (self.quiet, (false, "times")),
        ];
        let mut listed: Vec<(usize, (bool, &str))> = Vec::new();
        for (id, names, is_included) in [("include", &self.include, true), ("exclude", &self.exclude, false)]
        {
            let positions = matches.indices_of(id).into_iter().flatten();
            listed.extend(
                positions.zip(names).map(|(position, name)| (position, (is_included, name.as_str()))),
            );
        }
        listed.sort_unstable();
        let flagged = flags.into_iter().filter(|(is_given, _)| *is_given).map(|(_, change)| change);
        flagged.chain(listed.into_iter().map(|(_, change)| change)).collect()
    }
}
