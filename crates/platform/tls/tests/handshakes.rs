//! Handshakes between two hosts with certificates that OpenSSL has made. `openssl verify` confirms each verdict.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use certificates::{AUTHORITY, CURRENT, ECDSA, EXPIRED, FUTURE, Identity, RSA, concatenate};
use tempfile::TempDir;
use tls::{Loader, Settings, Stream};

struct Site(TempDir);

impl Site {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn key(&self, name: &str) -> Identity {
        Identity::new(self.0.path(), name, ECDSA).unwrap()
    }

    fn root(&self, name: &str) -> Identity {
        self.key(name).self_signed().unwrap()
    }

    fn issue(&self, name: &str, issuer: &Identity, extensions: &str) -> Identity {
        self.key(name).issued_by(issuer, CURRENT, extensions).unwrap()
    }

    fn settings(&self, own: &Identity, trusted: &[&Identity]) -> Settings {
        let authorities = self.0.path().join(format!("ca-{}", self.0.path().read_dir().unwrap().count()));
        concatenate(trusted, &authorities).unwrap();
        let certificate = own.certificate();
        let key = own.key();
        Settings {
            certificate,
            key,
            authorities,
            revocations: None,
            depth: 1,
            cipher_list: None,
            curve: None,
        }
    }

    /// The messages of a server that trusts `trusted`, and of the client `own`, which trusts the server.
    fn present(&self, own: &Identity, trusted: &[&Identity], adjust: impl Fn(&mut Settings)) -> [String; 2] {
        let server = self.root("server");
        let mut settings = self.settings(&server, trusted);
        adjust(&mut settings);
        let messages = handshake(&settings, &self.settings(own, &[&server]));
        assert_eq!(openssl_accepts(&settings, &own.certificate()), messages[1] == "echo", "{messages:?}");
        messages
    }
}

fn openssl_accepts(settings: &Settings, certificate: &Path) -> bool {
    let mut command = Command::new("openssl");
    command.args(["verify", "-auth_level", "2", "-no-CAstore", "-verify_depth", &settings.depth.to_string()]);
    match &settings.revocations {
        Some(directory) => command.args(["-crl_check_all", "-CApath"]).arg(directory),
        None => command.arg("-no-CApath"),
    };
    command.arg("-CAfile").arg(&settings.authorities).arg(certificate).output().unwrap().status.success()
}

/// Echoes four bytes, and returns the client's name or the error.
fn serve(listener: &TcpListener, settings: &Settings) -> String {
    let mut socket = listener.accept().unwrap().0;
    let mut session = Loader::default().load(settings).unwrap().accept().unwrap();
    let mut buffer = [0; 4096];
    let mut plaintext = Vec::new();
    while plaintext.len() < 4 {
        let length = socket.read(&mut buffer).unwrap();
        assert_ne!(length, 0, "the client closed the connection without an alert");
        let outcome = session.decrypt(&buffer[..length], &mut plaintext);
        let _ = session.send(&mut socket);
        if let Err(why) = outcome {
            assert_eq!(session.peer_name(), None);
            return why.to_string();
        }
    }
    session.encrypt(&[std::io::IoSlice::new(&plaintext)]).unwrap();
    session.send(&mut socket).unwrap();
    session.peer_name().unwrap()
}

/// What the server and the client report: the client's name and "echo", or their errors.
fn handshake(server: &Settings, client: &Settings) -> [String; 2] {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let context = Loader::default().load(client).unwrap();
    std::thread::scope(|scope| {
        let served = scope.spawn(|| serve(&listener, server));
        let echoed = Stream::new(socket, Some(&context)).and_then(|mut stream| {
            let mut echo = String::new();
            stream.write_all(b"echo")?;
            stream.take(4).read_to_string(&mut echo).map(|_| echo)
        });
        [served.join().unwrap(), echoed.unwrap_or_else(|why| why.to_string())]
    })
}

#[track_caller]
fn expect(messages: [String; 2], parts: [&str; 2]) {
    assert!(messages[0].contains(parts[0]) && messages[1].contains(parts[1]), "{messages:#?}");
}

