//! Finds simple commands. Prose and program output come out as commands too, but as ones that no check knows.

use crate::input::{Document, Location};

/// Words that can come before the program's name in a shell command. Lint skips them to find the program.
const PREFIXES: &[&str] = &["sudo", "do", "then", "else", "if", "time", "exec", "lockstep"];

pub struct Command {
    /// The file and line at which this shell command starts.
    pub at: Location,
    /// The words without quotes, starting with the program's base name. Redirection operators are words of
    /// their own.
    words: Vec<String>,
}

impl Command {
    pub fn words(&self) -> Vec<&str> {
        self.words.iter().map(String::as_str).collect()
    }

    /// The words of this shell command that do not start with `-`, including the program's name.
    pub fn operands(&self) -> Vec<&str> {
        self.words.iter().map(String::as_str).filter(|word| !word.starts_with('-')).collect()
    }

    /// The value of `-x VALUE`, `-xVALUE` or `--name=VALUE`.
    pub fn option(&self, name: &str) -> Option<&str> {
        let index = self.words.iter().position(|word| word.starts_with(name))?;
        match &self.words[index][name.len()..] {
            "" => self.words.get(index + 1).map(String::as_str),
            attached => Some(attached.trim_start_matches('=')),
        }
    }
}

/// A line without its indentation and prompt: `# `, `$ `, `> `, `host# `, `[root@host etc]# `.
pub fn without_prompt(line: &str) -> &str {
    let prompt = regex!(r"^[ \t]*((\[[^\]]*\]|[-A-Za-z0-9_.@:~/()]*)[#$>] +)?");
    &line[prompt.find(line).map_or(0, |found| found.end())..]
}

/// Whether `line` of a runbook is a comment. Only scripts have comments: anywhere else, `#` may be root's
/// prompt.
pub fn is_comment(document: &Document, line: &str) -> bool {
    let is_script = document.text.starts_with("#!")
        || [".sh", ".bash", "_history"].iter().any(|end| document.file.ends_with(end));
    is_script && line.trim_start().starts_with('#')
}

pub fn commands(document: &Document) -> Vec<Command> {
    let mut commands = Vec::new();
    let mut lines = document.lines().filter(|(_, line)| !is_comment(document, line));
    while let Some((at, first)) = lines.next() {
        let mut text = without_prompt(first).trim_end().to_owned();
        while text.ends_with('\\')
            && let Some((_, next)) = lines.next()
        {
            text.pop();
            text.extend([" ", next.trim()]);
        }
        let tokens = regex!(r#"[;&|]+|[<>]+-?|("[^"]*"|'[^']*'|[^ \t;&|<>"'])+"#).find_iter(&text);
        let tokens: Vec<_> =
            tokens.map(|token| token.as_str()).take_while(|token| !token.starts_with('#')).collect();
        for simple in tokens.split(|token| token.starts_with([';', '&', '|'])) {
            let words = simple.iter().skip_while(|word| PREFIXES.contains(word) || word.contains('='));
            let mut words: Vec<_> = words.map(|word| word.replace(['"', '\''], "")).collect();
            if let [program, _, ..] = &mut words[..] {
                program.drain(..program.rfind('/').map_or(0, |slash| slash + 1));
                commands.push(Command { at: at.clone(), words });
            }
        }
    }
    commands
}
