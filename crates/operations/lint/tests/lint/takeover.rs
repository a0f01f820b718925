//! `--takeover`: what stands in the way, and of which product.

use std::os::unix::fs::PermissionsExt;

use lint::{Code, Host, Product, Severity};

use crate::scratch::Scratch;

const MIRROR: &str = "resource r0 {\n device /dev/drbd0; disk /dev/vdb; meta-disk internal;\n \
    handlers { fence-peer \"/opt/fence r0; echo done\"; }\n \
    on a { address 10.0.0.1:7788; }\n on b { address 10.0.0.2:7788; }\n}\n";

const CLUSTER: &str = "totem {\n version: 2\n secauth: on\n}\nquorum {\n two_node: 1\n}\nnodelist {\n \
    node {\n nodeid: 1\n ring0_addr: 10.0.0.1\n }\n node {\n nodeid: 2\n ring0_addr: 10.0.0.2\n }\n}\n";

const RESOURCES: &str = "primitive web systemd:web@site\nprimitive db ocf:heartbeat:pgsql\n\
    primitive power stonith:fence_ipmilan params pcmk_host_list=\"a b\"\n";

const HOST_FILES: [&str; 7] = [
    "dev/fuse",
    "dev/loop-control",
    "opt/fence",
    "etc/corosync/authkey",
    "usr/lib/systemd/system/web@.service",
    "usr/lib/ocf/resource.d/heartbeat/pgsql",
    "usr/sbin/fence_ipmilan",
];

fn site() -> (Scratch, Scratch) {
    let mut root = Scratch::empty();
    let mut host = Scratch::empty();
    root.write("etc/drbd.conf", MIRROR);
    root.write("etc/corosync/corosync.conf", CLUSTER);
    root.write("etc/crm.conf", RESOURCES);
    root.write("etc/fstab", "s1:/v /mnt glusterfs _netdev 0 0\n");
    host.write("proc/sys/kernel/osrelease", "5.14.0-427.el9.x86_64\n");
    for file in HOST_FILES {
        host.write(file, "");
        std::fs::set_permissions(host.path(file), PermissionsExt::from_mode(0o755)).unwrap();
    }
    (root, host)
}

/// Runs `lint --takeover` on test fixtures. Returns the verdict text for each upstream system, such as DRBD
/// or GlusterFS, that Lockstep cannot take over.
fn refused(root: &Scratch, host: &Scratch) -> Vec<String> {
    let report = lint::check_takeover(&root.path(""), &Host::at(&host.path("")));
    assert_eq!(Vec::from_iter(report.products.iter().map(|verdict| verdict.product)), Product::ALL);
    report.products.iter().filter(|verdict| !verdict.can_be_taken_over).map(ToString::to_string).collect()
}

#[test]
fn each_missing_requirement_refuses_its_products() {
    let (root, host) = site();
    assert_eq!(refused(&root, &host), [""; 0]);
    let expected: [(&[&str], &str); 7] = [
        (&["drbd", "gluster"], "/dev/fuse"),
        (&["drbd"], "/dev/loop-control"),
        (&["drbd"], "/opt/fence, which the fence-peer handler runs"),
        (&["cluster"], "/etc/corosync/authkey"),
        (&["cluster"], "systemd:web@site"),
        (&["cluster"], "ocf:heartbeat:pgsql"),
        (&["cluster"], "stonith:fence_ipmilan"),
    ];
    for (file, (products, reason)) in HOST_FILES.into_iter().zip(expected) {
        let (root, host) = site();
        std::fs::remove_file(host.path(file)).unwrap();
        let report = lint::check_takeover(&root.path(""), &Host::at(&host.path("")));
        let is_device_or_key = ["dev/", "etc/"].iter().any(|directory| file.starts_with(directory));
        let code = if is_device_or_key { Code::HostUnfit } else { Code::ProgramMissing };
        assert!(report.findings.iter().any(|found| (found.code, found.severity) == (code, Severity::Error)));
        let verdicts = refused(&root, &host);
        assert_eq!(Vec::from_iter(verdicts.iter().map(|line| line.split(':').next().unwrap())), products);
        assert!(verdicts.iter().all(|line| line.contains(reason)), "{verdicts:?}");
    }
    host.replace("osrelease", "5.14.0", "4.18.0");
    let verdicts = refused(&root, &host);
    assert!(verdicts.len() == 3 && verdicts.iter().all(|line| line.contains("Linux 4.18")), "{verdicts:?}");
}

