//! The values and commands that the demo takes from the tutorial.

use anyhow::Context;

/// One of the tutorial's two DRBD servers.
#[derive(Clone, Copy, Debug)]
pub struct Server {
    /// The host name of this demo server, which is also the name of the virtual disk attached to it.
    pub name: &'static str,
    /// The device path under which this demo server sees its virtual disk.
    pub disk: &'static str,
    /// The partition of this demo server's virtual disk that DRBD uses as its backing device.
    pub partition: &'static str,
}

/// The tutorial's servers `drbd0` and `drbd1`.
pub const SERVERS: [Server; 2] = [
    Server { name: "drbd0", disk: "/dev/xvdb", partition: "/dev/xvdb1" },
    Server { name: "drbd1", disk: "/dev/xvdf", partition: "/dev/xvdf1" },
];

/// The id of the tutorial's Ubuntu 12.04 image.
pub const IMAGE: &str = "5cebb13a-f783-4f8c-8058-c4182c724ccd";

/// A command that prints the DRBD and cluster logs since the server booted.
pub const LOG: &str = "journalctl --boot --output cat --no-pager --unit lockstep-drbd --unit corosync";

/// A command that prints the end of a web server's GlusterFS mount log.
pub const MOUNT_LOG: &str = "tail /var/log/glusterfs/webData.log";

/// The 2013 tutorial's report of its first `siege -c30 --time=30S`, as label, value and unit.
pub const SIEGE: [(&str, &str, &str); 12] = [
    ("Transactions", "89", "hits"),
    ("Availability", "100.00", "%"),
    ("Elapsed time", "29.05", "secs"),
    ("Data transferred", "178.00", "MB"),
    ("Response time", "7.38", "secs"),
    ("Transaction rate", "3.06", "trans/sec"),
    ("Throughput", "6.13", "MB/sec"),
    ("Concurrency", "22.60", ""),
    ("Successful transactions", "89", ""),
    ("Failed transactions", "0", ""),
    ("Longest transaction", "20.67", "secs"),
    ("Shortest transaction", "3.80", "secs"),
];

/// The tutorial's edit of global_common.conf, with a higher rate: at its 30M, syncing 1 GB takes half a
/// minute.
pub const RATE: &str = "sed -i 's/syncer {/& rate 1G;/' /etc/drbd.d/global_common.conf";

/// Answers to fdisk: one primary partition of 1 GB.
pub const FDISK: &[&str] = &["n", "p", "", "", "+1GB", "p", "w"];

/// The text of the tutorial, from which code blocks are taken.
const DOCUMENT: &str = include_str!("../../../docs/dev/tutorial.md");

/// Returns the named `sh` code block of docs/dev/tutorial.md.
pub fn block(name: &str) -> anyhow::Result<&'static str> {
    let rest = DOCUMENT.split_once(&format!("\n```sh {name}\n")).map(|(_, rest)| rest);
    let block = rest.and_then(|rest| rest.split_once("\n```")).map(|(block, _)| block);
    block.with_context(|| format!("docs/dev/tutorial.md has no block `{name}`"))
}

/// Inserts `answers` into fdisk's output where a terminal would have echoed them.
pub fn dialogue(printed: &str, answers: &[&str]) -> String {
    let mut shown = String::new();
    let mut answers = answers.iter();
    for part in printed.split_inclusive("): ") {
        shown.push_str(part);
        let question = part.rsplit_once('(').map_or("", |(_, question)| question);
        if (question.contains("default") || question.contains("for help"))
            && let Some(answer) = answers.next()
        {
            shown.push_str(answer);
            shown.push('\n');
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::dialogue;

    #[test]
    fn answers_follow_their_questions() {
        let printed = "Welcome.\n\nCommand (m for help): Select (default p): Created (one).\n\
                       Sector size (logical/physical): 512\nCommand (m for help): Done.\n";
        let shown = "Welcome.\n\nCommand (m for help): n\nSelect (default p): \nCreated (one).\n\
                     Sector size (logical/physical): 512\nCommand (m for help): w\nDone.\n";
        assert_eq!(dialogue(printed, &["n", "", "w"]), shown);
    }
}
