//! Executes drbdadm's steps, through the daemon's control socket or directly on the meta-data.

mod all_volumes;
mod change;
mod meta_data;
mod queries;
mod resize;
mod staged;
mod startup;

use drbd_api::admin::{Command, Refusal};
use drbd_api::status::{DeviceStatus, ResourceStatus};
use drbd_conf::effective;

use super::cli::Cli;
use super::plan::Plan;
use super::step::{Endpoints, Step, VerifyRange, VolumeRef};
use super::verb::Verb;
use super::{Selected, hint};
use crate::refusal::{self, INVALID_REQUEST, MINOR_INVALID, RESOURCE_NOT_KNOWN};
use crate::session::{Session, SessionError, minor_command};

/// Exit status if the daemon cannot be reached (`E_EXEC_ERROR`).
pub const EXIT_EXECUTION: u8 = 20;

/// At this exit status or above, drbdadm stops instead of continuing with the next resource.
const EXIT_FATAL: u8 = 20;

/// Exit status of `up` and `adjust` if any of their calls failed.
const EXIT_STAGE_FAILED: u8 = 1;

/// Executes the steps of one drbdadm command, connecting to the daemon on first use.
pub struct Executor<'a> {
    cli: &'a Cli,
    node: &'a str,
    session: Option<Session>,
    is_session_tried: bool,
    /// The global `udev-always-use-vnr` option: by-res symlinks always include the volume number.
    always_use_volume_number: bool,
    /// If set, the drbdsetup and drbdmeta command lines that drbdadm would print are appended to this string
    /// instead, so that tests can check them.
    calls: Option<&'a mut String>,
}

impl<'a> Executor<'a> {
    /// Creates an executor for a drbdadm command on the host named `node`. It connects to the DRBD daemon
    /// only when first needed.
    pub fn new(cli: &'a Cli, node: &'a str) -> Self {
        Self {
            cli,
            node,
            session: None,
            is_session_tried: false,
            always_use_volume_number: false,
            calls: None,
        }
    }

    /// Creates a drbdadm executor for tests, which appends drbdsetup and drbdmeta command lines to `calls`
    /// instead of printing them.
    #[cfg(test)]
    pub fn printing_to(cli: &'a Cli, node: &'a str, calls: &'a mut String) -> Self {
        Self { calls: Some(calls), ..Self::new(cli, node) }
    }

    fn show(&mut self, line: &str) {
        match &mut self.calls {
            Some(calls) => calls.extend([line, "\n"]),
            None => println!("{line}"),
        }
    }

