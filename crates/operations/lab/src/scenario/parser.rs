//! The line-based parser of scenario files.

use std::time::Duration;

use clap::Parser;

use super::error::{LineError, ROUNDS_MAX, ScriptError, TIME_MAX};
use crate::fault::command::Fault;

/// The result of parsing part of a line in a fault scenario file. The caller adds the line number to an
/// error.
type Parsed<T> = Result<T, ScriptError>;

/// An inclusive range from which a scenario draws a random time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Span {
    pub earliest: Duration,
    pub latest: Duration,
}

/// An `at` or `within` line of a scenario file: a fault to inject, and when.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The line number, starting at 1.
    pub line: usize,
    pub when: Span,
    /// The values that the scenario line lists after `one-of`. One is chosen at random to replace `$1`. Empty
    /// if the line has no `one-of`.
    pub choices: Vec<String>,
    /// The arguments of `lockstep lab fault`, before `$1` is substituted.
    pub words: Vec<String>,
}

/// A top-level statement of a scenario.
#[derive(Clone, Debug)]
pub enum Item {
    Once(Entry),
    /// A `repeat` block of a fault scenario file, which injects the same faults in each of `rounds` rounds.
    Repeat {
        rounds: u32,
        /// The start time of the first round of a scenario's `repeat` block.
        from: Span,
        /// The interval between the starts of consecutive rounds of a scenario's `repeat` block.
        every: Span,
        /// The faults of each round of a `repeat` block, with times relative to the round's start.
        entries: Vec<Entry>,
    },
}

/// A parsed scenario file.
#[derive(Clone, Debug, Default)]
pub struct Script {
    /// The value of the `seed` line, if there is one.
    pub seed: Option<u64>,
    /// The scenario's top-level statements, in file order.
    pub items: Vec<Item>,
}

impl Script {
    /// Iterates over all fault lines. A line in a `repeat` appears once.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.items.iter().flat_map(|item| match item {
            Item::Once(entry) => std::slice::from_ref(entry),
            Item::Repeat { entries, .. } => entries.as_slice(),
        })
    }
}

/// A clap parser for the arguments of `lockstep lab fault` alone.
#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true, disable_help_subcommand = true)]
struct FaultArgs {
    #[command(subcommand)]
    fault: Fault,
}

/// Parses a fault's arguments as `lockstep lab fault` would, but rejects `list`.
pub fn fault(words: &[String]) -> Parsed<Fault> {
    match FaultArgs::try_parse_from(words) {
        Ok(FaultArgs { fault: Fault::List }) => Err(ScriptError::ListIsNoFault),
        Ok(FaultArgs { fault }) => Ok(fault),
        Err(error) => {
            let text = error.to_string();
            let first = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
            let joined: Vec<&str> = first.lines().map(str::trim).collect();
            Err(ScriptError::InvalidFault(joined.join(" ")))
        }
    }
}

/// Parses a scenario, stopping at the first error.
pub fn parse(text: &str) -> Result<Script, LineError> {
    let mut script = Script::default();
    let mut open: Option<usize> = None;
    for (index, line) in text.lines().enumerate() {
        let line_number = index + 1;
        let syntax_error = |error: ScriptError| LineError { line: line_number, error };
        let words = split(line).map_err(syntax_error)?;
        let Some((first, rest)) = words.split_first() else { continue };
        match first.as_str() {
            "seed" => set_seed(&mut script, rest).map_err(syntax_error)?,
            "at" | "within" => {
                let entry = entry(line_number, first, rest).map_err(syntax_error)?;
                match script.items.last_mut() {
                    Some(Item::Repeat { entries, .. }) if open.is_some() => entries.push(entry),
                    _ => script.items.push(Item::Once(entry)),
                }
            }
            "repeat" if open.is_some() => {
                return Err(syntax_error(ScriptError::NestedRepeat));
            }
            "repeat" => {
                script.items.push(repeat(rest).map_err(syntax_error)?);
                open = Some(line_number);
            }
            "end" if open.take().is_some() && rest.is_empty() => {}
            "end" => return Err(syntax_error(ScriptError::StrayEnd)),
            other => {
                return Err(syntax_error(ScriptError::UnknownStatement(other.to_owned())));
            }
        }
    }
    match open {
        Some(line) => Err(LineError { line, error: ScriptError::UnclosedRepeat }),
        None => Ok(script),
    }
}

