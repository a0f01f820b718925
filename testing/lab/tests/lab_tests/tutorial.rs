//! Runs the commands of docs/dev/tutorial.md and checks the results that the document describes.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use fixtures::tutorial::{GROUPS, Row, RowStatus, Step, parts, steps};
use fixtures::{TestLab, can_run, program};

/// The timeout for anything that docs/dev/tutorial.md tells the reader to wait for, such as a full sync of 1 GB.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A command's success, and its stdout and stderr combined.
struct Outcome {
    success: bool,
    text: String,
}

impl From<Output> for Outcome {
    fn from(output: Output) -> Self {
        let text = [output.stdout, output.stderr].concat();
        Self { success: output.status.success(), text: String::from_utf8_lossy(&text).into_owned() }
    }
}

/// A test fixture that follows the tutorial as a user would, with its own lab and home directory.
struct Reader {
    lab: TestLab,
    home: tempfile::TempDir,
}

impl Reader {
    fn new(lab: &str) -> Self {
        let home = tempfile::tempdir().expect("a home");
        std::fs::create_dir_all(home.path().join(".ssh")).expect("a directory");
        std::fs::write(home.path().join(".ssh/id_rsa.pub"), "ssh-rsa AAAA reader\n").expect("a key");
        std::fs::create_dir(home.path().join("bin")).expect("a directory");
        for name in ["lockstep", "nova"] {
            symlink(program(), home.path().join("bin").join(name)).expect("a link");
        }
        Self { lab: TestLab::new(lab), home }
    }

    /// Runs a command on the host, with `nova` and `lockstep` in `PATH`.
    fn on_host(&self, line: &str) -> Outcome {
        let path = std::env::var("PATH").unwrap_or_default();
        let mut shell = Command::new("/bin/bash");
        shell.args(["-c", line]).stdin(Stdio::null());
        shell.env("HOME", self.home.path()).env("LOCKSTEP_LAB", self.lab.name());
        shell.env("PATH", format!("{}/bin:{path}", self.home.path().display()));
        shell.output().expect("bash starts").into()
    }

    /// Runs a command in a server with `answers` on stdin. After a `reboot`, waits for the server to come
    /// back.
    fn in_server(&self, server: &str, line: &str, answers: &str) -> Outcome {
        let before = self.process_1(server);
        let mut nova = self.lab.command("nova", &["ssh", server, line]);
        nova.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut nova = nova.spawn().expect("nova starts");
        let mut stdin = nova.stdin.take().expect("piped");
        // A program that does not prompt may have exited already.
        let _ = stdin.write_all(answers.as_bytes());
        drop(stdin);
        let mut output = Outcome::from(nova.wait_with_output().expect("the command exits"));
        if line.ends_with("reboot") {
            let deadline = Instant::now() + TIMEOUT;
            while self.process_1(server).is_none_or(|now| Some(now) == before) {
                assert!(
                    Instant::now() < deadline,
                    "{server} does not come back from: {line}\n{}",
                    output.text
                );
                std::thread::sleep(Duration::from_millis(100));
            }
            // The reboot may close the connection, which is not a failure.
            output.success = true;
        }
        output
    }

    /// Returns the host's id of a server's process 1, if the server is up.
    fn process_1(&self, server: &str) -> Option<i64> {
        let shown = self.lab.nova(&["show", "--json", server]);
        let shown: serde_json::Value = serde_json::from_str(&shown).expect("JSON");
        if shown["status"] == "ACTIVE" { shown["pid"].as_i64() } else { None }
    }

    /// Replaces each `<NAME>` in a command with that server's id.
    fn with_ids(&self, line: &str) -> String {
        let listing = self.lab.nova(&["list", "--json"]);
        let servers: serde_json::Value = serde_json::from_str(&listing).expect("JSON");
        servers.as_array().into_iter().flatten().fold(line.to_owned(), |line, server| {
            let text = |key: &str| server[key].as_str().unwrap_or_default().to_owned();
            line.replace(&format!("<{}>", text("name")), &text("id"))
        })
    }

