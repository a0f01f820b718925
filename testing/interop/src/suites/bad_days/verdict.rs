//! Decides a scenario from what each side's programs were told and what was left.
//!
//! The two sides never make exactly the same calls, because their timing differs. So they are compared by kind of call: if
//! the original loses one successful `write`, it does not promise that kind in this situation, and Lockstep need not either.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::{bail, ensure};

/// How many lost or failed calls of one kind a report quotes.
const EXAMPLES_MAX: usize = 3;

/// What Lockstep must do under a fault. A kind of call with which the original does worse is exempt.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Promise {
    /// No success is lost. Calls may fail.
    NoLoss,
    /// No success is lost, and the programs must have met the fault: on each side a call fails or is lost.
    NoLossDespiteErrors,
    /// No success is lost, and no call fails.
    OnlyAPause,
    /// As `OnlyAPause`, but also where the original loses or fails calls.
    AlwaysAPause,
}

/// The calls of one kind, such as `tar` or `mkdir`, on one side.
#[derive(Debug, Default)]
struct Calls {
    successes: usize,
    /// Each success that was taken back, with the reason.
    lost: Vec<String>,
    /// Each failure, with its message.
    failed: Vec<String>,
}

/// What became of all calls on one side, by kind.
#[derive(Debug)]
pub struct Outcome(BTreeMap<String, Calls>);

impl Outcome {
    /// Compares the programs' `ledger` with the `survey` of what is left. Both have lines of tab-separated fields: a status,
    /// the kind of call, the item, and a reason. The status is `ok` or `failed` in the ledger, and `kept` or `lost` in the survey.
    ///
    /// An item that succeeded twice is lost too, because that is a job or a lock with two owners.
    pub fn new(ledger: &str, survey: &str) -> anyhow::Result<Self> {
        let mut findings = BTreeMap::new();
        for line in survey.lines() {
            match fields(line)? {
                ["kept", kind, item, _] => findings.insert((kind, item), None),
                ["lost", kind, item, reason] => findings.insert((kind, item), Some(reason)),
                _ => bail!("unknown status in the survey: {line:?}"),
            };
        }
        let mut kinds = BTreeMap::<String, Calls>::new();
        let mut owned = BTreeSet::new();
        for line in ledger.lines() {
            let [status, kind, item, message] = fields(line)?;
            let calls = kinds.entry(kind.to_owned()).or_default();
            match status {
                "failed" => calls.failed.push(format!("{item}: {message}")),
                "ok" => {
                    let Some(finding) = findings.get(&(kind, item)) else {
                        bail!("the survey has not examined {kind} {item}");
                    };
                    let loss = if owned.insert((kind, item)) { *finding } else { Some("it has two owners") };
                    calls.successes += 1;
                    calls.lost.extend(loss.map(|reason| format!("{item}: {reason}")));
                }
                _ => bail!("unknown status in the ledger: {line:?}"),
            }
        }
        Ok(Self(kinds))
    }

    /// Describes the first lost success, if there is one.
    pub fn first_loss(&self) -> Option<String> {
        self.0.iter().find_map(|(kind, calls)| {
            let first = calls.lost.first()?;
            Some(format!(
                "{} of {} successful {kind} are lost, such as {first}",
                calls.lost.len(),
                calls.successes
            ))
        })
    }

    fn has_successes(&self) -> bool {
        self.0.values().any(|calls| calls.successes > 0)
    }

    fn is_undisturbed(&self) -> bool {
        self.0.values().all(|calls| calls.lost.is_empty() && calls.failed.is_empty())
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (kind, calls)) in self.0.iter().enumerate() {
            write!(f, "{}{kind} {}", if index == 0 { "" } else { ", " }, calls.successes)?;
            match (calls.lost.len(), calls.failed.len()) {
                (0, 0) => {}
                (lost, 0) => write!(f, " ({lost} lost)")?,
                (0, failed) => write!(f, " ({failed} more failed)")?,
                (lost, failed) => write!(f, " ({lost} lost, {failed} more failed)")?,
            }
        }
        Ok(())
    }
}

fn fields(line: &str) -> anyhow::Result<[&str; 4]> {
    match line.splitn(4, '\t').collect::<Vec<_>>().try_into() {
        Ok(fields) => Ok(fields),
        Err(_) => bail!("expected four fields: {line:?}"),
    }
}

/// Returns a summary of both sides, or an error that lists where Lockstep is less safe than the original.
pub fn judge(promise: Promise, original: &Outcome, lockstep: &Outcome) -> anyhow::Result<String> {
    let summary = format!("original: {original}\nlockstep: {lockstep}");
    let mut problems = Vec::new();
    for (side, outcome) in [("the original", original), ("Lockstep", lockstep)] {
        if !outcome.has_successes() {
            problems.push(format!("no call succeeded with {side}"));
        }
        if promise == Promise::NoLossDespiteErrors && outcome.is_undisturbed() {
            problems.push(format!("the fault had no effect on {side}"));
        }
    }
    let flawless = Calls::default();
    let is_pause = matches!(promise, Promise::OnlyAPause | Promise::AlwaysAPause);
    for (kind, ours) in &lockstep.0 {
        let theirs = original.0.get(kind).filter(|_| promise != Promise::AlwaysAPause).unwrap_or(&flawless);
        if !ours.lost.is_empty() && theirs.lost.is_empty() {
            problems.push(format!("Lockstep lost a successful {kind}:{}", examples(&ours.lost)));
        }
        if is_pause && !ours.failed.is_empty() && theirs.failed.is_empty() {
            problems.push(format!("{kind} failed with Lockstep:{}", examples(&ours.failed)));
        }
    }
    ensure!(problems.is_empty(), "{summary}\n{}", problems.join("\n"));
    Ok(summary)
}

