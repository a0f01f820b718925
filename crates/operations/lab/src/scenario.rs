//! `lockstep lab play`: injects faults on a timeline, from a scenario file and a seed.
//!
//! [`parser`] reads the file, [`plan`] draws all times and choices from the seed in advance, and [`play`]
//! executes the plan. The same file and seed therefore give the same plan, whatever happens in the lab.

pub mod error;
pub mod parser;
pub mod plan;
pub mod play;

/// The description of the scenario language, for lockstep-scenario(5).
pub const MANUAL: &str = include_str!("scenario/manual.txt");

use std::fmt::Display;
use std::fs;
use std::path::Path;

use crate::error::{Context, Error, Result};
use error::LineError;
use parser::Script;

/// The size limit of a scenario file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads and parses a scenario file. A syntax error names the file and line.
pub fn load(path: &Path) -> Result<Script> {
    let context = || format!("read {}", path.display());
    let size = fs::metadata(path).context(context)?.len();
    if size > FILE_BYTES_MAX {
        return Err(Error::refused(format!(
            "{}: {size} bytes, a scenario has at most {FILE_BYTES_MAX}",
            path.display()
        )));
    }
    let text = fs::read_to_string(path).context(context)?;
    parser::parse(&text).map_err(|LineError { line, error }| error_at(path, line, &error))
}

/// Creates an error that points to a line of a scenario file.
fn error_at(path: &Path, line: usize, error: &dyn Display) -> Error {
    Error::refused(format!("{}:{line}: {error}", path.display()))
}
