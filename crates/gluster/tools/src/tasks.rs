//! Formats the progress of a rebalance or a `remove-brick` as GlusterFS 10.3 does.

use gluster_api::rebalance::{NodeReport, NodeState, RebalanceMode, TaskStatus, aggregate};

use crate::text::human;
use crate::xml::{Node, group, text};

fn clock(seconds: u64) -> String {
    format!("{:8}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

/// The status table with one row per server, like `gf_cli_print_rebalance_status`.
pub fn table(nodes: &[NodeReport]) -> String {
    const TIME: &str = "run time in h:m:s";
    const RULE: &str = "-----------";
    let total = aggregate(nodes);
    if total.mode == Some(RebalanceMode::FixLayout) {
        let head = |node, status, time| format!("{node:>35} {status:>41} {time:>27}\n");
        let rows = nodes.iter().map(|NodeReport { host, state, .. }| {
            format!("{host:>35} {:>50} {}\n", state.describe().1, clock(state.run_time_s))
        });
        return head("Node", "status", TIME)
            + &head("---------", RULE, "------------")
            + &rows.collect::<String>();
    }
    let row = |[node, files, size, scanned, failures, skipped, status]: [&str; 7], time: String| {
        format!(
            "{node:>40} {files:>16} {size:>13} {scanned:>13} {failures:>13} {skipped:>13} {status:>20} {time}\n"
        )
    };
    let mut table = row(
        ["Node", "Rebalanced-files", "size", "scanned", "failures", "skipped", "status"],
        format!("{TIME:>18}"),
    );
    table += &row(
        ["---------", RULE, RULE, RULE, RULE, RULE, "------------"],
        format!("{:>18}", "--------------"),
    );
    for NodeReport { host, state, .. } in nodes {
        let [files, scanned, failures, skipped] =
            [state.files, state.scanned, state.failures, state.skipped].map(|count| count.to_string());
        table += &row(
            [host, &files, &human(state.bytes), &scanned, &failures, &skipped, &state.describe().1],
            clock(state.run_time_s),
        );
    }
    match (total.status, total.time_left_s) {
        (TaskStatus::InProgress, Some(seconds)) => {
            table + &format!("Estimated time left for rebalance to complete : {}\n", clock(seconds))
        }
        (TaskStatus::InProgress, None) => {
            table + "Rebalance estimated time unavailable. Please try again later.\n"
        }
        _ => table,
    }
}

/// The status table as XML elements, like `cli_xml_output_vol_rebalance_status`.
pub fn xml_table(nodes: &[NodeReport], op: Option<u32>) -> Vec<Node> {
    let counters = |state: &NodeState| {
        let (number, words) = state.describe();
        [
            text("files", state.files),
            text("size", state.bytes),
            text("lookups", state.scanned),
            text("failures", state.failures),
            text("skipped", state.skipped),
            text("status", number),
            text("statusStr", words),
            text("runtime", format!("{}.00", state.run_time_s)),
        ]
    };
    let total = aggregate(nodes);
    let mut inside = vec![text("task-id", total.id)];
    inside.extend(op.map(|op| text("op", op)));
    inside.push(text("nodeCount", nodes.len()));
    for node in nodes {
        inside.push(group(
            "node",
            [text("nodeName", &node.host), text("id", node.server)].into_iter().chain(counters(&node.state)),
        ));
    }
    inside.push(group("aggregate", counters(&total)));
    inside
}

fn kind(task: &NodeState) -> &'static str {
    if task.leaving.is_empty() { "Rebalance" } else { "Remove brick" }
}

/// The task section of `volume status`.
pub fn summary(task: &NodeState) -> String {
    let field = |key: &str, value: &str| format!("{key:<20} : {value:<20}\n");
    let id = task.reset.map_or_else(|| task.id.to_string(), |_| "None".to_owned());
    let mut summary = field("Task", kind(task)) + &field("ID", &id);
    if !task.leaving.is_empty() {
        let lines = std::iter::once("Removed bricks:").chain(task.leaving.iter().map(String::as_str));
        summary.extend(lines.map(|line| format!("{line:<20}\n")));
    }
    summary + &field("Status", &task.describe_as(false).1)
}

/// The `task` element of `volume status --xml`.
pub fn xml_summary(task: &NodeState) -> Node {
    let (number, words) = task.describe_as(false);
    let mut inside =
        vec![text("type", kind(task)), text("id", task.id), text("status", number), text("statusStr", words)];
    if !task.leaving.is_empty() {
        inside.push(group("params", task.leaving.iter().map(|brick| text("brick", brick))));
    }
    group("task", inside)
}
