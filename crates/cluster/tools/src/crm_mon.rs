//! `crm_mon`, which shows the cluster's status once or continuously.

mod arguments;
mod background;
mod html;
mod notifier;

use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use cluster_cib::Element;
use cluster_model::Node;

use crate::display::{self, Options, Snapshot, UnknownName};
use crate::tool::{self, Failure, api_result, exit};
use crate::{manager, refused_options};
use arguments::{CommandLine, Format};

const DEFAULT_INTERVAL: Duration = Duration::from_secs(1);

/// The clap definition of `crm_mon`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    tool::command::<CommandLine>()
}

pub fn crm_mon(args: Vec<OsString>) -> ExitCode {
    let args = arguments::normalize(args);
    let (line, matches) = refused_options::parse::<CommandLine>(&args);
    line.xml_file.iter().for_each(|path| manager::use_file(path));
    let options = line.options(&matches);
    let is_once = line.one_shot || line.as_xml || line.simple_status;
    if line.daemonize && !is_once {
        return exit_status(background::run(&line, &options, &args).map(|()| 0));
    }
    let interval = line.interval.or(std::io::stdout().is_terminal().then_some(DEFAULT_INTERVAL));
    let is_console = line.format() == Format::Console && !line.disable_ncurses && line.file().is_none();
    let interval = interval.filter(|_| is_console && !is_once);
    if line.external_agent.is_some() && !is_once {
        let watched = line.clone();
        let watcher = std::thread::spawn(move || background::watch(&watched, |_| {}));
        if interval.is_none() {
            return exit_status(print_once(&line, &options, &args).inspect(|_| drop(watcher.join())));
        }
    }
    match interval {
        Some(interval) => refresh(&line, &options, interval),
        None => exit_status(print_once(&line, &options, &args)),
    }
}

fn exit_status(result: Result<u8, Failure>) -> ExitCode {
    result.inspect_err(|why| eprintln!("crm_mon: {why}")).unwrap_or_else(|why| why.status).into()
}

fn print_once(line: &CommandLine, options: &Options, args: &[OsString]) -> Result<u8, Failure> {
    let (text, status) = render(line, options, args);
    match line.file() {
        Some(path) => write(path, &text)?,
        None => cli::print(text),
    }
    Ok(status)
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    std::fs::write(path, text)
        .map_err(|why| Failure::new(exit::CANNOT_CREATE, format!("cannot write {}: {why}", path.display())))
}

/// The present status in the chosen format, and the exit status.
fn render(line: &CommandLine, options: &Options, args: &[OsString]) -> (String, u8) {
    match Snapshot::load_with_history().map_err(Failure::from) {
        Ok(snapshot) => output(&snapshot, line, options, args),
        Err(why) => failure(&why, line, args),
    }
}

/// The text to print, and the exit status.
fn output(snapshot: &Snapshot, line: &CommandLine, options: &Options, args: &[OsString]) -> (String, u8) {
    let (options, mistakes) = with_filters(snapshot, line, options);
    mistakes.iter().for_each(|mistake| eprintln!("crm_mon: warning: {mistake}"));
    let text = match line.format() {
        _ if line.simple_status => {
            return match display::one_line(&snapshot.view(&options)) {
                Ok(text) => (text + "\n", 0),
                Err(warning) => (warning + "\n", 1),
            };
        }
        _ if line.as_xml => {
            let root = Element::new("crm_mon").with("version", tool::PACEMAKER_VERSION);
            Element { children: display::status_xml(snapshot, &options), ..root }.to_string()
        }
        Format::Xml => {
            api_result("crm_mon", args, display::status_xml(snapshot, &options), 0, None).to_string()
        }
        Format::Console | Format::Text => display::status_text(snapshot, &options),
        Format::Html => line.page(&display::status_text(snapshot, &options)),
        Format::None => String::new(),
    };
    (text, 0)
}

