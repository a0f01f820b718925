use super::*;

fn read(text: &str) -> Result<Settings, SettingsError> {
    Settings::of_file(&sbd_file::parse(&conf::decode(text.as_bytes()))?)
}

#[test]
fn the_values_that_distributions_ship_are_the_defaults() {
    let text =
        "## Type: string\n#SBD_DEVICE=\"\"\nSBD_PACEMAKER=yes\nSBD_STARTMODE=always\nSBD_DELAY_START=no
        SBD_WATCHDOG_DEV=/dev/watchdog\nSBD_WATCHDOG_TIMEOUT=5\nSBD_TIMEOUT_ACTION=flush,reboot
        SBD_MOVE_TO_ROOT_CGROUP=auto\nSBD_SYNC_RESOURCE_STARTUP=yes\nSBD_OPTS=\n";
    assert_eq!(read(text).unwrap(), Settings::default());
}

#[test]
fn each_variable_has_its_effect() {
    let text = "\u{feff}SBD_DEVICE=\"/dev/a; /dev/b;\"\r\nSBD_PACEMAKER = 'no'\nSBD_STARTMODE=clean\nSBD_DELAY_START=1
        SBD_WATCHDOG_DEV=/dev/watchdog1\nSBD_WATCHDOG_TIMEOUT=bad\nSBD_WATCHDOG_TIMEOUT=1min\nSBD_TIMEOUT_ACTION=off,noflush";
    let settings = read(text).unwrap();
    assert_eq!(settings.devices, ["/dev/a", "/dev/b"].map(PathBuf::from));
    assert!(!settings.trusts_cluster && settings.needs_clean_start && !settings.flushes);
    assert_eq!((settings.start_delay, settings.timeout_action), (StartDelay::UntilFenced, Reset::PowerOff));
    assert_eq!(
        (settings.watchdog(), settings.watchdog_timeout()),
        (Some("/dev/watchdog1".as_ref()), seconds(60))
    );
    assert_eq!(read("SBD_DELAY_START=2").unwrap().start_delay, StartDelay::Fixed(seconds(2)));
    for off in ["SBD_WATCHDOG=no", "SBD_WATCHDOG_DEV=/dev/null", "SBD_OPTS='-W -W'"] {
        assert_eq!(read(off).unwrap().watchdog(), None, "{off}");
    }
}

#[test]
fn options_take_precedence() {
    let text = "SBD_OPTS=\"-n b -W -P -S 0 -1 9 -d /dev/c\"\nSBD_WATCHDOG=no\nSBD_PACEMAKER=no\nSBD_STARTMODE=clean\nSBD_DEVICE=/dev/a";
    let settings = read(text).unwrap();
    assert!(settings.watchdog().is_some() && settings.trusts_cluster && !settings.needs_clean_start);
    assert_eq!((settings.node.as_str(), settings.timeouts.watchdog_s), ("b", 9));
    assert_eq!(settings.devices, [PathBuf::from("/dev/c")]);
}

#[test]
fn what_is_wrong_is_refused_by_name() {
    for (line, reason) in [
        ("SBD_WATCHDOG_TIMOUT=9", "SBD_WATCHDOG_TIMOUT: this is not a setting"),
        ("SBD_WATCHDOG_TIMEOUT=0", "SBD_WATCHDOG_TIMEOUT: expected at least"),
        ("SBD_WATCHDOG_TIMEOUT=99999999999", "SBD_WATCHDOG_TIMEOUT: expected at least"),
        ("SBD_WATCHDOG_TIMEOUT=5 # default", "without a comment"),
        ("SBD_STARTMODE=Clean", "always or clean"),
        ("SBD_DELAY_START=soon", "yes, no or seconds"),
        ("SBD_TIMEOUT_ACTION=flush reboot", "with a comma"),
        ("SBD_DEVICE=/dev/a,/dev/b", "separate devices with `;`"),
        ("SBD_DEVICE=/dev/a;/dev/a", "listed twice"),
        ("SBD_DEVICE=/a;/b;/c;/d", "at most 3"),
        ("SBD_DEVICE=\"/dev/a", "on one line"),
        ("export SBD_DEVICE=/dev/a", "NAME=VALUE"),
        ("# Devices\rSBD_DEVICE=/dev/a", "NAME=VALUE"),
        ("SBD_OPTS=-Z", "-Z is not supported"),
        ("SBD_OPTS=-x", "SBD_OPTS: unexpected argument '-x'"),
    ] {
        let error = read(&format!("\n{line}")).unwrap_err();
        assert!(error.line == Some(2) && error.reason.contains(reason), "{line}: {error:?}");
    }
    assert!(read("SBD_PACEMAKER=no").unwrap_err().reason.contains("needs SBD_DEVICE"));
}
