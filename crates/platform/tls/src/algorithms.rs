//! Selects cipher suites and key exchange groups by OpenSSL's names.

use std::sync::LazyLock;

use rustls::SupportedCipherSuite;
use rustls::crypto::ring::{cipher_suite, kx_group};
use rustls::crypto::{CryptoProvider, SupportedKxGroup, WebPkiSupportedAlgorithms};

use crate::error::Error;

#[expect(deprecated, reason = "the provider with post-quantum algorithms needs the far larger AWS-LC")]
pub(crate) fn default_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

pub(crate) static SIGNATURES: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| default_provider().signature_verification_algorithms);

/// The words of a cipher list that match every suite of TLS 1.2 here.
const ALIASES_OF_ALL: &str = "ALL DEFAULT HIGH TLSv1.2 ECDH ECDHE EECDH kECDHE kEECDH";

/// The suites of TLS 1.2, the fastest first, each with its name and the other words that match it.
fn tls12_suites() -> [(SupportedCipherSuite, &'static str); 6] {
    use cipher_suite::{
        TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 as ECDSA_128,
        TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384 as ECDSA_256,
        TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256 as ECDSA_CHACHA,
        TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 as RSA_128, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384 as RSA_256,
        TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256 as RSA_CHACHA,
    };
    [
        (ECDSA_128, "ECDHE-ECDSA-AES128-GCM-SHA256 ECDSA aECDSA AES AES128 AESGCM"),
        (RSA_128, "ECDHE-RSA-AES128-GCM-SHA256 aRSA AES AES128 AESGCM"),
        (ECDSA_256, "ECDHE-ECDSA-AES256-GCM-SHA384 ECDSA aECDSA AES AES256 AESGCM"),
        (RSA_256, "ECDHE-RSA-AES256-GCM-SHA384 aRSA AES AES256 AESGCM"),
        (ECDSA_CHACHA, "ECDHE-ECDSA-CHACHA20-POLY1305 ECDSA aECDSA CHACHA20"),
        (RSA_CHACHA, "ECDHE-RSA-CHACHA20-POLY1305 aRSA CHACHA20"),
    ]
}

/// Evaluates a cipher list in the format of ciphers(1). As there, a word that names no suite matches nothing.
fn select(list: &str) -> Vec<SupportedCipherSuite> {
    let mut chosen: Vec<SupportedCipherSuite> = Vec::new();
    let mut banned: Vec<SupportedCipherSuite> = Vec::new();
    for rule in list.split([':', ',', ' ', ';']) {
        let words = rule.strip_prefix(['!', '-', '+']).unwrap_or(rule);
        let is_matched = |names: &str| {
            words
                .split('+')
                .all(|word| names.split(' ').chain(ALIASES_OF_ALL.split(' ')).any(|it| it == word))
        };
        for (suite, _) in tls12_suites().into_iter().filter(|(_, names)| is_matched(names)) {
            let at = chosen.iter().position(|other| *other == suite);
            match (rule.chars().next(), at) {
                (Some('!'), _) => banned.push(suite),
                (Some('-'), Some(at)) => _ = chosen.remove(at),
                (Some('+'), Some(at)) => chosen[at..].rotate_left(1),
                (Some('-' | '+'), None) | (_, Some(_)) => {}
                (_, None) => chosen.push(suite),
            }
        }
    }
    chosen.retain(|suite| !banned.contains(suite));
    chosen
}

/// The algorithms to offer. As in OpenSSL, the cipher list does not apply to TLS 1.3.
pub(crate) fn provider(cipher_list: Option<&str>, curve: Option<&str>) -> Result<CryptoProvider, Error> {
    let mut cipher_suites = vec![
        cipher_suite::TLS13_AES_128_GCM_SHA256,
        cipher_suite::TLS13_AES_256_GCM_SHA384,
        cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
    ];
    cipher_suites.extend(select(cipher_list.unwrap_or("ALL")));
    let kx_groups: Vec<&'static dyn SupportedKxGroup> = match curve {
        // A client's first message has a key for its first group only, and every peer supports P-256.
        None => vec![kx_group::SECP256R1, kx_group::X25519, kx_group::SECP384R1],
        Some("prime256v1") => vec![kx_group::SECP256R1],
        Some("secp384r1") => vec![kx_group::SECP384R1],
        Some("X25519") => vec![kx_group::X25519],
        Some(other) => return Err(Error::Setting { name: "ec-curve", value: other.to_owned() }),
    };
    Ok(CryptoProvider { cipher_suites, kx_groups, ..default_provider() })
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::{select, tls12_suites};

    #[test]
    fn cipher_lists_select_what_openssl_selects() {
        let name = |words: &'static str| words.split(' ').next().unwrap();
        for list in [
            "AES128:EECDH:EDH:HIGH:!3DES:!RC4:!DES:!MD5:!aNULL:!eNULL",
            "HIGH:!SSLv2",
            "EECDH:EDH:!TLSv1",
            "AES256-SHA",
            "ECDHE+AESGCM:!AES128",
            "!aRSA:ALL",
            "ALL:-AES:AES256",
            "ALL:+CHACHA20:!SHA256:!RSA:@STRENGTH",
            "ECDHE-RSA-AES256-GCM-SHA384,ECDHE-ECDSA-CHACHA20-POLY1305",
        ] {
            let output = Command::new("openssl").args(["ciphers", list]).output().unwrap();
            let theirs = String::from_utf8(output.stdout).unwrap();
            let ours = select(list);
            for (suite, words) in tls12_suites() {
                let is_theirs = theirs.trim().split(':').any(|it| it == name(words));
                assert_eq!(ours.contains(&suite), is_theirs, "{} in {list}", name(words));
            }
        }
    }
}
