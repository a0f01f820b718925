//! What would happen if a node were lost now. Critical means an outage, and a warning less redundancy.

use std::cmp::Reverse;

use observe::{Kind, Severity, condition, metric};
use serde_json::{Value, json};

use super::objects::{Object, View};
use super::{Picture, mirror, volume};

type Effect = (Severity, String);

struct Loss<'a> {
    picture: &'a Picture,
    node: usize,
    /// The output of `lockstep cluster explain --if-lost`.
    scheduler: Option<&'a str>,
}

fn is_adopted(pool: &View) -> bool {
    pool.subject().conditions.iter().all(|raised| raised.code != condition::POOL_NOT_ADOPTED.code)
}

impl Picture {
    /// The worst effect of the loss of each node.
    pub fn loss_verdicts(&self) -> Vec<Severity> {
        (0..self.nodes.len()).map(|node| Loss::new(self, node).verdict()).collect()
    }

    pub fn loss(&self, name: &str) -> Option<Value> {
        let loss = Loss::new(self, self.nodes.find(name)?);
        let mut effects: Vec<(&Object, Effect)> = loss.effects().collect();
        effects.sort_by_key(|(_, (severity, _))| Reverse(*severity));
        let describe = |(object, (severity, text)): (&Object, Effect)| json!({ "id": object.id(), "kind": object.kind(), "name": object.name(), "severity": severity, "text": text });
        Some(
            json!({ "node": loss.node, "effects": Value::from_iter(effects.into_iter().map(describe)), "scheduler": loss.scheduler }),
        )
    }
}

impl<'a> Loss<'a> {
    fn new(picture: &'a Picture, node: usize) -> Self {
        let scheduler = (picture.nodes.iter().filter_map(|known| known.report()))
            .flat_map(|report| &report.snapshot().losses)
            .find(|(name, _)| picture.nodes.find(name) == Some(node))
            .map(|(_, text)| text.as_str());
        Self { picture, node, scheduler }
    }

    fn verdict(&self) -> Severity {
        // A node that does not answer may serve more than the others know of.
        let least = if self.picture.nodes[self.node].answers() { Severity::Ok } else { Severity::Unknown };
        self.effects().map(|(_, (severity, _))| severity).fold(least, Severity::max)
    }

    fn effects(&self) -> impl Iterator<Item = (&'a Object, Effect)> {
        self.picture.objects.iter().filter_map(|object| Some((object, self.effect(object)?)))
    }

    fn is_lost(&self, name: &str) -> bool {
        self.picture.nodes.find(name) == Some(self.node)
    }

    fn effect(&self, object: &Object) -> Option<Effect> {
        match object.kind() {
            Kind::Mirror => mirror::without(object, &self.picture.nodes, self.node),
            Kind::Volume => self.volume(object),
            Kind::Cluster => self.cluster(object.best()),
            Kind::Resource => self.resource(object),
            Kind::Filesystem => self.filesystem(object),
            Kind::Pool if !is_adopted(object.best()) => object.on(self.node).map(|_| {
                (
                    Severity::Unknown,
                    "The pool is not adopted, so its members and its quorum are unknown.".to_owned(),
                )
            }),
            Kind::Pool => self.pool(object.best()).map(|(left, all)| match 2 * left > all {
                true => {
                    (Severity::Info, format!("{left} of {all} servers would remain, which is a majority."))
                }
                false => (
                    Severity::Warning,
                    format!("{left} of {all} servers would remain, so volumes could not be changed."),
                ),
            }),
            Kind::Witness => object.on(self.node).map(|_| self.witness(object)),
            Kind::Host | Kind::Daemon | Kind::Lockspace => None,
        }
    }

    fn cluster(&self, view: &View) -> Option<Effect> {
        let (name, _) = view.members().find(|(name, is_up)| *is_up && self.is_lost(name))?;
        let (severity, text) =
            quorum(view, view.subject().total(&metric::CLUSTER_VOTES)?.saturating_sub(votes(view, name)))?;
        let needs_lease = (self.picture.objects.iter()).any(|object| {
            matches!(object.kind(), Kind::Mirror | Kind::Lockspace) && object.on(view.node()).is_some()
        });
        Some(if needs_lease && view.get(&format!("recovery.{name}")) == "manual" {
            (
                Severity::Critical,
                format!(
                    "{text} No device can fence {name}, so the cluster's mirrors and GFS2 would wait for `lockstep cluster confirm-off`."
                ),
            )
        } else {
            (severity, text)
        })
    }

    fn witness(&self, witness: &Object) -> Effect {
        let cluster = self
            .picture
            .of_kind(Kind::Cluster)
            .find(|cluster| cluster.name() == witness.name())
            .map(Object::best);
        let own_votes = |view: &View| {
            view.members()
                .filter(|(_, is_up)| *is_up)
                .map(|(name, _)| votes(view, name))
                .fold(0, u64::saturating_add)
        };
        (cluster.and_then(|view| quorum(view, own_votes(view))))
            .unwrap_or((Severity::Unknown, "The cluster would lose its tie-breaker.".to_owned()))
    }

