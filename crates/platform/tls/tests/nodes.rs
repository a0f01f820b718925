//! Handshakes between nodes, with authorities like those of `lockstep tls create`, and with an administrator's own.

use std::fs;

use certificates::{CURRENT, ECDSA, Identity};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType, IsCa, KeyPair,
    date_time_ymd,
};
use tempfile::TempDir;
use tls::NodeTls;
use tls::node::{AUTHORITIES_FILE, CONSOLE_AUTHORITY_PREFIX, NODE_AUTHORITY_PREFIX, NODE_FILE};

type Authority = CertifiedIssuer<'static, KeyPair>;
type Change = fn(&mut CertificateParams);

const NOTHING: Change = |_| {};
const EXPIRED: Change = |it| it.not_after = date_time_ymd(2020, 2, 1);
const FUTURE: Change = |it| it.not_before = date_time_ymd(2090, 1, 1);

fn parameters(name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::new(["elsewhere.example".to_owned()]).unwrap();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

fn authority(prefix: &str, id: u32, change: Change) -> Authority {
    let mut parameters = parameters(&format!("{prefix}{id}"));
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    change(&mut parameters);
    CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap()
}

/// The contents of a node.pem.
fn issue(issuer: &Authority, change: Change) -> String {
    let mut parameters = parameters("web");
    let key = KeyPair::generate().unwrap();
    parameters.extended_key_usages = vec![ServerAuth, ClientAuth];
    change(&mut parameters);
    key.serialize_pem() + &parameters.signed_by(&key, issuer).unwrap().pem()
}

struct Node(NodeTls, TempDir);

impl Node {
    fn new(identity: &str, trusted: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(NODE_FILE), identity).unwrap();
        let node = Self(NodeTls::new(directory.path()), directory);
        node.trust(trusted);
        node
    }

    fn trust(&self, authorities: &str) {
        fs::write(self.1.path().join(AUTHORITIES_FILE), authorities).unwrap();
    }

    /// The outcomes with `peer` as the client and as the server: "accepted", or the error.
    fn meet(&self, peer: &Self) -> [String; 2] {
        let own = self.0.context().unwrap();
        let peer = peer.0.context().unwrap();
        [peer.try_handshake(&own), own.try_handshake(&peer)]
            .map(|outcome| outcome.map_or_else(|why| why.to_string(), |()| "accepted".to_owned()))
    }
}

#[track_caller]
fn expect(outcomes: [String; 2], part: &str) {
    assert!(outcomes.iter().all(|outcome| outcome.contains(part)), "{outcomes:#?}");
}

/// Presents `identity` to a node that has a certificate from `root`, and trusts it and `others`.
fn present(identity: &str, root: &Authority, others: &str) -> [String; 2] {
    Node::new(&issue(root, NOTHING), &(root.pem() + others)).meet(&Node::new(identity, &root.pem()))
}

#[test]
fn only_the_listed_authority_makes_a_node_whatever_its_name() {
    let root = authority(NODE_AUTHORITY_PREFIX, 1, NOTHING);
    for (issuer, outcome) in [
        (&root, "accepted"),
        (&authority(NODE_AUTHORITY_PREFIX, 2, NOTHING), "its issuer 'Lockstep node authority 2' is not in /"),
        (&authority(NODE_AUTHORITY_PREFIX, 1, NOTHING), "no key of its issuer 'Lockstep node authority 1'"),
        (
            &authority(CONSOLE_AUTHORITY_PREFIX, 1, NOTHING),
            "its issuer 'Lockstep console authority 1' is not in /",
        ),
    ] {
        expect(present(&issue(issuer, NOTHING), &root, ""), outcome);
    }
}

#[test]
fn the_validity_of_a_certificate_and_of_its_authority_is_enforced() {
    let root = authority(NODE_AUTHORITY_PREFIX, 1, NOTHING);
    for (change, why) in [(EXPIRED, "expired on 2020-02-01"), (FUTURE, "is not valid before 2090-01-01")] {
        expect(present(&issue(&root, change), &root, ""), &format!("peer's TLS certificate 'web' {why}"));
        let other = authority(NODE_AUTHORITY_PREFIX, 2, change);
        let why = format!("authority 'Lockstep node authority 2', which {why}");
        expect(present(&issue(&other, NOTHING), &root, &other.pem()), &why);
        let node = Node::new(&issue(&root, NOTHING), &other.pem());
        expect(node.meet(&Node::new(&issue(&other, NOTHING), &root.pem())), &why);
    }
}

#[test]
fn removing_an_authority_excludes_its_nodes() {
    let [old, new] = [1, 2].map(|id| authority(NODE_AUTHORITY_PREFIX, id, NOTHING));
    let [excluded, node] =
        [&old, &new].map(|root| Node::new(&issue(root, NOTHING), &(old.pem() + &new.pem())));
    expect(node.meet(&excluded), "accepted");
    node.trust(&new.pem());
    expect(node.meet(&excluded), "its issuer 'Lockstep node authority 1' is not in /");
}

#[test]
fn nothing_below_the_authority_can_issue() {
    let root = authority(NODE_AUTHORITY_PREFIX, 1, NOTHING);
    for is_ca in [IsCa::ExplicitNoCa, IsCa::Ca(BasicConstraints::Unconstrained)] {
        let mut parameters = parameters("between");
        parameters.is_ca = is_ca;
        let between = CertifiedIssuer::signed_by(parameters, KeyPair::generate().unwrap(), &root).unwrap();
        expect(present(&(issue(&between, NOTHING) + &between.pem()), &root, ""), "may not issue it");
    }
}

#[test]
fn an_unknown_critical_extension_is_named() {
    let root = authority(NODE_AUTHORITY_PREFIX, 1, NOTHING);
    let identity = issue(&root, |it| {
        it.custom_extensions.push(CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]));
        it.custom_extensions[0].set_criticality(true);
    });
    expect(present(&identity, &root, ""), "unsupported extension 1.2.3.4");
}

/// Only rustls checks the purpose, so this also shows which verifier decides.
#[test]
fn the_purpose_counts_only_below_lockstep_authorities() {
    let changes: [Change; 2] =
        [|it| it.extended_key_usages = vec![ClientAuth], |it| it.extended_key_usages = vec![ServerAuth]];
    for (allowed, change) in changes.into_iter().enumerate() {
        let root = authority(NODE_AUTHORITY_PREFIX, 1, NOTHING);
        let outcomes = present(&issue(&root, change), &root, "");
        assert_eq!(outcomes[allowed], "accepted");
        assert!(outcomes[1 - allowed].contains("not one that `lockstep tls create` issues"), "{outcomes:?}");
        let own = authority("Site authority ", 1, NOTHING);
        expect(present(&issue(&own, change), &own, ""), "accepted");
    }
}

#[test]
fn an_administrators_own_certificates_follow_openssls_rules() {
    let directory = tempfile::tempdir().unwrap();
    let key = |name| Identity::new(directory.path(), name, ECDSA).unwrap();
    let self_signed = key("root").self_signed().unwrap();
    let version_1 = key("web").issued_by(&self_signed, CURRENT, "").unwrap();
    let root = authority(NODE_AUTHORITY_PREFIX, 1, NOTHING);
    let read = |path| fs::read_to_string(path).unwrap();
    for own in [&self_signed, &version_1] {
        let identity = read(own.key()) + &read(own.certificate());
        expect(present(&identity, &root, &read(self_signed.certificate())), "accepted");
        expect(present(&identity, &root, ""), "is not trusted");
    }
}