#[test]
fn a_program_that_one_of_our_agents_runs_is_required() {
    for (agent, program) in [("stonith:fence_openstack", "curl"), ("ocf:lockstep:IPaddr2", "ip")] {
        let (root, mut host) = site();
        root.replace("crm.conf", "ocf:heartbeat:pgsql", agent);
        let verdicts = refused(&root, &host);
        assert!(matches!(&verdicts[..], [only] if only.contains(&format!(": {program}, "))), "{verdicts:?}");
        let path = format!("usr/bin/{program}");
        host.write(&path, "");
        std::fs::set_permissions(host.path(&path), PermissionsExt::from_mode(0o755)).unwrap();
        assert_eq!(refused(&root, &host), [""; 0]);
    }
}

#[test]
fn what_is_not_served_is_a_note_and_refuses_a_takeover() {
    for (file, old, new, product, reason) in [
        ("drbd.conf", "handlers", "options { quorum majority; } handlers", "drbd", "quorum"),
        ("drbd.conf", "handlers", "net { rr-conflict retry-connect; } handlers", "drbd", "rr-conflict"),
        ("corosync.conf", "two_node: 1", "allow_downscale: 1", "cluster", "allow_downscale"),
        ("corosync.conf", " nodeid: 2\n", "", "cluster", "without nodeid"),
        ("corosync.conf", "nodelist", "nodes", "cluster", "no nodelist"),
    ] {
        let (root, host) = site();
        root.replace(file, old, new);
        assert_eq!(
            root.find(Code::Unsupported).map(|finding| finding.severity),
            Some(Severity::Note),
            "{new}"
        );
        let [verdict] = &refused(&root, &host)[..] else { panic!("{new}: {:?}", refused(&root, &host)) };
        assert!(verdict.starts_with(product) && verdict.contains(reason), "{verdict}");
    }
}

#[test]
fn a_file_that_was_not_checked_refuses_its_product() {
    let (mut root, host) = site();
    root.replace("drbd.conf", "}\n on b", "\n on b");
    root.write("var/lib/glusterd/vols/v/info", b"\0");
    let verdicts = refused(&root, &host);
    assert_eq!(
        Vec::from_iter(verdicts.iter().map(|line| line.split(':').next().unwrap())),
        ["drbd", "gluster"]
    );
}

#[test]
fn the_output_ends_with_one_line_for_each_product() {
    let mut root = Scratch::empty();
    root.write("etc/corosync/corosync.conf", CLUSTER.replace("secauth: on", "transport: iba"));
    let run = |options: &[&str]| {
        lint::run(options.iter().map(Into::into).chain([root.path("").into()]).collect(), false)
    };
    let (status, output) = run(&["--takeover"]);
    let lines: Vec<_> = output.lines().rev().skip(1).take(4).collect();
    assert_eq!((status, lines[3]), (2, "drbd: can be taken over (not configured)"));
    assert!(
        lines[0].starts_with("cluster: cannot be taken over: totem.transport: iba is unsupported"),
        "{output}"
    );
    assert!(output.ends_with("dlm: can be taken over (not configured)\n"), "{output}");
    let json: serde_json::Value = serde_json::from_str(&run(&["--takeover", "--json"]).1).unwrap();
    assert_eq!(json["products"][3]["can_be_taken_over"], false);
    assert!(run(&[]).0 < 2);
}

