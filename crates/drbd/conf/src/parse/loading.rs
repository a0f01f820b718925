//! The functions that load a configuration.

use std::io::Read;
use std::path::Path;

use conf::{Diagnostic, FILE_BYTES_MAX, FileId, FileSystem, Files, Sources};

use super::Parser;
use crate::model::Config;

/// The errors of a configuration that could not be loaded.
#[derive(Debug)]
pub struct Invalid {
    /// The configuration files that were read, kept so that each error message can quote the offending line.
    pub sources: Sources,
    /// The errors and warnings.
    pub findings: Vec<Diagnostic>,
}

impl Invalid {
    /// Renders all findings with their source lines.
    pub fn render(&self, colour: bool) -> String {
        self.findings.iter().map(|finding| finding.render(&self.sources, colour)).collect()
    }
}

/// Loads the configuration at `path` and its includes.
///
/// # Errors
/// All errors found. Parsing of a file stops at its first syntax error.
pub fn load(path: &Path) -> Result<Config, Invalid> {
    load_also(path, None)
}

/// Loads the configuration at `path` (stdin for `-`), and then `also` as if it were included.
pub fn load_also(path: &Path, also: Option<&Path>) -> Result<Config, Invalid> {
    if path == Path::new("-") {
        let mut bytes = Vec::new();
        return match std::io::stdin().lock().take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes) {
            Ok(length) => load_with(&FileSystem, also, |sources| {
                let path = Path::new("STDIN");
                if length as u64 > FILE_BYTES_MAX {
                    return Err(conf::ReadError::TooLong { path: path.into() });
                }
                sources.add(path, conf::decode(&bytes))
            }),
            Err(error) => Err(Invalid {
                sources: Sources::new(),
                findings: vec![Diagnostic::error_without_place(format!("stdin: {error}"))],
            }),
        };
    }
    load_with(&FileSystem, also, |sources| sources.read(&FileSystem, path))
}

/// Loads the configuration at `path` from `files` instead of the local file system.
pub fn load_from(files: &dyn Files, path: &Path) -> Result<Config, Invalid> {
    load_with(files, None, |sources| sources.read(files, path))
}

/// Loads `/etc/drbd.conf`. If it is missing, loads `/etc/drbd.d` as Debian's drbd.conf would.
pub fn load_default(also: Option<&Path>) -> Result<Config, Invalid> {
    let file = Path::new("/etc/drbd.conf");
    if file.exists() || !Path::new("/etc/drbd.d").is_dir() {
        return load_also(file, also);
    }
    load_with(&FileSystem, also, |sources| sources.add(file, default_includes(&FileSystem).into()))
}

/// The `include` statements for /etc/drbd.d that are parsed in place of a missing /etc/drbd.conf.
pub(crate) fn default_includes(files: &dyn Files) -> &'static str {
    if files.exists(Path::new("/etc/drbd.d/global_common.conf")) {
        "include \"drbd.d/global_common.conf\";\ninclude \"drbd.d/*.res\";\n"
    } else {
        "include \"drbd.d/*.res\";\n"
    }
}

fn load_with(
    files: &dyn Files,
    also: Option<&Path>,
    read: impl FnOnce(&mut Sources) -> Result<FileId, conf::ReadError>,
) -> Result<Config, Invalid> {
    let mut sources = Sources::new();
    sources.hide_values_of("shared-secret");
    let file = match read(&mut sources) {
        Ok(file) => file,
        Err(fault) => {
            let finding = Diagnostic::error_without_place(fault.to_string())
                .help("name a configuration with `-c FILE`, or write /etc/drbd.conf");
            return Err(Invalid { sources, findings: vec![finding] });
        }
    };
    let mut parser = Parser::new(files, &mut sources, file);
    parser.file();
    if let Some(also) = also {
        parser.second_file(also);
    }
    parser.finish();
    let Parser { global, common, resources, findings, version_9, .. } = parser;
    if findings.iter().all(Diagnostic::is_warning) {
        Ok(Config { sources, global, common, resources, version_9, warnings: findings })
    } else {
        Err(Invalid { sources, findings })
    }
}
