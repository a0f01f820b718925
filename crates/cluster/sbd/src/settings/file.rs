//! Reads /etc/default/sbd or /etc/sysconfig/sbd, in the syntax that systemd and the shell read alike.

use std::path::Path;

use conf::Files;

use super::SettingsError;

/// The first of these that exists is read.
const PATHS: [&str; 2] = ["/etc/default/sbd", "/etc/sysconfig/sbd"];

const BYTES_MAX: u64 = 1 << 16;

/// A variable of the file or of the environment.
pub struct Variable {
    pub name: String,
    pub value: String,
    /// The line in the file.
    pub line: Option<usize>,
}

/// The configuration file, if there is one.
pub fn path(files: &impl Files) -> Option<&'static Path> {
    PATHS.into_iter().map(Path::new).find(|path| files.exists(path))
}

pub fn read(files: &impl Files, path: &Path) -> Result<Vec<Variable>, SettingsError> {
    let bytes = files.read(path, BYTES_MAX + 1).map_err(|why| SettingsError::new(why.to_string()))?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(SettingsError::new("the file is larger than 64 KiB"));
    }
    parse(&String::from_utf8_lossy(&bytes))
}

pub fn parse(text: &str) -> Result<Vec<Variable>, SettingsError> {
    let lines = (1..).zip(text.trim_start_matches('\u{feff}').split('\n').map(str::trim));
    let variable = |(line, text): (usize, &str)| {
        let invalid = |why: String| SettingsError { line: Some(line), ..SettingsError::new(why) };
        let is_name =
            |name: &str| name.trim_end().bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let assignment = text.split_once('=').filter(|(name, _)| is_name(name));
        let (name, value) = assignment.ok_or_else(|| invalid("expected NAME=VALUE".to_owned()))?;
        let name = name.trim_end().to_owned();
        let value = unquote(value.trim_start()).ok_or_else(|| {
            invalid(format!(
                "{name}: write the value on one line, without a comment, escapes or inner quotes"
            ))
        })?;
        Ok(Variable { name, value: value.trim().to_owned(), line: Some(line) })
    };
    // A file with only carriage returns would be one long comment.
    let is_comment = |text: &str| text.starts_with(['#', ';']) && !text.contains('\r');
    lines.filter(|(_, text)| !text.is_empty() && !is_comment(text)).map(variable).collect()
}

fn unquote(value: &str) -> Option<&str> {
    let within = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    let (text, special): (&str, &[char]) = match (within('\''), within('"')) {
        (Some(text), _) => (text, &['\'']),
        (_, Some(text)) => (text, &['"', '\\', '$', '`']),
        _ => (value, &['\'', '"', '\\', '$', '`', '#', '\r']),
    };
    (!text.contains(special)).then_some(text)
}
