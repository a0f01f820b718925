//! Everything that the nodes report about one server, object or brick.

use observe::Sample;
use serde_json::{Value, json};

use super::objects::{Object, View};
use super::volume::{self};
use super::{Focus, Picture};

impl Picture {
    pub fn detail(&self, id: &str) -> Option<Value> {
        Some(match self.focus(id)? {
            Focus::Server(at) => {
                let node = &self.nodes[at];
                let daemons = json!(node.report().map(|report| &report.snapshot().status.daemons));
                json!({ "kind": "server", "name": node.name(), "node": at, "aliases": node.aliases(), "daemons": daemons })
            }
            Focus::Object(object) => json!({
                "kind": object.kind(),
                "name": object.name(),
                "severity": self.drawn_severity(object),
                "views": Value::from_iter(object.live().map(whole_view)),
            }),
            Focus::Brick(object, name) => self.brick_detail(object, name)?,
        })
    }

    fn brick_detail(&self, object: &Object, name: &str) -> Option<Value> {
        let brick = volume::bricks(object, &self.nodes)
            .into_iter()
            .find(|brick| self.nodes.is_same_brick(brick.name, name))?;
        let (severity, state) = self.brick_state(object, &brick);
        let describe = |view: &View| {
            let samples: Vec<&Sample> = (view.subject().samples.iter())
                .filter(|sample| {
                    sample.labels.get("brick").is_some_and(|label| self.nodes.is_same_brick(label, name))
                })
                .collect();
            json!({ "node": view.node(), "state": state, "properties": { "volume": object.name() }, "samples": samples })
        };
        let views: Value =
            object.live().filter(|view| Some(view.node()) == brick.node).map(describe).collect();
        Some(json!({ "kind": "brick", "name": brick.name, "severity": severity, "views": views }))
    }
}

fn whole_view(view: &View) -> Value {
    json!({ "node": view.node(), "state": view.subject().state, "properties": view.subject().properties, "samples": view.subject().samples })
}
