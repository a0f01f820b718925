//! Compares the reading of DRBD 9's syntax with drbdadm 9, on random configurations for two nodes.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};

use drbd_conf::{dump, effective, load};
use fastrand::Rng;

const ORIGINAL: &str = "/usr/sbin/drbdadm";

const NET: &[&[&str]] = &[
    &["protocol A", "protocol C"],
    &["fencing resource-only", "fencing resource-and-stonith"],
    &["max-buffers 8000", "max-buffers 36k"],
    &["verify-alg md5", "verify-alg \"sha1\""],
    &["tcp-cork", "no-tcp-cork", "tcp-cork no"],
    &["allow-remote-read yes"],
    &["transport tcp"],
];
const RESYNC: &[&[&str]] =
    &[&["c-min-rate 4M", "c-min-rate 80M"], &["c-plan-ahead 0", "c-plan-ahead 7"], &["resync-rate 33M"]];
const DISK: &[&[&str]] = &[&["al-extents 6433", "al-extents 257"], &["no-md-flushes", "md-flushes yes"]];
const OPTIONS: &[&[&str]] = &[
    &["auto-promote no"],
    &["quorum off", "quorum 1"],
    &["on-no-quorum io-error"],
    &["twopc-timeout 100", "twopc-timeout 200"],
    &["on-no-data-accessible suspend-io", "on-no-data-accessible io-error"],
];
const HANDLERS: &[&[&str]] = &[&["split-brain \"notify root\""], &["quorum-lost /bin/true"]];

/// A section with some of the options in `groups`, or nothing.
fn section(rng: &mut Rng, name: &str, groups: &[&[&[&str]]]) -> String {
    let mut options = groups.concat();
    rng.shuffle(&mut options);
    options.truncate(rng.usize(0..4));
    let chosen: String = options.iter().map(|forms| format!("{}; ", rng.choice(*forms).unwrap())).collect();
    if chosen.is_empty() { chosen } else { format!("{name} {{ {chosen}}}\n") }
}

fn sections(rng: &mut Rng) -> String {
    section(rng, "net", &[NET])
        + &section(rng, "disk", &[DISK, RESYNC])
        + &section(rng, "options", &[OPTIONS])
        + &section(rng, "handlers", &[HANDLERS])
}

/// Writes drbd.conf with one resource for the hosts a and b, and a template that it may use.
fn generate(rng: &mut Rng, directory: &Path) {
    let is_implicit = rng.bool();
    let link = rng.u8(0..6);
    let volume = |body: String| if is_implicit { body } else { format!("volume 3 {{ {body} }}\n") };
    let mut parts =
        ["device minor 7;", "disk /dev/sdb1;", *rng.choice(&["meta-disk internal;", ""]).unwrap()];
    rng.shuffle(&mut parts);
    let (shared, own) = parts.split_at(rng.usize(0..=3));
    let shared = shared.concat();
    let own = own.concat();
    let mut body = if shared.is_empty() { String::new() } else { volume(shared) };
    let is_numbered = link >= 2 || rng.bool();
    let mut endpoints = String::new();
    for (id, name) in [(4, "a"), (1, "b")] {
        let address = match rng.bool() {
            true => format!("address 10.{}.0.{id}:7788;", rng.u8(..)),
            false => format!("address ipv6 [fd00::{:x}:{id}]:7788;", rng.u8(..)),
        };
        endpoints += &match link {
            2 => format!("host {name};\n"),
            3 => format!("host \"{name}\" port 700{id};\n"),
            4 => format!("{address}\n"),
            _ => format!("host {name} address 192.0.2.{id}:7789;\n"),
        };
        let address = if link == 5 && rng.bool() { "" } else { &address };
        let node_id = if is_numbered { format!("node-id {id};") } else { String::new() };
        let volumes = if own.is_empty() { String::new() } else { volume(own.clone()) };
        body += &format!("on {name} {{ {node_id} {volumes} {address} }}\n");
    }
    if link == 1 {
        body += &format!("connection-mesh {{ hosts a b; {} }}\n", section(rng, "net", &[NET]));
    } else if link > 1 {
        let ends = if rng.bool() { format!("path {{ {endpoints} }}") } else { endpoints };
        let options = section(rng, "net", &[NET]) + &section(rng, "disk", &[RESYNC]);
        let of_volume = match section(rng, "disk", &[RESYNC]) {
            disk if disk.is_empty() => disk,
            disk => format!("volume {} {{ {disk} }}", if is_implicit { 0 } else { 3 }),
        };
        body += &format!("connection {{ {ends} {options} {of_volume} }}\n");
    }
    body += if rng.u8(0..4) == 0 { "template-file \"shared.tpl\";\n" } else { "skip { on c { } }\n" };
    let common = sections(rng);
    let own = sections(rng);
    let global = "global { disable-ip-verification; usage-count no; }";
    let text = format!("{global}\ncommon {{\n{common}}}\nresource r0 {{\n{body}{own}}}\n");
    std::fs::write(directory.join("drbd.conf"), text).unwrap();
    std::fs::write(directory.join("shared.tpl"), format!("common {{ {} }}", sections(rng))).unwrap();
}

