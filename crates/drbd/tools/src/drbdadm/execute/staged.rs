//! Runs `up` and `adjust` stage by stage: each stage is completed for all resources before the next begins.

use std::io::{self, Write};

use drbd_conf::model::Resource;

use super::{EXIT_STAGE_FAILED, Executor, report, startup};
use crate::drbdadm::Selected;
use crate::drbdadm::plan::Plan;
use crate::drbdadm::stages::Stages;
use crate::drbdadm::step::Step;
use crate::drbdadm::verb::Verb;

impl Executor<'_> {
    pub(super) fn run_stages(&mut self, plan: &Plan<'_>, selected: &[Selected<'_>]) -> Result<u8, u8> {
        if self.cli.verb == Verb::AdjustWithProgress && !self.cli.dry_run {
            startup::wait_for_disks(selected.iter().flat_map(|&one| plan.volumes(one)));
        }
        let mut stages = Stages::default();
        for &one in selected {
            if self.cli.verb.is_adjust() {
                let running = self.configuration(one.resource).map_err(|error| report(&error))?;
                stages.adjust(plan, one, running.as_ref())?;
            } else {
                let present =
                    if self.cli.dry_run { None } else { self.current_status(&one.resource.name.text)? };
                stages.up(plan, one, present.as_ref())?;
            }
        }
        if self.cli.skip_disk {
            stages.skip_disk();
        }
        if self.cli.skip_net {
            stages.skip_net();
        }
        let shows_progress =
            self.cli.verb == Verb::AdjustWithProgress && !self.cli.verbose && !self.cli.dry_run;
        if shows_progress {
            print!("[");
        }
        let mut status = 0;
        let mut skipped = Vec::new();
        let mut completed = Vec::new();
        for (name, is_prerequisite, steps) in stages.in_order() {
            if shows_progress && !steps.is_empty() {
                print!("\n{name:>15}:");
                let _ = io::stdout().flush();
            }
            if self.run_stage(steps, shows_progress, is_prerequisite, &mut skipped, &mut completed) {
                status = EXIT_STAGE_FAILED;
                if !shows_progress {
                    completed.iter().for_each(|step| self.name_lasting(step));
                    return Ok(status);
                }
            }
        }
        if shows_progress {
            println!("\n]");
        }
        Ok(status)
    }

    /// Runs the drbdsetup and drbdmeta calls of one stage of `drbdadm up` or `adjust`, and returns whether
    /// any failed. If `is_prerequisite` says that later stages depend on this one, a failure adds its
    /// resource to `skipped`. Each call that succeeds is added to `completed`.
    fn run_stage<'c>(
        &mut self,
        steps: Vec<Step<'c>>,
        shows_progress: bool,
        is_prerequisite: bool,
        skipped: &mut Vec<&'c Resource>,
        completed: &mut Vec<Step<'c>>,
    ) -> bool {
        let mut is_failed = false;
        // Skip the attach of a volume whose `apply-al` failed, but still attach the others.
        let mut skip_attach_of = None;
        let mut named: Option<&Resource> = None;
        for step in steps {
            if matches!(&step, Step::Attach(of) if skip_attach_of == Some(of.minor())) {
                continue;
            }
            let resource = step.resource();
            let name = &resource.name.text;
            let is_skipped = skipped.iter().any(|skipped| std::ptr::eq(*skipped, resource));
            if shows_progress && !named.is_some_and(|named| std::ptr::eq(named, resource)) {
                if is_skipped { print!(" [skipped:{name}]") } else { print!(" {name}") }
            }
            named = Some(resource);
            if is_skipped {
                if !shows_progress {
                    eprintln!("drbdadm: {} {name}: skipped due to earlier error", step.verb());
                }
                continue;
            }
            let status = self.step(&step);
            if status != 0 {
                is_failed = true;
                if is_prerequisite {
                    skipped.push(resource);
                }
                if shows_progress {
                    print!(":failed({}:{status})", step.verb());
                }
                if let Step::Meta(of, ..) = &step {
                    skip_attach_of = Some(of.minor());
                }
            } else {
                completed.push(step);
            }
        }
        is_failed
    }
}
