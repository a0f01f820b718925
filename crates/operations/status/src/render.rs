//! Renders status and events as text.

use clap::builder::styling::{AnsiColor, Style};
use jiff::tz::TimeZone;
use observe::text::{bytes, count, duration, printable};
use observe::{Event, Progress, Severity, Status, Subject, metric};

/// The width of a progress bar, in characters.
const BAR_WIDTH: usize = 20;

/// The width and colouring of text output.
#[derive(Clone, Copy)]
pub struct Layout {
    /// The column at which explanations are wrapped.
    pub width: usize,
    pub has_colour: bool,
}

impl Layout {
    /// Detects the text width and colouring for standard output. Only a terminal gets colour, and only if
    /// `NO_COLOR` is not set.
    pub fn detect() -> Self {
        let terminal = rustix::termios::tcgetwinsize(std::io::stdout()).ok();
        let is_plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        let width = terminal.map(|size| size.ws_col.into()).filter(|width| *width >= 40).unwrap_or(100);
        Self { width, has_colour: terminal.is_some() && !is_plain }
    }

    fn label(self, severity: Severity, width: usize) -> String {
        let style = if self.has_colour { colour(severity).on_default().bold() } else { Style::new() };
        format!("{style}{:width$}{style:#}", severity.to_string().to_uppercase())
    }

    /// Wraps `text`, with `lead` before its first line. A command in backticks stays on one line, so that it
    /// can be copied.
    pub fn paragraph(self, lead: &str, text: &str) -> String {
        const NO_BREAK: &str = "\u{a0}";
        let glue = |(at, part): (usize, &str)| part.replace(' ', if at % 2 == 1 { NO_BREAK } else { " " });
        let text = printable(text).split('`').enumerate().map(glue).collect::<Vec<_>>().join("`");
        let indent = " ".repeat(lead.len());
        let options = textwrap::Options::new(self.width)
            .initial_indent(lead)
            .subsequent_indent(&indent)
            .break_words(false)
            .word_separator(textwrap::WordSeparator::AsciiSpace)
            .word_splitter(textwrap::WordSplitter::NoHyphenation);
        textwrap::fill(&text, options).replace(NO_BREAK, " ") + "\n"
    }
}

/// Renders the whole status. The first line is a complete summary, as monitoring systems expect.
pub fn screen(status: &Status, layout: Layout) -> String {
    let mut text = format!("{}: {}: {}\n", layout.label(status.severity, 0), status.host, tally(status));
    if status.subjects.is_empty() {
        return text + "\nTo set one up, see drbdadm(8), mkfs.gfs2(8) or gluster(8).\n";
    }
    text += "\n";
    for (subject, row) in rows(status) {
        text += &format!("{}  {}\n", layout.label(subject.severity, 8), printable(&row));
        if let Some(work) = &subject.progress {
            let done = "#".repeat((work.ratio.clamp(0.0, 1.0) * BAR_WIDTH as f64) as usize);
            text += &format!("          [{done:.<BAR_WIDTH$}] {}\n", progress(work));
        }
        text += &explanation(subject, layout);
    }
    text
}

pub fn colour(severity: Severity) -> AnsiColor {
    match severity {
        Severity::Ok => AnsiColor::Green,
        Severity::Info => AnsiColor::Cyan,
        Severity::Warning => AnsiColor::Yellow,
        Severity::Unknown => AnsiColor::Magenta,
        Severity::Critical => AnsiColor::Red,
    }
}

/// The rows of `lockstep status`: each reported object, with a line that has its kind, name and summary in
/// aligned columns.
pub fn rows(status: &Status) -> impl Iterator<Item = (&Subject, String)> {
    let widest = |width: fn(&Subject) -> usize| status.subjects.iter().map(width).max().unwrap_or(0);
    let kinds = widest(|row| row.kind.to_string().len());
    let names = widest(|row| row.name.chars().count());
    status.subjects.iter().map(move |subject| {
        let row = format!("{:kinds$}  {:names$}  {}", subject.kind, subject.name, summary(subject));
        (subject, row)
    })
}

/// The `why:` and `next:` lines below a row of `lockstep status`, which give the reason for each problem and
/// what to do about it.
pub fn explanation(subject: &Subject, layout: Layout) -> String {
    let mut text = String::new();
    for alike in subject.conditions.chunk_by(|a, b| a.action == b.action) {
        for condition in alike {
            text += &layout.paragraph("     why: ", &format!("{} [{}]", condition.reason, condition.code));
        }
        text += &layout.paragraph("    next: ", &alike[0].action);
    }
    text
}

/// Counts the rows of `lockstep status` by severity, as in `1 critical, 3 ok`.
pub fn tally(status: &Status) -> String {
    if status.subjects.is_empty() {
        return "no mirror, cluster, file system or volume is configured".to_owned();
    }
    let groups = status.subjects.chunk_by(|a, b| a.severity == b.severity);
    groups.map(|group| format!("{} {}", group.len(), group[0].severity)).collect::<Vec<_>>().join(", ")
}

/// The summary text of one row of `lockstep status`: its state, followed by its free space or lock counts.
pub fn summary(subject: &Subject) -> String {
    let space =
        subject.total(&metric::FILESYSTEM_FREE_BYTES).zip(subject.total(&metric::FILESYSTEM_SIZE_BYTES));
    let parts = [
        Some(subject.state.clone()),
        space.map(|(free, size)| format!("{} of {} free", bytes(free), bytes(size))),
        subject.total(&metric::LOCKSPACE_LOCKS).map(|locks| count(locks, "lock")),
        subject
            .total(&metric::LOCKSPACE_WAITING_LOCKS)
            .filter(|locks| *locks > 0)
            .map(|locks| format!("{locks} waiting")),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Formats progress, as in `resync 42.0%, 10.0 MiB/s, 3m 05s left`.
pub fn progress(progress: &Progress) -> String {
    // Rounded down: 100% means done.
    let mut text = format!("{} {:.1}%", progress.activity, (progress.ratio * 1000.0).floor() / 10.0);
    text.extend(progress.bytes_per_second.map(|speed| format!(", {}/s", bytes(speed))));
    text.extend(progress.seconds_left.map(|left| format!(", {} left", duration(left))));
    text
}

/// An event on one line, in local time.
pub fn event_line(event: &Event) -> String {
    let time = event.time.to_zoned_datetime(TimeZone::system()).strftime("%F %T%.3f");
    printable(&format!("{time} {:8} {} {}: {}", event.severity, event.kind, event.name, event.message))
}

#[cfg(test)]
mod tests {
    use super::Layout;

    #[test]
    fn commands_are_not_wrapped_and_control_characters_not_passed_on() {
        let text = Layout { width: 24, has_colour: false }
            .paragraph("next: ", "Now\x1brun `drbdadm connect r0` there.");
        assert_eq!(text, "next: Now run\n      `drbdadm connect r0`\n      there.\n");
    }
}
