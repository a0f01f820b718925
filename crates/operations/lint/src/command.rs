//! The command line and the text output.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::builder::styling::{AnsiColor, Style};
use clap::{CommandFactory, Parser};

use crate::{Code, Finding, Host, Report, Severity};

/// The exit status for a wrong command line: `EX_USAGE` of sysexits(3). clap's usual 2 would read as "errors
/// found".
const EXIT_USAGE: u8 = 64;

/// The exit status if the output cannot be written: `EX_IOERR` of sysexits(3).
const EXIT_OUTPUT: u8 = 74;

/// Width of wrapped text.
const COLUMNS: usize = 80;

/// Check storage and cluster configuration, and predict what failures will do
///
/// Reads drbd.conf, corosync.conf, cluster.conf, Pacemaker's configuration, GlusterFS's files, fstab, hosts, firewall
/// rules and sshd settings together. It changes nothing, contacts nothing and needs no daemon.
#[derive(Parser)]
#[command(
    name = "lint",
    bin_name = "lockstep lint",
    after_help = "Exit status: 0 nothing above notes, 1 warnings, 2 errors, 3 a file cannot be read or parsed, \
                  64 wrong usage, 74 the output cannot be written."
)]
struct Arguments {
    /// A copy of a server's root (PATH/etc/...), one configuration file, or a runbook (Markdown, shell, transcript)
    #[arg(default_value = "/")]
    path: PathBuf,
    /// Also check this host, treat what Lockstep would not serve as an error, and end with a verdict for each product
    #[arg(long)]
    takeover: bool,
    /// Print the findings as JSON
    #[arg(long)]
    json: bool,
    /// Also list the files that were read
    #[arg(short, long, conflicts_with = "json")]
    verbose: bool,
    /// Describe the findings with this code
    #[arg(long, value_name = "CODE", exclusive = true, ignore_case = true, hide_possible_values = true)]
    explain: Option<Code>,
    /// List all codes
    #[arg(long, exclusive = true)]
    list: bool,
}

/// The clap definition of `lockstep lint`, from which the manual page and shell completions are generated.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

/// Runs `lockstep lint` with the arguments after its name.
pub fn lint(args: Vec<OsString>) -> ExitCode {
    let mut stdout = io::stdout();
    let (status, output) = run(args, stdout.is_terminal());
    match stdout.write_all(output.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            eprintln!("lockstep lint: cannot write the output: {error}");
            EXIT_OUTPUT.into()
        }
        _ => status.into(),
    }
}

/// Runs `lockstep lint`, and returns its exit status and standard output. Findings are wrapped and coloured
/// only for a terminal.
pub fn run(args: Vec<OsString>, is_terminal: bool) -> (u8, String) {
    let arguments = match Arguments::try_parse_from(std::iter::once("lint".into()).chain(args)) {
        Ok(arguments) => arguments,
        Err(error) if error.use_stderr() => {
            eprint!("{error}");
            return (EXIT_USAGE, String::new());
        }
        Err(help) => return (0, help.to_string()),
    };
    if let Some(code) = arguments.explain {
        return (0, textwrap::fill(&format!("{code}\n\n{}", code.explanation()), wrapping()));
    }
    if arguments.list {
        let row = |code: &Code| {
            let entry = code.entry();
            format!("{:32} {:8} {}\n", entry.name, entry.severity.to_string(), entry.summary)
        };
        return (0, Code::ALL.iter().map(row).collect());
    }
    let report = if arguments.takeover {
        crate::check_takeover(&arguments.path, &Host::local())
    } else {
        crate::check(&arguments.path)
    };
    if report.files.is_empty() && report.findings.is_empty() {
        eprintln!("lockstep lint: no configuration files found in {}", arguments.path.display());
    }
    let output = if arguments.json {
        serde_json::to_string_pretty(&report).expect("findings are plain data") + "\n"
    } else {
        let findings = report.findings.iter().map(|finding| paragraph(finding, is_terminal));
        let files = report.files.iter().filter(|_| arguments.verbose);
        findings
            .chain(files.map(|file| format!("read {}\n", printable(file))))
            .chain([summary(&report)])
            .chain(report.products.iter().map(|verdict| printable(&verdict.to_string()) + "\n"))
            .collect()
    };
    (report.exit_status(), output)
}

/// Options for wrapping text without breaking option names and paths.
fn wrapping() -> textwrap::Options<'static> {
    textwrap::Options::new(COLUMNS)
        .break_words(false)
        .word_separator(textwrap::WordSeparator::AsciiSpace)
        .word_splitter(textwrap::WordSplitter::NoHyphenation)
}

/// Replaces control characters, so that names from untrusted files cannot control the terminal.
pub(crate) fn printable(text: &str) -> String {
    text.replace(char::is_control, "?")
}

fn paragraph(finding: &Finding, is_terminal: bool) -> String {
    let Finding { code, severity, line, .. } = finding;
    let [file, reason, mend] = [&finding.file, &finding.reason, &finding.mend].map(|text| printable(text));
    if !is_terminal {
        return format!("{file}:{line}: {severity}[{code}]: {reason}\n    fix: {mend}\n\n");
    }
    let style = match severity {
        _ if std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty()) => Style::new(),
        Severity::Note => AnsiColor::Cyan.on_default(),
        Severity::Warning => AnsiColor::Yellow.on_default().bold(),
        Severity::Error => AnsiColor::Red.on_default().bold(),
    };
    let indented = wrapping().initial_indent("    ").subsequent_indent("    ");
    let body = textwrap::fill(&format!("{reason}\nfix: {mend}"), indented);
    format!("{file}:{line}: {style}{severity}[{code}]{style:#}\n{body}\n\n")
}

fn summary(report: &Report) -> String {
    let counted = |count: usize, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    let counts = [Severity::Error, Severity::Warning, Severity::Note].map(|severity| {
        counted(report.findings.iter().filter(|f| f.severity == severity).count(), &severity.to_string())
    });
    let more = if report.findings.is_empty() { "" } else { " Details: lockstep lint --explain CODE" };
    format!("{} read: {}.{more}\n", counted(report.files.len(), "file"), counts.join(", "))
}
