//! Draws the screen.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use observe::metric::{self, Metric};
use observe::text::{bytes, printable};
use observe::{Event, Progress, Severity, Status, Subject};
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::style::{Color, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::Paragraph;

use super::model::Model;
use crate::render::{self, Layout};

const WIDTH_MIN: usize = 40;
const HEIGHT_MIN: usize = 6;

/// The terminal height, in lines, below which `status --watch` shows events only after the user presses Tab.
const EVENTS_HEIGHT_MIN: usize = 16;

/// The left margin of continuation lines in `status --watch`, as wide as the column that shows a message's
/// severity.
const INDENT: &str = "          ";

/// How `status --watch` shows a metric: as bytes per second, as a count per second, or as its current value.
enum Figure {
    Throughput,
    Rate,
    Count,
}

/// The metrics that `status --watch` shows, with their labels. Each row shows those that it has; a
/// lockspace's lock counts are in its summary instead.
const FIGURES: &[(&str, &Metric, Figure)] = &[
    ("read", &metric::MIRROR_READ_BYTES, Figure::Throughput),
    ("write", &metric::MIRROR_WRITTEN_BYTES, Figure::Throughput),
    ("send", &metric::MIRROR_SENT_BYTES, Figure::Throughput),
    ("receive", &metric::MIRROR_RECEIVED_BYTES, Figure::Throughput),
    ("read", &metric::FILESYSTEM_READ_BYTES, Figure::Throughput),
    ("write", &metric::FILESYSTEM_WRITTEN_BYTES, Figure::Throughput),
    ("ops", &metric::FILESYSTEM_OPERATIONS, Figure::Rate),
    ("read", &metric::BRICK_READ_BYTES, Figure::Throughput),
    ("write", &metric::BRICK_WRITTEN_BYTES, Figure::Throughput),
    ("locks", &metric::BRICK_LOCKS, Figure::Count),
    ("to heal", &metric::BRICK_PENDING_HEALS, Figure::Count),
    ("healed", &metric::HEAL_FILES, Figure::Count),
    ("split brain", &metric::HEAL_SPLIT_BRAIN_FILES, Figure::Count),
];

type Lines = Vec<Line<'static>>;

pub fn draw(frame: &mut Frame<'_>, model: &mut Model) {
    let area = frame.area();
    let width = usize::from(area.width);
    let height = usize::from(area.height);
    let Some(status) = model.status() else {
        return frame.render_widget(Line::from("Asking the daemons... (q quits)"), area);
    };
    let mut screen = vec![header(status)];
    if width < WIDTH_MIN || height < HEIGHT_MIN {
        screen.push(format!("Needs {WIDTH_MIN}x{HEIGHT_MIN}; q quits").into());
        return frame.render_widget(Paragraph::new(screen), area);
    }
    let layout = Layout { width, has_colour: false };
    let now = status.time;
    let events = model.events.iter().flat_map(|event| event_lines(event, now, layout));
    let (title, other, body) = if model.shows_only_events {
        ("Events", "status", events.clone().collect())
    } else {
        ("Status", "events", subjects(model, status, layout))
    };
    // Three lines go to the header, title and footer. Events get a quarter of the rest, and what the status
    // does not need.
    let room = height - 3;
    let is_split = !model.shows_only_events && height >= EVENTS_HEIGHT_MIN;
    let page = if is_split { body.len().min(room - room / 4) } else { room };
    let scroll = model.scroll.min(body.len().saturating_sub(page));
    let position = (body.len() > page)
        .then(|| format!("{title}, lines {}-{} of {}", scroll + 1, scroll + page, body.len()));
    screen.push(rule(position.as_deref().unwrap_or(title), width));
    screen.extend(body.into_iter().skip(scroll).take(page));
    if is_split {
        screen.extend([rule("Events", width)].into_iter().chain(events).take(room - page));
    }
    frame.render_widget(Paragraph::new(screen), area);
    let keys = Line::from(format!("q quit  Tab {other}  ↑ ↓ PgUp PgDn scroll")).reversed();
    frame.render_widget(keys, Rect { y: area.height - 1, height: 1, ..area });
    model.scroll = scroll;
    model.page_lines = page;
}

fn label(severity: Severity) -> Span<'static> {
    let colour = Color::Indexed(render::colour(severity) as u8);
    format!("{:1$}", severity.to_string().to_uppercase(), INDENT.len()).fg(colour).bold()
}

