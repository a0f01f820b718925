//! What really runs on the nodes, and the checks that each agent call must pass.

use std::collections::{BTreeMap, BTreeSet};

use cluster_controller::{limits, primitive_id};
use cluster_manager_api::Level;
use cluster_model::{Call, Configuration, Outcome, exit_code};

/// An instance from the beginning of its start to the end of its stop.
#[derive(Clone, Copy, Debug)]
struct Instance {
    /// It counts as promoted from the beginning of its promotion to the end of its demotion.
    level: Level,
    /// Its monitor fails.
    is_broken: bool,
    /// Its migration has succeeded, so only a stop is left to do here.
    has_left: bool,
}

#[derive(Default)]
pub struct Instances {
    /// By node and resource.
    active: BTreeMap<(String, String), Instance>,
    /// The next call of each of these actions fails, on whatever node.
    doomed: BTreeSet<&'static str>,
    /// The source and the target of each migration that has begun, until the source is stopped.
    migrations: BTreeMap<String, (String, String)>,
}

impl Instances {
    pub fn doom(&mut self, action: &'static str) {
        self.doomed.insert(action);
    }

    pub fn end_failures(&mut self) {
        self.doomed.clear();
    }

    /// Breaks one of the instances, and returns its node and id.
    pub fn break_instance(&mut self, choice: u64) -> Option<(String, String)> {
        let count = self.active.len().max(1) as u64;
        let (key, instance) = self.active.iter_mut().nth((choice % count) as usize)?;
        instance.is_broken = true;
        Some(key.clone())
    }

    pub fn power_off(&mut self, node: &str) {
        self.active.retain(|(own, _), _| own != node);
    }

    pub fn level(&self, node: &str, id: &str) -> Level {
        self.active.get(&(node.to_owned(), id.to_owned())).map_or(Level::Stopped, |instance| instance.level)
    }

    /// The nodes on which instances of a primitive have at least this level.
    pub fn nodes(&self, primitive: &str, level: Level) -> Vec<&str> {
        let instances =
            self.active.iter().filter(|((_, id), own)| primitive_id(id) == primitive && own.level >= level);
        instances.map(|((node, _), _)| node.as_str()).collect()
    }

    /// Applies the beginning of a call.
    ///
    /// # Errors
    /// What the call violates.
    pub fn begin(&mut self, node: &str, call: &Call, configuration: &Configuration) -> Result<(), String> {
        let id = &call.resource;
        let key = (node.to_owned(), id.to_owned());
        let level = match call.action.as_str() {
            "start" | "migrate_from" => Level::Started,
            "promote" if self.level(node, id) == Level::Stopped => {
                return Err(format!("{id} is promoted on {node} before its start"));
            }
            "promote" => Level::Promoted,
            "migrate_to" => {
                self.migrations.insert(id.to_owned(), (node.to_owned(), call.meta["migrate_target"].clone()));
                return Ok(());
            }
            _ => return Ok(()),
        };
        let instance =
            self.active.entry(key).or_insert(Instance { level, is_broken: false, has_left: false });
        instance.level = instance.level.max(level);
        instance.has_left = false;
        let source =
            self.migrations.get(id).filter(|(_, target)| call.action == "migrate_from" && target == node);
        let has_left =
            |other: &str| self.active.get(&(other.to_owned(), id.to_owned())).is_some_and(|own| own.has_left);
        let is_other = |other: &str| source.is_none_or(|(source, _)| source != other) && !has_left(other);
        let mut nodes = self.nodes(primitive_id(id), level);
        nodes.retain(|other| is_other(other));
        let Some(limit) =
            limits(configuration).find(|limit| limit.id == primitive_id(id) && limit.level == level)
        else {
            return Ok(());
        };
        let copies = self.active.keys().filter(|(other, own)| own == id && is_other(other)).count();
        // Pacemaker may start an anonymous instance before the one that it replaces has stopped.
        let is_limited = level == Level::Promoted
            || configuration.locate(id).is_some_and(|(own, _)| own.as_clone().is_none());
        if is_limited && nodes.len() > limit.max || !limit.is_anonymous && copies > 1 {
            return Err(format!("{id} is {level:?} twice: on {nodes:?}"));
        }
        Ok(())
    }

    /// Checks the beginning of a call against pairs of a base, its dependent, and whether the base must be promoted.
    ///
    /// # Errors
    /// What the call violates.
    pub fn check_order(
        &self,
        node: &str,
        call: &Call,
        dependencies: &[(String, String, bool)],
    ) -> Result<(), String> {
        let id = primitive_id(&call.resource);
        for (base, dependent, needs_promoted) in dependencies {
            let needed = if *needs_promoted { Level::Promoted } else { Level::Started };
            if call.action == "start" && id == dependent && self.level(node, base) < needed {
                return Err(format!("{dependent} starts on {node}, where {base} is not {needed:?}"));
            }
            let lowers = call.action == "stop" || call.action == "demote" && *needs_promoted;
            if lowers && id == base && self.nodes(dependent, Level::Started).contains(&node) {
                return Err(format!("{} of {base} on {node}, where {dependent} is active", call.action));
            }
        }
        Ok(())
    }

    /// Applies the end of a call.
    pub fn end(&mut self, node: &str, call: &Call) -> Outcome {
        let key = (node.to_owned(), call.resource.clone());
        let is_doomed = self.doomed.remove(call.action.as_str());
        let exit_code = match (call.action.as_str(), self.active.get_mut(&key)) {
            ("notify", _) => exit_code::SUCCESS,
            ("monitor", None) => exit_code::NOT_RUNNING,
            (_, instance) if is_doomed => {
                instance.into_iter().for_each(|instance| instance.is_broken = true);
                exit_code::GENERIC
            }
            ("monitor", Some(Instance { level: Level::Promoted, is_broken: true, .. })) => {
                exit_code::FAILED_PROMOTED
            }
            ("monitor", Some(Instance { is_broken: true, .. })) => exit_code::GENERIC,
            ("monitor", Some(Instance { level: Level::Promoted, .. })) => exit_code::RUNNING_PROMOTED,
            ("stop", _) => {
                self.active.remove(&key);
                self.migrations.retain(|id, (source, _)| (&*source, id) != (&key.0, &key.1));
                exit_code::SUCCESS
            }
            ("demote", Some(instance)) => {
                instance.level = Level::Started;
                exit_code::SUCCESS
            }
            (_, Some(_)) => exit_code::SUCCESS,
            (_, None) => exit_code::NOT_RUNNING,
        };
        if call.action == "migrate_from"
            && exit_code == exit_code::SUCCESS
            && let Some((source, _)) = self.migrations.get(&call.resource)
            && let Some(source) = self.active.get_mut(&(source.clone(), key.1))
        {
            source.has_left = true;
        }
        // The second member of a group can reload.
        let restart_parameters = primitive_id(&call.resource).ends_with("-1").then(Vec::new);
        Outcome { exit_code, restart_parameters, ..Outcome::default() }
    }
}