    /// Runs the steps of the drbdadm command for each selected resource and returns the exit status.
    pub fn run(&mut self, plan: &Plan<'_>, selected: &[Selected<'_>]) -> Result<u8, u8> {
        self.always_use_volume_number = plan.always_use_volume_number();
        if self.cli.verb == Verb::Up || self.cli.verb.is_adjust() {
            return self.run_stages(plan, selected);
        }
        if self.cli.verb == Verb::Status && self.cli.json && !self.cli.dry_run {
            return self.print_json(selected);
        }
        let mut worst = 0;
        for &one in selected {
            let steps = plan.steps(one)?;
            if self.cli.verb == Verb::ShBPri && !self.cli.dry_run {
                worst = worst.max(self.become_primary(&steps));
                continue;
            }
            let status = self.run_on_all_volumes(&steps);
            if status >= EXIT_FATAL {
                return Ok(status);
            }
            worst = worst.max(status);
        }
        Ok(worst)
    }

    /// The daemon's status of `resource`, or `None` if it is not up. Starts the daemon if necessary.
    fn current_status(&mut self, resource: &str) -> Result<Option<ResourceStatus>, u8> {
        let outcome = self.session(true).and_then(|session| match session {
            Some(session) => session.status(Some(resource)),
            None => Ok(Vec::new()),
        });
        let found = outcome.map_err(|error| report(&error))?;
        Ok(found.into_iter().find(|status| status.name == resource))
    }

    fn session(&mut self, may_start: bool) -> Result<Option<&mut Session>, SessionError> {
        if self.session.is_none() {
            if may_start {
                self.session = Some(Session::open_or_start()?);
            } else if !self.is_session_tried {
                self.session = Session::open()?;
            }
            self.is_session_tried = true;
        }
        Ok(self.session.as_mut())
    }

    /// Executes one step of a drbdadm command (the equivalent of one drbdsetup or drbdmeta call) and returns
    /// its exit status. Like drbd-utils, prints the equivalent command line if the step fails.
    fn step(&mut self, step: &Step<'_>) -> u8 {
        let line = step.line(self.node);
        if self.cli.dry_run || self.cli.verbose {
            self.show(&line);
            // drbd-utils also prints the drbdmeta call that it would use if the device were detached.
            let has_offline_form = matches!(
                step,
                Step::State(_, "dstate" | "show-gi" | "get-gi") | Step::Sync(_, "invalidate" | "outdate")
            );
            if let (&(Step::State(of, verb) | Step::Sync(of, verb)), true, true) =
                (step, has_offline_form, self.cli.dry_run)
            {
                let fallback = Step::Meta(of, verb, false).line(self.node);
                self.show(&fallback);
            }
        }
        if let (Step::CheckResize(of, _), true) = (step, self.cli.dry_run) {
            self.show(&format!("drbdsetup-84 check-resize {}", of.minor()));
        }
        if self.cli.dry_run {
            return 0;
        }
        let outcome = self.execute(step);
        self.conclude(step, outcome)
    }

    /// Returns the exit status for the outcome of a step, and names the step if it has failed.
    fn conclude(&mut self, step: &Step<'_>, outcome: Result<u8, SessionError>) -> u8 {
        let status = outcome.unwrap_or_else(|error| self.abandon_session(&error));
        if status != 0 {
            eprintln!("Command '{}' terminated with exit code {status}", step.line(self.node));
            hint::print(step, status);
        }
        status
    }

    /// Reports `error` and closes the connection, on which a late reply would be taken for the next command's.
    fn abandon_session(&mut self, error: &SessionError) -> u8 {
        self.session = None;
        self.is_session_tried = false;
        report(error)
    }

    fn execute(&mut self, step: &Step<'_>) -> Result<u8, SessionError> {
        match step {
            Step::Meta(of, verb, force) => self.meta(*of, verb, *force),
            Step::Status(resource) => self.print_status(&resource.name.text),
            Step::State(of, verb) => self.print_state(*of, verb),
            Step::Sync(of, "invalidate") if !self.is_attached(*of)? => self.meta(*of, "invalidate", false),
            Step::Sync(of, "outdate") if !self.is_attached(*of)? => self.meta(*of, "outdate", false),
            Step::Disconnect(ends, _) if !self.is_connected(ends.resource)? => Ok(no_connection()),
            Step::SetGi(of, text, force) => self.set_gi(*of, text, *force),
            Step::CreateMd(of, setup, force) => self.create_md(*of, setup, *force),
            Step::ChangeDisk(of, setup) => self.change_disk(step, *of, setup),
            Step::ChangeNet(ends, setup) => self.change_net(step, ends.resource, setup),
            Step::ChangeResource(resource, setup) => self.change_resource(step, resource, setup),
            Step::WaitConnect(of) => self.wait_connect(*of),
            Step::Resize(of, setup) => self.resize(step, *of, setup),
            Step::CheckResize(of, setup) => self.check_resize(step, *of, setup),
            _ => {
                self.warn_about_options_without_effect(step);
                let command = command(step, self.node, self.always_use_volume_number);
                self.command(step, &command)
            }
        }
    }

    fn command(&mut self, step: &Step<'_>, command: &Command) -> Result<u8, SessionError> {
        let may_start = matches!(step, Step::NewResource(_) | Step::Attach(_) | Step::Connect(..));
        let Some(session) = self.session(may_start)? else {
            return Ok(if matches!(step, Step::Down(_)) { 0 } else { not_configured(step) });
        };
        match session.command(command)? {
            Ok(warnings) => {
                warnings.iter().for_each(|warning| eprintln!("{warning}"));
                Ok(0)
            }
            // `down` succeeds for a resource that is not up.
            Err(refusal) if refusal.code == RESOURCE_NOT_KNOWN && matches!(step, Step::Down(_)) => Ok(0),
            Err(refusal) => Ok(print_refusal(&step.object(), &refusal)),
        }
    }

    fn warn_about_options_without_effect(&self, step: &Step<'_>) {
        let (object, settings) = match step {
            Step::NewResource(resource) => (&resource.name.text, &resource.sections.options),
            Step::Attach(of) => (&of.resource.name.text, &of.volume.disk_options),
            Step::Connect(ends, _) => (&ends.resource.name.text, &ends.resource.sections.net),
            _ => return,
        };
        for setting in effective::without_effect(settings) {
            eprintln!("{object}: `{} {}` is accepted but has no effect", setting.option.name, setting.value);
        }
    }

    fn status_of(
        &mut self,
        of: VolumeRef<'_>,
    ) -> Result<Option<(ResourceStatus, DeviceStatus)>, SessionError> {
        let Some(session) = self.session(false)? else { return Ok(None) };
        let name = &of.resource.name.text;
        let found = session.status(Some(name))?.into_iter().find(|status| status.name == *name);
        Ok(found.and_then(|resource| {
            let device = resource.devices.iter().find(|device| device.volume == of.volume.number)?.clone();
            Some((resource, device))
        }))
    }
}

