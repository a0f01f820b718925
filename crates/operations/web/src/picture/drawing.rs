//! The drawing: a row for each object, with marks in the columns of its servers.

use observe::text::{bytes, count};
use observe::{Kind, Progress, Severity, metric};
use serde::Serialize;

use super::mirror::End;
use super::objects::{Object, View};
use super::volume::Brick;
use super::{Focus, Picture, mirror, volume};
use crate::collect::brick_path;

#[derive(Serialize)]
pub struct Row<'a> {
    id: &'a str,
    kind: Kind,
    name: &'a str,
    severity: Severity,
    state: String,
    progress: Option<&'a Progress>,
    /// Whether all links use TLS; `None` if none is reported.
    is_encrypted: Option<bool>,
    strands: Vec<Strand>,
}

/// Marks that belong together: a mirror's ends, a subvolume's bricks, a cluster's members.
#[derive(Serialize)]
struct Strand {
    marks: Vec<Mark>,
    line: Line,
    /// The nodes at which the line has an arrowhead.
    receivers: Vec<usize>,
}

#[derive(Clone, Copy, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Line {
    None,
    Solid,
    Broken,
}

#[derive(Serialize)]
struct Mark {
    node: usize,
    severity: Severity,
    label: String,
    detail: String,
    /// The id of a brick, which has a page of its own.
    id: Option<String>,
}

fn strand(marks: Vec<Mark>, line: Line) -> Strand {
    Strand { marks, line, receivers: Vec::new() }
}

