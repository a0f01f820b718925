//! Lockstep's support for each drbd.conf keyword that is not an option in [`crate::options`].

use support::Risk::Unsafe;
use support::Support::{self, Implemented, NoEffect, Unsupported};

use crate::{options, v9};

/// The drbd.conf keywords that are not options, grouped by how far Lockstep supports them. drbdadm refuses a
/// file that has an unsupported one.
#[rustfmt::skip]
pub const STATEMENTS: &[(&[&str], Support)] = &[
    (&["global", "common", "resource", "include", "skip", "on", "floating", "stacked-on-top-of", "volume", "device", "disk",
       "meta-disk", "flexible-meta-disk", "address", "net", "syncer", "startup", "handlers", "options", "become-primary-on",
       "stacked-timeouts", "disable-ip-verification", "udev-always-use-vnr", "cmd-timeout-long"], Implemented),
    (&["connection", "connection-mesh", "path", "host", "hosts", "port", "template-file"], Implemented),
    (&["node-id"], NoEffect("two nodes need no numbers")),
    (&["usage-count"], NoEffect("Lockstep reports to no online counter")),
    (&["minor-count"], NoEffect("minors need no memory in advance")),
    (&["dialog-refresh"], NoEffect("it paces the dialog at boot")),
    (&["cmd-timeout-short", "cmd-timeout-medium"], NoEffect("they limit drbdsetup and drbdmeta, which drbdadm does not run as programs")),
    (&["ignore-on"], NoEffect("drbdadm 8.4 ignores it, too")),
    (&["proxy", "via", "outside-address"], Unsupported(Unsafe, "DRBD Proxy is a separate product")),
    (&["alternate-link-address"], Unsupported(Unsafe, "a connection has one path")),
    (&["peer-device-options"], ONLY_IN_9),
    (options::ONLY_IN_9, ONLY_IN_9),
];

const ONLY_IN_9: Support = Unsupported(Unsafe, "it belongs to DRBD 9, and Lockstep implements 8.4");

/// The level of support for a statement or option of any DRBD version, or `None` for an unknown word.
pub fn class(keyword: &str) -> Option<Support> {
    let option = || {
        options::find_anywhere(keyword.strip_prefix("no-").unwrap_or(keyword))
            .or_else(|| Some(&v9::options::find(keyword)?.definition))
    };
    let statement = STATEMENTS.iter().find(|(keywords, _)| keywords.contains(&keyword));
    let version_check = keyword.starts_with("require-drbd-module-version").then_some(ONLY_IN_9);
    statement.map(|(_, support)| *support).or_else(|| Some(option()?.support)).or(version_check)
}

#[cfg(test)]
mod tests {
    use crate::options::{Kind, OPTIONS};

    #[test]
    fn every_documented_keyword_has_a_class() {
        let mut terms = Vec::new();
        for page in ["8.3", "8.4"].map(|version| format!("/usr/share/man/man5/drbd.conf-{version}.5.gz")) {
            if !std::path::Path::new(&page).exists() {
                return println!("skip every_documented_keyword_has_a_class: {page} is not installed");
            }
            let roff = std::process::Command::new("zcat").arg(page).output().unwrap().stdout;
            let roff = String::from_utf8(roff).unwrap().replace("\\-", "-");
            let roff = roff.split(".SH \"SEE ALSO\"").next().unwrap();
            // A documented term is the bold text between .PP and .RS.
            for head in roff.split("\n.PP\n").filter_map(|paragraph| Some(paragraph.split_once("\n.RS")?.0)) {
                let bold = head.split([',', '\n']).filter_map(|part| part.trim().strip_prefix("\\fB"));
                let words = bold.filter_map(|term| term.trim_start_matches('-').split([' ', '\\']).next());
                terms.extend(words.filter(|_| head.starts_with("\\fB")).map(str::to_owned));
            }
        }
        assert!(terms.len() > 150, "{terms:?}");
        let is_value = |term: &str| {
            OPTIONS
                .iter()
                .any(|o| matches!(o.kind, Kind::Choice(all) if all.iter().any(|(name, _)| *name == term)))
        };
        // Terms with capitals are handler variables or placeholders.
        terms.retain(|term| {
            !term.contains(char::is_uppercase) && !is_value(term) && super::class(term).is_none()
        });
        assert_eq!(terms, [""; 0]);
    }
}
