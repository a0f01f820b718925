//! The output of `gluster volume heal VOLNAME info`, as text and XML. Entries are printed as they are found.

use futures_executor::block_on;
use gluster_client::{Errno, Volume};
use gluster_repair::{HealEntry, HealStatus, SelfHeal};
use uuid::Uuid;
use xml_escape::{Style, escape};

use super::{Brick, Failure, print_line, strerror};

const XML_START: &str =
    "<?xml version=\"1.0\" encoding=\"UTF-8\" standalone=\"yes\"?>\n<cliOutput>\n  <healInfo>";

const INCOMPLETE: &str = "Failed to process entries completely.";

/// Printed instead of the counts of a brick that is down.
const UNKNOWN: &str = "-";

/// The variants of `heal info`: plain, `summary` and `split-brain`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Listing {
    All,
    Summary,
    SplitBrain,
}

/// A count printed after a brick's entries: its label, its XML element, and the status that it counts (`None`
/// for all).
type Total = (&'static str, &'static str, Option<HealStatus>);

impl Listing {
    const fn totals(self) -> &'static [Total] {
        use HealStatus::{Pending, PossiblyHealing, SplitBrain};
        match self {
            Self::All => &[("Number of entries", "numberOfEntries", None)],
            Self::SplitBrain => &[("Number of entries in split-brain", "numberOfEntries", Some(SplitBrain))],
            Self::Summary => &[
                ("Total Number of entries", "totalNumberOfEntries", None),
                ("Number of entries in heal pending", "numberOfEntriesInHealPending", Some(Pending)),
                ("Number of entries in split-brain", "numberOfEntriesInSplitBrain", Some(SplitBrain)),
                (
                    "Number of entries possibly healing",
                    "numberOfEntriesPossiblyHealing",
                    Some(PossiblyHealing),
                ),
            ],
        }
    }

    /// Reads a brick's indices for `heal info`, and passes each entry that is to be printed to `show`.
    /// Returns the brick's status and the counts to print after the entries.
    fn scan(self, volume: &Volume, brick: &Brick, show: impl Fn(HealEntry)) -> (String, Vec<String>) {
        let mut counts = vec![0_u64; self.totals().len()];
        let outcome = block_on(SelfHeal::of(volume).heal_info(brick.position, |entry| {
            for (count, (_, _, status)) in counts.iter_mut().zip(self.totals()) {
                *count += u64::from(status.is_none_or(|status| status == entry.status));
            }
            if self == Self::All || self == Self::SplitBrain && entry.status == HealStatus::SplitBrain {
                show(entry);
            }
        }));
        let status = match outcome {
            Ok(()) => "Connected".to_owned(),
            Err(errno) if counts[0] == 0 => return (strerror(errno), vec![UNKNOWN.to_owned(); counts.len()]),
            Err(errno) => format!("{INCOMPLETE} ({})", strerror(errno)),
        };
        (status, counts.iter().map(u64::to_string).collect())
    }
}

pub fn print(volume: &Volume, bricks: &[Brick], listing: Listing) {
    for brick in bricks {
        print_line(format!("Brick {}", brick.name));
        let (status, values) = listing.scan(volume, brick, |entry| {
            let remark = match entry.status {
                _ if listing == Listing::SplitBrain => "",
                HealStatus::Pending => " ",
                HealStatus::SplitBrain => " - Is in split-brain",
                HealStatus::PossiblyHealing => " - Possibly undergoing heal",
                HealStatus::Nameless => " - Has lost its name",
            };
            print_line([&entry.path, remark.as_bytes()].concat());
        });
        print_line(format!("Status: {status}"));
        for ((label, ..), value) in listing.totals().iter().zip(values) {
            print_line(format!("{label}: {value}"));
        }
        print_line("");
    }
}

/// Escapes text for XML. Control characters that XML 1.0 cannot express become U+FFFD.
fn escaped(text: &str) -> String {
    let text = escape(text, Style::Text);
    text.replace(|c: char| c < ' ' && !matches!(c, '\t' | '\n'), "\u{fffd}")
}

fn xml_end(result: i32, errno: i32, error: &str) -> String {
    format!("  </healInfo>\n  <opRet>{result}</opRet>\n  <opErrno>{errno}</opErrno>\n  {error}\n</cliOutput>")
}

pub fn xml_failure(errno: Errno, message: &str) -> String {
    let end = xml_end(-1, errno.0, &format!("<opErrstr>{}</opErrstr>", escaped(message)));
    format!("{XML_START}\n    <bricks/>\n{end}")
}

pub fn print_xml(volume: &Volume, bricks: &[Brick], listing: Listing) {
    print_line(format!("{XML_START}\n    <bricks>"));
    let element = |name: &str, text: &str| print_line(format!("        <{name}>{}</{name}>", escaped(text)));
    for brick in bricks {
        let server = block_on(SelfHeal::of(volume).server_of(brick.position))
            .map_or_else(|| "-".to_owned(), |id| id.to_string());
        print_line(format!("      <brick hostUuid=\"{server}\">"));
        element("name", &brick.name);
        let (status, values) = listing.scan(volume, brick, |entry| {
            let path = escaped(&String::from_utf8_lossy(&entry.path));
            print_line(format!("        <file gfid=\"{}\">{path}</file>", Uuid::from_bytes(entry.gfid)));
        });
        if listing == Listing::Summary && values[0] == UNKNOWN {
            // This odd text is what GlusterFS 10.3 prints for a brick that is down, so parsers expect it.
            element("status", &format!("{INCOMPLETE} ({status})totalNumberOfEntries0"));
        } else {
            element("status", &status);
            listing.totals().iter().zip(values).for_each(|((_, name, _), value)| element(name, &value));
        }
        print_line("      </brick>");
    }
    print_line(format!("    </bricks>\n{}", xml_end(0, 0, "<opErrstr/>")));
}

/// Fails unless all bricks are up and no heal is pending. Only then may granular entry heal be enabled,
/// because names missed earlier are in no index.
pub fn check_healed(volume: &Volume, bricks: &[Brick]) -> Result<(), Failure> {
    let outcome = bricks.iter().try_for_each(|brick| {
        let mut outcome = Ok(());
        block_on(SelfHeal::of(volume).heal_info(brick.position, |_| outcome = Err(Errno::AGAIN))).and(outcome)
    });
    outcome.map_err(|errno| {
        let again = "Please execute the command again after";
        let message = match errno {
            Errno::AGAIN => format!("One or more entries need heal. {again} there are no entries to be healed"),
            Errno::NOTCONN => {
                format!("One or more bricks could be down. {again} bringing all bricks online and finishing any pending heals")
            }
            _ => format!("Command failed - {}. Please check the logs for more details", strerror(errno)),
        };
        Failure(errno, message)
    })
}
