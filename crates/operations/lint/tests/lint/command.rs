//! Output, exit statuses and the generated reference.

use lint::Code;

fn run(line: &str) -> (u8, String) {
    lint::run(line.split(' ').map(Into::into).collect(), false)
}

#[test]
fn exit_statuses_and_json() {
    for (root, expected) in [("pair", 0), ("tutorial-gluster", 1), ("tutorial-drbd", 2), ("missing", 3)] {
        let (status, output) = run(&format!("--json tests/roots/{root}"));
        assert_eq!(status, expected);
        let json: serde_json::Map<_, _> = serde_json::from_str(&output).unwrap();
        assert!(json.keys().eq(["findings"]));
        let worst = json["findings"][0].as_object().unwrap();
        let mut keys: Vec<_> = worst.keys().collect();
        keys.sort();
        assert_eq!(keys, ["code", "file", "line", "mend", "reason", "severity"]);
        assert_eq!(worst["severity"], ["note", "warning", "error", "error"][usize::from(status)]);
        assert!(worst["line"].as_u64() > Some(0));
    }
    for wrong in ["--jsno", "a b", "--explain", "--explain no-such-code"] {
        assert_eq!(run(wrong), (64, String::new()));
    }
    assert_eq!(run("--help").0, 0);
}

#[test]
fn text_starts_with_file_and_line() {
    let (_, output) = run("tests/roots/tutorial-drbd");
    assert!(
        output.contains("\ntests/roots/tutorial-drbd/etc/hosts:2: error[hosts-wrong-address]: drbd0 is"),
        "{output}"
    );
    assert!(output.contains("\n    fix: change 172.168.16.4 to 172.16.16.4\n"));
}

#[test]
fn every_code_is_listed_and_explained() {
    let (_, list) = run("--list");
    for code in Code::ALL {
        let (status, text) = run(&format!("--explain {code}"));
        assert!(status == 0 && text.contains("Fix: ") && list.contains(&format!("{code} ")));
    }
}

#[test]
fn the_reference_is_current() {
    let mut page =
        "# Lint codes\n\n<!-- Generated from crates/operations/lint/src/catalogue/codes.rs. -->\n\n\
                    What [`lockstep lint`](lint.md) can report, each with its highest severity.\n\
                    `lockstep lint --explain CODE` prints the same text.\n"
            .to_owned();
    page.extend(Code::ALL.iter().map(|code| format!("\n## {code}\n\n{}", code.explanation())));
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/lint-codes.md");
    if std::env::var_os("UPDATE_GOLDENS").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == page,
        "run `UPDATE_GOLDENS=1 cargo test -p lint reference`"
    );
}
