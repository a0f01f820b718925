//! Edits an account's `authorized_keys`, and confines a key to the relays of its volumes.
//!
//! sshd uses only the first line that has a key, so all sessions of that key share one line.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, ensure};

/// The start of a confined line. It leaves the key no useful port to listen on.
const CONFINED: &str = r#"permitlisten="localhost:1","#;

/// What surrounds the path of each socket that a confined key may connect to.
const PERMISSION: [&str; 2] = [r#"permitopen="["#, r#"]:*","#];

const READ_SCRIPT: &str = "[ ! -e .ssh/authorized_keys ] || cat .ssh/authorized_keys";

/// Reads lines that start with `+` or `-`. Other keys may be the only way in, so the file is never truncated.
const EDIT_SCRIPT: &str = r#"set -e; umask 077; mkdir -p .ssh; touch .ssh/authorized_keys
file=$(readlink -f .ssh/authorized_keys)
[ -z "$(tail -c 1 "$file")" ] || echo >>"$file"
while IFS= read -r edit; do
    line=${edit#?}
    case $edit in
    +*) grep -qxF -- "$line" "$file" || printf '%s\n' "$line" >>"$file" ;;
    -*) grep -avxF -- "$line" "$file" >"$file.new"; sync "$file.new"; mv "$file.new" "$file" ;;
    esac
done
restorecon -R .ssh 2>/dev/null || true"#;

/// Runs a script with some input in an account's home directory, and returns its output.
pub type Shell<'a> = &'a dyn Fn(&str, &str) -> anyhow::Result<String>;

/// One line of the file.
struct Entry<'a> {
    /// The only sockets that the key may connect to. Empty if it is not confined.
    sockets: BTreeSet<&'a str>,
    /// The line without the confinement.
    rest: &'a str,
}

impl<'a> Entry<'a> {
    fn parse(line: &'a str) -> Self {
        let mut sockets = BTreeSet::new();
        let mut rest = line.strip_prefix(CONFINED).unwrap_or_default();
        while let Some((socket, after)) =
            rest.strip_prefix(PERMISSION[0]).and_then(|text| text.split_once(PERMISSION[1]))
        {
            sockets.insert(socket);
            rest = after;
        }
        let rest = if sockets.is_empty() { line } else { rest };
        Self { sockets, rest }
    }

    /// The public key. Its encoding always starts with a short length.
    fn key(&self) -> Option<&'a str> {
        if self.rest.trim_start().starts_with('#') {
            return None;
        }
        self.rest.split_whitespace().find(|word| word.starts_with("AAAA"))
    }

    fn line(&self) -> String {
        if self.sockets.is_empty() {
            return self.rest.to_owned();
        }
        let permissions: String =
            self.sockets.iter().flat_map(|socket| [PERMISSION[0], socket, PERMISSION[1]]).collect();
        format!("{CONFINED}{permissions}{}", self.rest)
    }
}

/// Confines `keys` to one socket. A key without a forced command has a shell, so it is left as it is.
pub fn confine(keys: &str, socket: &Path) -> String {
    let socket = socket.to_string_lossy();
    let confine = |rest: &str| {
        let mut entry = Entry { sockets: BTreeSet::new(), rest };
        if rest.starts_with("command=") {
            entry.sockets.insert(&socket);
        }
        entry.line() + "\n"
    };
    keys.lines().map(confine).collect()
}

/// Refuses a text that is not a list of public keys. The account will be able to read it, and may have made root
/// copy a secret file through a symbolic link.
pub fn check(keys: &str) -> anyhow::Result<()> {
    ensure!(!keys.trim().is_empty(), "the file has no keys");
    for (line, number) in keys.lines().map(str::trim).zip(1_u64..) {
        let is_ignored = line.is_empty() || line.starts_with('#');
        ensure!(
            is_ignored || Entry::parse(line).key().is_some(),
            "line {number} is not a public key for SSH"
        );
    }
    Ok(())
}

pub fn has_confined(keys: &str) -> bool {
    keys.lines().any(|line| !Entry::parse(line).sockets.is_empty())
}

