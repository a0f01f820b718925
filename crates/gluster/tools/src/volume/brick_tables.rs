//! Formats `volume status … mem`, `inode`, `fd` and `callpool`.

use gluster_api::{BrickTable, ProcessStatus, TableValues};

use crate::text;
use crate::xml::{self, Node, group};

const RULE: &str = "----------------------------------------------";

/// The fields of mallinfo(3).
const MALLINFO: [&str; 10] = [
    "arena", "ordblks", "smblks", "hblks", "hblkhd", "usmblks", "fsmblks", "uordblks", "fordblks", "keepcost",
];

/// The optional fields of a call frame: key, label and XML element.
const FRAME_LINKS: [(&str, &str, &str); 5] = [
    ("parent", "Parent", "parent"),
    ("windfrom", "Wind From", "windFrom"),
    ("windto", "Wind To", "windTo"),
    ("unwindfrom", "Unwind From", "unwindFrom"),
    ("unwindto", "Unwind To", "unwindTo"),
];

/// A brick with its table, which is `None` if the brick is offline.
pub type BrickWithTable = (ProcessStatus, Option<TableValues>);

/// The values whose keys start with one prefix.
struct Section<'a> {
    values: &'a TableValues,
    prefix: String,
}

impl<'a> Section<'a> {
    fn find(&self, key: &str) -> Option<&'a str> {
        self.values.get(&format!("{}{key}", self.prefix)).map(String::as_str)
    }

    fn get(&self, key: &str) -> &'a str {
        self.find(key).unwrap_or("0")
    }

    fn part(&self, name: &str) -> Self {
        Self { values: self.values, prefix: format!("{}{name}.", self.prefix) }
    }

    /// The parts `NAME0`, `NAME1` and so on that have values, with their numbers.
    fn numbered(&self, name: &str) -> Vec<(u64, Self)> {
        let start = format!("{}{name}", self.prefix);
        let rests = self.values.range(start.clone()..).map_while(|(key, _)| key.strip_prefix(&start));
        let numbers: std::collections::BTreeSet<u64> =
            rests.filter_map(|rest| rest.split_once('.')?.0.parse().ok()).collect();
        numbers.into_iter().map(|number| (number, self.part(&format!("{name}{number}")))).collect()
    }

    /// An element for each pair of name and key.
    fn elements(&self, fields: &[(&'static str, &str)]) -> Vec<Node> {
        fields.iter().map(|(name, key)| xml::text(name, self.get(key))).collect()
    }
}

fn memory_text(all: &Section<'_>) -> String {
    let row = |name: &str| {
        let label = name[..1].to_uppercase() + &name[1..];
        format!("{label:<8} : {}\n", all.part("mallinfo").get(name))
    };
    format!("Mallinfo\n--------\n{} \n", MALLINFO.map(row).concat())
}

fn inodes_text(all: &Section<'_>) -> String {
    let connections = all.numbered("conn");
    let table = |(number, connection): &(u64, Section<'_>)| {
        let title = if connections.len() > 1 {
            format!("Connection {}:\n", number.saturating_add(1))
        } else {
            String::new()
        };
        let [limit, active, lru, purge] = ["lru_limit", "active_size", "lru_size", "purge_size"]
            .map(|key| connection.part("itable").get(key));
        format!(
            "{title}LRU limit     : {limit}\nActive Inodes : {active}\nLRU Inodes    : {lru}\nPurge Inodes  : {purge}\n \n"
        )
    };
    connections.iter().map(table).collect()
}

fn descriptors_text(all: &Section<'_>) -> String {
    let row =
        |[entry, pid, count, flags]: [&str; 4]| format!("{entry:<19} {pid:<19} {count:<19} {flags:<19}\n");
    let mut text = String::new();
    for (number, connection) in all.numbered("conn") {
        let table = connection.part("fdtable");
        let [count, most, free] = ["refcount", "maxfds", "firstfree"].map(|key| table.get(key));
        text += &format!(
            "Connection {}:\nRefCount = {count}  MaxFDs = {most}  FirstFree = {free}\n",
            number.saturating_add(1)
        );
        if table.get("openfds") == "0" {
            eprintln!("No open fds");
        } else {
            text += &row(["FD Entry", "PID", "RefCount", "Flags"]);
            text += &row(["--------", "---", "--------", "-----"]);
        }
        for (entry, fd) in table.numbered("fdentry") {
            text += &row([&entry.to_string(), fd.get("pid"), fd.get("refcount"), fd.get("flags")]);
        }
        text += " \n";
    }
    text
}

fn calls_text(all: &Section<'_>) -> String {
    let pool = all.part("callpool");
    let mut text = format!("Pending calls: {}\n", pool.get("count"));
    for (number, stack) in pool.numbered("stack") {
        text += &format!("Call Stack{}\n", number.saturating_add(1));
        for (label, key) in
            [("UID", "uid"), ("GID", "gid"), ("PID", "pid"), ("Unique", "unique"), ("Frames", "count")]
        {
            text += &format!(" {label:<6} : {}\n", stack.get(key));
        }
        for (number, frame) in stack.numbered("frame") {
            let complete = if frame.get("complete") == "0" { "No" } else { "Yes" };
            let fixed = [
                ("Ref Count", frame.get("refcount")),
                ("Translator", frame.get("translator")),
                ("Completed", complete),
            ];
            let links = FRAME_LINKS.iter().filter_map(|(key, label, _)| Some((*label, frame.find(key)?)));
            text += &format!(" Frame {}\n", number.saturating_add(1));
            text.extend(
                fixed.into_iter().chain(links).map(|(label, value)| format!("  {label:<11} = {value}\n")),
            );
        }
        text += " \n";
    }
    text
}

pub fn text(volume: &str, table: BrickTable, bricks: &[BrickWithTable]) -> String {
    let (title, body, end): (&str, fn(&Section<'_>) -> String, &str) = match table {
        BrickTable::Memory => ("Memory status for volume :", memory_text, "\n"),
        BrickTable::Inodes => ("Inode tables for volume", inodes_text, ""),
        BrickTable::Descriptors => ("FD tables for volume", descriptors_text, ""),
        BrickTable::Calls => ("Pending calls for volume", calls_text, ""),
    };
    let sections = bricks.iter().map(|(status, values)| {
        let body = |values| body(&Section { values, prefix: String::new() });
        let body: String = values.as_ref().map_or_else(|| "Brick is offline\n".to_owned(), body);
        format!("{RULE}\n{}\n{body}", text::process(status).replacen(' ', " : ", 1))
    });
    format!("{title} {volume}\n{}{RULE}\n{end}", sections.collect::<String>())
}

fn descriptors_xml(table: &Section<'_>) -> Node {
    let fields =
        [("refCount", "refcount"), ("maxFds", "maxfds"), ("firstFree", "firstfree"), ("openFds", "openfds")];
    let entries = table.numbered("fdentry").into_iter().map(|(entry, fd)| {
        let fields = fd.elements(&[("pid", "pid"), ("refCount", "refcount"), ("flags", "flags")]);
        group("fd", [xml::text("entry", entry.saturating_add(1))].into_iter().chain(fields))
    });
    group("fdTable", table.elements(&fields).into_iter().chain(entries))
}

fn stack_xml(stack: &Section<'_>) -> Node {
    let fields =
        [("uid", "uid"), ("gid", "gid"), ("pid", "pid"), ("unique", "unique"), ("frameCount", "count")];
    let frames = stack.numbered("frame").into_iter().map(|(_, frame)| {
        let fixed = frame.elements(&[
            ("refCount", "refcount"),
            ("translator", "translator"),
            ("complete", "complete"),
        ]);
        let links = FRAME_LINKS.iter().filter_map(|(key, _, name)| Some(xml::text(name, frame.find(key)?)));
        group("callFrame", fixed.into_iter().chain(links))
    });
    group("callStack", stack.elements(&fields).into_iter().chain(frames))
}

fn table_xml(table: BrickTable, all: &Section<'_>) -> Node {
    let connections = |name, inside: fn(&Section<'_>) -> Vec<Node>| {
        let each =
            all.numbered("conn").into_iter().map(|(_, connection)| group("connection", inside(&connection)));
        group(name, all.elements(&[("connections", "conncount")]).into_iter().chain(each))
    };
    match table {
        BrickTable::Memory => {
            let mallinfo = all.part("mallinfo").elements(&MALLINFO.map(|name| (name, name)));
            group("memStatus", [group("mallinfo", mallinfo), group("mempool", [])])
        }
        BrickTable::Inodes => connections("inodeStatus", |connection| {
            let sizes = [("activeSize", "active_size"), ("lruSize", "lru_size"), ("purgeSize", "purge_size")];
            connection.part("itable").elements(&sizes)
        }),
        BrickTable::Descriptors => {
            connections("fdStatus", |connection| vec![descriptors_xml(&connection.part("fdtable"))])
        }
        BrickTable::Calls => {
            let pool = all.part("callpool");
            let stacks = pool.numbered("stack").into_iter().map(|(_, stack)| stack_xml(&stack));
            group("callpoolStatus", pool.elements(&[("count", "count")]).into_iter().chain(stacks))
        }
    }
}

/// The `volume` element of the XML output.
pub fn xml(volume: &str, table: BrickTable, bricks: &[BrickWithTable]) -> Node {
    let nodes = bricks.iter().map(|(status, values)| {
        let table = values.iter().map(|values| table_xml(table, &Section { values, prefix: String::new() }));
        group("node", xml::process_fields(status).into_iter().chain(table))
    });
    group(
        "volume",
        [xml::text("volName", volume), xml::text("nodeCount", bricks.len())].into_iter().chain(nodes),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_listed_by_number_however_large_the_table_claims_to_be() {
        let pairs =
            [("maxfds", "4294967295"), ("openfds", "2"), ("fdentry10.pid", "7"), ("fdentry2.pid", "8")];
        let values: TableValues =
            pairs.map(|(key, value)| (format!("conn0.fdtable.{key}"), value.to_owned())).into();
        let text = descriptors_text(&Section { values: &values, prefix: String::new() });
        let rows: Vec<Vec<&str>> =
            text.lines().skip(4).map(|line| line.split_whitespace().take(2).collect()).collect();
        assert_eq!(rows, [vec!["2", "8"], vec!["10", "7"], vec![]]);
    }
}
