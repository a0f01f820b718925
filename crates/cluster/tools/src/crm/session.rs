//! Reads commands from a script or a terminal.
//!
//! The consecutive `configure` commands of a script are stored as one change, whatever `commit` lines it has, and its
//! first error ends it. At a terminal, each line is checked at once, and `commit` or leaving the level stores them.
//! After a refused line, only `commit` does.

use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::path::Path;

use clap::Parser;
use cluster_cib::crm::{self, Line};
use conf::Sources;

use super::arguments::{Configure, Level, SessionCommand, without_load_format};
use super::configure::{expand_keyword, read_file};
use super::edit::Edit;
use super::shell::Shell;
use crate::CommandResult;

const CONFIGURE: Option<&str> = Some("configure");

struct Session<'a> {
    shell: &'a mut Shell,
    /// `None` at the top.
    level: Option<&'static str>,
    is_interactive: bool,
    /// A script for `crm configure` may be several files in a row, so statements may follow `up` and `exit`.
    is_configuration: bool,
    has_ended: bool,
}

/// What a line asks for.
enum Step {
    Statement(Line),
    Command(Level),
    Help(String),
    Up,
    Exit,
}

pub fn run(shell: &mut Shell, level: Option<&'static str>, file: Option<&str>) -> CommandResult {
    let is_interactive = file.is_none() && std::io::stdin().is_terminal();
    let is_configuration = level == CONFIGURE && !is_interactive;
    let mut session = Session { shell, level, is_interactive, is_configuration, has_ended: false };
    if is_interactive {
        session.converse()?;
    } else {
        let name = file.filter(|name| *name != "-").unwrap_or("standard input");
        let text = conf::decode(&read_file(file.unwrap_or("-"))?);
        super::configure::refuse_if_cut_off(session.shell, name, text.as_bytes())?;
        session.execute(name, text)?;
    }
    if is_configuration && session.shell.options().i_accept_data_loss {
        session.shell.stage(Edit::Define(Vec::new()));
    }
    session.shell.leave_configure()
}

impl Session<'_> {
    fn converse(&mut self) -> CommandResult {
        while !self.has_ended
            && let Some(text) = self.prompt()?
        {
            let count = self.shell.pending_count();
            let mut result = self.execute("this command", text);
            if result.is_ok() && self.shell.pending_count() > count {
                result = self.shell.check().map(drop);
            }
            if let Err(why) = result {
                eprintln!("ERROR: {}", why.to_string().trim_end());
                self.shell.refuse_line(count);
            }
        }
        Ok(())
    }

    /// Reads a line and its continuations. `None` at the end of the input.
    fn prompt(&self) -> std::io::Result<Option<String>> {
        let mut prompt = format!("crm(live){}# ", self.level.unwrap_or_default());
        let mut text = String::new();
        loop {
            write!(std::io::stderr(), "{prompt}")?;
            let length = std::io::stdin().read_line(&mut text)?;
            if length == 0 || !text.trim_end_matches([' ', '\t', '\r']).ends_with("\\\n") {
                return Ok(Some(text).filter(|text| !text.is_empty()));
            }
            prompt = "   > ".to_owned();
        }
    }

    fn execute(&mut self, name: &str, text: String) -> CommandResult {
        let mut sources = Sources::new();
        let file = sources.add(Path::new(name), text).map_err(|why| format!("{name}: {why}"))?;
        // A statement may name the members that a later one defines.
        let mut statements: Vec<Line> = Vec::new();
        for line in crm::lines(sources.text(file), file).map_err(|why| why.render(&sources, false))? {
            let is_waiting = !statements.is_empty() || self.shell.pending_count() > 0;
            match self
                .interpret(&line)
                .map_err(|why| line.error(why, "in this command").render(&sources, false))?
            {
                Step::Statement(statement) => statements.push(statement),
                Step::Help(text) => cli::print(text),
                Step::Exit if !self.is_configuration => {
                    if self.is_interactive {
                        self.shell.leave_configure()?;
                    }
                    self.has_ended = true;
                    break;
                }
                Step::Up | Step::Exit => {
                    if self.is_interactive {
                        self.shell.leave_configure()?;
                    }
                    self.level = None;
                }
                Step::Command(Level::Configure { command: Some(Configure::Commit | Configure::Verify) })
                    if is_waiting && !self.is_interactive => {}
                Step::Command(level) if level.entered().is_some() => self.level = level.entered(),
                Step::Command(level) => {
                    self.stage(&std::mem::take(&mut statements), &sources)?;
                    self.shell.run(&level)?;
                    if self.shell.pending_count() == 0 {
                        self.shell.wait()?;
                    }
                }
            }
        }
        self.stage(&statements, &sources)
    }

    fn stage(&mut self, statements: &[Line], sources: &Sources) -> CommandResult {
        if !statements.is_empty() {
            self.shell
                .stage(Edit::Define(crm::read_lines(statements).map_err(|why| why.render(sources, false))?));
        }
        Ok(())
    }

    fn interpret(&self, line: &Line) -> Result<Step, String> {
        match line.texts()[..] {
            ["up" | "end" | "back" | "cd"] | ["cd", ".."] => Ok(Step::Up),
            ["exit" | "quit" | "bye"] => Ok(Step::Exit),
            ["configure"] => Ok(Step::Command(Level::Configure { command: None })),
            _ => match parse(self.level, line) {
                Err(_) if self.level.is_none() && self.is_configuration => parse(CONFIGURE, line),
                step => step,
            },
        }
    }
}

fn parse(level: Option<&str>, line: &Line) -> Result<Step, String> {
    let words = line.texts();
    if level == CONFIGURE && crm::is_keyword(words[0]) {
        return Ok(Step::Statement(line.clone()));
    }
    let arguments: Vec<OsString> = level.iter().chain(&words).map(OsString::from).collect();
    match SessionCommand::try_parse_from(without_load_format(arguments)).map(|command| command.level) {
        Ok(Level::Configure { command: Some(Configure::Statement(rest)) }) => {
            let start = words.len() - rest.len();
            Ok(Step::Statement(line.statement_at(start, expand_keyword(words[start]))))
        }
        Ok(level) => Ok(Step::Command(level)),
        Err(help) if !help.use_stderr() => Ok(Step::Help(help.to_string())),
        Err(why) => {
            let text = why.to_string();
            let cause =
                text.trim_start_matches("error: ").split("For more information").next().unwrap_or_default();
            Err(cause.split_whitespace().collect::<Vec<&str>>().join(" "))
        }
    }
}
