use super::Redactor;
use crate::Item;

fn redactor(text: &str) -> Redactor {
    Redactor::learn(&[Item { text: Some(text.into()), ..Item::default() }]).unwrap()
}

#[test]
fn every_form_of_a_secret_is_removed() {
    for text in [
        r#"net { shared-secret "ZZ; \" ZZ"; }"#,
        "net { shared-secret ZZ; }",
        "net { shared-secret ZZ\n}",
        "shared-secret # the \"new\" one\n  \"ZZ\";",
        "# shared-secret\n#   \"ZZ ZZ\";\nprotocol C;",
        "shared-secret \"ZZ;\nshared-secret \"ZZä2\";",
        "shared-secret \"ZZ ZZ",
        "drbdsetup net-options --shared-secret=ZZ",
        "totem {\n\tkey: ZZ ZZ\n}",
        "params login=a \\\n passwd='ZZ ZZ' snmp_priv_passwd=ZZ\\\nZZ secret_key=ZZ token=ZZ",
        "<fencedevice passwd\n=\n\"ZZ ZZ\"/>",
        "<nvpair name=\"password\" id='a>b'\n value=\"ZZ>\nZZ\\\"/>",
        "<!-- <nvpair value='ZZ' id='x' name='apikey'/> -->",
        r#"{"password": "ZZ", "message": "passwd=\"ZZ ZZ\""}"#,
        "    option auth.login.u.password ZZ",
        "//h/s /m cifs username=ZZ,password=ZZ,,ZZ 0 0\n//h/s /m cifs pass=ZZ\n//h/s /m cifs user=a%ZZ",
        r##"<op op-digest="ZZ"/><nvpair name="#digests-all" value="ZZ"/><recipient value="https://h/ZZ"/>"##,
        "https://me:ZZ@ZZ@host/dav",
        "fence_ipmilan -a host -p ZZ --password ZZ",
        "# the old password was ZZ",
        "# -----BEGIN RSA PRIVATE KEY-----\n# ZZ\n# ZZ\n# -----END RSA PRIVATE KEY-----",
        "-----BEGIN OPENSSH PRIVATE KEY-----\nZZ",
        "ZZ\n-----END PRIVATE KEY-----",
    ] {
        let redacted = redactor(text).redact(text);
        assert!(!redacted.contains('Z'), "{text}\nbecame\n{redacted}");
        assert_eq!(redacted.lines().count(), text.lines().count());
    }
}

#[test]
fn what_support_needs_is_kept() {
    let text = "token: 3000\n<totem token=\"3000\"/>\ncram-hmac-alg sha1;\npasswd_script=/bin/p\n\
        WARN the peer's response is wrong: its shared-secret differs\nkeyfile: /etc/corosync/authkey\n\
        ERROR /etc/corosync/authkey: No such file\nvolume-id=0d1f6a3e-5c53-4b53-9d5e-3b1c7a1e2f10\n\
        <nvpair name=\"ip\" value=\"10.0.0.1\"/><nvpair name=\"passwd\" value=\"\"/>";
    assert_eq!(redactor(text).redact(text), text);
}

#[test]
fn learned_secrets_are_removed_in_other_spellings_and_where_they_overlap() {
    let redactor = redactor("<d passwd=\"a&amp;b&quot;c\"/> rw,password=abcdef,ro secret=defghi");
    for text in ["a&b\"c", "a&b\\\"c", "abcdef", "YWJjZGVm", "abcdefghi"] {
        assert_eq!(redactor.redact(&format!("x{text}y")), "x[REDACTED]y");
    }
}

#[test]
fn hostile_text_causes_no_panic() {
    let parts =
        ["shared-secret", "passwd", "token", "=", ":", "\"", "'", "\\", "\n", " ", "#", "ä", "\u{a0}", ";"];
    let mut random = fastrand::Rng::with_seed(1);
    let redactor = redactor("");
    for _ in 0..2000 {
        let text: String = (0..12).map(|_| parts[random.usize(..parts.len())]).collect();
        assert!(
            super::find(&super::SECRETS, &text).into_iter().all(|value| text.get(value).is_some()),
            "{text}"
        );
        redactor.redact(&text);
    }
}