impl Picture {
    /// All rows, or those that belong on the detail page of `id`.
    pub fn rows(&self, id: Option<&str>) -> Vec<Row<'_>> {
        let all = || self.objects.iter().filter(|object| object.kind() != Kind::Host);
        let rests_on = |upper: &Object, lower: &Object| {
            upper.kind() == Kind::Filesystem
                && matches!(lower.kind(), Kind::Mirror | Kind::Volume)
                && self.storage_of(upper.best()).is_some_and(|storage| storage.id() == lower.id())
        };
        match id.map(|id| self.focus(id)) {
            None => all().map(|object| self.row(object)).collect(),
            Some(None) => Vec::new(),
            Some(Some(Focus::Server(node))) => (all().map(|object| self.row(object)))
                .filter(|row| {
                    row.strands.iter().flat_map(|strand| &strand.marks).any(|mark| mark.node == node)
                })
                .collect(),
            Some(Some(Focus::Object(own) | Focus::Brick(own, _))) => all()
                .filter(|other| other.id() == own.id() || rests_on(own, other) || rests_on(other, own))
                .map(|object| self.row(object))
                .collect(),
        }
    }

    pub(super) fn drawn_severity(&self, object: &Object) -> Severity {
        self.row(object).severity
    }

    fn row<'a>(&self, object: &'a Object) -> Row<'a> {
        let best = object.best();
        let kind = object.kind();
        let strands = match kind {
            Kind::Mirror => vec![self.mirror(object)],
            Kind::Volume => self.subvolumes(object),
            Kind::Cluster | Kind::Pool => vec![self.members(best)],
            Kind::Resource => vec![self.instances(best)],
            _ => vec![self.reporters(object)],
        };
        let state = match kind {
            _ if !best.is_live() => "no server that has it answers".to_owned(),
            Kind::Mirror if !best.get("device").is_empty() => {
                let size = bytes(best.subject().total(&metric::MIRROR_SIZE_BYTES).unwrap_or(0));
                format!("{}, {size}", best.get("device"))
            }
            Kind::Filesystem => self.storage_of(best).map_or_else(
                || best.subject().state.clone(),
                |storage| format!("{} on {} {}", best.get("type"), storage.kind(), storage.name()),
            ),
            _ => best.subject().state.clone(),
        };
        // Until the daemons notice that a server is lost, their good news is in doubt.
        let is_in_doubt = object.severity() < Severity::Warning
            && strands.iter().flat_map(|strand| &strand.marks).any(|mark| self.nodes[mark.node].is_lost());
        Row {
            id: object.id(),
            kind,
            name: object.name(),
            severity: if is_in_doubt { Severity::Unknown } else { object.severity() },
            state,
            progress: object.live().find_map(|view| view.subject().progress.as_ref()),
            is_encrypted: object.live().flat_map(View::links).map(|(_, is_encrypted)| is_encrypted).min(),
            strands,
        }
    }

    /// On a lost server, only bad news from the others is believed.
    fn mark(&self, node: usize, severity: Severity, label: &str, detail: &str) -> Mark {
        let (severity, label, detail) = match self.nodes[node].is_lost() {
            true if severity < Severity::Critical => (Severity::Unknown, "no answer", ""),
            _ => (severity, label, detail),
        };
        Mark { node, severity, label: label.to_owned(), detail: detail.to_owned(), id: None }
    }

    fn mirror(&self, object: &Object) -> Strand {
        let ends = mirror::ends(object, &self.nodes);
        let mark = |end: &End<'_>| match end.disk {
            "" if self.nodes[end.node].answers() => self.mark(end.node, Severity::Critical, "down", ""),
            "" => self.mark(end.node, Severity::Unknown, "unknown", ""),
            "UpToDate" => self.mark(end.node, Severity::Ok, end.role, end.disk),
            _ => self.mark(end.node, Severity::Warning, end.role, end.disk),
        };
        let marks: Vec<Mark> = ends.iter().map(mark).collect();
        if mirror::is_connected(object) {
            return Strand { marks, line: Line::Solid, receivers: mirror::receivers(object, &ends) };
        }
        strand(marks, if object.best().is_live() { Line::Broken } else { Line::None })
    }

    pub(super) fn brick_state(&self, object: &Object, brick: &Brick<'_>) -> (Severity, String) {
        let is_lost = brick.node.is_some_and(|node| self.nodes[node].is_lost());
        let is_full = || {
            (brick.node.and_then(|node| object.on(node)).iter().flat_map(|view| &view.subject().conditions))
                .any(|known| {
                    brick_path(&known.item) == brick_path(brick.name)
                        && known.code == observe::condition::SPACE_LOW.code
                })
        };
        match brick.pending_heals {
            _ if !object.best().is_live() || is_lost && brick.is_up => {
                (Severity::Unknown, "no answer".to_owned())
            }
            _ if volume::is_stopped(object) => (Severity::Info, "stopped".to_owned()),
            _ if !brick.is_up => (Severity::Critical, "down".to_owned()),
            Some(files @ 1..) => (Severity::Warning, format!("{} to heal", count(files, "file"))),
            _ if is_full() => (Severity::Warning, "nearly full".to_owned()),
            _ => (Severity::Ok, if brick.is_arbiter { "arbiter" } else { "up" }.to_owned()),
        }
    }

    fn subvolumes(&self, object: &Object) -> Vec<Strand> {
        let mark = |brick: &Brick<'_>| {
            let (severity, label) = self.brick_state(object, brick);
            let path = brick_path(brick.name);
            Some(Mark {
                node: brick.node?,
                severity,
                label,
                detail: path.to_owned(),
                id: Some(self.nodes[brick.node?].brick_id(brick.name)),
            })
        };
        let (size, line) = match volume::set_size(object) {
            Some(size @ 2..) => (size, Line::Solid),
            _ => (usize::MAX, Line::None),
        };
        volume::bricks(object, &self.nodes)
            .chunks(size)
            .map(|set| strand(set.iter().filter_map(mark).collect(), line))
            .collect()
    }

    fn members(&self, view: &View) -> Strand {
        let mut members: Vec<(usize, bool)> =
            view.members().filter_map(|(name, is_up)| Some((self.nodes.find(name)?, is_up))).collect();
        if members.iter().all(|(node, _)| *node != view.node()) {
            members.push((view.node(), true));
        }
        let mark = |(node, is_up): (usize, bool)| match is_up {
            _ if !view.is_live() => self.mark(node, Severity::Unknown, "unknown", ""),
            true => self.mark(node, Severity::Ok, "member", ""),
            false => self.mark(node, Severity::Critical, "absent", ""),
        };
        strand(members.into_iter().map(mark).collect(), Line::Solid)
    }

    fn instances(&self, view: &View) -> Strand {
        let mut marks: Vec<Mark> = Vec::new();
        let severity = if view.is_live() { Severity::Ok } else { Severity::Unknown };
        for role in ["promoted", "started"] {
            marks.extend(
                view.get(role)
                    .split_whitespace()
                    .filter_map(|name| Some(self.mark(self.nodes.find(name)?, severity, role, ""))),
            );
        }
        strand(marks, Line::None)
    }

    fn reporters(&self, object: &Object) -> Strand {
        let mark = |view: &View| {
            let label = match object.kind() {
                _ if !view.is_live() => return self.mark(view.node(), Severity::Unknown, "unknown", ""),
                Kind::Filesystem if view.get("read_only") == "true" => "read-only",
                Kind::Filesystem if !view.get("type").is_empty() => "mounted",
                Kind::Lockspace => "joined",
                _ => &view.subject().state,
            };
            let free = view.subject().total(&metric::FILESYSTEM_FREE_BYTES).map(|free| bytes(free) + " free");
            self.mark(view.node(), view.subject().severity, label, &free.unwrap_or_default())
        };
        let table = object.best().get("lock_table");
        let is_shared = object.kind() == Kind::Lockspace
            || !table.is_empty() && object.views().iter().all(|view| view.get("lock_table") == table);
        strand(object.views().iter().map(mark).collect(), if is_shared { Line::Solid } else { Line::None })
    }
}
