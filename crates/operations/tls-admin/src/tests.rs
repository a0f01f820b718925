use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use tls::{Mode, NodeTls};

use crate::install::{install, prefer, require};
use crate::issue::{create, rotate};

const NAMES: [&str; 3] = ["a", "b.example.com", "10.0.0.3"];

fn cluster() -> (tempfile::TempDir, PathBuf, [NodeTls; 3]) {
    let root = tempfile::tempdir().unwrap();
    let made = root.path().join("made");
    create(&made, &NAMES.map(str::to_owned), 30).unwrap();
    let nodes = NAMES.map(|name| {
        let node = NodeTls::new(root.path().join(name));
        install(&made.join(name), &node, false).unwrap();
        node
    });
    (root, made, nodes)
}

fn connects(client: &NodeTls, server: &NodeTls) -> [bool; 2] {
    [NodeTls::context, NodeTls::console_context]
        .map(|load| load(client).unwrap().try_handshake(&load(server).unwrap()).is_ok())
}

#[track_caller]
fn assert_refused(result: anyhow::Result<String>, reason: &str) {
    let text = format!("{:#}", result.unwrap_err());
    assert!(text.contains(reason), "{text}");
}

#[test]
fn nodes_connect_throughout_a_rotation_that_excludes_another() {
    let (_root, made, [a, b, excluded]) = cluster();
    fs::remove_dir_all(made.join(NAMES[2])).unwrap();
    for step in 1..=3 {
        assert!(rotate(&made, 30).unwrap().starts_with(&format!("Step {step} of 3")));
        for (name, node) in NAMES.iter().zip([&a, &b]) {
            assert!(install(&made.join(name), node, false).unwrap().starts_with("installed"));
            assert_eq!([connects(&a, &b), connects(&b, &a)], [[true; 2]; 2]);
        }
        assert_eq!(a.context().unwrap().trusts(&excluded.context().unwrap()), step < 3);
    }
    assert_eq!(connects(&excluded, &a), [false; 2]);
}

#[test]
fn a_skipped_step_is_refused() {
    let (_root, made, [a, b, _]) = cluster();
    assert_eq!(install(&made.join("a"), &a, false).unwrap(), "unchanged");
    (0..2).for_each(|_| _ = rotate(&made, 30).unwrap());
    assert_refused(install(&made.join("a"), &a, false), "skip a step");
    assert_eq!(connects(&a, &b), [true; 2]);
    for step in ["a/previous", "a"] {
        install(&made.join(step), &a, false).unwrap();
    }
}

#[test]
fn the_console_key_does_not_make_a_node() {
    let (_root, made, [a, ..]) = cluster();
    assert_eq!(a.directory().join("node.pem").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let both = ["a/ca.pem", "a/console-ca.pem"].map(|name| fs::read(made.join(name)).unwrap()).concat();
    fs::write(made.join("a/ca.pem"), both).unwrap();
    assert_refused(install(&made.join("a"), &a, true), "could pose as a node");
}

#[test]
fn mistakes_are_refused() {
    let (root, made, [a, ..]) = cluster();
    for name in ["", "..", "a/b", "a,b", "authority.json", &"x".repeat(65)] {
        assert_refused(create(&made, &[name.to_owned()], 1), "is not a node's name");
    }
    assert_refused(install(&made, &a, false), "node.pem: the file is missing");
    assert_refused(require(&NodeTls::new(root.path()), true), "`lockstep tls install` first");
    fs::write(made.join("a/required"), "").unwrap();
    assert_refused(install(&made.join("a"), &a, false), "does not set the mode");
    fs::write(made.join("authority.json"), "{").unwrap();
    assert_refused(rotate(&made, 1), "is damaged");
    fs::remove_file(made.join("authority.json")).unwrap();
    assert_refused(create(&made, &["d".to_owned()], 1), "authority.json is missing");
}

#[test]
fn a_requirement_outlasts_the_certificate() {
    let (_root, _, [a, ..]) = cluster();
    require(&a, true).unwrap();
    fs::remove_file(a.directory().join("node.pem")).unwrap();
    assert_eq!(a.mode(), Mode::Required);
    prefer(&a).unwrap();
    assert_eq!(a.mode(), Mode::Off);
}

#[test]
fn openssl_accepts_the_certificates() {
    let (_root, made, _) = cluster();
    let words =
        "verify -x509_strict -purpose sslserver -verify_hostname b.example.com -CAfile ca.pem node.pem";
    let output =
        Command::new("openssl").args(words.split(' ')).current_dir(made.join(NAMES[1])).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