const SHARED: &str = "primitive dlm ocf:pacemaker:controld\nclone dlms dlm\n\
    primitive fs ocf:lockstep:Filesystem params device=/dev/sdb directory=/shared fstype=gfs2\nclone shared fs\n";

const VOLUME_GROUP: &str = "primitive locks ocf:heartbeat:lvmlockd\n\
    primitive lv ocf:heartbeat:LVM-activate params vgname=vg vg_access_mode=lvmlockd\n";

/// The verdicts against `gfs2` and `dlm` for a cluster with a shared GFS2, more resources, and more files.
fn refused_beside(resources: &str, files: &[(&str, &str)]) -> Vec<String> {
    let (mut root, host) = site();
    root.write("etc/crm.conf", format!("{SHARED}{resources}"));
    files.iter().for_each(|(path, text)| root.write(path, text));
    refused(&root, &host).into_iter().filter(|line| !line.starts_with("cluster")).collect()
}

#[test]
fn other_users_of_the_kernels_dlm_are_named() {
    for (resources, name) in [
        (VOLUME_GROUP, "locks (lvmlockd)"),
        ("primitive c ocf:heartbeat:clvm\n", "c (clvm)"),
        ("primitive o Filesystem params device=/dev/sdc directory=/o fstype=ocfs2\n", "o (Filesystem)"),
        ("primitive md Raid1 params raiddev=/dev/md0\nclone mds md\n", "md (Raid1)"),
    ] {
        let verdicts = refused_beside(resources, &[]);
        let [gfs2, dlm] = &verdicts[..] else { panic!("{verdicts:?}") };
        assert!(gfs2.starts_with("gfs2: cannot") && gfs2.contains(name), "{gfs2}");
        assert!(
            dlm.starts_with(&format!("dlm: cannot be taken over: {name} needs the kernel's DLM")),
            "{dlm}"
        );
    }
}

#[test]
fn what_needs_no_kernel_dlm_does_not_keep_the_lock_manager_from_being_replaced() {
    let sanlock = ("etc/lvm/backup/vg", "vg {\n\tlock_type = \"sanlock\"\n}\n");
    assert_eq!(refused_beside(VOLUME_GROUP, &[sanlock]), [""; 0]);
    let exclusive =
        "primitive lv LVM-activate params vgname=vg vg_access_mode=system_id\nprimitive md Raid1\n";
    assert_eq!(refused_beside(exclusive, &[]), [""; 0]);
    // Corosync stays, and with it the settings that Lockstep's cluster daemon lacks.
    let corosync = CLUSTER.replace("two_node: 1", "allow_downscale: 1");
    assert_eq!(refused_beside("", &[("etc/corosync/corosync.conf", &corosync)]), [""; 0]);
}

#[test]
fn a_shared_volume_group_is_found_without_a_cib() {
    let (mut root, host) = site();
    std::fs::remove_file(root.path("etc/crm.conf")).unwrap();
    root.write("etc/fstab", "/dev/vg/lv /shared gfs2 _netdev 0 0\n");
    root.write("etc/lvm/backup/vg", "vg {\n\tlock_type = \"dlm\"\n}\n");
    assert_eq!(refused(&root, &host), [""; 0]);
    root.write("etc/lvm/lvm.conf", "global {\n\tuse_lvmlockd = 1\n}\n");
    let verdicts = refused(&root, &host);
    assert!(
        verdicts.len() == 3 && verdicts.iter().all(|line| line.contains("a shared volume group")),
        "{verdicts:?}"
    );
}

#[test]
fn dlm_conf_counts_only_against_the_lock_manager() {
    let (mut root, host) = site();
    root.write("etc/dlm/dlm.conf", "post_join_delay=10\n");
    assert_eq!(refused(&root, &host), [""; 0]);
    root.write("etc/dlm/dlm.conf", "protocol=sctp\n");
    let [verdict] = &refused(&root, &host)[..] else { panic!("{:?}", refused(&root, &host)) };
    assert!(verdict.starts_with("dlm: cannot") && verdict.contains("protocol"), "{verdict}");
}

