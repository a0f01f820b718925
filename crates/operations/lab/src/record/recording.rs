//! A recording in progress: its capture thread, the logs that it follows, and run.json.

use std::collections::HashSet;
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitCode, ExitStatus};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;

use super::capture::{Captures, Summary};
use super::follow::Follower;
use super::journal::{self, Journal};
use super::{CAPTURES, Filter, RecordArgs, StopSignals, unique_file_name};
use crate::error::{Context, Error, Result};
use crate::events;
use crate::layout::{Lab, write_json};
use crate::state::Records;

/// The subdirectory of a lab recording that holds the servers' console logs.
const CONSOLES: &str = "consoles";

/// The subdirectory of a lab recording that holds the servers' systemd journals.
const JOURNALS: &str = "journals";

/// The interval at which logs and the command's status are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A running recording of a test lab's network traffic and logs into a directory. A separate thread captures
/// the frames, while the thread that owns this value copies the logs.
pub(super) struct Recording {
    lab: Lab,
    directory: PathBuf,
    filter: Filter,
    limit_bytes: u64,
    /// The contents of the recording's run.json, which are completed when the recording ends.
    manifest: Value,
    stop_capture: Arc<AtomicBool>,
    capture_thread: Option<JoinHandle<Result<Summary>>>,
    capture_failed: Receiver<()>,
    events: Follower,
    /// For each recorded lab container: its id, its name, and the reader that copies its console log as it
    /// grows.
    consoles: Vec<(Uuid, String, Follower)>,
    console_files: HashSet<String>,
    /// For each recorded lab container that runs systemd: its id, the name of the output file, and the reader
    /// that copies its journal into that file.
    journals: Vec<(Uuid, String, Journal)>,
}

impl Recording {
    pub(super) fn begin(lab: &Lab, records: &Records, args: &RecordArgs) -> Result<Self> {
        let directory = args.directory.clone();
        for part in [CAPTURES, CONSOLES, JOURNALS] {
            fs::create_dir(directory.join(part))
                .context(|| format!("create {part} in {}", directory.display()))?;
        }
        let limit_bytes = args.limit_mib << 20;
        let filter = Filter { networks: args.networks.clone(), servers: args.servers.clone() };
        let manifest = json!({
            "program": concat!("lockstep ", env!("CARGO_PKG_VERSION")),
            "lab": lab.name(),
            "networks": filter.networks,
            "servers": filter.servers,
            "limit_mib": args.limit_mib,
            "command": args.command,
            "begin_unix_ns": events::now_unix_ns(),
            "topology": records,
        });
        write_json(&directory.join("run.json"), &manifest)?;
        let captures = Captures::open(lab, &filter, &directory.join(CAPTURES), limit_bytes)?;
        let stop_capture = Arc::new(AtomicBool::new(false));
        let (failing, capture_failed) = channel();
        let cables = record_in_thread(captures, Arc::clone(&stop_capture), failing)?;
        let events = Follower::from_now_on(&events::path(lab), &directory.join("events.jsonl"), limit_bytes)?;
        let mut recording = Self {
            lab: lab.clone(),
            directory,
            filter,
            limit_bytes,
            manifest,
            stop_capture,
            capture_thread: Some(cables),
            capture_failed,
            events,
            consoles: Vec::new(),
            console_files: HashSet::new(),
            journals: Vec::new(),
        };
        recording.look_for_consoles(records, Follower::from_now_on)?;
        eprintln!("recording lab {} to {}", lab.name(), recording.directory.display());
        Ok(recording)
    }

    /// Starts copying the console log of each selected lab container that is not being recorded yet.
    fn look_for_consoles(
        &mut self,
        records: &Records,
        follow: fn(&Path, &Path, u64) -> Result<Follower>,
    ) -> Result<()> {
        for server in records.servers.iter().filter(|server| self.filter.matches_server(server)) {
            if self.consoles.iter().any(|(id, ..)| *id == server.id) {
                continue;
            }
            let file = unique_file_name(&mut self.console_files, &server.name, "log");
            let source = self.lab.server_dir(server.id).join("console.log");
            let follower = follow(&source, &self.directory.join(CONSOLES).join(file), self.limit_bytes)?;
            self.consoles.push((server.id, server.name.clone(), follower));
        }
        Ok(())
    }

    /// Records the test lab's traffic and logs until the command `child` exits or a stop signal arrives, and
    /// then finishes the output files.
    pub(super) fn run(mut self, signals: &StopSignals, mut child: Option<Child>) -> Result<ExitCode> {
        let waited = self.wait(signals, child.as_mut());
        if let (Err(_), Some(child)) = (&waited, &mut child) {
            // The recording has failed, but let the command finish.
            let _ = child.wait();
        }
        let closed = self.close(waited.as_ref().ok().copied().flatten());
        let status = waited?;
        closed?;
        Ok(status.map_or(ExitCode::SUCCESS, |status| ExitCode::from(exit_code(status))))
    }

