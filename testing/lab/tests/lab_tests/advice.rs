//! Reads what `lockstep status` says about a condition, so that a test runs the command that a user would copy.

use std::time::Duration;

use fixtures::TestLab;

const TIMEOUT: Duration = Duration::from_secs(90);

/// The `why:` and `next:` paragraphs of one condition.
#[derive(Debug)]
pub struct Advice {
    why: String,
    next: String,
}

impl Advice {
    /// The printed command that begins with `start`.
    #[track_caller]
    pub fn command(&self, start: &str) -> String {
        let mut quoted =
            [&self.next, &self.why].into_iter().flat_map(|text| text.split('`').skip(1).step_by(2));
        let Some(command) = quoted.find(|command| command.starts_with(start)) else {
            panic!("no `{start}` in {self:?}");
        };
        command.to_owned()
    }
}

/// Waits for a condition whose reason matches the regular expression `reason`.
#[track_caller]
pub fn await_condition(lab: &TestLab, server: &str, code: &str, reason: &str) -> Advice {
    let pattern = format!("why: [^[]*{reason}[^[]*.{code}.*");
    let find = format!(
        "lockstep status | tr -s ' \\n' ' ' > /run/status; grep -o '{pattern}' /run/status > /run/advice || ! cat /run/status"
    );
    lab.wait_until(TIMEOUT, server, &find);
    let text = lab.inside(server, "cat /run/advice");
    let (why, rest) = text.split_once(&format!("[{code}]")).unwrap();
    let next = rest.split_once("next: ").unwrap().1.split("why: ").next().unwrap();
    Advice { why: why.to_owned(), next: next.to_owned() }
}

/// The first command that the status advises for a condition.
#[track_caller]
pub fn advised_command(lab: &TestLab, server: &str, code: &str, reason: &str) -> String {
    await_condition(lab, server, code, reason).command("")
}
