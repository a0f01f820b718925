//! Formats `volume quota … list` and `list-objects`.

use gluster_api::path_text;
use gluster_api::quota::{LimitKind, QuotaFigures, QuotaListing};

use crate::xml::{self};

const USAGE_HEADER: &str = "                  Path                   Hard-limit  Soft-limit      Used  Available  \
    Soft-limit exceeded? Hard-limit exceeded?";
const OBJECTS_HEADER: &str = "                  Path                   Hard-limit   Soft-limit      Files       Dirs     \
    Available  Soft-limit exceeded? Hard-limit exceeded?";

const NONE: &str = "N/A";

/// A directory's limit, compared with its usage.
struct Comparison {
    hard: i64,
    /// The soft limit as a percentage, in the form in which it is shown.
    soft_percent: String,
    soft: i64,
    available: i64,
    /// `Yes` or `No`.
    soft_exceeded: &'static str,
    hard_exceeded: &'static str,
}

/// Parses a number with an optional `%`.
pub fn percent(text: &str) -> Option<f64> {
    text.strip_suffix('%').unwrap_or(text).parse().ok()
}

impl Comparison {
    fn of(figures: &QuotaFigures, kind: LimitKind, default: &str) -> Option<Self> {
        let (hard, own_percent) = figures.limit?;
        let (bytes, files, directories) = figures.usage?;
        let used = if kind == LimitKind::Usage { bytes } else { files.saturating_add(directories) };
        let (soft_percent, soft) = match own_percent {
            ..0 => (default.to_owned(), (percent(default).unwrap_or(0.0) * hard as f64 / 100.0) as i64),
            _ => (format!("{own_percent}%"), (i128::from(own_percent) * i128::from(hard) / 100) as i64),
        };
        let word = |is_exceeded: bool| if is_exceeded { "Yes" } else { "No" };
        Some(Self {
            hard,
            soft_percent,
            soft,
            available: hard.saturating_sub(used).max(0),
            soft_exceeded: word(used >= hard || used > soft),
            hard_exceeded: word(used >= hard),
        })
    }
}

/// Formats a size like `gf_uint64_2human_readable`, which takes a negative one for a large one.
fn size(bytes: i64) -> String {
    let bytes = bytes.cast_unsigned();
    let units = [("PB", 50), ("TB", 40), ("GB", 30), ("MB", 20), ("KB", 10)];
    match units.into_iter().find(|(_, bits)| bytes >> bits > 0) {
        Some((unit, bits)) => format!("{:.1}{unit}", bytes as f64 / (1_u64 << bits) as f64),
        None => format!("{bytes}Bytes"),
    }
}

/// Makes a path printable, and pads it to a number of bytes, as printf(3) does.
fn padded(path: &str, bytes: usize) -> String {
    let path = path_text::display(path);
    format!("{path}{}", " ".repeat(bytes.saturating_sub(path.len())))
}

fn text_row(path: &str, figures: &QuotaFigures, kind: LimitKind, default: &str) -> String {
    let short = padded(path, 36);
    let path = padded(path, 40);
    match (kind, figures.usage, Comparison::of(figures, kind, default)) {
        (LimitKind::Usage, None, _) => {
            format!("{path} {NONE:>7} {NONE:>9} {NONE:>10} {NONE:>7} {NONE:>15} {NONE:>20}\n")
        }
        (LimitKind::Objects, None, _) => {
            format!("{path} {NONE:>9} {NONE:>9} {NONE:>12} {NONE:>10} {NONE:>10} {NONE:>15} {NONE:>20}\n")
        }
        (LimitKind::Usage, Some((bytes, ..)), None) => {
            format!("{short} {NONE:>10} {NONE:>10} {:>14} {NONE:>9} {NONE:>15} {NONE:>18}\n", size(bytes))
        }
        (LimitKind::Objects, Some((_, files, directories)), None) => {
            format!(
                "{path} {NONE:>9} {NONE:>9} {files:>10} {directories:>10} {NONE:>11} {NONE:>15} {NONE:>20}\n"
            )
        }
        (LimitKind::Usage, Some((bytes, ..)), Some(it)) => format!(
            "{path} {:>7} {:>7}({}) {:>8} {:>7} {:>15} {:>20}\n",
            size(it.hard),
            it.soft_percent,
            size(it.soft),
            size(bytes),
            size(it.available),
            it.soft_exceeded,
            it.hard_exceeded
        ),
        (LimitKind::Objects, Some((_, files, directories)), Some(it)) => format!(
            "{path} {:>9} {:>9}({}) {files:>10}{directories:>10} {:>11} {:>15} {:>20}\n",
            it.hard, it.soft_percent, it.soft, it.available, it.soft_exceeded, it.hard_exceeded
        ),
    }
}

