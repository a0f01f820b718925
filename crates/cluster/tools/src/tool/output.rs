//! A tool's result, as text or as Pacemaker's `<pacemaker-result>`.

use std::ffi::OsString;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use cluster_cib::Element;

use super::{Failure, exit};

const API_VERSION: &str = "2.25";

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, clap::ValueEnum)]
enum Format {
    #[default]
    Text,
    Xml,
}

#[derive(Clone, Debug, Default, clap::Args)]
pub struct OutputOptions {
    /// The output format
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    output_as: Format,
    /// Write the output to this file; `-` is standard output
    #[arg(long, value_name = "FILE")]
    output_to: Option<PathBuf>,
    /// No effect
    #[arg(long)]
    text_fancy: bool,
}

impl OutputOptions {
    fn file(&self) -> Option<&Path> {
        self.output_to.as_deref().filter(|path| path.as_os_str() != "-")
    }

    /// Fails if the output file cannot be created, so that a mistyped path is noticed before anything is changed.
    pub(super) fn check_file(&self) -> Result<(), Failure> {
        // Opening and closing a pipe would end its reader.
        let Some(path) = self.file().filter(|path| !path.exists() || path.is_file() || path.is_dir()) else {
            return Ok(());
        };
        File::options().append(true).create(true).open(path).map(drop).map_err(|why| {
            Failure::new(exit::CANNOT_CREATE, format!("cannot write the output to {}: {why}", path.display()))
        })
    }
}

/// Collects both forms of the output, and prints the chosen one at the end.
pub struct Output {
    options: OutputOptions,
    text: String,
    elements: Vec<Element>,
}

impl Output {
    pub(super) fn new(options: &OutputOptions) -> Self {
        Self { options: options.clone(), text: String::new(), elements: Vec::new() }
    }

    /// Adds a line to the text form.
    pub fn line(&mut self, line: impl AsRef<str>) {
        self.text += line.as_ref().strip_suffix('\n').unwrap_or(line.as_ref());
        self.text.push('\n');
    }

    /// Adds an element to the XML form.
    pub fn element(&mut self, element: Element) {
        self.elements.push(element);
    }

    pub(super) fn finish(self, program: &str, args: &[OsString], result: Result<(), Failure>) -> ExitCode {
        let status: u8 = result.as_ref().map_or_else(|failure| failure.status, |()| 0);
        let error = result.err().map(|failure| format!("{program}: {}", failure.message.trim_end()));
        let (text, error) = match self.options.output_as {
            Format::Text => (self.text, error),
            Format::Xml => (api_result(program, args, self.elements, status, error).to_string(), None),
        };
        let written = match self.options.file() {
            Some(_) if status != 0 && text.is_empty() => Ok(()),
            Some(path) => super::write_private(path, &text),
            None => std::io::stdout().write_all(text.as_bytes()),
        };
        error.inspect(|error| eprintln!("{error}"));
        match written {
            Err(why) if why.kind() != std::io::ErrorKind::BrokenPipe => {
                eprintln!("{program}: cannot write the output: {why}. {}", cli::CHANGES_STAY);
                exit::CANNOT_CREATE.into()
            }
            _ => status.into(),
        }
    }
}

/// The document that `--output-as=xml` prints around a tool's results.
pub fn api_result(
    program: &str,
    args: &[OsString],
    results: Vec<Element>,
    code: u8,
    error: Option<String>,
) -> Element {
    let quoted = |arg: &OsString| match arg.to_string_lossy() {
        text if text.contains(' ') => format!(" '{text}'"),
        text => format!(" {text}"),
    };
    let errors =
        error.map(|error| Element::new("errors").with_children([Element::new("error").with_text(error)]));
    let status = Element::new("status").with("code", code.to_string()).with("message", exit::describe(code));
    Element::new("pacemaker-result")
        .with("api-version", API_VERSION)
        .with("request", program.to_owned() + &String::from_iter(args.iter().map(quoted)))
        .with_children(results.into_iter().chain([status.with_children(errors)]))
}
