//! Runs commands, and holds the changes of the configuration that are not committed yet.

use cluster_cib::{ACCEPTS_DATA_LOSS, EditError, Element, crm};
use tempfile::NamedTempFile;

use super::arguments::{Level, Maintenance, Options, STATUS_VIEWS};
use super::edit::Edit;
use super::failures::Failures;
use super::{agents, configure, node, resource, spelling};
use crate::display::{self, Snapshot};
use crate::{CommandResult, manager};

pub struct Shell {
    options: Options,
    pending: Vec<Edit>,
    /// The file of the last `edit`. It is kept if the commit fails, so that the work is not lost.
    edited: Option<NamedTempFile>,
    /// A line among the pending changes was refused, so they may lack the constraint that makes them safe.
    has_refused_line: bool,
    /// With `--wait`: the failures before the first commit that has not been waited for.
    earlier_failures: Option<Failures>,
}

impl Shell {
    pub fn new(options: Options) -> Self {
        Self { options, pending: Vec::new(), edited: None, has_refused_line: false, earlier_failures: None }
    }

    pub fn options(&self) -> Options {
        self.options
    }

    /// A command outside `configure` first commits the pending changes.
    pub fn run(&mut self, level: &Level) -> CommandResult {
        if !matches!(level, Level::Configure { .. }) {
            self.leave_configure()?;
        }
        match level {
            Level::Status { views } if views.is_empty() => Ok(display::print_status()?),
            Level::Status { views } => {
                let chosen = STATUS_VIEWS.iter().filter(|(word, _)| views.iter().any(|view| view == word));
                super::delegate(
                    crate::crm_mon,
                    chosen.map(|(_, option)| *option).chain(["-1r"]).map(str::to_owned),
                )
            }
            Level::Configure { command } => {
                command.iter().try_for_each(|command| configure::run(self, command))
            }
            Level::Resource { command } => {
                command.iter().try_for_each(|command| resource::run(command, self.options))
            }
            Level::Node { command } => {
                command.iter().try_for_each(|command| node::run(command, self.options))
            }
            Level::Ra { command } => command.iter().try_for_each(agents::run),
            Level::Maintenance { command } => {
                command.iter().try_for_each(|command| self.set_maintenance(command))
            }
        }
    }

    fn set_maintenance(&mut self, command: &Maintenance) -> CommandResult {
        let (Maintenance::On { resource } | Maintenance::Off { resource }) = command;
        let is_on = matches!(command, Maintenance::On { .. });
        if let Some(id) = resource {
            return resource::set_maintenance(id, is_on);
        }
        self.stage(Edit::Define(vec![property("maintenance-mode", is_on)]));
        self.commit()
    }

    pub fn stage(&mut self, edit: Edit) {
        self.pending.push(edit);
    }

    pub fn keep_on_failure(&mut self, edited: NamedTempFile) {
        self.edited = Some(edited);
    }

    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Discards the changes of a refused line, which follow the first `count`.
    pub fn refuse_line(&mut self, count: usize) {
        self.pending.truncate(count);
        self.has_refused_line = true;
    }

    pub fn discard_pending(&mut self) {
        self.pending.clear();
        self.has_refused_line = false;
    }

    /// The CIB as a commit would leave it.
    pub fn preview(&self) -> CommandResult<Element> {
        let mut cib = manager::query()?;
        self.apply(&mut cib)?;
        Ok(cib)
    }

    /// Fails if a pending change is impossible or unsafe, or misspells an agent or a parameter. Returns the warnings.
    pub fn check(&self) -> CommandResult<Vec<String>> {
        let before = manager::query()?;
        let mut after = before.clone();
        self.apply(&mut after)?;
        manager::check_safety(&Snapshot::load()?, &after)?;
        Ok(spelling::check(&before, &after, self.options.force)?)
    }

    /// Commits, unless the user has yet to decide about changes that lack a refused line.
    pub fn leave_configure(&mut self) -> CommandResult {
        if self.has_refused_line && !self.pending.is_empty() {
            return Err("a line was refused, so the other changes are not stored; in `configure`, `commit` stores them, \
                 and `refresh` discards them"
                .into());
        }
        self.commit()
    }

    /// Stores the pending changes as one. They stay pending if that fails.
    pub fn commit(&mut self) -> CommandResult {
        if self.pending.is_empty() {
            self.discard_pending();
            return Ok(());
        }
        if self.options.wait && manager::file().is_none() && self.earlier_failures.is_none() {
            self.earlier_failures = Some(Failures::of(&manager::status()?));
        }
        let stored = self.check().and_then(|warnings| {
            warnings.iter().for_each(|warning| eprintln!("WARNING: {warning}"));
            Ok(manager::change(|cib| self.apply(cib))?)
        });
        match (stored, self.edited.take()) {
            (Ok(()), _) => self.discard_pending(),
            (Err(why), Some(file)) => return Err(configure::with_saved_text(&why, file).into()),
            (Err(why), None) => return Err(why),
        }
        Ok(())
    }

    /// With `--wait`: waits until the cluster has settled, and fails if an operation has failed since a commit.
    pub fn wait(&mut self) -> CommandResult {
        if !self.options.wait {
            return Ok(());
        }
        let Some(earlier) = self.earlier_failures.take() else { return super::settle() };
        let snapshot = super::settled_snapshot()?;
        if let Some(status) = snapshot.as_ref().and_then(Snapshot::daemon) {
            Failures::of(status).require_none_since(&earlier)?;
        }
        Ok(())
    }

    fn apply(&self, cib: &mut Element) -> Result<(), EditError> {
        self.pending.iter().try_for_each(|edit| edit.apply(cib))?;
        // The acceptance is stored as a property, so that `crm status` keeps showing it.
        if self.options.i_accept_data_loss && !self.pending.is_empty() {
            crm::update(cib, vec![property(ACCEPTS_DATA_LOSS, true)])?;
        }
        Ok(())
    }
}

fn property(name: &str, value: bool) -> Element {
    let pair = Element::new("nvpair").with("name", name).with("value", value.to_string());
    Element::new("cluster_property_set").with_children([pair])
}