fn header(status: &Status) -> Line<'static> {
    let rest = format!(" at {}: {}", clock(status.time, status.time), render::tally(status));
    Line::from(vec![label(status.severity), printable(&status.host).bold(), rest.into()])
}

/// Local time, with the date unless it is today's.
fn clock(time: Timestamp, now: Timestamp) -> String {
    let [time, now] = [time, now].map(|time| time.to_zoned_datetime(TimeZone::system()));
    time.strftime(if time.date() == now.date() { "%T" } else { "%F %T" }).to_string()
}

fn rule(title: &str, width: usize) -> Line<'static> {
    Line::from(format!("{:─<width$}", format!("── {title} "))).dim()
}

/// Wraps `text` to the terminal's width for `status --watch`. Unlike `Layout`'s own wrapping, this also
/// breaks long shell commands.
fn fitted(text: &str, layout: Layout) -> Vec<String> {
    let options = textwrap::Options::new(layout.width).subsequent_indent(INDENT);
    text.lines().flat_map(|line| textwrap::wrap(line, &options)).map(String::from).collect()
}

/// Wraps a message to the terminal's width, and puts the label of its severity in the left margin of the
/// first line.
fn labelled(severity: Severity, text: &str, layout: Layout) -> Lines {
    let margins = [label(severity)].into_iter().chain(std::iter::repeat(INDENT.into()));
    let text = printable(text);
    let lines = margins.zip(textwrap::wrap(&text, layout.width - INDENT.len()));
    lines.map(|(margin, line)| margin + Span::from(line.into_owned())).collect()
}

fn event_lines(event: &Event, now: Timestamp, layout: Layout) -> Lines {
    let text = format!("{} {} {}: {}", clock(event.time, now), event.kind, event.name, event.message);
    labelled(event.severity, &text, layout)
}

fn subjects(model: &Model, status: &Status, layout: Layout) -> Lines {
    let mut lines = Lines::new();
    for (subject, row) in render::rows(status) {
        lines.extend(labelled(subject.severity, &row, layout).into_iter().map(Stylize::bold));
        lines.extend(subject.progress.iter().flat_map(|progress| bar(progress, layout.width)));
        lines.extend(figures(model, subject, layout.width));
        lines.extend(fitted(&render::explanation(subject, layout), layout).into_iter().map(Line::from));
    }
    lines
}

fn bar(progress: &Progress, width: usize) -> Lines {
    let cells = width / 3;
    let done = (progress.ratio.clamp(0.0, 1.0) * cells as f64) as usize;
    let bar = "█".repeat(done).cyan() + "░".repeat(cells - done).dim();
    let text = render::progress(progress);
    flow([bar].into_iter().chain(text.split(", ").map(|part| part.to_owned().into())), width)
}

fn figures(model: &Model, subject: &Subject, width: usize) -> Lines {
    let figures = FIGURES.iter().filter_map(|(name, metric, figure)| {
        let total = subject.total(metric)?;
        let rate = |show: fn(u64) -> String| {
            model.rate(subject, metric).map_or("-".into(), |rate| show(rate) + "/s")
        };
        let value = match figure {
            // Padded, so that the line does not jump with every update.
            Figure::Throughput => format!("{:11}", rate(bytes)),
            Figure::Rate => rate(|rate| rate.to_string()),
            Figure::Count => total.to_string(),
        };
        Some(format!("{name} ").dim() + value.cyan())
    });
    flow(figures, width)
}

/// Puts as many items on each line as fit.
fn flow(items: impl Iterator<Item = Line<'static>>, width: usize) -> Lines {
    let mut lines = Lines::new();
    for item in items {
        match lines.last_mut().filter(|line| line.width() + 2 + item.width() <= width) {
            Some(line) => line.extend([Span::from("  ")].into_iter().chain(item)),
            None => lines.push([Span::from(INDENT)].into_iter().chain(item).collect()),
        }
    }
    lines
}
