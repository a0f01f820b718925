//! The errors and limits of scenario files.

use std::time::Duration;

/// The largest time that may be written in a scenario file.
pub const TIME_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// The maximum repetition count of a `repeat` block in a scenario file.
pub const ROUNDS_MAX: u32 = 10_000;

/// The maximum number of faults that one scenario may schedule, with all repetitions expanded.
pub const STEPS_MAX: usize = 100_000;

/// An error in a scenario file, with its line number.
#[derive(Debug, Eq, PartialEq)]
pub struct LineError {
    /// The line number, starting at 1.
    pub line: usize,
    pub error: ScriptError,
}

/// What is wrong with a line of a scenario file. The message shows how to write the line correctly.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub enum ScriptError {
    #[error("`list` is not a fault; remove this line")]
    ListIsNoFault,
    #[error("{0}; see lockstep lab fault --help")]
    InvalidFault(String),
    #[error("repeats cannot be nested; close the first with `end`")]
    NestedRepeat,
    #[error("`end` stands alone, and ends a repeat")]
    StrayEnd,
    #[error("{0:?}: a line begins with seed, at, within, repeat or end")]
    UnknownStatement(String),
    #[error("this repeat has no `end`")]
    UnclosedRepeat,
    #[error("unterminated quotation; close it with {0}")]
    UnclosedQuote(char),
    #[error("`seed` may appear only once, before all other lines")]
    MisplacedSeed,
    #[error("write it as: seed 7")]
    SeedUsage,
    #[error("seed {0:?} is not a number from 0 to {max}", max = u64::MAX)]
    InvalidSeed(String),
    #[error("`{keyword}` needs a time and a fault: {keyword} 2s power-cut drbd0")]
    MissingTime { keyword: String },
    #[error("at {time}: for a time in between write `within {time}`")]
    RangeAfterAt { time: String },
    #[error("within {time}: write it as within 3s..5s, or `at {time}`")]
    NoRangeAfterWithin { time: String },
    #[error("{keyword} {time}: a fault is missing, such as: power-cut drbd0")]
    MissingFault { keyword: String, time: String },
    #[error("`one-of A B:` and $1 go together: at 6s one-of drbd0 drbd1: power-cut $1")]
    UnpairedChoice,
    #[error("write it as: one-of drbd0 drbd1: power-cut $1")]
    ChoiceUsage,
    #[error("write it as: repeat 5 from 30s every 10s..20s")]
    RepeatUsage,
    #[error("repeat {0:?}: use a number from 1 to {ROUNDS_MAX}")]
    InvalidRounds(String),
    #[error("{start}..{end}: the earlier time comes first, as in {end}..{start}")]
    ReversedRange { start: String, end: String },
    #[error("{0:?} is not a time; write it as 250ms, 2s, 1.5s or 3m")]
    InvalidTime(String),
    #[error("{0} is longer than {days} days", days = TIME_MAX.as_secs() / 86_400)]
    TimeTooLong(String),
    #[error("more than {STEPS_MAX} faults")]
    TooManyFaults,
}