/// Prints `error` and returns the exit status for it.
pub fn report(error: &SessionError) -> u8 {
    eprintln!("drbdadm: {error}");
    EXIT_EXECUTION
}

/// Prints the error for a connection that is not configured, with `??` as its name like drbd-utils. Returns
/// the exit status.
pub fn no_connection() -> u8 {
    let refusal = Refusal { code: INVALID_REQUEST, detail: "unknown connection".into() };
    print_refusal("??", &refusal)
}

/// Prints the refusal of a command on `object`, and returns the exit status.
fn print_refusal(object: &str, refusal: &Refusal) -> u8 {
    let (text, status) = refusal::explain(object, refusal);
    eprint!("{text}");
    status
}

/// Prints the error for a minor or resource that is not configured, and returns the exit status.
fn not_configured(step: &Step<'_>) -> u8 {
    let object = step.object();
    let code = if object.parse::<u32>().is_ok() { MINOR_INVALID } else { RESOURCE_NOT_KNOWN };
    let detail = if code == MINOR_INVALID { "unknown minor" } else { "unknown resource" };
    print_refusal(&object, &Refusal { code, detail: detail.into() })
}

/// Converts one step of a drbdadm command (the equivalent of one drbdsetup call) to a request for the DRBD
/// daemon.
fn command(step: &Step<'_>, node: &str, always_uses_numbers: bool) -> Command {
    let name = |resource: &drbd_conf::model::Resource| resource.name.text.clone();
    match step {
        Step::NewResource(resource) => Command::NewResource {
            resource: name(resource),
            options: effective::resource_options(&resource.sections.options),
        },
        Step::NewMinor(of) => Command::NewMinor {
            resource: name(of.resource),
            minor: of.minor(),
            volume: of.volume.number,
            is_implicit: of.volume.is_implicit && !always_uses_numbers,
            alias: of
                .device()
                .strip_prefix("/dev/")
                .filter(|name| name.starts_with("drbd_"))
                .map(str::to_owned),
        },
        Step::Attach(of) => Command::Attach {
            minor: of.minor(),
            disk: of.disk().into(),
            meta_disk: of.meta_disk().into(),
            meta_index: effective::meta_index(of.volume.meta_disk.as_ref()),
            options: effective::disk_options(&of.volume.disk_options),
        },
        Step::DiskOptions(of) => Command::DiskOptions {
            minor: of.minor(),
            options: effective::disk_options(&of.volume.disk_options),
        },
        Step::Connect(ends, meeting) => {
            let [local, peer] = [ends.local, ends.peer].map(|host| {
                let address = host.address.as_ref().expect("the parser requires an address for every host");
                address.to_socket_addr()
            });
            Command::Connect {
                resource: name(ends.resource),
                local,
                peer,
                options: effective::net_options(&ends.resource.sections.net, node),
                params: *meeting,
            }
        }
        Step::ResourceOptions(resource) => Command::ResourceOptions {
            resource: name(resource),
            options: effective::resource_options(&resource.sections.options),
        },
        Step::RemoveMinor(_, minor, "detach") => Command::Detach { minor: *minor, force: false },
        Step::RemoveMinor(_, minor, _) => Command::DelMinor { minor: *minor },
        Step::DisconnectOld(resource, _) => Command::Disconnect { resource: name(resource), force: false },
        Step::NetOptions(ends) => Command::NetOptions {
            resource: name(ends.resource),
            options: effective::net_options(&ends.resource.sections.net, node),
        },
        Step::Sync(of, verb) => minor_command(verb, of.minor()),
        Step::Verify(of, VerifyRange { start_sector, stop_sector }) => {
            Command::Verify { minor: of.minor(), start_sector: *start_sector, stop_sector: *stop_sector }
        }
        Step::NewCurrentUuid(of, clear_bitmap) => {
            Command::NewCurrentUuid { minor: of.minor(), clear_bitmap: *clear_bitmap }
        }
        Step::Disconnect(ends, force) => Command::Disconnect { resource: name(ends.resource), force: *force },
        Step::Detach(of, force) => Command::Detach { minor: of.minor(), force: *force },
        Step::Primary(of, force) => Command::Primary { minor: of.minor(), force: *force },
        Step::Secondary(of) => Command::Secondary { minor: of.minor() },
        Step::Down(resource) => Command::Down { resource: name(resource) },
        Step::ChangeNet(Endpoints { resource, .. }, _)
        | Step::ChangeResource(resource, _)
        | Step::Status(resource) => Command::Status { resource: Some(name(resource)) },
        Step::State(of, _)
        | Step::Meta(of, ..)
        | Step::WaitConnect(of)
        | Step::Resize(of, _)
        | Step::CheckResize(of, _)
        | Step::SetGi(of, ..)
        | Step::CreateMd(of, ..)
        | Step::ChangeDisk(of, _) => Command::Status { resource: Some(name(of.resource)) },
    }
}