/// Returns `None` if a connection and its resource disagree on an option. drbdadm may refuse that as ambiguous,
/// whereas Lockstep lets the connection win.
fn original(path: &Path, words: &[&str]) -> Option<String> {
    let mut program = Command::new(ORIGINAL);
    program.env("__DRBD_NODE__", "a").arg("-c").arg(path).args(words).stdin(Stdio::null());
    let output = program.output().unwrap();
    let text = std::fs::read_to_string(path).unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() || errors.contains("ambiguous inheritance"), "{text}{errors}");
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

/// The endpoints and the options that drbdadm 9 passes to the kernel for the host a.
fn originals_settings(path: &Path) -> Option<(Vec<String>, BTreeMap<String, String>)> {
    let calls = original(path, &["-d", "up", "r0"])?;
    let ends =
        calls.split_whitespace().filter(|word| word.starts_with("ipv")).map(|word| word.replace('\\', ""));
    let options = calls.split_whitespace().filter_map(|word| word.strip_prefix("--")?.split_once('='));
    let options = options.filter(|(name, _)| *name != "_name");
    Some((ends.collect(), options.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()))
}

#[test]
fn dumps_and_effective_options_match_drbdadm_9() {
    let version = Command::new(ORIGINAL).arg("--version").output().map(|output| output.stdout);
    if !String::from_utf8_lossy(&version.unwrap_or_default()).contains("DRBDADM_API_VERSION=2") {
        return eprintln!(
            "skip dumps_and_effective_options_match_drbdadm_9: needs drbd-utils, without DRBD 8.4 loaded"
        );
    }
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().canonicalize().unwrap().join("drbd.conf");
    let mut compared = 0;
    for seed in 0..150 {
        generate(&mut Rng::with_seed(seed), directory.path());
        let text = std::fs::read_to_string(&path).unwrap();
        let mut config = load(&path).unwrap_or_else(|invalid| panic!("{text}{}", invalid.render(false)));
        let ours = dump::head(&config, &path, false) + &dump::resource(&config, &config.resources[0], "a");
        // After an endpoint without a host name, drbdadm prints a stray semicolon that it cannot read back.
        let theirs = original(&path, &["dump"]).unwrap().replace("\n;\n", "\n");
        for (ours, theirs) in ours.lines().chain(["end"]).zip(theirs.lines().chain(["end"])) {
            assert_eq!(ours, theirs, "seed {seed}:\n{text}");
        }

        let Some(theirs) = originals_settings(&path) else { continue };
        compared += 1;
        effective::expand(&mut config);
        let resource = &config.resources[0];
        let ends = resource.hosts.iter().flat_map(|host| &host.address);
        let ends = ends.map(|address| format!("{}:{address}", address.family())).collect();
        let all =
            [&resource.sections.options, &resource.sections.net, &resource.hosts[0].volumes[0].disk_options];
        let options =
            all.into_iter().flatten().map(|setting| (setting.option.name.to_owned(), setting.value.clone()));
        assert_eq!((ends, options.collect()), theirs, "seed {seed}:\n{text}");
    }
    assert!(compared >= 100, "{compared}");
}
