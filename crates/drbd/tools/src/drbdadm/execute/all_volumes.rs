//! Runs a command that is one step for each volume, so that a refusal changes no volume or names those that it did.

use control::ControlError;
use drbd_api::admin::{Command, Refusal};
use drbd_format::names::{DiskState, Role};

use super::{EXIT_FATAL, Executor, command, print_refusal};
use crate::drbdadm::hint;
use crate::drbdadm::step::Step;
use crate::refusal::RESOURCE_NOT_KNOWN;
use crate::session::SessionError;

/// What a step that has succeeded means for a command that then fails.
enum Effect<'c> {
    None,
    UndoneBy(Step<'c>),
    Lasting,
}

impl Executor<'_> {
    /// Runs the steps of one resource up to the first that fails, and returns its exit status.
    pub(super) fn run_on_all_volumes(&mut self, steps: &[Step<'_>]) -> u8 {
        let has_several = steps.len() > 1 && !self.cli.dry_run;
        let status = if has_several { self.prepare(steps) } else { 0 };
        if status != 0 {
            return status;
        }
        let mut completed = Vec::new();
        for step in steps {
            let effect = if has_several { self.effect_of(step) } else { Effect::Lasting };
            let status = self.step(step);
            if status != 0 {
                self.undo(completed, status);
                return status;
            }
            completed.push((step, effect));
        }
        0
    }

    /// Finds a volume that would refuse before any is changed, and returns the exit status.
    fn prepare(&mut self, steps: &[Step<'_>]) -> u8 {
        let resource = steps[0].resource();
        let name = &resource.name.text;
        let status = if let Step::Secondary(_) = steps[0] {
            // Only closing a device shows whether it is in use. After this, the steps have nothing left to do.
            match self.ask_if_understood(&Command::SecondaryAll { resource: name.clone() }) {
                Ok(Err(refusal)) if refusal.code != RESOURCE_NOT_KNOWN => {
                    let status = print_refusal(name, &refusal);
                    hint::print(&Step::Down(resource), status);
                    status
                }
                Ok(_) => 0,
                Err(error) => self.abandon_session(&error),
            }
        } else {
            let check = |step| {
                let outcome = self.check(step);
                self.conclude(step, outcome)
            };
            steps.iter().map(check).find(|&status| status != 0).unwrap_or(0)
        };
        if (1..EXIT_FATAL).contains(&status) {
            eprintln!("No volume of {name} was changed");
        }
        status
    }

    /// Returns the exit status with which `step` would be refused, or 0. `outdate` is not checked: a fence-peer
    /// handler needs as many volumes outdated as can be.
    fn check(&mut self, step: &Step<'_>) -> Result<u8, SessionError> {
        match step {
            Step::Sync(of, "invalidate") if !self.is_attached(*of)? => self.check_invalidation(*of),
            Step::Sync(_, "invalidate" | "invalidate-remote")
            | Step::Detach(_, false)
            | Step::Primary(..)
            | Step::Verify(..) => {
                let command = Box::new(command(step, self.node, self.always_use_volume_number));
                let answer = self.ask_if_understood(&Command::Check { command })?;
                Ok(answer.map_or_else(|refusal| print_refusal(&step.object(), &refusal), |()| 0))
            }
            _ => Ok(0),
        }
    }

    /// Sends a command that the steps can do without: there may be no daemon, or one that an upgrade has yet to replace.
    fn ask_if_understood(&mut self, command: &Command) -> Result<Result<(), Refusal>, SessionError> {
        let Some(session) = self.session(false)? else { return Ok(Ok(())) };
        match session.command(command) {
            Err(SessionError::Control(ControlError::NotUnderstood(_))) => Ok(Ok(())),
            answer => Ok(answer?.map(drop)),
        }
    }

    /// Must be called before `step` runs.
    fn effect_of<'c>(&mut self, step: &Step<'c>) -> Effect<'c> {
        let &Step::Primary(of, force) = step else { return Effect::Lasting };
        // If the daemon does not answer, the step reports it.
        let Ok(Some((_, device))) = self.status_of(of) else { return Effect::Lasting };
        if device.role == Role::Primary {
            Effect::None
        } else if force && device.disk != DiskState::UpToDate {
            Effect::Lasting
        } else {
            Effect::UndoneBy(Step::Secondary(of))
        }
    }

    fn undo(&mut self, completed: Vec<(&Step<'_>, Effect<'_>)>, status: u8) {
        for (step, effect) in completed {
            match effect {
                Effect::None => {}
                // After a fatal error, the failed step may still take effect.
                Effect::UndoneBy(opposite) if status < EXIT_FATAL && self.step(&opposite) == 0 => {
                    eprintln!("Command '{}' had succeeded, and was undone", step.line(self.node));
                }
                _ => self.name_lasting(step),
            }
        }
    }

    /// Names a change that stays although another step of the command has failed.
    pub(super) fn name_lasting(&self, step: &Step<'_>) {
        let is_query = matches!(
            step,
            Step::State(..) | Step::Status(_) | Step::WaitConnect(_) | Step::Meta(_, "dump-md", _)
        );
        if !is_query {
            eprintln!("Command '{}' had succeeded, and is not undone", step.line(self.node));
        }
    }
}