fn examples(calls: &[String]) -> String {
    calls.iter().take(EXAMPLES_MAX).flat_map(|call| ["\n  ", call]).collect()
}

/// What a scenario that provokes a documented limit has found on one side.
#[derive(Debug)]
pub enum Finding {
    /// The data is damaged as described.
    Damage(String),
    /// The data is intact, for the given reason.
    Intact(String),
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Damage(what) => write!(f, "damaged: {what}"),
            Self::Intact(why) => write!(f, "intact: {why}"),
        }
    }
}

/// Checks the manual's claim that the original has a limit too. Lockstep may have it or not.
pub fn judge_limit(original: &Finding, lockstep: &Finding) -> anyhow::Result<String> {
    let summary = format!("original: {original}\nlockstep: {lockstep}");
    ensure!(matches!(original, Finding::Damage(_)), "{summary}\nthe original does not show this limit");
    Ok(summary)
}

#[cfg(test)]
mod tests {
    use super::{Finding, Outcome, Promise, judge, judge_limit};

    /// Builds an outcome from words such as `tar:kept`, `tar:lost` and `tar:failed`.
    fn outcome(calls: &str) -> Outcome {
        let mut ledger = String::new();
        let mut survey = String::new();
        for (item, call) in calls.split_whitespace().enumerate() {
            match call.split_once(':').unwrap() {
                (kind, "failed") => ledger += &format!("failed\t{kind}\t{item}\tEIO\n"),
                (kind, fate) => {
                    ledger += &format!("ok\t{kind}\t{item}\t\n");
                    survey += &format!("{fate}\t{kind}\t{item}\tgone\n");
                }
            }
        }
        Outcome::new(&ledger, &survey).unwrap()
    }

    fn problem(promise: Promise, original: &str, lockstep: &str) -> Option<String> {
        let error = judge(promise, &outcome(original), &outcome(lockstep)).err()?;
        error.to_string().lines().nth(2).map(str::to_owned)
    }

    #[test]
    fn a_loss_is_excused_only_by_the_originals_loss_of_the_same_kind() {
        for (original, is_excused) in [
            ("tar:kept", false),
            ("tar:kept tar:failed", false),
            ("tar:kept write:lost", false),
            ("write:kept", false),
            ("tar:lost", true),
        ] {
            let expected = (!is_excused).then(|| "Lockstep lost a successful tar:".to_owned());
            assert_eq!(problem(Promise::NoLoss, original, "tar:kept tar:lost"), expected, "{original}");
        }
    }

    #[test]
    fn lockstep_may_be_safer() {
        assert_eq!(problem(Promise::OnlyAPause, "tar:lost tar:failed", "tar:kept"), None);
    }

    #[test]
    fn a_failure_counts_only_where_a_pause_is_promised() {
        let lockstep = "cp:kept cp:failed";
        assert_eq!(problem(Promise::NoLoss, "cp:kept", lockstep), None);
        assert_eq!(problem(Promise::OnlyAPause, "cp:kept cp:failed", lockstep), None);
        assert_eq!(problem(Promise::OnlyAPause, "cp:kept", lockstep).unwrap(), "cp failed with Lockstep:");
    }

    #[test]
    fn nothing_excuses_a_promise_that_always_holds() {
        for calls in ["cp:kept cp:failed", "cp:lost"] {
            assert!(problem(Promise::AlwaysAPause, calls, calls).is_some(), "{calls}");
            assert_eq!(problem(Promise::AlwaysAPause, calls, "cp:kept"), None, "{calls}");
        }
    }

    #[test]
    fn a_scenario_that_shows_nothing_fails() {
        assert_eq!(
            problem(Promise::NoLoss, "cp:kept", "cp:failed").unwrap(),
            "no call succeeded with Lockstep"
        );
        assert_eq!(
            problem(Promise::NoLossDespiteErrors, "cp:kept", "cp:kept cp:failed").unwrap(),
            "the fault had no effect on the original"
        );
    }

    #[test]
    fn a_second_owner_is_a_loss() {
        let outcome = Outcome::new("ok\tmkdir\t7\t\nok\tmkdir\t7\t\n", "kept\tmkdir\t7\t\n").unwrap();
        assert_eq!(
            outcome.first_loss().unwrap(),
            "1 of 2 successful mkdir are lost, such as 7: it has two owners"
        );
    }

    #[test]
    fn an_incomplete_or_malformed_record_is_an_error() {
        for (ledger, survey) in
            [("ok\tcp\t1\t", ""), ("ok\tcp", ""), ("yes\tcp\t1\t", ""), ("", "yes\tcp\t1\t")]
        {
            assert!(Outcome::new(ledger, survey).is_err(), "{ledger:?} {survey:?}");
        }
    }

    #[test]
    fn a_shared_limit_must_show_on_the_original() {
        let damage = Finding::Damage(String::new());
        let intact = Finding::Intact(String::new());
        assert!(judge_limit(&damage, &damage).is_ok() && judge_limit(&damage, &intact).is_ok());
        assert!(judge_limit(&intact, &damage).is_err() && judge_limit(&intact, &intact).is_err());
    }
}
