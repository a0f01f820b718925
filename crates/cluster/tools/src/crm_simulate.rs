//! `crm_simulate`, which runs the scheduler on a CIB and on supposed events without changing the cluster.

mod arguments;
mod graph;
mod scores;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use cluster_cib::Element;
use cluster_model::Status;
use cluster_scheduler::{Transition, explain, observe, schedule, summary};
use jiff::{Timestamp, ZonedDateTime, tz::TimeZone};

use crate::display::{Item, LoadError, NodeName, Options, Snapshot, Source, UnknownName, View};
use crate::simulation::{Simulation, Step};
use crate::tool::{self, Failure, exit};
use arguments::CommandLine;

/// The clap definition of `crm_simulate`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    tool::command::<CommandLine>()
}

pub fn crm_simulate(args: Vec<OsString>) -> ExitCode {
    let line = tool::parse(&args);
    let mut text = String::new();
    let result = run(&line, &mut text);
    cli::print(text);
    result.map_or_else(
        |why| {
            eprintln!("crm_simulate: {why}");
            why.status.into()
        },
        |()| ExitCode::SUCCESS,
    )
}

fn run(line: &CommandLine, text: &mut String) -> Result<(), Failure> {
    let source = match &line.xml_file {
        Some(path) => Source::file(path)?,
        None if line.xml_pipe => Source::file(Path::new("-"))?,
        None => Source::live()?,
    };
    cluster_cib::check_schedulable(source.cib()).map_err(LoadError::from)?;
    let (now, time_notice) = effective_time(line, source.cib())?;
    let snapshot = source.read(&now)?;
    let reading = snapshot.reading();
    let findings = reading.findings.iter().map(ToString::to_string);
    findings.chain(reading.warnings.iter().cloned()).for_each(warn);
    let mut report = Report { line, snapshot: &snapshot, time_notice, text };
    report.current_status();

    let mut simulation =
        Simulation::new(snapshot.configuration(), snapshot.status().clone(), snapshot.now_s());
    let events = suppose(line, &mut simulation)?;
    if !events.is_empty() {
        report.list("Performing Requested Modifications", events);
        report.time();
    }
    save_cib(line.save_input.as_deref(), &snapshot, simulation.status())?;

    let is_simulated = line.simulate || !line.op_fail.is_empty();
    let has_graph = line.save_graph.is_some() || line.save_dotfile.is_some();
    if is_simulated || has_graph || line.run || line.show_scores || line.show_utilization {
        let decide = if line.show_scores { explain } else { schedule };
        let transition = decide(snapshot.configuration(), simulation.status(), snapshot.now_s());
        transition.warnings.iter().cloned().for_each(warn);
        report.decision(&transition);
        save(line.save_graph.as_deref(), || graph::xml(&transition, snapshot.configuration()).to_string())?;
        save(line.save_dotfile.as_deref(), || graph::dot(&transition))?;
        if is_simulated {
            let steps = simulation.execute(&transition, &line.op_fail)?;
            report.execution(&transition, &steps, simulation.status());
        }
    }
    save_cib(line.save_output.as_deref(), &snapshot, simulation.status())
}

fn warn(warning: String) {
    eprintln!("crm_simulate: warning: {warning}");
}

/// The time to schedule for, and the line that announces it if it is not the present.
fn effective_time(line: &CommandLine, cib: &Element) -> Result<(ZonedDateTime, String), Failure> {
    if let Some(text) = &line.set_datetime {
        let time = cluster_cib::parse_date_time(text, &ZonedDateTime::now()).ok_or_else(|| {
            Failure::usage(format!("`{text}` is not an ISO 8601 time, such as 2026-03-01T22:30:00"))
        })?;
        return Ok((time, format!("Setting effective cluster time: {text}\n")));
    }
    let recorded = || Timestamp::from_second(cib.get("execution-date")?.parse().ok()?).ok();
    Ok(match recorded() {
        Some(time) => {
            let notice = format!("Using the original execution date of: {}\n", time.strftime("%F %TZ"));
            (time.to_zoned_datetime(TimeZone::UTC), notice)
        }
        None => (ZonedDateTime::now(), String::new()),
    })
}

