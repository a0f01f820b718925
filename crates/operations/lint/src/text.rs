//! Formatting shared by messages.

/// The number of items that are named before a list is cut short.
const LISTED_MAX: usize = 12;

/// Joins items as `a, b, c`, or as `a, b and 20 more` if there are too many.
pub fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let mut items = items.into_iter();
    let named: Vec<_> = items.by_ref().take(LISTED_MAX).map(|item| item.to_string()).collect();
    match items.count() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// Rounds to one decimal.
pub fn rounded(number: f64) -> f64 {
    (number * 10.0).round() / 10.0
}

/// Formats a duration, as in `6.6 s`, `57 min`, `22.4 h` or `4.9 days`.
pub fn duration(seconds: f64) -> String {
    match seconds {
        ..180.0 => format!("{} s", rounded(seconds)),
        180.0..7200.0 => format!("{} min", (seconds / 60.0).round()),
        7200.0..172_800.0 => format!("{} h", rounded(seconds / 3600.0)),
        _ => format!("{} days", rounded(seconds / 86_400.0)),
    }
}

/// Formats a size, as in `250 KiB`, `30 MiB` or `100 GiB`.
pub fn size(kib: f64) -> String {
    match kib {
        ..1024.0 => format!("{} KiB", rounded(kib)),
        1024.0..1_048_576.0 => format!("{} MiB", rounded(kib / 1024.0)),
        _ => format!("{} GiB", rounded(kib / 1_048_576.0)),
    }
}
