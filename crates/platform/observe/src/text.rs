//! Formats quantities for display.

/// Formats a size with a binary unit, as in `1.5 GiB`.
pub fn bytes(bytes: u64) -> String {
    let power = bytes.checked_ilog(1024).unwrap_or(0);
    let unit = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power as usize];
    format!("{:.*} {unit}", usize::from(power > 0), bytes as f64 / 1024_u64.pow(power) as f64)
}

/// Formats a duration, as in `45s`, `3m 05s` or `22h 10m`.
pub fn duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m {:02}s", seconds / 60, seconds % 60),
        _ => format!("{}h {:02}m", seconds / 3600, seconds / 60 % 60),
    }
}

/// Formats a count with its noun, as in `1 lock` or `2 locks`.
pub fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Replaces control characters: names and agents' messages must not break a line or command the terminal.
pub fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}
