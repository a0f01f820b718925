//! The resync rate means different things in the `syncer` and `disk` sections.

use std::io::Write;

use drbd_conf::{effective, load};

/// The effective `resync-rate` in KiB/s and `c-plan-ahead` in tenths of a second.
fn rate_and_plan(sections: &str) -> (u32, u32) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    let host = |name: &str, number: u8| {
        format!(
            "on {name} {{ device /dev/drbd0; disk /dev/sda; address 10.0.0.{number}:7788; meta-disk internal; }}"
        )
    };
    write!(file, "resource r0 {{ {sections} {} {} }}", host("a", 1), host("b", 2)).unwrap();
    let mut config = load(file.path()).unwrap_or_else(|invalid| panic!("{}", invalid.render(false)));
    effective::expand(&mut config);
    let volume = &config.resources[0].hosts[0].volumes[0];
    let options = effective::disk_options(&volume.disk_options);
    (options.resync_rate_kib_per_s, options.c_plan_ahead_ds)
}

#[test]
fn syncer_rate_is_a_fixed_rate() {
    assert_eq!(rate_and_plan("syncer { rate 30M; }"), (30 << 10, 0));
    assert_eq!(rate_and_plan("syncer { c-plan-ahead 15; rate 30M; }"), (30 << 10, 15));
}

#[test]
fn disk_resync_rate_is_the_controllers_initial_rate() {
    assert_eq!(rate_and_plan("disk { resync-rate 30M; }"), (30 << 10, 20));
    assert_eq!(rate_and_plan(""), (250, 20));
}
