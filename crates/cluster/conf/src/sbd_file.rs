//! Reads /etc/default/sbd or /etc/sysconfig/sbd, in the syntax that systemd and the shell read alike.

use std::path::Path;

use conf::Files;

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

/// Why the file cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct Error {
    pub line: Option<usize>,
    pub reason: String,
}

/// The configuration file, if there is one.
pub fn path(files: &impl Files) -> Option<&'static Path> {
    PATHS.into_iter().map(Path::new).find(|path| files.exists(path))
}

/// # Errors
/// If the file is unreadable, too large or malformed.
pub fn read(files: &impl Files, path: &Path) -> Result<Vec<Variable>, Error> {
    let unreadable = |reason: String| Error { line: None, reason };
    let bytes = files.read(path, BYTES_MAX + 1).map_err(|why| unreadable(why.to_string()))?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(unreadable("the file is larger than 64 KiB".to_owned()));
    }
    parse(&conf::decode(&bytes))
}

/// # Errors
/// At the first line that is neither an assignment nor a comment.
pub fn parse(text: &str) -> Result<Vec<Variable>, Error> {
    let lines = (1..).zip(text.split('\n').map(str::trim));
    let variable = |(line, text): (usize, &str)| {
        let invalid = |reason: String| Error { line: Some(line), reason };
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
