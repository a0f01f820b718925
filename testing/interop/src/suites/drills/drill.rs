//! Runs one recipe, and judges every step.

use std::fmt::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use fastrand::Rng;
use fixtures::{Init, Site};
use procedures::{Episode, Kind};
use regex::Regex;

use super::load::{self, Ledgers};
use super::promise::{Place, Places, Promise, WholeCopy};
use super::recipe::Recipe;
use super::step::{Action, Claim, Step};
use super::subject::{Subject, Survey};
use super::{geo, hardware, mirror, volume};
use crate::versions::Install;

/// How long the administrator waits for something that must happen, because nothing has gone wrong.
const DUE_TIMEOUT: Duration = Duration::from_secs(120);

/// How long the administrator waits for something that a mistake or a fault may have prevented.
const DOUBTFUL_TIMEOUT: Duration = Duration::from_secs(15);

const POLL: Duration = Duration::from_millis(500);

/// A file that moves between two places while they are read can be missed in both. A loss shows in every survey.
const SURVEY_ATTEMPTS: usize = 3;

/// How long a proposal that was stuck in a stall gets to take effect.
const AFTER_STALL: Duration = Duration::from_secs(5);

/// The words with which a command admits that its outcome is unknown or partial.
const DOUBT: &str = "unknown whether|only in part";

/// Runs a drill in a lab of its own. Returns a summary, or an error with every step and its answer.
pub fn run(recipe: &Recipe) -> anyhow::Result<String> {
    match recipe.kind {
        Kind::Volume => run_on::<volume::Volume>(recipe),
        Kind::Geo => run_on::<geo::Session>(recipe),
        Kind::Mirror => run_on::<mirror::Mirror>(recipe),
    }
}

fn run_on<S: Subject>(recipe: &Recipe) -> anyhow::Result<String> {
    // A lab's name is part of socket paths, so it must be short.
    let lab = format!("d{:x}", xxhash_rust::xxh64::xxh64(recipe.name.as_bytes(), 0) as u32);
    let site = Site::boot_each(&lab, S::SERVERS, |_| Init::Tiny);
    let mut rng = Rng::with_seed(recipe.sequence.seed);
    load::install(&site);
    let subject = S::set_up(&site, &mut rng);
    let mut drill = Drill::new(&site, subject, rng);
    match drill.follow(recipe) {
        Ok(()) => Ok(drill.summary(recipe)),
        Err(error) => {
            bail!("{}{error:#}\nthe logs are in {}", drill.transcript, site.save_logs(&recipe.name)?)
        }
    }
}

/// The result of a step.
struct Answer {
    has_succeeded: bool,
    output: String,
}

/// A drill in progress. Between steps, `survey` keeps `promise`.
struct Drill<'a, S> {
    site: &'a Site,
    subject: S,
    rng: Rng,
    ledgers: Ledgers,
    promise: Promise,
    /// The files of which a secondary has had a version. It must not lose one while it fetches the next.
    secondary_promise: Promise,
    survey: Survey,
    /// Whether the storage was healthy, and no mistake or fault has followed. Every step must then succeed.
    is_undisturbed: bool,
    /// Whether a command with an unknown outcome may still change the configuration.
    is_in_doubt: bool,
    /// The servers that are frozen until the next step ends.
    stalled: &'static [&'static str],
    transcript: String,
    /// The first step of the last recovery that has failed, with its answer.
    unrepaired: String,
    step_count: usize,
    failed_step_count: usize,
}

impl<'a, S: Subject> Drill<'a, S> {
    fn new(site: &'a Site, subject: S, rng: Rng) -> Self {
        Self {
            site,
            subject,
            rng,
            ledgers: Ledgers::default(),
            promise: Promise::default(),
            secondary_promise: Promise::default(),
            survey: Survey::default(),
            is_undisturbed: true,
            is_in_doubt: false,
            stalled: &[],
            transcript: String::new(),
            unrepaired: String::new(),
            step_count: 0,
            failed_step_count: 0,
        }
    }

    fn follow(&mut self, recipe: &Recipe) -> anyhow::Result<()> {
        self.take(&load::progress(S::WRITERS[0]))?;
        ensure!(self.promise.file_count() > 0, "the load has synced nothing");
        for (episode, is_followed_by_recovery) in recipe.sequence.with_recoveries() {
            self.play(episode)?;
            if is_followed_by_recovery {
                self.recover()?;
            }
        }
        Ok(())
    }

