//! Sizes in volfile options, such as `64MB`.

/// Parses a size such as `4096` or `64MB` (`gf_string2bytesize_range`).
pub fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) = number_and_unit(text)?;
    let prefix = unit.strip_suffix('B').unwrap_or(&unit);
    let power = ["", "K", "M", "G", "T", "P"].iter().position(|known| *known == prefix)?;
    Some((number * 1024_f64.powi(power as i32)) as u64)
}

pub fn number_and_unit(text: &str) -> Option<(f64, String)> {
    let digits = text.trim_end_matches(|letter: char| !letter.is_ascii_digit());
    Some((digits.trim().parse().ok()?, text[digits.len()..].trim().to_ascii_uppercase()))
}