#[test]
fn an_unreadable_dlm_conf_refuses_the_lock_manager() {
    let (mut root, host) = site();
    root.write("etc/dlm/dlm.conf", b"\0");
    let [verdict] = &refused(&root, &host)[..] else { panic!("{:?}", refused(&root, &host)) };
    assert!(verdict.starts_with("dlm: cannot"), "{verdict}");
}

const FSTAB: (&str, &str) = ("etc/fstab", "/dev/sdb /shared gfs2 _netdev 0 0\n");

/// The file and the reason of each error in a site with more files. Asserts that they count only against `dlm`.
#[track_caller]
fn controld_errors(files: &[(&str, &str)]) -> Vec<String> {
    let (mut root, host) = site();
    files.iter().for_each(|(path, text)| root.write(path, text));
    let report = lint::check_takeover(&root.path(""), &Host::at(&host.path("")));
    let errors = report.findings.iter().filter(|finding| finding.code == Code::Unsupported);
    let errors = Vec::from_iter(errors.map(|finding| format!("{}: {}", finding.file, finding.reason)));
    let refused = report.products.iter().filter(|verdict| !verdict.can_be_taken_over);
    assert_eq!(
        Vec::from_iter(refused.map(|verdict| verdict.product)),
        Vec::from_iter(errors.first().map(|_| Product::Dlm))
    );
    errors
}

#[track_caller]
fn assert_controld_refuses(files: &[(&str, &str)], file: &str, reason: &str) {
    let errors = controld_errors(files);
    let [error] = &errors[..] else { panic!("{errors:?}") };
    assert!(error.contains(&format!("{file}: Lockstep's dlm_controld")) && error.contains(reason), "{error}");
}

fn controld_with(args: &str) -> String {
    format!("{RESOURCES}primitive dlm ocf:pacemaker:controld params args=\"{args}\"\nclone dlms dlm\n")
}

#[test]
fn the_arguments_of_a_controld_resource_are_checked() {
    for (args, reason) in [
        ("-s 0 -o 1", "plock_ownership=1"),
        ("-s 0 -r sctp", "protocol=sctp"),
        ("--enable_fenceing 0", "--enable_fenceing"),
        ("-V", "only print"),
    ] {
        assert_controld_refuses(&[("etc/crm.conf", &controld_with(args))], "crm.conf", reason);
    }
    let sctp = ("etc/dlm/dlm.conf", "protocol=sctp\n");
    assert_controld_refuses(&[("etc/crm.conf", &controld_with("-s 0")), sctp], "dlm.conf", "protocol=sctp");
    assert_eq!(controld_errors(&[("etc/crm.conf", &controld_with("-K 1 -q0 -r tcp")), sctp]), [""; 0]);
}

#[test]
fn the_options_of_dlm_service_are_checked_if_it_starts_the_daemon() {
    let resources = controld_with("-s 0");
    let enabled = ("etc/systemd/system/multi-user.target.wants/dlm.service", "");
    for file in ["etc/default/dlm", "etc/sysconfig/dlm"] {
        let options = (file, "DLM_CONTROLD_OPTS=\"--plock_ownership 1\"\n");
        assert_controld_refuses(&[options], file, "plock_ownership=1");
        assert_eq!(controld_errors(&[options, ("etc/crm.conf", &resources)]), [""; 0]);
        assert_controld_refuses(&[options, ("etc/crm.conf", &resources), enabled], file, "plock_ownership=1");
        assert_eq!(controld_errors(&[(file, "#DLM_CONTROLD_OPTS=\"-o 1\"\n"), FSTAB]), [""; 0]);
    }
}

