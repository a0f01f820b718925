//! The demo's output: commands, their output, narration and a progress bar. Colours and redrawing are used
//! only on a terminal.

use std::cell::Cell;
use std::io::{IsTerminal, Write};

const BOLD: &str = "\x1b[1m";
const CYAN: &str = "\x1b[36m";
const GREEN: &str = "\x1b[32m";
const RED: &str = "\x1b[31m";
const PLAIN: &str = "\x1b[0m";
const ERASE_LINE: &str = "\r\x1b[K";

/// Formats the demo's output on stdout.
pub struct Screen {
    is_terminal: bool,
    has_bar: Cell<bool>,
}

impl Screen {
    /// Sets up the demo's output, and detects whether stdout is a terminal that supports colours and
    /// redrawing.
    pub fn begin() -> Self {
        let dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
        Self { is_terminal: std::io::stdout().is_terminal() && !dumb, has_bar: Cell::new(false) }
    }

    /// Whether the demo's stdout is a terminal, on which a progress line can be redrawn.
    pub fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    /// Ignores write errors, so that a closed pipe cannot keep the lab from being taken down.
    fn write(&self, text: &str) {
        let mut stdout = std::io::stdout();
        let _ = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
    }

    fn line(&self, colour: &str, text: &str) {
        self.end_bar();
        if self.is_terminal && !colour.is_empty() {
            self.write(&format!("{colour}{text}{PLAIN}\n"));
        } else {
            self.write(&format!("{text}\n"));
        }
    }

    /// Prints a chapter heading.
    pub fn chapter(&self, title: &str) {
        self.line("", "");
        self.line(BOLD, &format!("== {title}"));
    }

    /// Prints a command after a shell prompt.
    pub fn typed(&self, prompt: &str, line: &str) {
        self.end_bar();
        if self.is_terminal {
            self.write(&format!("{CYAN}{prompt}{PLAIN} {BOLD}{line}{PLAIN}\n"));
        } else {
            self.write(&format!("{prompt} {line}\n"));
        }
    }

    /// Prints a program's output.
    pub fn output(&self, text: &str) {
        for line in text.lines() {
            self.line("", overstruck(line).trim_end());
        }
    }

    /// Prints a paragraph of narration.
    pub fn narrate(&self, text: &str) {
        self.line("", "");
        self.line("", text);
    }

    /// Reports a check that passed.
    pub fn passed(&self, text: &str) {
        self.line(GREEN, &format!("-- {text}"));
    }

    /// Prints that the demo failed, with the reason.
    pub fn failure(&self, text: &str) {
        self.line("", "");
        self.line(RED, &format!("The demo failed: {text}"));
    }

    /// Redraws the progress line. Does nothing unless stdout is a terminal.
    pub fn bar(&self, text: &str) {
        if self.is_terminal {
            self.has_bar.set(true);
            self.write(&format!("{ERASE_LINE}{text}"));
        }
    }

    /// Erases the progress line, if one is shown.
    fn end_bar(&self) {
        if self.has_bar.replace(false) {
            self.write(ERASE_LINE);
        }
    }
}

/// Applies backspaces and carriage returns to a line, as a terminal would.
fn overstruck(line: &str) -> String {
    let mut shown: Vec<char> = Vec::new();
    let mut column: usize = 0;
    for c in line.chars() {
        match c {
            '\u{8}' => column = column.saturating_sub(1),
            '\r' => column = 0,
            _ => {
                if let Some(cell) = shown.get_mut(column) {
                    *cell = c;
                } else {
                    shown.push(c);
                }
                column += 1;
            }
        }
    }
    shown.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::overstruck;

    #[test]
    fn progress_of_mkfs() {
        assert_eq!(
            overstruck("inode tables: 0/8\u{8}\u{8}\u{8}   \u{8}\u{8}\u{8}done"),
            "inode tables: done"
        );
        assert_eq!(overstruck("10%\r20%"), "20%");
        assert_eq!(overstruck("\u{8}plain"), "plain");
    }
}
