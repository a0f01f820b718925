//! Who is served, and what is refused.

use crate::site::{PASSWORD, Site, eventually};

#[test]
fn a_lone_host_needs_no_set_up_and_serves_only_its_own_page() {
    let site = Site::bare();
    let console = site.console("");
    assert_eq!(site.overview(&console)["summary"]["nodes"][0]["contact"], "answering");
    assert!(site.curl(&console.url, &["-I"]).1.contains("Content-Security-Policy: default-src 'none'"));
    let api = format!("{}api/overview", console.url);
    assert_eq!(site.curl(&api, &["-H", "Host: rebound.example"]).0, 403);
    assert_eq!(site.curl(&api, &["-H", "Sec-Fetch-Site: cross-site"]).0, 403);
    for method in ["POST", "PUT", "DELETE"] {
        assert_eq!(site.curl(&api, &["-X", method]).0, 405);
    }
    assert_eq!(site.curl(&format!("{}missing.js", console.url), &[]).0, 404);
    assert!(site.curl(&format!("{}api/detail?id=%ff/", console.url), &[]).1.contains(r#""detail":null"#));
}

#[test]
fn an_unsafe_or_unusable_setting_is_refused() {
    let site = Site::bare();
    assert!(site.run("web --set-password --password-file hash", PASSWORD).status.success());
    std::fs::write(site.path("plain"), PASSWORD).unwrap();
    for (options, status, message) in [
        ("--listen 192.0.2.1:1 --password-file none", 1, "a password is needed"),
        ("--listen 192.0.2.1:1 --password-file hash", 1, "TLS is needed"),
        ("--password-file plain", 1, "plain: expected an Argon2id hash"),
        ("--certificate plain", 1, "plain: it holds no certificate in PEM format"),
        ("--share 127.0.0.1:0", 1, "need this node's console certificate"),
        ("--node a=127.0.0.1 --node a=127.0.0.2", 1, "a has two addresses"),
        ("--set-password --password-file hash", 1, "at least 8 characters"),
        ("--listen 9955", 2, "expected an IP address and a port"),
        ("--key plain", 2, "--certificate"),
    ] {
        let output = site.run(&format!("web {options}"), "");
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(status) && text.contains(message), "{options}: {text}");
    }
}

#[test]
fn a_session_needs_the_password_and_ends_with_it() {
    let site = Site::certified(&[]);
    site.run("web --set-password --password-file hash", PASSWORD);
    let console = site.console("--password-file hash --certificate tls/localhost/console.pem");
    let [api, session] = ["api/overview", "session"].map(|path| format!("{}{path}", console.url));
    let sign_in = || format!("Authorization: Bearer {}", site.curl(&session, &["-d", PASSWORD]).1);
    let first = sign_in();
    let second = sign_in();
    let status = |header: &str| site.curl(&api, &["-H", header]).0;
    assert_eq!([&first, &second, "Authorization: Bearer 0", "A: b"].map(status), [200, 200, 401, 401]);
    assert_eq!(site.curl(&api.replace("https", "http"), &["-H", &first]).0, 0);
    site.curl(&session, &["-X", "DELETE", "-H", &first]);
    assert_eq!([status(&first), status(&second)], [401, 200]);
    site.run("web --set-password --password-file hash", "another password");
    assert_eq!(status(&second), 401);
    assert_eq!(site.curl(&session, &["-d", PASSWORD]).0, 401);
    eventually(|| site.curl(&session, &["-d", PASSWORD]).0 == 429);
    eventually(|| site.curl(&session, &["-d", "another password"]).0 == 200);
}

#[test]
fn consoles_trust_only_their_cluster_s_console_certificates() {
    let own = Site::certified(&[]);
    let foreign = Site::certified(&[]);
    let [friend, stranger] = [&own, &foreign].map(|site| site.console("--share 127.0.0.1:0"));
    let url = format!("https://{}/v1/snapshot", friend.shared);
    assert_eq!(own.curl(&url, &["--cert", "tls/localhost/console.pem"]).0, 200);
    assert_eq!(own.curl(&url, &["--cert", "tls/localhost/node.pem"]).0, 0);
    assert_eq!(foreign.curl(&url, &["--cert", "tls/localhost/console.pem"]).0, 0);
    assert_eq!(own.curl(&url, &[]).0, 0);

    std::fs::remove_file(own.path("tls/localhost/node.pem")).unwrap();
    let console =
        own.console(&format!("--node friend={} --node stranger={}", friend.shared, stranger.shared));
    eventually(|| {
        let page = own.overview(&console);
        let refusal =
            page["problems"].as_array().unwrap().iter().find(|problem| problem["name"] == "stranger");
        page["summary"].to_string().matches("answering").count() == 2
            && refusal.is_some_and(|problem| problem["reason"].to_string().contains("certificate"))
    });
}

#[test]
fn findings_that_root_has_saved_are_shown_while_they_are_recent() {
    let site = Site::bare();
    std::fs::create_dir(site.path("run")).unwrap();
    std::fs::write(site.path("planted.res"), "resource {").unwrap();
    std::fs::write(site.path("run/lint.json"), site.run("lint --json planted.res", "").stdout).unwrap();
    let is_shown = || {
        let console = site.console("");
        let page = || site.curl(&format!("{}api/lint", console.url), &[]).1;
        eventually(|| page().contains(r#""missing":[]"#));
        page().contains("planted.res")
    };
    assert!(is_shown());
    std::fs::File::open(site.path("run/lint.json")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    assert!(!is_shown());
}