#[test]
fn rrp_mode_selects_sctp_and_a_second_link_does_not() {
    let links = CLUSTER
        .replace("10.0.0.1\n", "10.0.0.1\n ring1_addr: 10.0.1.1\n")
        .replace("10.0.0.2\n", "10.0.0.2\n ring1_addr: 10.0.1.2\n");
    assert_eq!(controld_errors(&[("etc/corosync/corosync.conf", &links), FSTAB]), [""; 0]);
    let passive = links.replace("version: 2", "version: 2\n rrp_mode: passive");
    let corosync = ("etc/corosync/corosync.conf", passive.as_str());
    assert_controld_refuses(&[corosync, FSTAB], "corosync.conf", "SCTP");
    assert_eq!(controld_errors(&[corosync]), [""; 0], "nothing uses the DLM");
    assert_eq!(controld_errors(&[corosync, FSTAB, ("etc/dlm/dlm.conf", "protocol=tcp\n")]), [""; 0]);
    assert_eq!(controld_errors(&[corosync, ("etc/crm.conf", &controld_with("-r tcp"))]), [""; 0]);
}

#[test]
fn the_syntax_of_drbd_9_gives_a_warning_unless_it_has_a_third_node() {
    let (root, host) = site();
    root.replace("drbd.conf", "\n on b", "\n connection-mesh { hosts a b; }\n on b");
    let verdict = |root: &Scratch| {
        let report = lint::check_takeover(&root.path(""), &Host::at(&host.path("")));
        assert!(report.findings.iter().any(|finding| finding.code == Code::DrbdVersion9));
        report.products.iter().any(|verdict| verdict.product == Product::Drbd && verdict.can_be_taken_over)
    };
    assert!(verdict(&root));
    root.replace("drbd.conf", "hosts a b; }", "hosts a b c; }\n on c { node-id 2; }");
    assert!(!verdict(&root));
}

/// The warnings about GFS2's limits for a site with more files, on a host with `kernel` and SELinux's `enforce`.
fn limits(kernel: &str, enforce: &str, files: &[(&str, &str)]) -> Vec<String> {
    let (mut root, mut host) = site();
    files.iter().for_each(|(path, text)| root.write(path, text));
    host.replace("osrelease", "5.14.0", kernel);
    host.write("sys/fs/selinux/enforce", enforce);
    assert_eq!(root.find(Code::TakeoverLimit), None);
    let report = lint::check_takeover(&root.path(""), &Host::at(&host.path("")));
    assert!(
        report.products.iter().all(|verdict| verdict.product != Product::Gfs2 || verdict.can_be_taken_over)
    );
    let found = report.findings.into_iter().filter(|finding| finding.code == Code::TakeoverLimit);
    found
        .inspect(|finding| assert_eq!(finding.severity, Severity::Warning))
        .map(|finding| finding.reason)
        .collect()
}

#[test]
fn a_shared_gfs2_on_an_old_kernel_gives_warnings() {
    let count = |found: &[String], text: &str| found.iter().filter(|reason| reason.contains(text)).count();
    for (kernel, expected) in [("6.5.0", (1, 0)), ("6.6.0", (0, 0))] {
        let found = limits(kernel, "0", &[FSTAB]);
        assert_eq!((count(&found, "shared mappings"), count(&found, "fenced")), expected, "{kernel}");
    }
}

#[test]
fn a_kernel_that_does_not_pass_on_syncfs_gives_a_warning() {
    let alone = ("etc/fstab", "/dev/sdb /a gfs2 lockproto=lock_nolock 0 0\n");
    for kernel in ["5.14.0", "6.17.9"] {
        let found = limits(kernel, "0", &[alone]);
        assert!(
            matches!(&found[..], [only] if only.contains("durable at most 1 s later")),
            "{kernel}: {found:?}"
        );
    }
    assert_eq!(limits("6.18.0", "0", &[alone]), [""; 0]);
    assert_eq!(
        limits("6.1.0", "0", &[("etc/fstab", "/dev/sdb /a gfs2 ro,lockproto=lock_nolock 0 0\n")]),
        [""; 0]
    );
}

