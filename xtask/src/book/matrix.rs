//! Every cell of the compatibility matrix says no or names a test that exists, and so does every guarantee.

use super::{Files, code_spans, rows};

/// Checks the tables headed "Component". A test is `SUITE/SCENARIO` or `CRATE::FUNCTION`.
pub fn check(page: &str, sources: &Files) -> Vec<String> {
    let rows = rows(page, "Component");
    let mut problems = Vec::from_iter(rows.is_empty().then(|| "no matrix found".to_owned()));
    for cell in rows.iter().flat_map(|row| &row[1..]) {
        if !cell.contains('`') && !cell.starts_with("No") && *cell != "n/a" {
            problems.push(format!("\"{cell}\" names no test"));
        }
        let missing = code_spans(cell).filter(|test| !exists(test, sources));
        problems.extend(missing.map(|test| format!("there is no test {test}")));
    }
    problems.iter().map(|problem| format!("docs/dev/compatibility.md: {problem}")).collect()
}

/// Checks the tables headed "Situation", whose last column names tests.
pub fn check_guarantees(page: &str, sources: &Files) -> Vec<String> {
    let rows = rows(page, "Situation");
    let mut problems = Vec::from_iter(rows.is_empty().then(|| "no guarantees found".to_owned()));
    for row in rows {
        let tests: Vec<&str> = code_spans(row[row.len() - 1]).collect();
        problems.extend(tests.is_empty().then(|| format!("\"{}\" names no test", row[0])));
        let missing = tests.into_iter().filter(|test| !exists(test, sources));
        problems.extend(missing.map(|test| format!("there is no test {test}")));
    }
    problems.iter().map(|problem| format!("docs/dev/guarantees.md: {problem}")).collect()
}

fn exists(test: &str, sources: &Files) -> bool {
    let (module, definition) = match (test.split_once("::"), test.split_once('/')) {
        (Some((krate, function)), _) => (crate_directory(krate), format!("#[test]fn{function}()")),
        (_, Some((suite, name))) => {
            (format!("testing/interop/src/suites/{}", suite.replace('-', "_")), format!("\"{name}\","))
        }
        _ => return false,
    };
    sources.iter().any(|(path, code)| {
        path.strip_prefix(&module).is_some_and(|rest| rest.starts_with(['/', '.']))
            && code.replace(char::is_whitespace, "").contains(&definition)
    })
}

/// The directory of a crate: `drbd-format` is in `crates/drbd/format`.
fn crate_directory(name: &str) -> String {
    match name {
        "mirror" => "testing/mirror".to_owned(),
        "testing-lab" => "testing/lab".to_owned(),
        _ => format!("crates/{}", name.replacen('-', "/", 1)),
    }
}

#[cfg(test)]
mod tests {
    use crate::book::files;

    #[test]
    fn a_claim_needs_an_existing_test() {
        let sources = files(&[
            ("crates/a/src/lib.rs", "#[test]\nfn reads() {}\nfn helper() {}"),
            ("testing/interop/src/suites/b_c.rs", "scenario(\"joins\", run)"),
        ]);
        for (cell, problems) in
            [("No", 0), ("`a::reads` `b-c/joins`", 0), ("Yes", 1), ("`a::helper` `b/joins`", 2)]
        {
            let page = format!("| Component | Read |\n|---|---|\n| X | {cell} |\n");
            assert_eq!(super::check(&page, &sources).len(), problems, "{cell}");
        }
        for (cell, problems) in [("`a::reads`", 0), ("None", 1), ("`b/joins`", 1)] {
            let page = format!("| Situation | Lockstep | Test |\n|---|---|---|\n| X | `O_EXCL` | {cell} |\n");
            assert_eq!(super::check_guarantees(&page, &sources).len(), problems, "{cell}");
        }
    }
}