/// The edits after which each of `keys` has its new permissions and its old ones. A line is added before the one
/// that it replaces is removed.
fn edits(file: &str, keys: &str) -> String {
    let mut edits = String::new();
    for mut new in keys.lines().filter(|line| !line.trim().is_empty()).map(Entry::parse) {
        let is_same_key = |line: &&str| new.key().is_some() && Entry::parse(line).key() == new.key();
        let (confined, unconfined): (Vec<&str>, Vec<&str>) =
            file.lines().filter(is_same_key).partition(|line| has_confined(line));
        if !new.sockets.is_empty() {
            // Another session may need the key to forward ports.
            if !unconfined.is_empty() && confined.is_empty() {
                continue;
            }
            new.sockets.extend(confined.iter().flat_map(|line| Entry::parse(line).sockets));
        }
        let line = new.line();
        edits += &format!("+{line}\n");
        for old in confined.into_iter().filter(|old| *old != line) {
            edits += &format!("-{old}\n");
        }
    }
    edits
}

/// Lets `keys` log in to the account.
pub fn install(shell: Shell<'_>, keys: &str) -> anyhow::Result<()> {
    let file = shell(READ_SCRIPT, "").context("cannot read .ssh/authorized_keys")?;
    shell(EDIT_SCRIPT, &edits(&file, keys)).context("cannot change .ssh/authorized_keys")?;
    Ok(())
}

/// Lets the account's confined keys forward ports again.
pub fn release(shell: Shell<'_>) -> anyhow::Result<()> {
    let file = shell(READ_SCRIPT, "").context("cannot read .ssh/authorized_keys")?;
    let confined = file.lines().map(Entry::parse).filter(|entry| !entry.sockets.is_empty());
    let keys: String = confined.flat_map(|entry| [entry.rest, "\n"]).collect();
    if keys.is_empty() { Ok(()) } else { install(shell, &keys) }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;
    use crate::glusterd::geo::shell;

    const KEY: &str = "command=\"/gsyncd\" ssh-ed25519 AAAAone root@near\n";

    /// Someone else's key, with a comment that is not UTF-8 and no end of line.
    const OTHER: &[u8] = b"ssh-rsa AAAAtwo caf\xe9";

    struct Home(tempfile::TempDir);

    impl Home {
        fn new() -> Self {
            let home = tempfile::tempdir().unwrap();
            fs::create_dir(home.path().join(".ssh")).unwrap();
            fs::write(home.path().join("keys"), OTHER).unwrap();
            std::os::unix::fs::symlink("../keys", home.path().join(".ssh/authorized_keys")).unwrap();
            Self(home)
        }

        fn run(&self, script: &str, input: &str) -> anyhow::Result<String> {
            shell::run(Command::new("sh").args(["-c", script]).current_dir(self.0.path()), input)
        }

        fn install(&self, keys: &str) -> String {
            install(&|script, input| self.run(script, input), keys).unwrap();
            self.added()
        }

        fn added(&self) -> String {
            let bytes = fs::read(self.0.path().join("keys")).unwrap();
            String::from_utf8(bytes.strip_prefix(OTHER).unwrap()[1..].to_vec()).unwrap()
        }
    }

    #[test]
    fn a_key_gains_the_relay_of_each_session_and_nothing_else() {
        let home = Home::new();
        let mut added = String::new();
        for socket in ["/b", "/a", "/b"] {
            added = home.install(&confine(KEY, Path::new(socket)));
        }
        assert_eq!(
            added,
            format!(r#"permitlisten="localhost:1",permitopen="[/a]:*",permitopen="[/b]:*",{KEY}"#)
        );
    }

    #[test]
    fn a_session_that_forwards_ports_keeps_working() {
        let home = Home::new();
        let confined = confine(KEY, Path::new("/a"));
        home.install(&confined);
        assert_eq!(home.install(KEY), KEY);
        assert_eq!(home.install(&confined), KEY);
    }

    #[test]
    fn only_public_keys_are_accepted() {
        assert!(check(&format!("# near\n\n{KEY}")).is_ok());
        assert!(check("\n").is_err());
        let error = check(&format!("{KEY}root:hash:1:::::\n")).unwrap_err();
        assert_eq!(error.to_string(), "line 2 is not a public key for SSH");
    }

    #[test]
    fn a_released_key_is_as_glusterfs_installs_it() {
        let home = Home::new();
        home.install(&confine(KEY, Path::new("/a")));
        release(&|script, input| home.run(script, input)).unwrap();
        assert_eq!(home.added(), KEY);
    }
}