/// Splits a line into words, honoring quotes and dropping a `#` comment.
fn split(line: &str) -> Parsed<Vec<String>> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote: Option<char> = None;
    for letter in line.chars() {
        match (quote, letter) {
            (Some(open), letter) if letter == open => quote = None,
            (Some(_), letter) => word.get_or_insert_default().push(letter),
            (None, '\'' | '"') => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (None, '#') if word.is_none() => break,
            (None, letter) if letter.is_whitespace() => words.extend(word.take()),
            (None, letter) => word.get_or_insert_default().push(letter),
        }
    }
    if let Some(quote) = quote {
        return Err(ScriptError::UnclosedQuote(quote));
    }
    words.extend(word);
    Ok(words)
}

fn set_seed(script: &mut Script, rest: &[String]) -> Parsed<()> {
    if script.seed.is_some() || !script.items.is_empty() {
        return Err(ScriptError::MisplacedSeed);
    }
    let [number] = rest else { return Err(ScriptError::SeedUsage) };
    let number = number.parse().map_err(|_| ScriptError::InvalidSeed(number.clone()))?;
    script.seed = Some(number);
    Ok(())
}

fn entry(line: usize, first: &str, rest: &[String]) -> Parsed<Entry> {
    let Some((time, rest)) = rest.split_first() else {
        return Err(ScriptError::MissingTime { keyword: first.to_owned() });
    };
    let when = span(time)?;
    match first {
        "at" if time.contains("..") => {
            return Err(ScriptError::RangeAfterAt { time: time.clone() });
        }
        "within" if !time.contains("..") => {
            return Err(ScriptError::NoRangeAfterWithin { time: time.clone() });
        }
        _ => {}
    }
    let (choices, words) = choices(rest)?;
    if words.is_empty() {
        return Err(ScriptError::MissingFault { keyword: first.to_owned(), time: time.clone() });
    }
    let entry = Entry { line, when, choices, words };
    let uses_choice = entry.words.iter().any(|word| word.contains("$1"));
    if uses_choice == entry.choices.is_empty() {
        return Err(ScriptError::UnpairedChoice);
    }
    // Validate every alternative, because the seed may pick any.
    for words in entry.alternatives() {
        fault(&words)?;
    }
    Ok(entry)
}

impl Entry {
    /// Returns the scenario line's `lockstep lab fault` arguments, with `choice` substituted for `$1`.
    pub fn substitute(&self, choice: &str) -> Vec<String> {
        self.words.iter().map(|word| word.replace("$1", choice)).collect()
    }

    /// Returns the scenario line's fault arguments once for each `one-of` value, or unchanged if the line has
    /// no `one-of`.
    pub fn alternatives(&self) -> Vec<Vec<String>> {
        if self.choices.is_empty() {
            return vec![self.words.clone()];
        }
        self.choices.iter().map(|choice| self.substitute(choice)).collect()
    }
}

/// Splits `one-of A B: FAULT` into the choices and the fault's arguments.
fn choices(words: &[String]) -> Parsed<(Vec<String>, Vec<String>)> {
    let Some((_, rest)) = words.split_first().filter(|(first, _)| *first == "one-of") else {
        return Ok((Vec::new(), words.to_vec()));
    };
    let last = rest.iter().position(|word| word.ends_with(':')).ok_or(ScriptError::ChoiceUsage)?;
    let choices: Vec<String> =
        rest[..=last].iter().map(|word| word.trim_end_matches(':').to_owned()).collect();
    let choices: Vec<String> = choices.into_iter().filter(|choice| !choice.is_empty()).collect();
    if choices.is_empty() {
        return Err(ScriptError::ChoiceUsage);
    }
    Ok((choices, rest[last + 1..].to_vec()))
}