/// Applies the events of the command line, and returns a line for each.
fn suppose(line: &CommandLine, simulation: &mut Simulation<'_>) -> Result<Vec<Item>, UnknownName> {
    let mut events: Vec<String> = Vec::new();
    if let Some(has_quorum) = line.quorum {
        simulation.set_quorum(has_quorum);
        events.push(format!("Setting quorum: {has_quorum}"));
    }
    for node in &line.node_up {
        simulation.bring_up(node)?;
        events.push(format!("Bringing node {node} online"));
    }
    for node in &line.node_down {
        simulation.take_down(node)?;
        events.push(format!("Taking node {node} offline"));
    }
    for node in &line.node_fail {
        simulation.lose(node)?;
        events.push(format!("Failing node {node}"));
    }
    for spec in &line.op_inject {
        simulation.inject(spec)?;
        events.push(format!("Injecting {spec} into the configuration"));
    }
    line.op_fail.iter().try_for_each(|spec| simulation.check(spec))?;
    Ok(events.into_iter().map(Item::line).collect())
}

fn save(path: Option<&Path>, content: impl FnOnce() -> String) -> Result<(), Failure> {
    let Some(path) = path else { return Ok(()) };
    std::fs::write(path, content())
        .map_err(|why| Failure::new(exit::CANNOT_CREATE, format!("{}: {why}", path.display())))
}

fn save_cib(path: Option<&Path>, snapshot: &Snapshot, status: &Status) -> Result<(), Failure> {
    let Some(path) = path else { return Ok(()) };
    let mut cib = snapshot.cib().clone();
    cluster_cib::write_status(&mut cib, status);
    tool::save(path, &cib)
}

/// The output, in Pacemaker's layout.
struct Report<'a> {
    line: &'a CommandLine,
    snapshot: &'a Snapshot,
    time_notice: String,
    text: &'a mut String,
}

impl Report<'_> {
    fn options(&self) -> Options {
        let mut options = Options { shows_detail: self.line.verbose > 0, ..Options::full() };
        options.sections.clear();
        options
    }

    fn print(&mut self, text: &str) {
        if !self.line.quiet {
            self.text.push_str(text);
        }
    }

    fn time(&mut self) {
        self.print(&self.time_notice.clone());
    }

    /// With scores or utilization, Pacemaker prints no headings and bullets.
    fn rendered(&self, item: &Item, depth: usize) -> String {
        if self.line.show_scores || self.line.show_utilization {
            item.render_plain()
        } else {
            item.render(depth)
        }
    }

    fn list(&mut self, heading: &str, items: Vec<Item>) {
        self.print(&format!("\n{}", self.rendered(&Item::list(heading, items), 0)));
    }

    fn status(&mut self, heading: &str, view: &View<'_>) {
        let sections = [
            view.node_section(),
            view.resource_section(NodeName::Shown),
            self.line.show_attrs.then(|| view.attribute_section()).flatten(),
            self.line.show_failcounts.then(|| view.history_section()),
            self.line.show_failcounts.then(|| view.failure_section(true)).flatten(),
        ];
        let sections: Vec<String> =
            sections.iter().flatten().map(|section| self.rendered(section, 1)).collect();
        self.print(&(self.rendered(&Item::list(heading, Vec::new()), 0) + &sections.join("\n")));
    }

    fn current_status(&mut self) {
        let options = self.options();
        let view = self.snapshot.view(&options);
        self.time();
        let counts = view.counts();
        if let Some(notice) = view.management_notice() {
            self.print(&format!("\n{notice}\n"));
        }
        if counts.disabled + counts.blocked > 0 {
            self.print(&format!(
                "{} of {} resource instances DISABLED and {} BLOCKED from further action due to failure\n\n",
                counts.disabled, counts.configured, counts.blocked
            ));
        }
        self.status("Current cluster status", &view);
    }

    fn decision(&mut self, transition: &Transition) {
        let options = self.options();
        let view = self.snapshot.view(&options);
        let mut lines: Vec<String> = Vec::new();
        if self.line.show_scores {
            lines.extend(scores::scores(transition, &view));
        }
        if self.line.show_utilization {
            lines.extend(scores::utilization(transition, &view));
        }
        if !lines.is_empty() {
            self.print("\n");
            self.text.extend(lines.into_iter().map(|line| line + "\n"));
        }
        self.list("Transition Summary", summary(&transition.changes).into_iter().map(Item::line).collect());
    }

    fn execution(&mut self, transition: &Transition, steps: &[Step], status: &Status) {
        if self.line.quiet {
            return;
        }
        let lines =
            steps.iter().map(|step| Item::line(graph::describe(&transition.actions[step.action].kind)));
        self.list("Executing Cluster Transition", lines.collect());
        if let Some(Step { action, failure: Some(code) }) = steps.last() {
            self.print(&format!("Pretending action {action} failed with rc={code}\n"));
        }
        self.time();
        self.print("\n");
        let state = observe(self.snapshot.configuration(), status, self.snapshot.now_s());
        let options = self.options();
        self.status(
            "Revised Cluster Status",
            &View::new(self.snapshot.configuration(), status, &state, &options),
        );
    }
}