#[test]
fn enforcing_selinux_gives_a_warning_for_a_gfs2_without_a_context() {
    assert!(matches!(&limits("6.18.0", "1", &[FSTAB])[..], [only] if only.contains("fusefs_t")));
    assert_eq!(limits("6.18.0", "1", &[]), [""; 0]);
    let labelled = ("etc/fstab", "/dev/sdb /shared gfs2 context=system_u:object_r:virt_image_t:s0 0 0\n");
    assert_eq!(limits("6.18.0", "1", &[labelled]), [""; 0]);
}

#[test]
fn defcontext_prevents_a_takeover_only_with_selinux() {
    let (mut root, mut host) = site();
    root.write(
        "etc/fstab",
        "/dev/sdb /shared gfs2 _netdev,defcontext=system_u:object_r:virt_image_t:s0 0 0\n",
    );
    let is_possible = |host: &std::path::Path| {
        let report = lint::check_takeover(&root.path(""), &Host::at(host));
        report.products.iter().any(|verdict| verdict.product == Product::Gfs2 && verdict.can_be_taken_over)
    };
    assert!(is_possible(&host.path("")));
    host.write("sys/fs/selinux/enforce", "0");
    assert!(!is_possible(&host.path("")));
}

#[test]
fn libvirt_gives_a_warning_for_a_shared_gfs2_that_its_settings_do_not_list() {
    let warns = |daemon: &str, fstab: &str, settings: &str| {
        let (mut root, mut host) = site();
        host.write(daemon, "");
        root.write("etc/fstab", format!("/dev/sdb /srv/shared gfs2 {fstab} 0 0\n"));
        root.write("etc/libvirt/qemu.conf", settings);
        let report = lint::check_takeover(&root.path(""), &Host::at(&host.path("")));
        report
            .findings
            .iter()
            .any(|found| found.code == Code::TakeoverLimit && found.reason.contains("libvirt"))
    };
    for (settings, expected) in [
        ("", true),
        ("#shared_filesystems = [\n#  \"/srv/shared\"\n#]\n", true),
        ("shared_filesystems = [ \"/srv/shared2\" ] # \"/srv/shared\"\nnvram = [ \"/srv/shared\" ]\n", true),
        ("shared_filesystems = [\n  \"/a\",\n  \"/srv/shared/\"\n]\n", false),
        ("shared_filesystems=['/srv/shared/images']\n", false),
        ("shared_filesystems = [ \"/srv\" ]\n", false),
    ] {
        assert_eq!(warns("usr/sbin/libvirtd", "_netdev", settings), expected, "{settings}");
    }
    assert!(warns("usr/sbin/virtqemud", "_netdev", ""));
    assert!(!warns("usr/sbin/libvirtd", "lockproto=lock_nolock", ""));
    assert!(!warns("usr/sbin/sshd", "_netdev", ""));
}

#[test]
fn an_nfs_export_of_a_gfs2_gives_a_warning() {
    let fstab = ("etc/fstab", "/dev/sdb /shared gfs2 _netdev 0 0\n/dev/sdc /shared/local xfs defaults 0 0\n");
    for export in [
        ("etc/exports", "/shared *(rw)\n"),
        ("etc/exports.d/home.exports", "\"/shared/home\" *(rw)\n"),
        ("etc/crm.conf", "primitive nfs ocf:heartbeat:exportfs params directory=/shared/ fsid=1\n"),
    ] {
        let found = limits("6.18.0", "0", &[fstab, export]);
        assert!(matches!(&found[..], [only] if only.contains("stale")), "{export:?}: {found:?}");
    }
    let others = ("etc/exports", "#/shared *(rw)\n/shared2 *(rw)\n/shared/local/a *(rw)\n");
    assert_eq!(limits("6.18.0", "0", &[fstab, others]), [""; 0]);
}