    /// How many of a pool's servers would remain, and how many it has.
    fn pool(&self, view: &View) -> Option<(usize, usize)> {
        let is_member =
            view.node() == self.node || view.members().any(|(name, is_up)| is_up && self.is_lost(name));
        // The members do not include the reporting server, which makes up for the lost one.
        (is_member && is_adopted(view))
            .then(|| (view.members().filter(|(_, is_up)| *is_up).count(), view.members().count() + 1))
    }

    fn volume(&self, volume: &Object) -> Option<Effect> {
        let server_quorum = (volume.best().get("server_quorum") == "true")
            .then(|| {
                self.picture.of_kind(Kind::Pool).find_map(|pool| self.pool(pool.on(volume.best().node())?))
            })
            .flatten()
            .filter(|(left, all)| 2 * left <= *all)
            .map(|_| {
                (
                    Severity::Critical,
                    "The pool would lose its majority, and server quorum would stop the bricks.".to_owned(),
                )
            });
        server_quorum.or_else(|| volume::without(volume, &self.picture.nodes, self.node))
    }

    fn resource(&self, resource: &Object) -> Option<Effect> {
        let Some(text) = self.scheduler else {
            let name = ["started", "promoted"]
                .iter()
                .flat_map(|key| resource.best().get(key).split(' '))
                .find(|name| self.is_lost(name))?;
            return Some((
                Severity::Unknown,
                format!("It runs there. Ask the scheduler with `lockstep cluster explain --if-lost {name}`."),
            ));
        };
        // Another cluster may have a resource of the same name.
        let cluster =
            self.picture.of_kind(Kind::Cluster).find_map(|cluster| cluster.on(resource.best().node()))?;
        cluster.members().find(|(name, _)| self.is_lost(name))?;
        let prefix = format!("  * {} ", resource.name());
        let future = text.lines().find_map(|line| line.strip_prefix(&prefix))?;
        let says = |phrase: &str| {
            text.lines().any(|line| {
                line.contains(phrase) && line.split([' ', ',']).any(|word| word == resource.name())
            })
        };
        let (severity, remark) = if resource.best().get("fence_device") == "true" {
            // A device is usually banned from the node that it fences, and is not needed while that node is alone.
            (Severity::Info, "")
        } else if says("has no fence device") {
            (Severity::Critical, " That would wait for you, because there is no fence device.")
        } else if future.contains(" NOT ") {
            (Severity::Critical, "")
        } else if says("could run twice") {
            (Severity::Warning, " Fencing is disabled, so it could run twice if the server is only cut off.")
        } else {
            (Severity::Warning, "")
        };
        Some((severity, format!("It {future}{remark}")))
    }

    fn filesystem(&self, filesystem: &Object) -> Option<Effect> {
        let mounts = || filesystem.live().filter(|view| !view.get("type").is_empty());
        let own = mounts().find(|view| view.node() == self.node);
        let is_critical =
            |object: &Object| self.effect(object).is_some_and(|(severity, _)| severity == Severity::Critical);
        let mut others: Vec<&View> = mounts().filter(|view| view.node() != self.node).collect();
        let is_shared = own.is_some_and(|own| {
            !own.get("lock_table").is_empty()
                && (self.picture.of_kind(Kind::Filesystem).flat_map(Object::live)).any(|other| {
                    other.node() != self.node && other.get("lock_table") == own.get("lock_table")
                })
        });
        others.dedup_by(|a, b| a.get("type") == "glusterfs" && a.get("source") == b.get("source"));
        for other in others.iter().chain(own.iter().filter(|_| others.is_empty())) {
            let cluster = (self.picture.of_kind(Kind::Cluster))
                .find(|cluster| !other.get("lock_table").is_empty() && cluster.on(other.node()).is_some());
            if let Some(cause) =
                self.picture.storage_of(other).into_iter().chain(cluster).find(|object| is_critical(object))
            {
                return Some((
                    Severity::Critical,
                    format!(
                        "No other server could use it, because it depends on the {} {}.",
                        cause.kind(),
                        cause.name()
                    ),
                ));
            }
        }
        let text = match own? {
            _ if is_shared => {
                "The other servers would pause until the lost one is fenced or its write lease has expired, then replay its journal and continue."
            }
            _ if others.is_empty() => "No other server is known to have it mounted.",
            _ => "That server's mount would be lost. The other servers would keep theirs.",
        };
        Some((Severity::Warning, text.to_owned()))
    }
}

fn votes(cluster: &View, node: &str) -> u64 {
    cluster.get(&format!("votes.{node}")).parse().unwrap_or(1)
}

fn quorum(cluster: &View, left: u64) -> Option<Effect> {
    let needed = cluster.subject().total(&metric::CLUSTER_QUORUM_VOTES)?;
    let (severity, verb) =
        if left < needed { (Severity::Critical, "lose") } else { (Severity::Info, "keep") };
    Some((severity, format!("The cluster would {verb} quorum (votes left: {left}, needed: {needed}).")))
}