    /// Runs a tutorial command on the host or in the servers that its row names, concurrently if there are
    /// several. Returns the outcomes by server name, with `cloud` for the host.
    fn run(&self, row: &Row, line: &str, answers: &str) -> BTreeMap<String, Outcome> {
        if row.place == "cloud" {
            return [("cloud".to_owned(), self.on_host(&self.with_ids(line)))].into();
        }
        let servers = row.servers();
        std::thread::scope(|scope| {
            let threads: Vec<_> = servers
                .iter()
                .map(|server| (*server, scope.spawn(|| self.in_server(server, line, answers))))
                .collect();
            let output = |(server, thread): (&str, std::thread::ScopedJoinHandle<'_, Outcome>)| {
                (server.to_owned(), thread.join().expect("typing does not panic"))
            };
            threads.into_iter().map(output).collect()
        })
    }

    /// Runs a tutorial command, and asserts that it succeeds or fails as `succeeds` says and that it prints
    /// `expected_output`.
    fn check(&self, row: &Row, line: &str, answers: &str, succeeds: bool, expected_output: &[&str]) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let answered = self.run(row, line, answers);
            let waits = row.waits_for();
            let has_all = |output: &Outcome| waits.iter().all(|text| output.text.contains(text));
            if succeeds && !answered.values().all(has_all) && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(200));
                continue;
            }
            for (place, Outcome { success, text }) in &answered {
                let context = format!("docs/dev/tutorial.md:{}: {place}# {line}\n{text}", row.number);
                assert_eq!(*success, succeeds, "{context}\n({})", row.notes);
                for expected in expected_output.iter().chain(if succeeds { &waits[..] } else { &[] }) {
                    assert!(text.contains(expected), "{context}\ndoes not say {expected:?}");
                }
            }
            return;
        }
    }

    fn follow(&self, rows: &[Row]) {
        for Step { row, answers, expected_output } in steps(rows) {
            let begun = Instant::now();
            if row.status == RowStatus::Corrected {
                let line = row.original.as_ref().expect("a corrected row has an original command");
                self.check(row, line, "", false, &expected_output);
            }
            if let Some(line) = &row.command {
                let expected_output =
                    if row.status == RowStatus::Corrected { &[][..] } else { &expected_output };
                self.check(row, line, &answers, row.status != RowStatus::NotYet, expected_output);
            }
            eprintln!(
                "{:4} {:5.1} s  {}: {:?}",
                row.number,
                begun.elapsed().as_secs_f64(),
                row.place,
                row.status
            );
        }
    }
}

#[test]
fn every_row_is_typed_or_says_why_not() {
    let rows = parts().concat();
    assert!(rows.len() > 120, "the tutorial has more lines than {}", rows.len());
    for row in rows {
        let at = format!("docs/dev/tutorial.md:{}", row.number);
        let known = GROUPS.iter().any(|(name, servers)| *name == row.place || servers.contains(&&*row.place));
        assert!(known || row.place == "cloud" || row.is_at_prompt(), "{at}: where is {}?", row.place);
        let works = matches!(row.status, RowStatus::Works | RowStatus::Corrected);
        assert!(row.command.is_some() || !works, "{at}: works, and is not typed");
        assert!(row.command.is_none() || row.status != RowStatus::NotNeeded, "{at}: not needed, and typed");
        assert!(row.status == RowStatus::Works || row.notes.len() >= 15, "{at}: gives no reason");
    }
}

#[test]
fn part_a() {
    if !can_run("part_a") {
        return;
    }
    Reader::new("tutorial-a").follow(&parts()[0]);
}

#[test]
fn part_b() {
    if !can_run("part_b") {
        return;
    }
    // Servers use the host's programs.
    for program in ["nginx", "curl", "siege", "iptables-restore", "haproxy"] {
        let found =
            ["/usr/sbin", "/usr/bin", "/sbin"].iter().any(|place| Path::new(place).join(program).exists());
        if !found {
            eprintln!("skip part_b: no {program}");
            return;
        }
    }
    let mut rows = parts().swap_remove(1);
    // Shorten the first siege, which only measures. The second must last as long as the faults.
    for line in rows.iter_mut().filter_map(|row| row.command.as_mut()) {
        *line = line
            .replace("-c30 http://g.niko.im/2mbR -i --time=30S", "-c2 http://g.niko.im/2mbR -i --time=3S");
    }
    Reader::new("tutorial-b").follow(&rows);
}
