use std::path::Path;
use std::sync::mpsc;

use super::*;
use crate::host::System;

/// A node whose certificate is self-signed, and shared by all nodes of the same `cluster`.
fn node(root: &Path, cluster: &str, mode: Mode, key: Option<u8>) -> Channels {
    let directory = tempfile::tempdir_in(root).unwrap().keep();
    let shared = root.join(cluster);
    if !shared.exists() {
        let made = rcgen::generate_simple_self_signed([cluster.to_owned()]).unwrap();
        std::fs::write(&shared, made.signing_key.serialize_pem() + &made.cert.pem()).unwrap();
    }
    for file in ["ca.pem", "node.pem", "required"].iter().take(mode as usize + 1) {
        std::fs::copy(&shared, directory.join(file)).unwrap();
    }
    Channels::new(
        Arc::new(System::default()),
        Arc::new(Codec::new(Default::default(), key.map(|key| [key; 32]))),
        Box::leak(NodeTls::new(directory).into()),
    )
}

/// Whether an exchange has used TLS, or `None` if the server has received no message.
fn exchange(client: Channels, server: Channels) -> Option<bool> {
    let listener = server.network.listen(([127, 0, 0, 1], 0).into()).unwrap();
    let address = listener.address();
    let large = "x".repeat(100_000);
    let sent = large.clone();
    let caller = std::thread::spawn(move || {
        let mut channel = client.handshake(
            client.network.connect(Source::Any, address, CONNECT_TIMEOUT)?,
            Side::Client,
            None,
        )?;
        channel.to.send(&"first")?;
        channel.to.send(&sent)?;
        channel.from.receive::<String>()
    });
    let (socket, from) = listener.accept().unwrap();
    let (done, accepted) = mpsc::channel();
    Arc::new(Admission::default())
        .spawn(socket, from, move |socket, ticket| _ = done.send(server.accept(socket, ticket)));
    let mut channel = accepted.recv().unwrap().ok()?;
    assert_eq!(channel.from.receive::<String>().ok()?, "first");
    assert!(channel.from.receive::<String>().unwrap() == large);
    channel.to.send(&"answer").unwrap();
    assert_eq!(caller.join().unwrap().unwrap(), "answer");
    Some(channel.to.uses_tls())
}

#[test]
fn without_a_key_an_unprivileged_caller_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let node = || node(root.path(), "own", Mode::Off, None);
    assert_eq!(exchange(node(), node()), None);
}

#[test]
fn only_a_peer_with_the_same_key_can_read_messages() {
    let root = tempfile::tempdir().unwrap();
    let node = |key| node(root.path(), "own", Mode::Off, Some(key));
    assert_eq!([exchange(node(1), node(1)), exchange(node(1), node(2))], [Some(false), None]);
}

#[test]
fn tls_is_used_where_both_have_it_and_a_requirement_never_falls_back() {
    let root = tempfile::tempdir().unwrap();
    let modes = [Mode::Off, Mode::Preferred, Mode::Required];
    let node = |mode| node(root.path(), "own", mode, Some(1));
    let clear = Some(false);
    let tls = Some(true);
    assert_eq!(
        modes.map(|client| modes.map(|server| exchange(node(client), node(server)))),
        [[clear, clear, None], [clear, tls, tls], [None, tls, tls]]
    );
}

#[test]
fn the_certificate_of_another_cluster_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let node = |cluster| node(root.path(), cluster, Mode::Preferred, Some(1));
    assert_eq!(exchange(node("own"), node("other")), None);
}