#[test]
fn self_signed_certificates_with_one_name_are_told_apart() {
    let site = Site::new();
    let [first, second, stranger] = ["Anyone"; 3].map(|name| site.root(name));
    expect(site.present(&second, &[&first, &second], |_| {}), ["Anyone", "echo"]);
    expect(
        site.present(&stranger, &[&first, &second], |_| {}),
        ["'Anyone' is not trusted: it is self-signed, and not in /", "does not trust the certificate"],
    );
}

#[test]
fn version_1_certificates_and_every_key_type_are_accepted() {
    let site = Site::new();
    let root = Identity::new(site.0.path(), "root", RSA).unwrap().self_signed_for(CURRENT).unwrap();
    for algorithm in [RSA, ECDSA, "-algorithm EC -pkeyopt ec_paramgen_curve:P-384", "-algorithm ED25519"] {
        let own =
            Identity::new(site.0.path(), "web", algorithm).unwrap().issued_by(&root, CURRENT, "").unwrap();
        let settings = site.settings(&own, &[&root]);
        expect(handshake(&settings, &settings), ["web", "echo"]);
    }
}

#[test]
fn the_validity_period_is_enforced_and_named_on_both_sides() {
    let site = Site::new();
    let root = site.root("root");
    for (validity, why) in [(EXPIRED, "expired on 2020-02-01"), (FUTURE, "is not valid before 2090-01-01")] {
        let own = site.key("web").issued_by(&root, validity, "").unwrap();
        expect(site.present(&own, &[&root], |_| {}), [&format!("peer's TLS certificate 'web' {why}"), why]);
        let listed = site.key("listed").self_signed_for(validity).unwrap();
        expect(site.present(&listed, &[&listed], |_| {}), [why, why]);
        let below = site.issue("below", &listed, "");
        expect(
            site.present(&below, &[&listed], |_| {}),
            [&format!("authority 'listed', which {why}"), "clock"],
        );
        let [server, client] = [&own, &root].map(|own| site.settings(own, &[&root]));
        expect(handshake(&server, &client), ["this host's TLS certificate 'web'", why]);
    }
}

#[test]
fn only_an_authority_can_issue() {
    let site = Site::new();
    let root = site.root("root");
    for extensions in ["", "basicConstraints=CA:FALSE", "basicConstraints=CA:TRUE\nkeyUsage=digitalSignature"]
    {
        let host = site.issue("host", &root, extensions);
        let forged = site.issue("admin", &host, "");
        expect(site.present(&forged, &[&root, &host], |_| {}), ["'host' may not issue it", "does not trust"]);
    }
    let impostor = site.issue("web", &site.root("root"), "");
    expect(site.present(&impostor, &[&root], |_| {}), ["no key of its issuer 'root'", "does not trust"]);
    let foreign = site.issue("web", &site.root("other"), "");
    expect(site.present(&foreign, &[&root], |_| {}), ["its issuer 'other' is not in", "does not trust"]);
}

#[test]
fn a_chain_ends_at_a_listed_root_within_the_depth() {
    let site = Site::new();
    let root = site.root("root");
    let upper = site.issue("upper", &root, AUTHORITY);
    let lower = site.issue("lower", &upper, AUTHORITY);
    let own = site.issue("web", &lower, "");
    let all = [&root, &upper, &lower];
    expect(site.present(&own, &all, |_| {}), ["than the certificate depth, 1, allows", "does not trust"]);
    expect(site.present(&own, &all, |it| it.depth = 2), ["web", "echo"]);
    expect(site.present(&own, &all[1..], |it| it.depth = 2), ["issuer 'root' is not in", "does not trust"]);
    let server = Settings { depth: 2, ..site.settings(&root, &[&root]) };
    expect(handshake(&server, &site.settings(&own, &all)), ["web", "echo"]);

    let last = site.issue("last", &root, "basicConstraints=CA:TRUE,pathlen:0");
    let excess = site.issue("excess", &last, AUTHORITY);
    let own = site.issue("web", &excess, "");
    expect(
        site.present(&own, &[&root, &last, &excess], |it| it.depth = 5),
        ["'last' may not issue", "trust"],
    );
}

