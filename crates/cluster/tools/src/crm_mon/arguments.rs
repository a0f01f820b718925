//! The command line of `crm_mon`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgAction, ArgMatches, Parser, ValueEnum};

use super::html::Page;
use crate::display::{Options, Section};

const INTERVAL_MIN: Duration = Duration::from_millis(100);

const DEFAULT_FILE_INTERVAL: Duration = Duration::from_secs(5);

/// Show nodes, resources and failures
#[derive(Clone, Parser)]
#[command(name = "crm_mon", disable_help_flag = true)]
#[command(after_help = format!("The sections are all, none, default, bans:PREFIX, {}.", section_names()))]
pub struct CommandLine {
    /// Print once and exit. This is the default unless the output is a terminal
    #[arg(short = '1', long)]
    pub one_shot: bool,
    /// Refresh at this interval, such as 500ms or 5s (default on a terminal: 1s; with --daemonize: 5s)
    #[arg(short, long, value_name = "TIME", value_parser = interval)]
    pub interval: Option<Duration>,
    /// The format; only `console` refreshes
    #[arg(long, value_name = "FORMAT", default_value = "console")]
    pub output_as: Format,
    /// Write to this file instead of standard output (`-`); only once, unless with --daemonize
    #[arg(long, value_name = "FILE")]
    output_to: Option<PathBuf>,
    /// The same as --output-as=html --output-to=FILE
    #[arg(short = 'h', long, value_name = "FILE", conflicts_with = "as_xml")]
    as_html: Option<PathBuf>,
    /// Print HTML behind a CGI header
    #[arg(short = 'w', long, visible_alias = "html-cgi")]
    web_cgi: bool,
    /// The title of the HTML page
    #[arg(long, value_name = "TITLE", default_value = "Cluster Status")]
    html_title: String,
    /// A style sheet for the HTML page
    #[arg(long, value_name = "URI")]
    html_stylesheet: Option<String>,
    /// Run in the background: rewrite the output file after each change and at the interval, and call the external agent
    #[arg(short, long)]
    pub daemonize: bool,
    /// With --daemonize: stay in the foreground
    #[arg(long, requires = "daemonize")]
    pub foreground: bool,
    /// With --daemonize: write the process id to this file
    #[arg(short, long, value_name = "FILE")]
    pub pid_file: Option<PathBuf>,
    /// Keep running, and call this program with CRM_notify_* variables for each result of an operation
    #[arg(short = 'E', long, value_name = "FILE")]
    pub external_agent: Option<String>,
    /// The value of CRM_notify_recipient for the external agent
    #[arg(short = 'e', long, value_name = "RECIPIENT")]
    pub external_recipient: Option<String>,
    /// Also call the external agent after each fencing
    #[arg(short = 'W', long)]
    pub watch_fencing: bool,
    /// Read the CIB from this file instead of the cluster
    #[arg(short = 'x', long, value_name = "FILE")]
    pub xml_file: Option<PathBuf>,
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
    /// No effect: text always has its headings and bullets
    #[arg(long)]
    text_fancy: bool,
    /// Print help
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
}

#[derive(Clone, Copy, Eq, PartialEq, ValueEnum)]
pub enum Format {
    Console,
    Text,
    Xml,
    Html,
    None,
}

/// Rewrites the words that clap would read differently. `-h` takes a file, but without one it asks for help.
pub fn normalize(mut args: Vec<OsString>) -> Vec<OsString> {
    if let Some(last) = args.last_mut().filter(|last| *last == "-h") {
        *last = "--help".into();
    }
    args.into_iter().map(separate_ban_prefix).collect()
}

/// Turns `-LPREFIX` into `-L=PREFIX`. Pacemaker takes the rest of the word, also after other letters.
fn separate_ban_prefix(word: OsString) -> OsString {
    let is_flag = |letter: char| "1AbcDdfjNnoQRrtVWw".contains(letter);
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
    let is_known = ["all", "none", "default"].contains(&name)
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
    pub fn format(&self) -> Format {
        if self.as_html.is_some() || self.web_cgi { Format::Html } else { self.output_as }
    }

    /// `None` for standard output.
    pub fn file(&self) -> Option<&Path> {
        self.as_html.as_deref().or(self.output_to.as_deref()).filter(|path| *path != Path::new("-"))
    }

    pub fn file_interval(&self) -> Duration {
        self.interval.unwrap_or(DEFAULT_FILE_INTERVAL)
    }

    pub fn page(&self, status: &str) -> String {
        let refresh_s = self.file().map(|_| self.file_interval().as_secs().max(1));
        let page = Page { title: &self.html_title, stylesheet: self.html_stylesheet.as_deref(), refresh_s };
        let header = if self.web_cgi { "Content-Type: text/html\n\n" } else { "" };
        header.to_owned() + &page.render(status)
    }

    pub fn is_xml(&self) -> bool {
        self.as_xml || self.output_as == Format::Xml
    }

    /// The display's options, apart from the filters, which depend on the CIB's tags.
    pub fn options(&self, matches: &ArgMatches) -> Options {
        let default = if self.is_xml() { Section::all() } else { Section::usual() };
        let mut options = Options {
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
            let (name, prefix) =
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
        let flags = [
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
