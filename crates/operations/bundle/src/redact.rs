//! Finding and removing secrets.
//!
//! This uses patterns, not the configuration parsers: secrets are also in comments, logs and files that do not parse.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::LazyLock;

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use regex::bytes::Regex;

use crate::Item;

const REDACTED: &str = "[REDACTED]";

/// A secret found in one file of a support bundle is also removed from all other files if its length in bytes
/// is in this range. Shorter ones would match too much unrelated text.
const LEARNED_BYTES: Range<usize> = 4..32 << 10;

/// The limit on the total size of the secrets that redaction searches for in all collected files. It bounds
/// the size of the search automaton.
const LEARNED_TOTAL_BYTES_MAX: usize = 8 << 20;

/// Placeholders in the regular expressions that find secrets, each with the pattern that replaces it. `NAME`
/// covers the parameters of Debian's fence agents.
const MACROS: &[(&str, &str)] = &[
    (
        "NAME",
        r"[\w.-]*(?:secret|passw(?:or)?d|passphrase|community|[_-](?:pass|pwd|token)|(?:api|access|secret|auth|private)[_-]?key)\d?",
    ),
    ("VALUE", r"(?:QUOTED|((?:\\\n|\S)+))"),
    // The last two: inside a JSON string, and unterminated.
    ("QUOTED", r#"(?:"((?:[^"\\]|\\(?s:.))*)"|'([^']*)'|\\"(.*?)\\"|["'](.*))"#),
    ("ATTRIBUTES", r#"(?:[^<>"']|"[^"]*"|'[^']*')*?"#),
    ("XML", r#"\s*=\s*(?:"([^"]*)"|'([^']*)')"#),
    ("START", r"^[ \t#]*"),
    ("UUID", r"([0-9a-f]{8}-[0-9a-f-]{27})"),
];

/// Patterns for secrets. In each match, the first group that took part is the secret.
const SECRET_RULES: &[&str] = &[
    // drbd.conf: with comments before the value; commented out; without the semicolon.
    r"shared-secret(?:\s|#.*\n)*(?:QUOTED|([^\s;=#]+)\s*[;}])",
    r"shared-secret[\s#\\]+(?:QUOTED|([^\s;]+);)",
    r#"(?:START|[{;]\s*)shared-secret\s+([^\s;"'#]+)\s*(?:#|$)"#,
    // crm, XML attributes, GlusterFS's store, mount options, long options.
    r"NAME(?:=|[ \t]+=[ \t]*)VALUE",
    r"NAME\s*=(?:\s|\\\n)+QUOTED",
    r#"\btoken=["']?(\d*[a-z][^\s"']*)"#,
    // corosync.conf, credentials files, YAML: up to the end of the line.
    r"START(?:NAME|key)[ \t]*[:=][ \t]*(?:QUOTED|(.*\S))",
    r#"["']NAME["']\s*:\s*QUOTED"#,
    r"(?:\boption[ \t]+|--)NAME[ \t]+VALUE",
    r"\b(?:fence_\w+|ipmitool|sshpass)\b.*? -p[ \t]*VALUE",
    // The CIB's nvpair, in either order.
    r#"\bname\s*=\s*["'](?:NAME|token)["']ATTRIBUTES\bvalueXML"#,
    r#"\bvalueXMLATTRIBUTES\bname\s*=\s*["'](?:NAME|token)["']"#,
    // The generated user of a GlusterFS volume.
    r"(?:username[= \t]+|auth\.login\.(?:\S+\.allow[ \t]+)?)UUID",
    r"://[^\s/:@]*:([^\s/]+)@",
    r"\buser(?:name)?=[^\s,%]+%([^\s,]+)",
    r"\b(?:pass|pw)=VALUE",
    r"-----BEGIN [A-Z ]*PRIVATE KEY[A-Z ]*-----((?s:.*?))(?:-----END|\z)",
];

/// Patterns for secrets that are redacted only where the pattern matches. The matched values are not searched
/// for elsewhere, because they may be common words.
const LOCAL_RULES: &[&str] = &[
    r"\busername=([^\s,]+)",
    r",user=([^\s,]+)",
    r"#.*?NAME(?::|[ \t]+(?:is|was):?)[ \t]+(.+)",
    r"\bauthorization: *\w+ +(\S+)",
    // Pacemaker's digests of parameters allow guessing a password; an alert's recipient may be a secret URL.
    r"-digestXML",
    r#"\bname="\#digests-[^"]*"ATTRIBUTES\bvalueXML"#,
    r"<recipient\bATTRIBUTES\bvalueXML",
    // A key whose first line was cut off with the start of a log.
    r"\A([\w+/=\s]+)-----END [A-Z ]*PRIVATE",
];

static SECRETS: LazyLock<Vec<Regex>> = LazyLock::new(|| compile(SECRET_RULES));
static LOCAL: LazyLock<Vec<Regex>> = LazyLock::new(|| compile(LOCAL_RULES));
static KEY_FILES: LazyLock<Vec<Regex>> =
    LazyLock::new(|| compile(&[r#"\b(?:cred|credentials|keyfile|secretfile)[ \t]*[:=][ \t]*(/[^\s,"]+)"#]));

fn compile(rules: &[&str]) -> Vec<Regex> {
    let expand =
        |rule| MACROS.iter().fold(format!("(?im-u){rule}"), |rule, (name, text)| rule.replace(name, text));
    rules.iter().map(|rule| Regex::new(&expand(rule)).expect("a valid rule")).collect()
}

fn find(rules: &[Regex], text: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    for rule in rules {
        let mut at = 0;
        while let Some(groups) = rule.captures_at(text.as_bytes(), at) {
            let value = groups.iter().skip(1).flatten().next().expect("every branch has a group").range();
            // If a closing quote is missing, the value has swallowed the name of the next secret.
            at = if text[..value.start].ends_with(['"', '\'']) { value.start } else { value.end };
            found.extend((!value.is_empty()).then_some(value));
        }
    }
    found
}

/// Returns the paths that the configuration file `text` names as holding a key or credentials.
pub fn key_files(text: &str) -> Vec<String> {
    find(&KEY_FILES, text).into_iter().map(|path| text[path].to_owned()).collect()
}

/// The forms in which a secret may appear in other files, such as XML-escaped, backslash-escaped or
/// Base64-encoded.
fn spellings(value: &str) -> Vec<String> {
    const ENTITIES: [(&str, &str); 5] =
        [("&", "&amp;"), ("<", "&lt;"), (">", "&gt;"), ("\"", "&quot;"), ("'", "&apos;")];
    let from_xml =
        ENTITIES.iter().rfold(value.to_owned(), |text, (plain, entity)| text.replace(entity, plain));
    let unescaped =
        value.replace("\\\n", "").replace("\\\"", "\"").replace("\\\\", "\\").replace("\\040", " ");
    // An unquoted value is taken up to the next blank, which includes further mount options.
    let first_option = value.split([',', ';']).next().unwrap_or(value).to_owned();
    let encode = |plain: String| {
        let xml = ENTITIES.iter().fold(plain.clone(), |text, (plain, entity)| text.replace(plain, entity));
        [xml, plain.replace('\\', "\\\\").replace('"', "\\\""), BASE64_STANDARD_NO_PAD.encode(&plain), plain]
    };
    let key_lines = value.lines().filter(|line| line.len() >= 32 && !line.contains(' ')).map(str::to_owned);
    let plain = [value.to_owned(), from_xml, unescaped, first_option].into_iter();
    plain.filter(|plain| LEARNED_BYTES.contains(&plain.len())).flat_map(encode).chain(key_lines).collect()
}

fn key_spellings(key: &[u8]) -> Vec<String> {
    let hex: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
    let base64 = BASE64_STANDARD_NO_PAD.encode(key);
    let list = format!("{key:?}");
    // As base64(1) wraps it.
    let mut all: Vec<String> =
        base64.as_bytes().chunks(76).map(|line| String::from_utf8_lossy(line).into()).collect();
    all.extend([hex.to_uppercase(), hex, base64, list.replace(' ', ""), list]);
    all.push(String::from_utf8_lossy(key).trim().to_owned());
    all
}

pub struct Redactor {
    learned: AhoCorasick,
}

impl Redactor {
    /// Gathers the secrets in all collected files and command outputs, so that they can be removed wherever
    /// they occur. If there are too many, it fails rather than miss some.
    pub fn learn(items: &[Item]) -> anyhow::Result<Self> {
        let mut learned = BTreeSet::new();
        let mut total_bytes = 0;
        for item in items {
            let key = String::from_utf8_lossy(&item.key);
            let text = item.text.as_deref().unwrap_or(&key);
            let values = find(&SECRETS, text).into_iter().flat_map(|value| spellings(&text[value]));
            for secret in values.chain(key_spellings(&item.key)) {
                let bytes = secret.len();
                if LEARNED_BYTES.contains(&bytes) && learned.insert(secret) {
                    total_bytes += bytes;
                    anyhow::ensure!(
                        total_bytes <= LEARNED_TOTAL_BYTES_MAX,
                        "{}: too many secrets to remove; move it away and try again",
                        item.source
                    );
                }
            }
        }
        Ok(Self {
            learned: AhoCorasick::builder().kind(Some(AhoCorasickKind::ContiguousNFA)).build(learned)?,
        })
    }

    /// Replaces every secret in `text`. Line numbers stay the same, so that those in lint's findings remain
    /// valid.
    pub fn redact(&self, text: &str) -> String {
        let mut is_secret = vec![false; text.len()];
        let learned = self.learned.find_overlapping_iter(text).map(|found| found.range());
        for range in learned.chain(find(&SECRETS, text)).chain(find(&LOCAL, text)) {
            is_secret[range].fill(true);
        }
        let mut redacted = String::with_capacity(text.len());
        for (at, c) in text.char_indices() {
            if !is_secret[at] || c == '\n' {
                redacted.push(c);
            } else if !redacted.ends_with(REDACTED) {
                redacted += REDACTED;
            }
        }
        redacted
    }
}
