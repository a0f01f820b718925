//! The table of `mount.gfs2` against the original's own lists, and what it makes of lines of fstab.

use std::io::Read;

use mount_options::gfs2;

#[track_caller]
fn assert_classified(names: &[&str], least: usize) {
    assert!(names.len() >= least, "only {names:?} were found");
    let missing: Vec<_> = names.iter().filter(|name| gfs2::TABLE.support(name).is_none()).collect();
    assert!(missing.is_empty(), "no class for {missing:?}");
}

#[test]
fn every_option_of_gfs2_5_has_a_class() {
    let path = "/usr/share/man/man5/gfs2.5.gz";
    // `lockstep links` diverts the original to the second path.
    let Ok(packed) = std::fs::read(path).or_else(|_| std::fs::read(format!("{path}.distrib"))) else {
        return eprintln!("skip every_option_of_gfs2_5_has_a_class: no {path}");
    };
    let mut page = String::new();
    flate2::read::GzDecoder::new(&packed[..]).read_to_string(&mut page).unwrap();
    let section = page.split("\n.SH ").find(|section| section.starts_with("MOUNT OPTIONS")).unwrap();
    let entries = section.split("\n.TP\n\\fB").skip(1);
    let names: Vec<&str> = entries.filter_map(|entry| entry.split(['=', '\\']).next()).collect();
    assert_classified(&names, 19);
}

#[test]
fn options_of_the_kernels_gfs2_that_its_manual_omits_have_a_class() {
    let names = "hostdata ignore_local_fs localcaching debug nodebug upgrade noacl noquota nosuiddir nodiscard \
                 nobarrier norgrplvb noloccookie";
    assert_classified(&names.split(' ').collect::<Vec<_>>(), 13);
}

#[test]
fn tuning_is_accepted_without_effect() {
    assert_eq!(gfs2::TABLE.read("acl,rgrplvb,statfs_percent=5,nobarrier,data=writeback").count(), 0);
}

#[test]
fn unsupported_options_are_refused_by_name() {
    for option in ["noacl", "suiddir", "meta"] {
        let message = gfs2::TABLE.read(option).next().unwrap().unwrap_err().to_string();
        assert!(message.starts_with(&format!("mount option {option} is unsupported: ")), "{message}");
    }
}

#[test]
fn help_states_every_class() {
    let help =
        mount_options::command("mount.gfs2", "The device", &gfs2::TABLE).term_width(0).render_long_help();
    let help = help.to_string();
    for text in
        ["commit=SECONDS", "Accepted, and needs no effect: it only trades", "`suiddir`: Unsupported: "]
    {
        assert!(help.contains(text), "{text} in {help}");
    }
}