    fn wait(&mut self, signals: &StopSignals, mut child: Option<&mut Child>) -> Result<Option<ExitStatus>> {
        let mut passed_on = false;
        loop {
            self.follow_logs()?;
            let stop = signals.terminated.load(Ordering::Relaxed);
            match &mut child {
                Some(child) => {
                    if let Some(status) = child.try_wait().context(|| "wait for the command".into())? {
                        return Ok(Some(status));
                    }
                    // The terminal delivers SIGINT to the command itself. SIGTERM must be forwarded.
                    if stop && !passed_on {
                        passed_on = true;
                        let _ = rustix::process::Pid::from_raw(child.id() as i32)
                            .map(|pid| rustix::process::kill_process(pid, rustix::process::Signal::TERM));
                    }
                }
                None if stop || signals.interrupted.load(Ordering::Relaxed) => return Ok(None),
                None => {}
            }
            if child.is_none() && self.capture_failed.try_recv().is_ok() {
                return Ok(None);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn follow_logs(&mut self) -> Result<()> {
        self.events.catch_up()?;
        let records = Records::load(&self.lab)?;
        self.look_for_consoles(&records, Follower::from_the_start)?;
        self.look_for_journals()?;
        self.journals.iter_mut().for_each(|(.., journal)| journal.enforce_limit());
        self.consoles.iter_mut().try_for_each(|(.., console)| console.catch_up())
    }

    /// Starts copying the systemd journals that have appeared in the recorded lab containers since the last
    /// call. systemd creates them only some time into the boot.
    fn look_for_journals(&mut self) -> Result<()> {
        for (server, name, console) in &self.consoles {
            if self.journals.iter().any(|(id, ..)| id == server) {
                continue;
            }
            let Some(source) = journal::directory(&self.lab.server_dir(*server), *server) else { continue };
            // Reuse the console log's name, which is unique.
            let file = console.target().file_name().unwrap_or(name.as_ref());
            let target = self.directory.join(JOURNALS).join(file);
            let begin_unix_ns = self.manifest["begin_unix_ns"].as_u64().unwrap_or_default();
            let journal = Journal::follow(&source, &target, begin_unix_ns, self.limit_bytes)?;
            self.journals.push((*server, file.to_string_lossy().into_owned(), journal));
        }
        Ok(())
    }

    pub(super) fn join_capture(&mut self) -> Result<Summary> {
        self.stop_capture.store(true, Ordering::Relaxed);
        match self.capture_thread.take().map(JoinHandle::join) {
            Some(Ok(summary)) => summary,
            _ => Err(Error::refused("record: the capture thread panicked")),
        }
    }

    /// Ends the recording of a test lab: stops capturing packets, copies the rest of the logs, and completes
    /// the summary file run.json.
    fn close(mut self, status: Option<ExitStatus>) -> Result<()> {
        let end_unix_ns = events::now_unix_ns();
        let captured = self.join_capture();
        let followed = self.follow_logs();
        let summary = captured?;
        let consoles: Vec<Value> = self
            .consoles
            .iter()
            .map(|(_, server, console)| {
                let file = console.target().strip_prefix(&self.directory).unwrap_or(console.target());
                json!({
                    "server": server,
                    "file": file,
                    "bytes": console.kept_bytes,
                    "left_out_bytes": console.left_out_bytes,
                })
            })
            .collect();
        self.manifest["end_unix_ns"] = json!(end_unix_ns);
        self.manifest["exit_status"] = json!(status.map(exit_code));
        self.manifest["captures"] = json!(summary);
        self.manifest["consoles"] = json!(consoles);
        let mut journals = Vec::new();
        for (server, file, journal) in &mut self.journals {
            let file = format!("{JOURNALS}/{file}");
            journals.push(json!({ "server": server, "file": file, "text": journal.close()? }));
        }
        self.manifest["journals"] = json!(journals);
        write_json(&self.directory.join("run.json"), &self.manifest)?;
        let frames: u64 = summary.cables.iter().map(|cable| cable.frames).sum();
        let left_out: u64 = summary.cables.iter().map(|cable| cable.left_out_frames).sum();
        eprintln!(
            "recorded {frames} frames of {} cables; {} dropped, {left_out} over the limit",
            summary.cables.len(),
            summary.dropped_frames
        );
        let named = [self.filter.networks.as_slice(), &self.filter.servers].concat().join(", ");
        if summary.cables.is_empty() && !named.is_empty() {
            eprintln!("no interface matched {named}; `lockstep lab show` lists the servers and networks");
        }
        followed
    }
}

fn record_in_thread(
    captures: Captures,
    end: Arc<AtomicBool>,
    failing: Sender<()>,
) -> Result<JoinHandle<Result<Summary>>> {
    std::thread::Builder::new()
        .name("captures".into())
        .spawn(move || captures.run(&end, &failing))
        .context(|| "start a thread".into())
}

/// Converts an exit status as a shell does: the exit code, or 128 plus the signal number.
fn exit_code(status: ExitStatus) -> u8 {
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0)) as u8
}
