//! dlm.conf.

use cluster_conf::{DlmArguments, DlmSettings};

fn read(text: &str, overrides: &[(&str, &str)]) -> Result<DlmSettings, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    DlmSettings::read(&conf::FileSystem, file.path(), overrides).map_err(|why| why.to_string())
}

#[test]
fn the_command_line_replaces_the_file() {
    let text = "# a comment\nport = 7\nenable_fencing=0\nprotocol=sctp\nlog_debug\n";
    let settings = read(text, &[("protocol", "tcp"), ("enable_fencing", "1")]).unwrap();
    assert_eq!((settings.port, settings.enable_fencing, settings.is_tcp_forced), (7, true, true));
}

#[test]
fn what_is_unsupported_or_wrong_is_refused_by_name() {
    for (line, expected) in [
        ("protocol=sctp", "protocol=sctp is unsupported"),
        ("plock_ownership=1", "plock_ownership=1 is unsupported"),
        ("lockspace data nodir=1", "nodir=1 is unsupported"),
        ("master data node=1 weight=2", "`master` is unsupported"),
        ("node id=1 mark=3", "mark=3 is unsupported"),
        ("enable_fenceing=0", "did you mean `enable_fencing`"),
        ("# old Mac\renable_fencing=0", "not with CR alone"),
        ("port=70000", "from 1 to 65535"),
        ("connect pdu node=1", "must follow `device pdu`"),
    ] {
        let why = read(&format!("\n{line}\n"), &[]).unwrap_err();
        assert!(why.contains(":2: ") && why.contains(expected), "{why}");
    }
}

#[test]
fn devices_with_one_base_name_are_one_method() {
    let text = "device pdu:1 a ip=1\nconnect pdu:1 node=1 port=4\n\ndevice pdu:2 b\nconnect pdu:2 node=1\n\n\
                device san c\nconnect san node=1\nunfence san\n";
    let fencing = read(text, &[]).unwrap().fencing;
    let programs = |node| -> Vec<Vec<String>> {
        fencing
            .methods(node)
            .into_iter()
            .map(|method| method.into_iter().map(|agent| agent.program).collect())
            .collect()
    };
    assert_eq!(programs(1), [vec!["a", "b"], vec!["c"]]);
    assert_eq!(programs(2), [["dlm_stonith"]]);
    assert_eq!(fencing.methods(1)[0][0].arguments, ["ip=1", "node=1", "port=4"]);
    assert_eq!(fencing.unfencing(1)[0].program, "c");
}

#[test]
fn protocols_have_numbers_and_any_case() {
    for (value, is_tcp_forced) in [("0", true), ("TCP", true), ("2", false), ("Detect", false)] {
        assert_eq!(
            read(&format!("protocol={value}\n"), &[]).unwrap().is_tcp_forced,
            is_tcp_forced,
            "{value}"
        );
    }
    for value in ["1", "SCTP"] {
        assert!(read(&format!("protocol={value}\n"), &[]).unwrap_err().contains("sctp is unsupported"));
    }
}

/// This node would otherwise run without fencing, and the kernel nodes with it.
#[test]
fn an_indented_setting_is_refused() {
    let why = read("  # a comment\n \t\n  enable_fencing=0\n", &[]).unwrap_err();
    assert!(why.contains(":3: ") && why.contains("indented"), "{why}");
}

/// `ocf:pacemaker:controld` would wait for ever for a daemon that stays in the foreground.
#[test]
fn daemon_debug_keeps_the_daemon_in_the_foreground_only_from_the_command_line() {
    let in_file = read("daemon_debug=1\n", &[]).unwrap();
    assert_eq!((in_file.daemon_debug, in_file.foreground), (true, false));
    assert!(read("", &[("daemon_debug", "1")]).unwrap().foreground);
}

#[test]
fn flags_are_bundled_or_followed_by_a_value() {
    let words = "-DP -K 0 --foreground 1 -q0 -s 0".split(' ').map(Into::into).collect();
    assert_eq!(
        DlmArguments::parse(words).unwrap().overrides(),
        [
            ("daemon_debug", "1"),
            ("foreground", "1"),
            ("plock_debug", "1"),
            ("log_debug", "0"),
            ("enable_startup_fencing", "0"),
            ("enable_quorum_fencing", "0")
        ]
    );
}