#[test]
fn the_advice_for_lvmlockd_names_the_resources_to_remove() {
    let (mut root, _) = site();
    root.write("etc/crm.conf", format!("{SHARED}{VOLUME_GROUP}"));
    let advice = root.expect(Code::Unsupported, "primitive").mend;
    assert!(advice.contains("remove the lvmlockd") && advice.contains("LVM-activate"), "{advice}");
}

#[test]
fn sbd_must_fit_the_cluster_and_the_host() {
    const WATCHDOG: &str = "property stonith-watchdog-timeout=10";
    const PILL: &str = "primitive pill stonith:external/sbd";
    let findings = |votes: &str, statement: &str, settings: &str, is_enabled: bool| {
        let (mut root, mut host) = site();
        root.replace("corosync.conf", "two_node: 1", votes);
        root.write("etc/crm.conf", format!("{RESOURCES}{statement}\n"));
        root.write("etc/sysconfig/sbd", settings);
        if is_enabled {
            root.write("etc/systemd/system/corosync.service.requires/sbd.service", "");
        }
        ["dev/watchdog", "dev/sdb"].into_iter().for_each(|device| host.write(device, ""));
        let found = lint::check_takeover(&root.path(""), &Host::at(&host.path(""))).findings.into_iter();
        let relevant =
            found.filter(|own| [Code::FencingSbd, Code::Unsupported, Code::HostUnfit].contains(&own.code));
        Vec::from_iter(relevant.map(|finding| format!("{}: {}", finding.line, finding.reason)))
    };
    let two = "two_node: 1";
    let three = "device {\n votes: 1\n model: net\n net {\n host: 10.0.0.3\n }\n }";
    for (votes, statement, settings, is_enabled, expected) in [
        (three, WATCHDOG, "", true, ""),
        (three, "property stonith-watchdog-timeout=-1", "SBD_WATCHDOG_TIMEOUT=30", true, ""),
        (two, PILL, "SBD_DEVICE=/dev/sdb", true, ""),
        (two, "property stonith-watchdog-timeout=0s", "SBD_OPTS=-Z", false, ""),
        (three, WATCHDOG, "", false, "sbd.service is not enabled"),
        (two, PILL, "SBD_DEVICE=/dev/sdb", false, "sbd.service is not enabled"),
        (three, WATCHDOG, "SBD_WATCHDOG_TIMEOUT=30", true, "shorter than the watchdog's 30 s"),
        (three, WATCHDOG, "SBD_WATCHDOG_DEV=/dev/null", true, "without a watchdog"),
        (three, WATCHDOG, "SBD_WATCHDOG_DEV=/dev/watchdog1", true, "has no /dev/watchdog1"),
        (three, WATCHDOG, "SBD_DEVICE=/dev/sdb", true, "without quorum is not reset"),
        (three, WATCHDOG, "\nSBD_OPTS=-Z", true, "2: Lockstep's sbd would not start: SBD_OPTS: -Z"),
        (three, PILL, "", true, "no node reads them"),
        (two, "primitive pill stonith:fence_sbd", "SBD_DEVICE=/dev/sdb", true, ""),
        (two, "primitive pill stonith:fence_sbd params devices=/dev/sdb", "SBD_DEVICE=/dev/sdb", true, ""),
        (
            two,
            "primitive pill stonith:fence_sbd params devices=/dev/sdc",
            "SBD_DEVICE=/dev/sdb",
            true,
            "other disks",
        ),
        (two, WATCHDOG, "", true, "both nodes are reset"),
    ] {
        let found = findings(votes, statement, settings, is_enabled);
        let is_expected =
            found.len() == usize::from(!expected.is_empty()) && found.concat().contains(expected);
        assert!(is_expected, "{statement}, {settings}: {found:?}");
    }
}
