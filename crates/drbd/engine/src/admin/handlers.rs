//! Starts the programs of the `handlers` section.
//!
//! A handler may run for minutes, so the engine never blocks on one.

use crate::admin::running_handlers::{Continuation, Handlers, RUNS_MAX, Running};
use crate::connection::Connection;
use crate::context::Context;
use crate::devices::Devices;
use crate::event::{Action, Level};
use crate::handlers::{Handler, HandlerCall, HandlerRun, Subject};
use crate::resource::Resource;

/// The kernel's default `usermode_helper`. Used only to reproduce its log messages.
const HELPER: &str = "/sbin/drbdadm";

/// Starts handlers and records their exit.
pub(crate) struct HandlerRunner<'a> {
    pub ctx: &'a mut Context,
    pub devices: &'a Devices,
    pub connection: &'a Connection,
    pub handlers: &'a mut Handlers,
}

impl Resource {
    pub(crate) fn handler_runner(&mut self) -> HandlerRunner<'_> {
        let Self { ctx, devices, connection, handlers, .. } = self;
        HandlerRunner { ctx, devices, connection, handlers }
    }
}

impl HandlerRunner<'_> {
    /// Starts a handler for a volume and ignores its result.
    pub(crate) fn call(&mut self, handler: Handler, volume: u16) {
        self.call_then(handler, Some(volume), Continuation::Nothing);
    }

    /// Starts a handler for a volume, or for the resource if `volume` is `None`, and runs `after` when it
    /// exits. Returns `None` if too many handlers are running.
    pub(crate) fn call_then(
        &mut self,
        handler: Handler,
        volume: Option<u16>,
        after: Continuation,
    ) -> Option<HandlerRun> {
        let subject = match volume {
            Some(volume) => Subject::Minor(self.devices[volume].minor()),
            None => Subject::Resource(self.ctx.name().to_owned()),
        };
        let Some(run) = self.handlers.start(Running { handler, subject: subject.clone(), after }) else {
            let name = handler.name();
            self.ctx.log(
                Level::Error,
                format_args!("{name} is not called for {subject}: {RUNS_MAX} handlers are still running"),
            );
            return None;
        };
        self.ctx.info(format_args!("helper command: {HELPER} {} {subject}", handler.name()));
        let peer = self.connection.configuration().map(|c| c.peer.ip());
        let call = HandlerCall { run, handler, subject, peer };
        self.ctx.out.push(Action::RunHandler(call));
        Some(run)
    }

    /// Logs a handler's exit, and returns the handler with the work that waited for it.
    pub(crate) fn record_exit(&mut self, run: HandlerRun, status: u8) -> Option<(Handler, Continuation)> {
        let Running { handler, subject, after } = self.handlers.finish(run)?;
        let level = if status == 0 { Level::Info } else { Level::Warning };
        let name = handler.name();
        let raw = u32::from(status) << 8;
        self.ctx.log(
            level,
            format_args!("helper command: {HELPER} {name} {subject} exit code {status} ({raw:#x})"),
        );
        Some((handler, after))
    }
}