/// The rows that have figures. The others are reported on standard error.
fn found(listing: &QuotaListing) -> impl Iterator<Item = (&str, &QuotaFigures)> {
    listing.rows.iter().filter_map(|(path, found)| {
        let report = |errno: &&i32| {
            let error = std::io::Error::from_raw_os_error(**errno).to_string();
            eprintln!("{} {}", padded(path, 40), error.split(" (os error").next().unwrap_or_default());
        };
        Some((path.as_str(), found.as_ref().inspect_err(report).ok()?))
    })
}

pub fn text(listing: &QuotaListing, kind: LimitKind) -> String {
    let (header, width) = if kind == LimitKind::Usage { (USAGE_HEADER, 127) } else { (OBJECTS_HEADER, 143) };
    let rows =
        found(listing).map(|(path, figures)| text_row(path, figures, kind, &listing.default_soft_limit));
    format!("{header}\n{}\n{}", "-".repeat(width), rows.collect::<String>())
}

pub fn xml(listing: &QuotaListing, kind: LimitKind) -> String {
    let limits = found(listing).map(|(path, figures)| {
        let compared = Comparison::of(figures, kind, &listing.default_soft_limit);
        let field = |name, value: fn(&Comparison) -> String| {
            xml::text(name, compared.as_ref().map_or(NONE.into(), value))
        };
        let used = |name, value: fn((i64, i64, i64)) -> i64| {
            xml::text(name, figures.usage.map_or(NONE.into(), |usage| value(usage).to_string()))
        };
        let mut nodes = vec![
            xml::text("path", path),
            field("hard_limit", |it| it.hard.to_string()),
            field("soft_limit_percent", |it| it.soft_percent.clone()),
            field("soft_limit_value", |it| it.soft.to_string()),
        ];
        match kind {
            LimitKind::Usage => nodes.push(used("used_space", |usage| usage.0)),
            LimitKind::Objects => {
                nodes.extend([used("file_count", |usage| usage.1), used("dir_count", |usage| usage.2)])
            }
        }
        nodes.extend([
            field(if kind == LimitKind::Usage { "avail_space" } else { "available" }, |it| {
                it.available.to_string()
            }),
            field("sl_exceeded", |it| it.soft_exceeded.into()),
            field("hl_exceeded", |it| it.hard_exceeded.into()),
        ]);
        xml::group("limit", nodes)
    });
    xml::done(vec![xml::group("volQuota", limits)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_breaks_the_document_or_a_row() {
        let figures = QuotaFigures { gfid: Default::default(), limit: Some((9, -1)), usage: Some((1, 1, 1)) };
        let rows = vec![(path_text::encode(b"/a\x01\x1b\xe9\n<\xef\xbf\xbf"), Ok(figures))];
        let listing = QuotaListing { default_soft_limit: "80%".into(), rows };
        let document = xml(&listing, LimitKind::Usage);
        assert!(document.contains("<path>/a\\x01\\x1b\\xe9\n&lt;\\xef\\xbf\\xbf</path>"), "{document}");
        let table = text(&listing, LimitKind::Usage);
        assert_eq!(table.lines().count(), 3);
        assert!(table.contains(r"/a\x01\x1b\xe9\x0a<"), "{table}");
    }
}
