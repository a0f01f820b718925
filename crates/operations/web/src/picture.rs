//! The whole cluster at one moment: the nodes' subjects, merged into objects.

mod detail;
mod drawing;
mod lists;
mod loss;
mod mirror;
mod nodes;
mod objects;
mod problems;
#[cfg(test)]
mod tests;
mod volume;

use observe::Kind;

use crate::collect::Source;
use crate::history::WHOLE_CLUSTER;
use crate::rates::Reading;
use nodes::Nodes;
use objects::Object;

pub struct Picture {
    nodes: Nodes,
    objects: Vec<Object>,
}

/// What a detail page is about.
#[derive(Clone, Copy)]
enum Focus<'a> {
    Server(usize),
    Object(&'a Object),
    /// A volume, and one of its bricks.
    Brick(&'a Object, &'a str),
}

impl Picture {
    /// The first source is this node.
    pub fn new(sources: &[Source]) -> Self {
        let nodes = Nodes::new(sources);
        Self { objects: objects::merge(&nodes), nodes }
    }

    fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Object> {
        self.objects.iter().filter(move |object| object.kind() == kind)
    }

    fn focus<'a>(&'a self, id: &'a str) -> Option<Focus<'a>> {
        match id.split_once('/')? {
            ("server", name) => self.nodes.find(name).map(Focus::Server),
            ("brick", name) => (self.of_kind(Kind::Volume))
                .find(|volume| {
                    volume::bricks(volume, &self.nodes)
                        .iter()
                        .any(|brick| self.nodes.is_same_brick(brick.name, name))
                })
                .map(|volume| Focus::Brick(volume, name)),
            _ => self.objects.iter().find(|object| object.id() == id).map(Focus::Object),
        }
    }

    /// The mirror or the volume that holds a mount's data.
    fn storage_of(&self, mount: &objects::View) -> Option<&Object> {
        if let Some((brick, _)) = mount.labelled(&observe::metric::FILESYSTEM_BRICK_CONNECTED, "brick").next()
        {
            return self.of_kind(Kind::Volume).find(|volume| volume::has_brick(volume, brick));
        }
        let source = mount.get("source");
        let by_name = source.strip_prefix("/dev/drbd/by-res/");
        self.of_kind(Kind::Mirror).filter(|_| !source.is_empty()).find(|mirror| {
            mirror.on(mount.node()).is_some_and(|end| {
                end.get("device") == source
                    || by_name.is_some_and(|name| name == mirror.name() || name == end.get("resource"))
            })
        })
    }

    /// The current rates by id, the most important first.
    pub fn readings(&self) -> Vec<(String, Reading)> {
        let mut total = Reading::default();
        let mut servers: Vec<(String, Reading)> =
            self.nodes.iter().map(|node| (node.id(), Reading::default())).collect();
        let (mut objects, mut bricks) = <(Vec<(String, Reading)>, Vec<(String, Reading)>)>::default();
        for object in &self.objects {
            let mut reading = Reading::default();
            for view in object.live().filter(|view| !view.rates().whole.is_empty()) {
                reading = reading.merged(&view.rates().whole);
                servers[view.node()].1 = servers[view.node()].1.plus(&view.rates().whole);
                bricks.extend(
                    view.rates()
                        .bricks
                        .iter()
                        .map(|(name, reading)| (self.nodes[view.node()].brick_id(name), *reading)),
                );
            }
            total = total.plus(&reading);
            objects.push((object.id().to_owned(), reading));
        }
        [vec![(WHOLE_CLUSTER.to_owned(), total)], servers, objects, bricks].concat()
    }
}
