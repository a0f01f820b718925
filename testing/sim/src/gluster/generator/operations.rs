//! Chooses the operations of a generated script. They mostly act on the file or directory that was changed last.

use crate::gluster::workload::Action;
use crate::rng::Rng;

/// One client's step in a script.
pub struct Operation {
    pub client: u64,
    pub text: String,
    /// The call that applies the change, as it appears in a trace.
    pub decisive_call: Option<&'static str>,
    /// About how many calls change each brick's disk.
    pub calls: u64,
}

fn is_directory(path: &str) -> bool {
    path.ends_with(['d', 'e'])
}

fn pick<'a>(rng: &mut Rng, paths: impl Iterator<Item = &'a String>) -> Option<String> {
    let paths: Vec<&String> = paths.collect();
    (!paths.is_empty()).then(|| rng.pick(&paths).clone())
}

/// The paths that would exist if every operation succeeded.
#[derive(Default)]
pub struct Namespace {
    existing: Vec<String>,
    /// The paths that operations have named, in order.
    used: Vec<String>,
}

impl Namespace {
    fn any_path(&self, rng: &mut Rng, of_directory: bool) -> String {
        let name = rng.pick(if of_directory { &["d", "e"] } else { &["a", "b"] });
        let parents = self.existing.iter().filter(|path| is_directory(path) && !path.contains('/'));
        pick(rng, parents)
            .filter(|_| rng.chance(45))
            .map_or_else(|| name.into(), |parent| format!("{parent}/{name}"))
    }

    fn existing_path(&self, rng: &mut Rng, of_directory: bool) -> Option<String> {
        pick(rng, self.existing.iter().filter(|path| is_directory(path) == of_directory))
    }

    fn add(&mut self, path: &str) {
        self.existing.retain(|other| other != path);
        self.existing.push(path.into());
        self.used.push(path.into());
    }

    /// Chooses the new name of a link or a rename of `old`.
    fn second_path(&mut self, rng: &mut Rng, old: &str, is_rename: bool) -> String {
        let replaced = self.existing_path(rng, is_directory(old)).filter(|_| is_rename && rng.chance(40));
        let mut new = replaced.unwrap_or_else(|| old.into());
        while new.starts_with(old) {
            new = self.any_path(rng, is_directory(old));
        }
        for moved in self.existing.iter_mut().filter(|path| is_rename && path.starts_with(old)) {
            moved.replace_range(..old.len(), &new);
        }
        self.add(&new);
        new
    }

    /// Applies `action` to an existing path, or with a chance of `new_percent` to any. A missing one is created.
    pub fn change(&mut self, rng: &mut Rng, action: Action, new_percent: u64) -> Operation {
        let of_directory = match action {
            Action::Mkdir | Action::Rmdir | Action::RenameDirectory => true,
            Action::Chmod | Action::SetXattr => rng.chance(30),
            _ => false,
        };
        let latest = self.existing.iter().rfind(|path| is_directory(path) == of_directory).cloned();
        let path = (latest.filter(|_| rng.chance(60)).or_else(|| self.existing_path(rng, of_directory)))
            .filter(|_| action != Action::Mkdir && !rng.chance(new_percent))
            .unwrap_or_else(|| self.any_path(rng, of_directory));
        let (action, decisive_call) = match (self.existing.contains(&path), action) {
            (false, _) if of_directory => (Action::Mkdir, Some("MkDir")),
            (false, _) => (Action::Write, Some("Create")),
            (_, Action::Rename | Action::RenameDirectory) => (action, Some("Rename")),
            (_, Action::Link) => (action, Some("Link")),
            (_, Action::Unlink) => (action, Some("Unlink")),
            (_, Action::Rmdir) => (action, Some("RmDir")),
            _ => (action, None),
        };
        self.add(&path);
        let mut words = vec![format!("{action:?} {path}")];
        match action {
            Action::Write => {
                let changes = ["w0", "w0", "w1", "w2", "w2", "t0", "t1", "t2"];
                words.extend((0..rng.within(1, 3)).map(|_| rng.pick(&changes).into()));
                words.extend(rng.chance(50).then(|| "s".into()));
            }
            Action::Unlink | Action::Rmdir => self.existing.retain(|other| *other != path),
            Action::Rename | Action::RenameDirectory | Action::Link => {
                words.push(self.second_path(rng, &path, action != Action::Link));
            }
            _ => {}
        }
        let calls: u64 = if action == Action::Write { 5 } else { 3 };
        Operation { client: rng.below(2), text: words.join(" "), decisive_call, calls }
    }

    /// Accesses a path that was used recently, which heals its name.
    pub fn access(&self, rng: &mut Rng) -> Operation {
        let text: String = match pick(rng, self.used.iter().rev().take(3)).filter(|_| rng.chance(88)) {
            Some(path) if is_directory(&path) || rng.chance(50) => format!("Stat {path}"),
            Some(path) => format!("Read {path}"),
            None => "List".into(),
        };
        Operation { client: rng.below(2), text, decisive_call: None, calls: 2 }
    }
}