    fn summary(&self, recipe: &Recipe) -> String {
        let procedures: Vec<&str> =
            recipe.sequence.episodes.iter().map(|episode| episode.procedure).collect();
        format!(
            "{}: {} steps, of which {} failed or were refused; {} files; {} at the end{}",
            procedures.join(", "),
            self.step_count,
            self.failed_step_count,
            self.promise.file_count(),
            if self.is_undisturbed { "healthy" } else { "not repaired" },
            self.unrepaired
        )
    }

    fn play(&mut self, episode: &Episode) -> anyhow::Result<()> {
        let procedure = S::PROCEDURES.iter().find(|(name, _)| *name == episode.procedure);
        let procedure = *procedure.with_context(|| format!("no procedure {}", episode.procedure))?;
        let steps = self.subject.plan(procedure, self.site, &mut self.rng);
        writeln!(self.transcript, "-- {}", episode.procedure)?;
        if let Some((mistake, _)) = episode.mistake {
            writeln!(self.transcript, "-- with a mistake: {mistake:?}")?;
            self.is_undisturbed = false;
        }
        let ends_in_power_cut = steps.last().is_some_and(|step| matches!(step.action, Action::PowerCycle(_)));
        for (fault, step) in episode.arrange(steps) {
            if let Some(fault) = fault {
                self.is_undisturbed = false;
                for fault_step in self.subject.fault(fault, &mut self.rng) {
                    self.take(&fault_step)?;
                }
            }
            self.take(&step)?;
        }
        // That is a fault for the next procedure, because only a recovery starts the daemons again.
        self.is_undisturbed &= !ends_in_power_cut;
        Ok(())
    }

    fn recover(&mut self) -> anyhow::Result<()> {
        writeln!(self.transcript, "-- recovery")?;
        self.unrepaired.clear();
        for step in self.subject.recovery(self.site) {
            let start = self.transcript.len();
            if !self.take(&step)? && self.unrepaired.is_empty() {
                self.unrepaired = format!("\n{}", self.transcript[start..].trim_end());
            }
        }
        self.is_undisturbed = self.unrepaired.is_empty();
        Ok(())
    }

    /// Performs a step, and checks the disks and the step's answer. Returns whether the step succeeded.
    fn take(&mut self, step: &Step) -> anyhow::Result<bool> {
        writeln!(self.transcript, "{step}")?;
        if let Action::Stall(servers) = step.action {
            self.stalled = servers;
            return Ok(true);
        }
        let answer = self.perform_during_stall(&step.action);
        self.step_count += 1;
        if !answer.has_succeeded {
            self.failed_step_count += 1;
            writeln!(self.transcript, "    failed: {}", answer.output.trim().replace('\n', " | "))?;
            self.is_undisturbed &= !procedures::volume::protects_snapshot(&answer.output);
            let is_excused = step.may_be_refused || !self.is_undisturbed;
            ensure!(is_excused, "a step of the manual has failed, without a mistake or a fault");
        }
        let before = std::mem::take(&mut self.survey);
        let owed_before = self.promise.clone();
        let discards = if answer.has_succeeded { step.discards.as_ref() } else { None };
        if let Err(error) = persistently(|| self.check_disks(discards)) {
            self.describe_vanished_copies(&before)?;
            return Err(error);
        }
        if let Some(claim) = &step.claim
            && answer.has_succeeded
        {
            self.check_claim(claim, &owed_before, &before)?;
        }
        if let Some(server) = step.commanded_server() {
            self.check_answer(server, &answer, &before)?;
        }
        Ok(answer.has_succeeded)
    }

    /// Adds to the transcript where a server had the files of which it has no copy any more.
    fn describe_vanished_copies(&mut self, before: &Survey) -> std::fmt::Result {
        for copy in &before.copies {
            let is_alike =
                |other: &WholeCopy| other.name == copy.name && other.place.server == copy.place.server;
            if !self.survey.copies.iter().any(is_alike) {
                writeln!(self.transcript, "    gone: {copy:?}")?;
            }
        }
        Ok(())
    }

    fn perform_during_stall(&mut self, action: &Action) -> Answer {
        let stalled = std::mem::take(&mut self.stalled);
        let is_possible = matches!(action, Action::Run { server, .. } if !stalled.contains(server));
        if stalled.is_empty() || !is_possible {
            return self.perform(action);
        }
        stalled.iter().for_each(|server| self.site.lab().fault(&["pause", server]));
        let answer = self.perform(action);
        stalled.iter().for_each(|server| self.site.lab().fault(&["resume", server]));
        std::thread::sleep(AFTER_STALL);
        answer
    }

