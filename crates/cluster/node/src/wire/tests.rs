use std::time::Duration;

use cluster_format::Config;

use super::*;

fn codec(name: u8, key: Option<u8>) -> Codec {
    Codec::new([name; 8], key.map(|key| [key; 32]))
}

fn heartbeat() -> Heartbeat {
    let terms = Config { token: Duration::from_secs(1), ..Config::default() }.terms();
    Heartbeat { sent_ns: 7, terms: Some(terms.into()), reads_terms: true, ..Heartbeat::default() }
}

#[test]
fn decoding_needs_the_same_key_and_cluster_name() {
    let ours = codec(9, Some(1));
    let plain = codec(9, None);
    let sealed = ours.encode_heartbeat(&heartbeat());
    assert_eq!(codec(9, Some(1)).decode_heartbeat(&sealed), Ok(heartbeat()));
    assert_eq!(codec(9, Some(2)).decode_heartbeat(&sealed), Err(DecodeError::Key));
    assert_eq!(codec(8, Some(1)).decode_heartbeat(&sealed), Err(DecodeError::ClusterName));
    assert_eq!(plain.decode_heartbeat(&sealed), Err(DecodeError::Encrypted));
    assert_eq!(ours.decode_heartbeat(&plain.encode_heartbeat(&heartbeat())), Err(DecodeError::Unencrypted));
    assert_eq!(plain.decode_heartbeat(&plain.encode_heartbeat(&heartbeat())), Ok(heartbeat()));
    for at in 0..sealed.len() {
        assert!(ours.decode_heartbeat(&sealed[..at]).is_err());
        let mut changed = sealed.clone();
        changed[at] ^= 1;
        assert!(ours.decode_heartbeat(&changed).is_err(), "byte {at}");
    }
}

#[test]
fn a_heartbeat_without_terms_is_never_accepted() {
    let ours = codec(9, Some(1));
    let decoded = |heartbeat| ours.decode_heartbeat(&ours.encode_heartbeat(&heartbeat));
    assert_eq!(decoded(Heartbeat::default()), Err(DecodeError::ObsoleteRelease));
    assert_eq!(
        decoded(Heartbeat { terms: None, ..heartbeat() }),
        Err(DecodeError::NoTerms { from: Member::default(), has_written: false })
    );
    assert_eq!(ours.decode_heartbeat(&ours.encode_introduction(3)), Err(DecodeError::Introduction));
}

#[test]
fn two_machines_understand_each_other_at_every_step_of_a_change_of_key() {
    for (old, new) in [(Some(1), Some(2)), (None, Some(2)), (Some(1), None)] {
        let a = codec(9, old);
        let b = codec(9, old);
        let stale = codec(9, old);
        let hears = |to: &Codec, from: &Codec| to.unseal(&[], &from.seal(&[], b"x")).is_ok();
        let key = new.map(|key| [key; 32]);
        let steps: [&dyn Fn(&Codec); 3] =
            [&|it| assert!(it.tolerate(key)), &|it| it.switch(Digest::default(), key), &|it| {
                it.stop_tolerating(|_| true)
            }];
        for (step, machine) in steps.iter().flat_map(|step| [(step, &a), (step, &b)]) {
            step(machine);
            assert!(hears(&a, &b) && hears(&b, &a));
        }
        assert!(!hears(&a, &stale) && a.has_key() == new.is_some());
    }
}
