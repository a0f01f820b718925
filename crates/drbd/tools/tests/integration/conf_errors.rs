//! Compares the diagnostics for each `tests/conf/errors/NAME.conf` with `NAME.txt`. If `UPDATE_GOLDENS` is
//! set, the files are rewritten instead.

use std::path::Path;

use drbd_conf::load;

#[test]
fn diagnostics_match_the_golden_files() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/conf/errors");
    let mut checked = 0;
    for entry in std::fs::read_dir(&directory).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "conf") {
            continue;
        }
        let invalid = load(&path).expect_err(path.to_str().unwrap());
        let text = invalid.render(false).replace(directory.to_str().unwrap(), "DIR");
        let golden = path.with_extension("txt");
        if std::env::var_os("UPDATE_GOLDENS").is_some() {
            std::fs::write(&golden, &text).unwrap();
        }
        assert_eq!(text, std::fs::read_to_string(&golden).unwrap_or_default(), "{}", path.display());
        checked += 1;
    }
    assert!(checked >= 21, "{checked}");
}

#[test]
fn missing_configuration_is_reported() {
    let invalid = load(Path::new("/nonexistent/drbd.conf")).unwrap_err();
    assert!(invalid.render(false).contains("cannot read /nonexistent/drbd.conf"));
}
