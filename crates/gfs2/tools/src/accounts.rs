//! Translates between user or group names and numeric IDs.

use std::collections::HashMap;
use std::process::Command;

use gfs2_fs::admin::Account;

/// The program that looks up users and groups. getent(1) resolves names through NSS, which includes network
/// directories such as LDAP.
const PROGRAM: &str = "getent";

/// A name that NSS does not know.
#[derive(Debug, thiserror::Error)]
pub enum UnknownAccount {
    #[error("no user {0}")]
    User(String),
    #[error("no group {0}")]
    Group(String),
}

/// Returns the name and ID of each of `keys` that exists in the NSS database `database`.
fn look_up(database: &str, keys: &[String]) -> Vec<(String, u32)> {
    // Without keys, getent would list the whole database.
    if keys.is_empty() {
        return Vec::new();
    }
    let output = Command::new(PROGRAM).arg(database).arg("--").args(keys).output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    let entry = |line: &str| {
        let mut fields = line.split(':');
        Some((fields.next()?.to_owned(), fields.nth(1)?.parse().ok()?))
    };
    text.lines().filter_map(entry).collect()
}

/// Parses a user name or numeric user ID.
///
/// # Errors
/// If no user has that name.
pub fn user(word: &str) -> Result<Account, UnknownAccount> {
    number(word, "passwd").map(Account::User).ok_or_else(|| UnknownAccount::User(word.to_owned()))
}

/// Parses a group name or numeric group ID.
///
/// # Errors
/// If no group has that name.
pub fn group(word: &str) -> Result<Account, UnknownAccount> {
    number(word, "group").map(Account::Group).ok_or_else(|| UnknownAccount::Group(word.to_owned()))
}

fn number(word: &str, database: &str) -> Option<u32> {
    word.parse().ok().or_else(|| Some(look_up(database, &[word.to_owned()]).first()?.1))
}

/// Looks up the names of `accounts`, omitting those that have none.
pub fn names(accounts: impl Iterator<Item = Account>) -> HashMap<Account, String> {
    let mut users = Vec::new();
    let mut groups = Vec::new();
    for account in accounts {
        match account {
            Account::User(id) => users.push(id.to_string()),
            Account::Group(id) => groups.push(id.to_string()),
        }
    }
    let users = look_up("passwd", &users).into_iter().map(|(name, id)| (Account::User(id), name));
    users.chain(look_up("group", &groups).into_iter().map(|(name, id)| (Account::Group(id), name))).collect()
}
