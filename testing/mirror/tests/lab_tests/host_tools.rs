//! Tests how udev, df(1), fuser(1) and dd(1) treat a Primary's device.

use std::path::Path;

use fixtures::can_run;
use fixtures::pair::{Pair, PairOptions, quick_resource};

const RULES: [(u8, &str); 2] = [
    (55, include_str!("../../../../crates/lockstep/units/55-lockstep-drbd.rules")),
    (65, include_str!("../../../../crates/lockstep/units/65-lockstep-drbd.rules")),
];

const SYSFS: &str = "/sys/dev/block/$(mountpoint --devno /dev/drbd0)";

/// Returns a pair whose server `drbd0` is Primary, with ext4 on the device.
fn primary(test: &'static str, program: &str) -> Option<Pair> {
    if !Path::new(program).exists() {
        eprintln!("skip {test}: no {program}");
        return None;
    }
    let pair = can_run(test).then(|| Pair::bare(PairOptions::small(&test[..4])))?;
    pair.configure_one("drbd0", &quick_resource());
    let script =
        "drbdadm create-md r0 && drbdadm up r0 && drbdadm primary --force r0 && mkfs.ext4 -q /dev/drbd0";
    pair.lab.inside("drbd0", script);
    Some(pair)
}

#[test]
fn udev_names_a_primary_without_probing_it() {
    let Some(pair) = primary("udev_names_a_primary_without_probing_it", "/bin/udevadm") else { return };
    let run = |script: &str| pair.lab.inside("drbd0", script);
    let event = || run(&format!("udevadm test --action=change {SYSFS} 2>&1"));
    // This hides the rules of a package on the host.
    run("mkdir -p /etc/udev/rules.d && touch /etc/udev/rules.d/55-lockstep-drbd.rules");
    assert!(event().contains("ID_FS_TYPE=ext4"), "the test would not see a probe");
    for (number, rules) in RULES {
        run(&format!("cat > /etc/udev/rules.d/{number}-lockstep-drbd.rules << 'END'\n{rules}END"));
    }
    let output = event();
    assert!(output.contains("SYSTEMD_ALIAS=/dev/drbd0 /dev/drbd/by-res/r0"), "{output}");
    assert!(!output.contains("ID_FS_TYPE=") && !output.contains("SYSTEMD_READY=0"), "{output}");

    // udev holds this lock while it handles an event.
    let node = format!("/dev/$(basename $(realpath {SYSFS}))");
    run(&format!("exec 3< {node} && flock -s 3 && {{ sleep 0.5 & exec 3<&-; drbdadm secondary r0; }}"));
}

#[test]
fn fuser_and_df_show_only_the_users_of_a_primary() {
    let Some(pair) = primary("fuser_and_df_show_only_the_users_of_a_primary", "/bin/fuser") else { return };
    let run = |script: &str| pair.lab.inside("drbd0", script);
    assert_eq!(pair.lab.expect_status("drbd0", "fuser -m /dev/drbd0", 1), "");
    assert_eq!(
        run("sleep 9 < /dev/drbd0 & until fuser -s /dev/drbd0; do :; done; fuser -k /dev/drbd0 | wc -w"),
        "1\n"
    );
    let listed = run("mount /dev/drbd0 /mnt && df --output=source,target | grep drbd | xargs");
    assert_eq!(listed, "/dev/drbd0 /mnt\n");
}

#[test]
fn closing_a_primary_writes_back_and_drops_its_page_cache() {
    let test = "closing_a_primary_writes_back_and_drops_its_page_cache";
    let Some(pair) = primary(test, "/bin/dd") else { return };
    let run = |script: &str| pair.lab.inside("drbd0", &format!("disk=$(drbdadm sh-ll-dev r0); {script}"));
    let write = |word: &str, to: &str| run(&format!("echo {word} | dd bs=4k conv=sync of={to}"));
    // The kernel's own writeback starts only after 30 s.
    let soon = |word: &str, from: &str| {
        run(&format!(
            "for _ in $(seq 100); do dd bs=4k count=1 if={from} | grep -qa {word} && exit; sleep 0.1; done; false"
        ))
    };
    for (round, between) in
        ["! drbdadm secondary r0 < /dev/drbd0", "lockstep drbd upgrade", "drbdadm secondary r0"]
            .iter()
            .enumerate()
    {
        write(&format!("own{round}"), "/dev/drbd0");
        soon(&format!("own{round}"), "$disk iflag=direct");
        soon(&format!("own{round}"), "/dev/drbd0");
        write(&format!("peer{round}"), "$disk oflag=direct");
        soon(&format!("peer{round}"), "/dev/drbd0");
        run(between);
    }
}