fn failure(why: &Failure, line: &CommandLine, args: &[OsString]) -> (String, u8) {
    let message = format!("crm_mon: {}", why.message.trim_end());
    if line.simple_status {
        return (format!("CLUSTER CRIT: {why}\n"), 2);
    }
    if line.output_as == Format::Xml {
        return (api_result("crm_mon", args, Vec::new(), why.status, Some(message)).to_string(), why.status);
    }
    eprintln!("{message}");
    (if line.format() == Format::Html { line.page(&message) } else { String::new() }, why.status)
}

/// Resolves `--node` and `--resource`. As in Pacemaker, a name that matches nothing selects nothing.
fn with_filters(snapshot: &Snapshot, line: &CommandLine, options: &Options) -> (Options, Vec<UnknownName>) {
    let mut options = options.clone();
    let mut mistakes = Vec::new();
    let configuration = snapshot.configuration();
    if let Some(name) = line.node.as_deref().filter(|name| *name != "*") {
        let tagged = snapshot.tagged(name);
        let is_meant = |node: &&Node| {
            node.name.eq_ignore_ascii_case(name) || tagged.iter().flatten().any(|id| *id == node.id)
        };
        let nodes: Vec<String> =
            configuration.nodes.iter().filter(is_meant).map(|node| node.name.clone()).collect();
        mistakes
            .extend((nodes.is_empty() && tagged.is_none()).then(|| UnknownName::node(name, configuration)));
        options.nodes = Some(nodes);
    }
    if let Some(id) = line.resource.as_deref().filter(|id| *id != "*") {
        let tagged = snapshot.tagged(id);
        let is_unknown = tagged.is_none() && snapshot.instances(id).is_empty();
        mistakes.extend(is_unknown.then(|| UnknownName::resource(id, configuration)));
        options.resources = Some(tagged.unwrap_or(vec![id]).into_iter().map(str::to_owned).collect());
    }
    (options, mistakes)
}

/// Runs until it is interrupted or its output is closed. It outlasts a restart of the daemon.
fn refresh(line: &CommandLine, options: &Options, interval: Duration) -> ExitCode {
    let mut output = std::io::stdout();
    loop {
        let text: String = match Snapshot::load_with_history().map_err(Failure::from) {
            Ok(snapshot) => {
                let (options, mistakes) = with_filters(&snapshot, line, options);
                let warnings: String =
                    mistakes.iter().map(|mistake| format!("Warning: {mistake}\n")).collect();
                warnings + &display::status_text(&snapshot, &options)
            }
            Err(why) if why.status == exit::NOT_CONNECTED => format!("Waiting for the cluster: {why}\n"),
            Err(why) => return failure(&why, line, &[]).1.into(),
        };
        let frame: String = match rustix::termios::tcgetwinsize(&output) {
            Ok(size) => screen(&text, size.ws_row.into()),
            Err(_) => text + "\n",
        };
        if output.write_all(frame.as_bytes()).and_then(|()| output.flush()).is_err() {
            return ExitCode::SUCCESS;
        }
        std::thread::sleep(interval);
    }
}

/// Redraws a terminal from its top left corner. A height of zero is unknown.
fn screen(text: &str, height: usize) -> String {
    let mut lines: Vec<&str> = text.lines().collect();
    let hint = format!("({} more lines: use `crm_mon -1 | less`)", (lines.len() + 2).saturating_sub(height));
    // The last row stays free for the cursor.
    if height > 2 && lines.len() >= height {
        lines.truncate(height - 2);
        lines.push(&hint);
    }
    let rows: String = lines.iter().map(|line| format!("\x1b[2K{line}\n")).collect();
    format!("\x1b[H{rows}\x1b[J")
}

#[cfg(test)]
mod tests {
    use super::screen;

    #[test]
    fn a_long_status_is_cut_to_the_terminal() {
        let drawn = screen("1\n2\n3\n4\n5\n6\n", 5);
        assert_eq!(drawn.matches('\n').count(), 4);
        assert!(drawn.contains("3\n\x1b[2K(3 more lines"), "{drawn:?}");
        assert_eq!(screen("1\n2\n", 0), "\x1b[H\x1b[2K1\n\x1b[2K2\n\x1b[J");
    }
}