    fn perform(&self, action: &Action) -> Answer {
        match action {
            Action::Run { server, script } => return self.attempt(server, script),
            Action::Await { server, script } => return self.wait(server, script),
            Action::Lab(words) => self.site.lab().fault(&words.split(' ').collect::<Vec<_>>()),
            Action::PowerCycle(name) => {
                let server = self.site.server(name);
                server.power_cut();
                server.power_on();
                server.run(hardware::MOUNT_DISKS);
            }
            Action::Install(name) => self.site.server(name).install(&fixtures::program()),
            Action::Stall(_) => unreachable!("a stall only changes the next step"),
        }
        Answer { has_succeeded: true, output: String::new() }
    }

    fn attempt(&self, server: &'static str, script: &str) -> Answer {
        let finished = self.site.server(server).attempt(script);
        Answer { has_succeeded: finished.status == Some(0), output: finished.stdout + &finished.stderr }
    }

    fn wait(&self, server: &'static str, script: &str) -> Answer {
        let deadline = Instant::now() + if self.is_undisturbed { DUE_TIMEOUT } else { DOUBTFUL_TIMEOUT };
        loop {
            let answer = self.attempt(server, script);
            if answer.has_succeeded || Instant::now() >= deadline {
                return answer;
            }
            std::thread::sleep(POLL);
        }
    }

    /// Takes a survey, and checks that it keeps the promises, apart from what only `discards` had.
    fn check_disks(&mut self, discards: Option<&Places>) -> anyhow::Result<()> {
        for writer in S::WRITERS {
            self.ledgers.read(self.site, writer, &mut self.promise);
        }
        self.survey = self.subject.survey(self.site, &self.promise)?;
        let copies = &self.survey.copies;
        let is_on_secondary = |copy: &&WholeCopy| S::SECONDARY == Some(copy.place.server);
        if let Some(discards) = discards {
            let others = copies.iter().filter(|copy| copy.is_finished && !discards.contains(&copy.place));
            self.promise = self.promise.limited_to(others.clone());
            // A copy that still waits for its name is no version yet. It rightly goes once the primary has replaced it.
            let versions = others.filter(is_on_secondary).filter(|copy| copy.has_its_name || copy.is_kept);
            self.secondary_promise = self.secondary_promise.limited_to(versions);
        }
        self.promise.check(copies)?;
        let on_secondary = copies.iter().filter(is_on_secondary);
        self.secondary_promise.check(on_secondary.clone()).context("the secondary has lost files")?;
        for copy in on_secondary.filter(|copy| copy.has_its_name && copy.is_finished) {
            self.secondary_promise.add(&copy.name, 0);
        }
        Ok(())
    }

    fn check_claim(&mut self, claim: &Claim, owed: &Promise, before: &Survey) -> anyhow::Result<()> {
        match claim {
            Claim::Copied { source, target } => {
                let claimed = owed.limited_to(named_copies(before, source));
                persistently(|| {
                    self.check_disks(None)?;
                    let copied = claimed.check(named_copies(&self.survey, target));
                    copied.with_context(|| format!("the answer is false: in {target:?}"))
                })
            }
            Claim::Served { source, client, mount } => {
                let claimed = owed.limited_to(named_copies(before, source));
                let place = [Place { owner: String::new(), server: client, path: (*mount).to_owned() }];
                persistently(|| claimed.check(&load::scan(self.site, &place)))
                    .with_context(|| format!("the bricks have files that {mount} does not serve"))
            }
        }
    }

    /// Checks that a command which is reported as refused has left the configuration as it was.
    fn check_answer(&mut self, server: &str, answer: &Answer, before: &Survey) -> anyhow::Result<()> {
        if answer.has_succeeded {
            self.is_in_doubt = false;
            return Ok(());
        }
        self.is_in_doubt |= Regex::new(DOUBT)?.is_match(&answer.output);
        if let Some(old) = before.configurations.get(server)
            && let Some(new) = self.survey.configurations.get(server)
            && !self.is_in_doubt
        {
            ensure!(old == new, "a refused command has changed the configuration from\n{old}\nto\n{new}");
        }
        Ok(())
    }
}

fn named_copies<'a>(survey: &'a Survey, places: &'a Places) -> impl Iterator<Item = &'a WholeCopy> {
    survey.copies.iter().filter(|copy| copy.has_its_name && places.contains(&copy.place))
}

/// Fails only if `check` fails [`SURVEY_ATTEMPTS`] times in a row.
fn persistently(mut check: impl FnMut() -> anyhow::Result<()>) -> anyhow::Result<()> {
    for _ in 1..SURVEY_ATTEMPTS {
        if check().is_ok() {
            return Ok(());
        }
    }
    check()
}