#[test]
fn a_root_that_only_the_peer_presents_is_not_trusted() {
    let site = Site::new();
    let root = site.root("root");
    let other = site.root("other");
    let own = site.issue("web", &other, "");
    let client = Settings { certificate: site.0.path().join("chain"), ..site.settings(&own, &[&root]) };
    concatenate(&[&own, &other], &client.certificate).unwrap();
    expect(
        handshake(&site.settings(&root, &[&root]), &client),
        ["'other', which is not trusted", "not trust"],
    );
}

#[test]
fn unknown_critical_extensions_and_weak_signatures_are_named() {
    let site = Site::new();
    let root = site.root("root");
    let own = site.issue("web", &root, "1.2.3.4=critical,ASN1:NULL");
    expect(site.present(&own, &[&root], |_| {}), ["unsupported extension 1.2.3.4", "peer's log"]);
    let own = site.key("web").issued_by(&root, "-days 1 -md sha1", "").unwrap();
    expect(site.present(&own, &[&root], |_| {}), ["unsupported algorithm", "peer's log"]);
}

#[test]
fn revocation_lists_are_required_by_servers_and_used_by_clients() {
    let site = Site::new();
    let root = site.root("root");
    let [good, bad] = ["good", "bad"].map(|name| site.issue(name, &root, ""));
    let directory = site.0.path().join("crl");
    let checked = |settings: &mut Settings| settings.revocations = Some(directory.clone());
    std::fs::create_dir(&directory).unwrap();
    expect(site.present(&good, &[&root], checked), ["has no revocation list of 'root'", "peer's log"]);
    let [server, mut client] = [&bad, &good].map(|own| site.settings(own, &[&root]));
    checked(&mut client);
    expect(handshake(&server, &client), ["good", "echo"]);

    root.publish_revocations(&[&bad], &directory, "").unwrap();
    expect(site.present(&good, &[&root], checked), ["good", "echo"]);
    expect(site.present(&bad, &[&root], checked), ["'bad' was revoked on", "it has been revoked"]);
    expect(handshake(&server, &client), ["it has been revoked", "'bad' was revoked on"]);

    let past = "-crl_lastupdate 20200101000000Z -crl_nextupdate 20200201000000Z";
    root.publish_revocations(&[], &directory, past).unwrap();
    expect(site.present(&good, &[&root], checked), ["list of 'root' has expired", "peer's log"]);
    site.root("root").publish_revocations(&[], &directory, "").unwrap();
    expect(site.present(&good, &[&root], checked), ["has no revocation list of 'root'", "peer's log"]);
}

