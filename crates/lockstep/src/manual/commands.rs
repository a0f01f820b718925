//! Generates a command's manual page from its clap definition.

use clap::builder::StyledStr;
use clap::{Arg, Command};

use super::page::{Block, Page};
use crate::completion::spellings;

/// Documents a built `command` and its subcommands at every depth.
pub fn write(page: &mut Page, command: &Command) {
    page.heading("Synopsis");
    usage(page, command);
    // clap's long description repeats the short one, which is in the title.
    let repeated = plain(command.get_about()) + "\n\n";
    let description =
        plain(command.get_long_about()).replacen(&repeated, "", 1) + "\n\n" + &plain(after_help(command));
    if !description.trim().is_empty() {
        page.heading("Description");
        page.text(&description);
    }
    if command.get_arguments().next().is_some() {
        page.heading("Options");
    }
    command.get_arguments().for_each(|arg| argument(page, arg));
    if command.has_subcommands() {
        page.heading("Commands");
        subcommands(page, command);
    }
}

fn subcommands(page: &mut Page, parent: &Command) {
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        page.push(Block::Subheading(command.get_bin_name().unwrap_or_default().to_owned()));
        page.text(&sentence(&plain(command.get_long_about().or(command.get_about()))));
        usage(page, command);
        for alias in command.get_visible_aliases() {
            page.text(&format!("Alias: `{alias}`."));
        }
        let is_inherited =
            |arg: &Arg| arg.is_global_set() && parent.get_arguments().any(|other| other == arg);
        for arg in command.get_arguments().filter(|arg| !is_inherited(arg) && arg.get_id() != "help") {
            argument(page, arg);
        }
        page.text(&plain(after_help(command)));
        subcommands(page, command);
    }
}

fn usage(page: &mut Page, command: &Command) {
    for line in command.clone().render_usage().to_string().trim_start_matches("Usage:").lines() {
        page.push(Block::Usage(line.trim().to_owned()));
    }
}

fn argument(page: &mut Page, arg: &Arg) {
    if arg.is_hide_set() {
        return;
    }
    // clap displays one spelling with its values; the others go before it.
    let shown = arg.to_string();
    let others = spellings(arg).filter(|spelling| spelling != cli::name_of(&shown).trim_end_matches('.'));
    let term = others.map(|spelling| spelling + ", ").collect::<String>() + &shown;
    let mut text = sentence(&plain(arg.get_long_help().or(arg.get_help())));
    let values = arg.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
    let (explained, bare): (Vec<_>, Vec<_>) = values.partition(|value| value.get_help().is_some());
    if !bare.is_empty() {
        let names: Vec<_> = bare.iter().map(|value| value.get_name()).collect();
        let label = if explained.is_empty() { "Values" } else { "Values besides those below" };
        text += &format!(" {label}: `{}`.", names.join("`, `"));
    }
    if let [default, ..] = arg.get_default_values()
        && !default.is_empty()
        && arg.get_action().takes_values()
    {
        text += &format!(" Default: `{}`.", default.display());
    }
    page.define(term, text);
    for value in explained {
        page.push(Block::Value(value.get_name().to_owned(), sentence(&plain(value.get_help()))));
    }
}

fn after_help(command: &Command) -> Option<&StyledStr> {
    command.get_after_long_help().or(command.get_after_help())
}

fn plain(text: Option<&StyledStr>) -> String {
    text.map(ToString::to_string).unwrap_or_default()
}

/// Appends the full stop that clap's help omits.
pub fn sentence(text: &str) -> String {
    if text.ends_with('.') || text.contains('\n') { text.to_owned() } else { format!("{text}.") }
}