/// Parses `N from TIME every TIME`.
fn repeat(words: &[String]) -> Parsed<Item> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let [rounds, "from", from, "every", every] = words.as_slice() else {
        return Err(ScriptError::RepeatUsage);
    };
    let rounds = match rounds.parse() {
        Ok(rounds) if (1..=ROUNDS_MAX).contains(&rounds) => rounds,
        _ => return Err(ScriptError::InvalidRounds((*rounds).to_owned())),
    };
    Ok(Item::Repeat { rounds, from: span(from)?, every: span(every)?, entries: Vec::new() })
}

/// Parses `TIME` or `TIME..TIME`.
fn span(text: &str) -> Parsed<Span> {
    let (earliest, latest) = text.split_once("..").unwrap_or((text, text));
    let span = Span { earliest: time(earliest)?, latest: time(latest)? };
    if span.earliest > span.latest {
        return Err(ScriptError::ReversedRange { start: earliest.to_owned(), end: latest.to_owned() });
    }
    Ok(span)
}

/// Parses a number with a unit, rounded to milliseconds.
fn time(text: &str) -> Parsed<Duration> {
    let wrong = || ScriptError::InvalidTime(text.to_owned());
    let digits = text.find(|letter: char| letter != '.' && !letter.is_ascii_digit()).ok_or_else(wrong)?;
    let (number, unit) = text.split_at(digits);
    let number: f64 = number.parse().map_err(|_| wrong())?;
    let ms = match unit {
        "ms" => number,
        "s" => number * 1e3,
        "m" | "min" => number * 60e3,
        _ => return Err(wrong()),
    };
    if ms > TIME_MAX.as_millis() as f64 {
        return Err(ScriptError::TimeTooLong(text.to_owned()));
    }
    Ok(Duration::from_millis(ms.round() as u64))
}

#[cfg(test)]
mod tests {
    use super::{LineError, parse};

    #[test]
    fn errors_name_the_line_and_the_remedy() {
        for (line, expected) in [
            ("on 2s heal", "a line begins with seed, at, within, repeat or end"),
            ("at 2 heal --all", "write it as 250ms, 2s, 1.5s or 3m"),
            ("at 2h heal --all", "not a time"),
            ("at 2s", "a fault is missing"),
            ("at 2s..3s heal --all", "write `within 2s..3s`"),
            ("within 2s heal --all", "or `at 2s`"),
            ("within 5s..3s heal --all", "as in 3s..5s"),
            ("at 2s explode drbd0", "unrecognized subcommand 'explode'"),
            ("at 2s loss drbd0 101", "from 0 to 100"),
            ("at 2s power-cut", "<SERVER>"),
            ("at 2s list", "`list` is not a fault"),
            ("at 2s power-cut $1", "go together"),
            ("at 2s one-of a b: heal --all", "go together"),
            ("at 2s one-of a b power-cut $1", "write it as: one-of"),
            ("at 2s power-cut 'drbd0", "close it with '"),
            ("seed 8", "once, before all other lines"),
            ("seed x", "once, before all other lines"),
            ("repeat 0 from 1s every 1s", "from 1 to"),
            ("repeat 2 every 1s", "repeat 5 from 30s every 10s..20s"),
            ("end", "ends a repeat"),
            ("repeat 2 from 1s every 2s", "no `end`"),
        ] {
            let LineError { line: number, error } =
                parse(&format!("# a file\nseed 7\n{line}\n")).expect_err(line);
            assert_eq!(number, 3, "{line}");
            assert!(error.to_string().contains(expected), "{line}: {error}");
        }
    }

    #[test]
    fn the_manuals_example_is_read() {
        let (_, example) = super::super::MANUAL.split_once("Example:").expect("an example");
        let script = parse(example).expect("a scenario");
        assert_eq!((script.seed, script.items.len()), (Some(7), 6));
    }
}
