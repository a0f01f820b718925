//! The calling side, opposite a server that has no certificate.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};

use gluster_format::record::mark;
use gluster_format::rpc::{AcceptError, Message, Reply};
use gluster_format::xdr::Reader;
use tempfile::TempDir;
use tls::node::{NODE_FILE, REQUIRED_FILE};

use super::*;
use crate::glusterd::host::System;

fn serve(mut stream: TcpStream, secret: &Secret, calls: &Sender<u32>, unknown: Option<AcceptError>) {
    let mut auth = None;
    while let Ok(record) = gluster_rpc::client::receive(&mut stream) {
        let mut from = Reader::new(&record);
        let Ok(Message::Call(call)) = Message::read(&mut from) else { panic!("not a call") };
        let procedure = call.procedure.2;
        let parts = read_parts(from).unwrap();
        let mut results = Vec::new();
        calls.send(procedure).unwrap();
        let mut outcome = Ok(());
        match (procedure, unknown) {
            (HELLO, _) => {
                let auth = auth.insert(SessionAuth::new(secret, &parts[1], b"nonce", None));
                write_parts(&[b"nonce", &auth.proof()], &mut results);
            }
            (RAFT | REQUEST, _) => {
                let auth = auth.as_mut().unwrap();
                assert!(auth.verify_call(procedure, &parts[1], &parts[0]));
                write_parts(&[&auth.sign_reply(b""), b""], &mut results);
            }
            (_, Some(why)) => outcome = Err(why),
            (_, None) => return,
        }
        let mut reply = Vec::new();
        Reply { xid: call.xid, outcome }.write(&mut reply);
        reply.extend(results);
        stream.write_all(&[&mark(reply.len())[..], &reply].concat()).unwrap();
    }
}

/// Returns a route to a new server, the caller's TLS directory, and the procedures that arrive. The server answers
/// other procedures with `unknown`, or else closes the connection.
fn start(secret: Secret, unknown: Option<AcceptError>) -> (Route, TempDir, Receiver<u32>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let directory = tempfile::tempdir().unwrap();
    let to = listener.local_addr().unwrap();
    let (sender, calls) = channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let secret = secret.clone();
            let sender = sender.clone();
            std::thread::spawn(move || serve(stream.unwrap(), &secret, &sender, unknown));
        }
    });
    let node_tls = Box::leak(Box::new(tls::NodeTls::new(directory.path())));
    (
        Route { host: std::sync::Arc::new(System), to, from: None, secure_access: None, node_tls },
        directory,
        calls,
    )
}

#[test]
fn an_open_connection_in_the_clear_follows_the_mode() {
    let secret = Secret::new();
    let (route, directory, calls) = start(secret.clone(), Some(AcceptError::Procedure));
    let mut link = PeerConnection::open(route, Uuid::nil(), &secret).unwrap();
    let mut send = |bytes| {
        let sent = link.call(RAFT, &vec![0; bytes]);
        (sent.err().map(|why| why.to_string()), Vec::from_iter(calls.try_iter()))
    };
    assert_eq!(send(1), (None, vec![HELLO, RAFT]));
    assert_eq!(send(1 << 20), (None, vec![RAFT]));
    std::fs::write(directory.path().join(NODE_FILE), "").unwrap();
    assert_eq!(send(1), (None, vec![STARTTLS, HELLO, RAFT]));
    assert_eq!(send(1 << 20), (None, vec![STARTTLS, HELLO, REQUEST, RAFT]));
    std::fs::write(directory.path().join(REQUIRED_FILE), "").unwrap();
    assert_eq!(send(1), (Some(tls::Error::PeerInClear.to_string()), vec![STARTTLS]));
}

#[test]
fn no_other_failure_sends_the_secret_in_the_clear() {
    for unknown in [None, Some(AcceptError::Program), Some(AcceptError::System)] {
        let (route, directory, calls) = start(Secret::new(), unknown);
        std::fs::write(directory.path().join(NODE_FILE), "").unwrap();
        assert!(send_invitation(route, &Invitation::new(Uuid::nil(), Secret::new())).is_err());
        assert_eq!(Vec::from_iter(calls.try_iter()), [STARTTLS]);
    }
}