#[test]
fn an_unusable_file_is_named() {
    let site = Site::new();
    let own = site.root("web");
    let other = site.root("other");
    let good = site.settings(&own, &[&own]);
    let missing = site.0.path().join("missing");
    let damaged = site.0.path().join("damaged");
    std::fs::write(&damaged, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n").unwrap();
    let cut = site.0.path().join("cut");
    std::fs::write(&cut, &std::fs::read(own.key()).unwrap()[..100]).unwrap();
    let with = |adjust: &dyn Fn(&mut Settings)| {
        let mut settings = good.clone();
        adjust(&mut settings);
        Loader::default()
            .load(&settings)
            .unwrap_err()
            .to_string()
            .replace(site.0.path().to_str().unwrap(), "")
    };
    for (message, part) in [
        (with(&|it| it.certificate = missing.clone()), "TLS certificate /missing: the file is missing"),
        (with(&|it| it.key = missing.clone()), "TLS private key /missing: the file is missing"),
        (with(&|it| it.authorities = missing.clone()), "list of authorities /missing: the file is missing"),
        (with(&|it| it.authorities = damaged.clone()), "/damaged: entry 1 is malformed"),
        (with(&|it| it.authorities = cut.clone()), "the file may be truncated"),
        (with(&|it| it.key = cut.clone()), "the file may be truncated"),
        (with(&|it| it.certificate = own.key()), "it holds no certificate"),
        (with(&|it| it.key = own.certificate()), "it holds no unencrypted private key"),
        (with(&|it| it.key = other.key()), "it does not belong to the certificate"),
        (with(&|it| it.key = "/dev/zero".into()), "it is not a regular file"),
        (with(&|it| it.curve = Some("secp521r1".into())), "ec-curve has the unsupported value 'secp521r1'"),
    ] {
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn no_entry_is_lost_to_a_byte_order_mark() {
    let site = Site::new();
    let [server, client] = ["server", "client"].map(|name| site.root(name));
    for path in [server.certificate(), server.key(), client.certificate()] {
        let text = std::fs::read_to_string(&path).unwrap().replace('\n', "\r\n");
        std::fs::write(path, format!("\u{feff}{text}")).unwrap();
    }
    let [first, second] = [&server, &client].map(|own| site.settings(own, &[&server, &client]));
    expect(handshake(&first, &second), ["client", "echo"]);
}

#[test]
fn a_channel_binding_belongs_to_one_connection() {
    let site = Site::new();
    let own = site.root("web");
    let context = Loader::default().load(&site.settings(&own, &[&own])).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let connect = || {
        std::thread::scope(|scope| {
            let server = scope.spawn(|| Stream::accept(listener.accept().unwrap().0, &context).unwrap());
            let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let client = Stream::new(socket, Some(&context)).unwrap();
            assert_eq!(server.join().unwrap().channel_binding(), client.channel_binding());
            client.channel_binding().unwrap()
        })
    };
    assert_ne!(connect(), connect());
}

#[test]
fn changed_files_are_loaded_again() {
    let site = Site::new();
    let own = site.root("web");
    let settings = site.settings(&own, &[&own]);
    let loader = Loader::default();
    let first = loader.load(&settings).unwrap();
    assert!(Arc::ptr_eq(&first, &loader.load(&settings).unwrap()));
    own.self_signed_for(EXPIRED).unwrap();
    assert!(loader.load(&settings).unwrap().check_validity(std::time::SystemTime::now()).is_err());
}

#[test]
fn openssl_connects_with_both_protocol_versions_and_needs_a_certificate() {
    let site = Site::new();
    let root = site.root("root");
    let own = site.issue("web", &root, "");
    let settings = site.settings(&own, &[&root]);
    let request = site.0.path().join("request");
    std::fs::write(&request, "echo").unwrap();
    let identity = format!("-cert {} -key {}", own.certificate().display(), own.key().display());
    for version in ["-tls1_2", "-tls1_3"] {
        for (identity, outcome) in [(&*identity, "web"), ("", "the peer has presented no TLS certificate")] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap();
            let arguments =
                format!("s_client -quiet -verify_return_error {version} {identity} -connect {address}");
            let mut command = Command::new("openssl");
            command.args(arguments.split_whitespace()).arg("-CAfile").arg(root.certificate());
            command.stdin(std::fs::File::open(&request).unwrap());
            std::thread::scope(|scope| {
                scope.spawn(|| command.output().unwrap());
                assert_eq!(serve(&listener, &settings), outcome, "{version}");
            });
        }
    }
}

#[test]
fn the_end_of_an_authority_is_announced() {
    let site = Site::new();
    for (validity, expected) in [(CURRENT, ""), ("-days 3", "tls-expiring"), (EXPIRED, "tls-unusable")] {
        let root = site.key("root").self_signed_for(validity).unwrap();
        let settings = site.settings(&site.issue("host", &root, ""), &[&root]);
        let mut subject = observe::Subject::new(observe::Kind::Cluster, "lab", "");
        tls::Context::raise(Loader::default().load(&settings), &mut subject, "");
        assert_eq!(subject.conditions.iter().map(|raised| &*raised.code).collect::<String>(), expected);
    }
}
