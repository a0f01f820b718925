//! The text formats of OpenMetrics 1.0 and Prometheus 0.0.4.

use std::collections::BTreeMap;

use observe::metric::{self, Metric, MetricType};
use observe::{DaemonStatus, Status, Subject};

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
pub enum Format {
    /// OpenMetrics 1.0
    Openmetrics,
    /// Prometheus's older text format, for promtool and node_exporter's textfile collector
    Prometheus,
}

impl Format {
    /// The format that an HTTP `Accept` header asks for.
    pub fn accepted(accept: &str) -> Self {
        if accept.contains("application/openmetrics-text") { Self::Openmetrics } else { Self::Prometheus }
    }

    pub fn content_type(self) -> &'static str {
        match self {
            Self::Openmetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

const fn gauge(name: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: MetricType::Gauge, help }
}

const UP: Metric =
    gauge("lockstep_daemon_up", "Whether the daemon answered; by `daemon` and `daemon_instance`.");
const START: Metric =
    gauge("lockstep_daemon_start_time_seconds", "Unix time of its start; by `daemon` and `daemon_instance`.");
const BUILD: Metric =
    gauge("lockstep_daemon_build_info", "Always 1; by `daemon`, `daemon_instance` and `version`.");
const SEVERITY: Metric =
    gauge("lockstep_severity", "The worst condition: 0 ok, 1 info, 2 warning, 3 unknown, 4 critical.");
const CONDITION: Metric = gauge(
    "lockstep_condition",
    "1 while a condition holds, absent otherwise; by `kind`, `name`, `code`, `item` and `severity`.",
);
const PROGRESS: Metric = gauge(
    "lockstep_progress_ratio",
    "Progress of a resync, verify or rebalance, from 0 to 1; by `kind`, `name` and `activity`.",
);
const REMAINING: Metric = gauge(
    "lockstep_progress_remaining_seconds",
    "Estimated time left, if known; by `kind`, `name` and `activity`.",
);

/// Returns the definitions of all exported metrics: first those that the exporter derives from status
/// reports, then those that the daemons measure.
pub fn families() -> impl Iterator<Item = &'static Metric> {
    [&SEVERITY, &CONDITION, &PROGRESS, &REMAINING, &UP, &START, &BUILD].into_iter().chain(metric::ALL)
}

/// Daemons report whole numbers, so they count time in this unit. Prometheus expects seconds.
const MICROSECONDS: &str = "_microseconds";

fn family_name(family: &Metric) -> String {
    family.name.replace(MICROSECONDS, "_seconds")
}

/// Returns the name under which a metric's samples are exported, which for a counter ends in `_total`, and
/// its OpenMetrics type.
pub fn sample_name_and_type(family: &Metric) -> (String, &'static str) {
    match family.kind {
        MetricType::Counter => (format!("{}_total", family_name(family)), "counter"),
        MetricType::Gauge => (family_name(family), "gauge"),
    }
}

/// Values by family and label set. A map, because a repeated series would make the whole exposition invalid.
#[derive(Default)]
struct Series<'a>(BTreeMap<&'a str, BTreeMap<String, String>>);

impl<'a> Series<'a> {
    fn add(&mut self, family: &'a str, labels: &[(&str, &str)], value: impl ToString) {
        let escape = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        let labels = labels.iter().filter(|(_, value)| !value.is_empty());
        let labels: Vec<_> = labels.map(|(name, value)| format!("{name}=\"{}\"", escape(value))).collect();
        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        self.0.entry(family).or_default().insert(labels, value.to_string());
    }

    fn add_daemon(&mut self, DaemonStatus { daemon, up }: &DaemonStatus) {
        let program = ("daemon", &*daemon.program.to_string());
        let instance = ("daemon_instance", &*daemon.instance);
        self.add(UP.name, &[program, instance], u8::from(*up));
        self.add(START.name, &[program, instance], daemon.started.as_second());
        self.add(BUILD.name, &[program, instance, ("version", &daemon.version)], 1);
    }

    fn add_subject(&mut self, subject: &'a Subject) {
        let kind = ("kind", &*subject.kind.to_string());
        let name = ("name", &*subject.name);
        for condition in &subject.conditions {
            let severity = ("severity", &*condition.severity.to_string());
            self.add(
                CONDITION.name,
                &[kind, name, ("code", &condition.code), ("item", &condition.item), severity],
                1,
            );
        }
        if let Some(progress) = &subject.progress {
            let labels = [kind, name, ("activity", &progress.activity)];
            self.add(PROGRESS.name, &labels, progress.ratio);
            if let Some(seconds) = progress.seconds_left {
                self.add(REMAINING.name, &labels, seconds);
            }
        }
        for sample in &subject.samples {
            let labels: Vec<_> = sample.labels.iter().map(|(name, value)| (&**name, &**value)).collect();
            if sample.name.ends_with(MICROSECONDS) {
                self.add(&sample.name, &labels, sample.value as f64 / 1e6);
            } else {
                self.add(&sample.name, &labels, sample.value);
            }
        }
    }
}

pub fn render(status: &Status, format: Format) -> String {
    let mut series = Series::default();
    series.add(SEVERITY.name, &[], status.severity as u8);
    status.daemons.iter().for_each(|daemon| series.add_daemon(daemon));
    status.subjects.iter().for_each(|subject| series.add_subject(subject));

    let mut text = String::new();
    let is_open = format == Format::Openmetrics;
    for family in families() {
        let Some(samples) = series.0.get(family.name) else { continue };
        let (sample_name, kind) = sample_name_and_type(family);
        let name = if is_open { family_name(family) } else { sample_name.clone() };
        text += &format!("# HELP {name} {}\n# TYPE {name} {kind}\n", family.help);
        if is_open && let Some((_, unit @ ("bytes" | "seconds" | "ratio"))) = name.rsplit_once('_') {
            text += &format!("# UNIT {name} {unit}\n");
        }
        text.extend(samples.iter().map(|(labels, value)| format!("{sample_name}{labels} {value}\n")));
    }
    text + if is_open { "# EOF\n" } else { "" }
}
