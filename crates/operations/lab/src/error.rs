//! The error type of the lab's commands.

use std::io;

/// Why a command failed. It is printed on stderr after the program's name, and the exit status is 1.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A `lockstep lab` command is invalid or cannot be carried out now. The message names the cause and the
    /// remedy.
    #[error("{0}")]
    Refused(String),
    /// A system call failed.
    #[error("{operation}: {source}")]
    System {
        /// The failed operation and its object, such as `open /dev/loop3`.
        operation: String,
        source: io::Error,
    },
}

impl Error {
    pub fn refused(message: impl Into<String>) -> Self {
        Self::Refused(message.into())
    }
}

pub type Result<T> = std::result::Result<T, Error>;

/// Adds the failed operation to an I/O error.
pub trait Context<T> {
    /// Wraps an error in [`Error::System`]. The closure describes the operation and runs only on failure.
    fn context(self, operation: impl FnOnce() -> String) -> Result<T>;
}

impl<T, E: Into<io::Error>> Context<T> for std::result::Result<T, E> {
    fn context(self, operation: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|source| Error::System { operation: operation(), source: source.into() })
    }
}
