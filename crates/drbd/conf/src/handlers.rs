//! Finds the programs that a handler's shell command runs.

/// The absolute paths that begin a command in `script`. Other commands may be built into the shell, and a path with
/// an expansion is known only when it runs, so both are left out.
pub fn programs(script: &str) -> impl Iterator<Item = &str> {
    let mut quote: Option<char> = None;
    let is_separator = move |c: char| {
        match quote {
            Some(open) if open == c => quote = None,
            None if c == '"' || c == '\'' => quote = Some(c),
            _ => {}
        }
        quote.is_none() && ";&|\n".contains(c)
    };
    script.split(is_separator).filter_map(|command| {
        let program = command.split_whitespace().find(|word| !word.contains('=') && *word != "exec")?;
        (program.starts_with('/') && !program.contains(['$', '`', '*', '?', '\\', '"', '\'', '>', '<', ')']))
            .then_some(program)
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_paths_in_command_position_are_programs() {
        let script = "/a/notify root; echo b > /proc/sysrq-trigger ; LANG=C /c 2>&1 || logger 'x; /d' && /$e; reboot -f";
        assert_eq!(Vec::from_iter(super::programs(script)), ["/a/notify", "/c"]);
    }
}
