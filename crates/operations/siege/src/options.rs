//! siege's command line.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::time::Duration;

use ureq_proto::http::{HeaderName, HeaderValue, Uri};

use crate::http::UrlError;

/// The most concurrent users that `siege` simulates. Each has a thread and a socket, so this fits the usual
/// limit of 1,024 descriptors.
const USERS_MAX: i64 = 1000;

const URL_FILE_BYTES_MAX: u64 = 64 << 20;

const NOTES: &str = "Without --time or --reps it runs until Ctrl-C, which prints the report. Every request is a GET on a \
new connection; HTTPS is not supported.

As in siege, a transaction has failed if its status is 408 or 5xx, if there is no response, or after 30 seconds of \
silence. Other 4xx count as available but not as successful. Unlike in siege, a truncated body is a failure too.

Exit status: 0 after a run, 1 if it could not start or was aborted after 1,024 failures, 2 for a wrong command line.";

/// Load a web server, with the flags and the report of siege(1)
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = NOTES, args_override_self = true)]
pub struct Options {
    /// What to request; `http://` may be left out
    #[arg(value_parser = url, required_unless_present = "file")]
    url: Option<Uri>,
    /// Number of concurrent users
    #[arg(short, long, value_name = "NUM", default_value_t = 25, value_parser = clap::value_parser!(u16).range(1..=USERS_MAX))]
    pub concurrent: u16,
    /// How long to run: 30S, 1M, 2H; a bare number is minutes
    #[arg(short, long, value_name = "NUMm", value_parser = time, conflicts_with = "reps")]
    pub time: Option<Duration>,
    /// Requests per user; `once` is one per URL
    #[arg(short, long, value_name = "NUM|once", value_parser = repetitions)]
    pub reps: Option<Repetitions>,
    /// Pause randomly for up to this many seconds between requests
    #[arg(short, long, value_name = "NUM", default_value = "0", value_parser = seconds)]
    pub delay: Duration,
    /// No pauses, whatever --delay says
    #[arg(short, long)]
    pub benchmark: bool,
    /// Choose URLs at random instead of in turn
    #[arg(short, long)]
    pub internet: bool,
    /// Read URLs from a file, one per line; `#` starts a comment line
    #[arg(short, long, conflicts_with = "url")]
    file: Option<PathBuf>,
    /// Add a header to every request; may be repeated
    #[arg(short = 'H', long, value_name = "NAME: VALUE", value_parser = header)]
    pub header: Vec<(HeaderName, HeaderValue)>,
    /// The User-Agent header
    #[arg(short = 'A', long, value_name = "TEXT", default_value = concat!("lockstep/", env!("CARGO_PKG_VERSION")))]
    pub user_agent: HeaderValue,
    /// Do not follow redirects
    #[arg(long)]
    pub no_follow: bool,
    /// Do not fetch the images and scripts of pages (always in effect)
    #[arg(long = "no-parser")]
    _no_parser: bool,
    /// Print a line for every response
    #[arg(short, long)]
    pub verbose: bool,
    /// Print only errors
    #[arg(short, long)]
    pub quiet: bool,
    /// Print the report as JSON on stdout; implies --quiet
    #[arg(short, long, visible_alias = "json")]
    pub json_output: bool,
}

/// The value of `--reps`: a number of requests per user, or one request per URL.
#[derive(Clone, Copy, Debug)]
pub enum Repetitions {
    Count(usize),
    Once,
}

impl Options {
    pub fn is_quiet(&self) -> bool {
        self.quiet || self.json_output
    }

    /// Returns the URL from the command line, or those in `--file`. The list is never empty.
    pub fn urls(&self) -> Result<Vec<Uri>, UrlFileError> {
        let Some(path) = &self.file else { return Ok(self.url.iter().cloned().collect()) };
        let mut text = String::new();
        let bytes = File::open(path)
            .and_then(|file| file.take(URL_FILE_BYTES_MAX + 1).read_to_string(&mut text))
            .map_err(|source| UrlFileError::Read { path: path.clone(), source })?;
        if bytes as u64 > URL_FILE_BYTES_MAX {
            return Err(UrlFileError::TooLarge { path: path.clone() });
        }
        let urls: Vec<Uri> = (text.lines().map(str::trim).zip(1..))
            .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
            .map(|(line, number)| {
                url(line).map_err(|source| UrlFileError::Line { path: path.clone(), number, source })
            })
            .collect::<Result<_, _>>()?;
        if urls.is_empty() { Err(UrlFileError::Empty { path: path.clone() }) } else { Ok(urls) }
    }
}

/// Why the file of `--file` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum UrlFileError {
    #[error("{}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{}: larger than {} MiB", path.display(), URL_FILE_BYTES_MAX >> 20)]
    TooLarge { path: PathBuf },
    #[error("{}:{number}: {source}", path.display())]
    Line { path: PathBuf, number: usize, source: UrlError },
    #[error("{}: contains no URL", path.display())]
    Empty { path: PathBuf },
}

fn url(text: &str) -> Result<Uri, UrlError> {
    let has_scheme = text.split_once("://").is_some_and(|(scheme, _)| !scheme.contains('/'));
    let scheme = if has_scheme { "" } else { "http://" };
    let url: Uri = format!("{scheme}{text}").parse()?;
    crate::http::address(&url)?;
    Ok(url)
}

fn time(text: &str) -> Result<Duration, &'static str> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit_s = match &text[number.len()..] {
        "S" | "s" => 1,
        "M" | "m" | "" => 60,
        "H" | "h" => 3600,
        _ => return Err("the unit is S, M or H"),
    };
    let count = number.parse::<u32>().ok().filter(|count| *count > 0);
    count
        .map(|count| Duration::from_secs(unit_s) * count)
        .ok_or("expected a positive whole number and a unit, as in 30S")
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    text.parse()
        .ok()
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
        .ok_or("expected seconds, as in 0.5")
}

fn repetitions(text: &str) -> Result<Repetitions, &'static str> {
    match text.parse() {
        Ok(count @ 1..) => Ok(Repetitions::Count(count)),
        _ if text == "once" => Ok(Repetitions::Once),
        _ => Err("expected a positive whole number, or `once`"),
    }
}

fn header(text: &str) -> Result<(HeaderName, HeaderValue), &'static str> {
    let parse = |(name, value): (&str, &str)| Some((name.parse().ok()?, value.trim().parse().ok()?));
    text.split_once(':').and_then(parse).ok_or("expected a header, as in `Host: example.org`")
}
