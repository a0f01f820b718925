//! Interoperability tests with the kernel's DRBD 8.4, as the peer and as the reference. A kernel node is
//! reused for as many scenarios as it survives.

mod after_split_brain;
mod bad_sectors;
mod checksums;
mod completion;
mod conflicts;
mod congestion;
mod fencing;
mod handlers;
mod handshake;
mod io_errors;
mod load;
mod loop_disks;
mod meta_forms;
mod power_cuts;
mod proc_text;
mod protocols;
mod reconnect;
mod replication;
mod restarts;
mod resync_after;
mod resync_commands;
mod setup;
mod sizes;
mod split_brain;
mod suspend;
mod takeover;
mod testbed;
mod timeouts;
mod ublk_node;
mod verify;
mod volumes;

use crate::qemu;
use crate::scenario::{self, Need, Scenario, Selection};
use crate::tutorial::{Host, ResourceConfig};
use crate::uml::{KERNEL, Segment};

use after_split_brain::{NO_PRIMARY, ONE_PRIMARY, TWO_PRIMARIES};
use conflicts::Load;
use meta_forms::{EXTERNAL, Form, STRIPED};
use power_cuts::Victim;
use reconnect::{Loss, PLAIN, migrate_disk};
use setup::{KERNELS, MIXED, MIXED_REVERSED, OURS};
use testbed::{Frontend, Implementation, Testbed};

const NEEDS: &[Need] = &[
    Need::Personality("drbdadm"),
    Need::Personality("drbd"),
    Need::Path("/dev/fuse"),
    Need::Program("losetup"),
    Need::Program("nsenter"),
    Need::Root,
    Need::Path(KERNEL),
    Need::Path("/dev/net/tun"),
    Need::Program("unshare"),
    Need::Program("ip"),
    Need::Program("drbdadm"),
    Need::Program("fio"),
];

const fn scenario(name: &'static str, run: fn(&mut Testbed) -> anyhow::Result<()>) -> Scenario<Testbed> {
    Scenario { name, quick: false, needs: NEEDS, run }
}

/// Defines a test scenario that also runs with `--quick`, the subset that the automated tests use.
const fn quick(name: &'static str, run: fn(&mut Testbed) -> anyhow::Result<()>) -> Scenario<Testbed> {
    Scenario { name, quick: true, needs: NEEDS, run }
}

/// Returns the default DRBD resource configuration of these tests, with replication protocol `letter` (A, B
/// or C).
const fn protocol(letter: char) -> ResourceConfig {
    ResourceConfig { protocol: letter, ..ResourceConfig::TUTORIAL }
}

const fn digest(name: &'static str) -> ResourceConfig {
    ResourceConfig { digest: name, ..ResourceConfig::TUTORIAL }
}

const fn net(options: &'static str) -> ResourceConfig {
    ResourceConfig { net: options, ..ResourceConfig::TUTORIAL }
}

/// The DRBD interoperability scenarios. Where one takes a pair of implementations, the first runs on the host
/// `drbd0`.
const SCENARIOS: &[Scenario<Testbed>] = &[
    quick("first-sync-to-us", |t| replication::first_sync(t, MIXED, Host::First)),
    quick("first-sync-from-us", |t| replication::first_sync(t, MIXED, Host::Second)),
    scenario("first-sync-of-ours", |t| replication::first_sync(t, OURS, Host::Second)),
    quick("role-swap", |t| replication::role_swap(t, MIXED)),
    quick("protocol-a-from-kernel", |t| replication::writes(t, Implementation::Kernel, &protocol('A'))),
    quick("protocol-a-from-us", |t| replication::writes(t, Implementation::Ours, &protocol('A'))),
    scenario("protocol-b-from-kernel", |t| replication::writes(t, Implementation::Kernel, &protocol('B'))),
    scenario("protocol-b-from-us", |t| replication::writes(t, Implementation::Ours, &protocol('B'))),
    scenario("protocol-c-from-kernel", |t| replication::writes(t, Implementation::Kernel, &protocol('C'))),
    scenario("protocol-c-from-us", |t| replication::writes(t, Implementation::Ours, &protocol('C'))),
    quick("discards-from-kernel", |t| replication::discards(t, Implementation::Kernel)),
    quick("discards-from-us", |t| replication::discards(t, Implementation::Ours)),
    scenario("two-primaries", replication::two_primaries),
    scenario("become-primary-on-both", replication::become_primary_on_both),
    scenario("become-primary-after-a-slow-handler", replication::become_primary_after_a_slow_handler),
    scenario("conflicts-of-sectors-we-resolve", |t| conflicts::same_place(t, MIXED, Load::Sectors)),
    scenario("conflicts-of-sectors-kernel-resolves", |t| {
        conflicts::same_place(t, MIXED_REVERSED, Load::Sectors)
    }),
    scenario("conflicts-of-sectors-of-ours", |t| conflicts::same_place(t, OURS, Load::Sectors)),
    scenario("conflicts-in-part-we-resolve", |t| conflicts::same_place(t, MIXED, Load::Overlapping)),
    scenario("conflicts-in-part-kernel-resolves", |t| {
        conflicts::same_place(t, MIXED_REVERSED, Load::Overlapping)
    }),
    scenario("conflicts-in-part-of-ours", |t| conflicts::same_place(t, OURS, Load::Overlapping)),
    scenario("diskless-kernel", |t| replication::diskless_primary(t, Implementation::Kernel)),
    scenario("diskless-us", |t| replication::diskless_primary(t, Implementation::Ours)),
    quick("bitmap-rle-from-kernel", |t| {
        reconnect::sends_what_differs(t, Implementation::Kernel, &net("use-rle yes;"))
    }),
    scenario("our-primary-passes-errors-on", |t| io_errors::passed_on(t, MIXED, Host::Second, Host::Second)),
    scenario("our-secondary-passes-errors-on", |t| io_errors::passed_on(t, MIXED, Host::First, Host::Second)),
    scenario("kernels-primary-passes-errors-on", |t| {
        io_errors::passed_on(t, MIXED, Host::First, Host::First)
    }),
    scenario("kernels-secondary-passes-errors-on", |t| {
        io_errors::passed_on(t, MIXED, Host::Second, Host::First)
    }),
    scenario("our-primary-detaches-by-error", |t| io_errors::detached(t, MIXED, Host::Second, Host::Second)),
    scenario("our-secondary-detaches-by-error", |t| io_errors::detached(t, MIXED, Host::First, Host::Second)),
    scenario("kernels-primary-detaches-by-error", |t| {
        io_errors::detached(t, MIXED, Host::First, Host::First)
    }),
    scenario("kernels-secondary-detaches-by-error", |t| {
        io_errors::detached(t, MIXED, Host::Second, Host::First)
    }),
    scenario("unreadable-block-to-kernel", bad_sectors::to_the_kernel),
    scenario("we-detach-with-consent", |t| io_errors::detach_needs_consent(t, Implementation::Ours)),
    scenario("kernel-detaches-with-consent", |t| io_errors::detach_needs_consent(t, Implementation::Kernel)),
    scenario("bitmap-rle-from-us", |t| {
        reconnect::sends_what_differs(t, Implementation::Ours, &net("use-rle yes;"))
    }),
    scenario("bitmap-plain-from-kernel", |t| {
        reconnect::sends_what_differs(t, Implementation::Kernel, &net("use-rle no;"))
    }),
    scenario("bitmap-plain-from-us", |t| {
        reconnect::sends_what_differs(t, Implementation::Ours, &net("use-rle no;"))
    }),
    scenario("disconnects-under-kernels-load", |t| {
        reconnect::under_load(t, Implementation::Kernel, Loss::Disconnect)
    }),
    scenario("disconnects-under-our-load", |t| {
        reconnect::under_load(t, Implementation::Ours, Loss::Disconnect)
    }),
    scenario("cable-pulled-under-kernels-load", |t| {
        reconnect::under_load(t, Implementation::Kernel, Loss::Cable)
    }),
    scenario("cable-pulled-under-our-load", |t| reconnect::under_load(t, Implementation::Ours, Loss::Cable)),
    scenario("we-are-mute-under-kernels-load", |t| {
        reconnect::under_load(t, Implementation::Kernel, Loss::Mute(Implementation::Ours))
    }),
    scenario("we-are-mute-under-our-load", |t| {
        reconnect::under_load(t, Implementation::Ours, Loss::Mute(Implementation::Ours))
    }),
    scenario("kernel-is-mute-under-our-load", |t| {
        reconnect::under_load(t, Implementation::Ours, Loss::Mute(Implementation::Kernel))
    }),
    scenario("kernel-primary-loses-power", |t| reconnect::primary_dies(t, Implementation::Kernel)),
    scenario("our-primary-is-killed", |t| reconnect::primary_dies(t, Implementation::Ours)),
    scenario("kernel-secondary-loses-power", |t| reconnect::secondary_dies(t, Implementation::Kernel)),
    scenario("our-secondary-is-killed", |t| reconnect::secondary_dies(t, Implementation::Ours)),
    scenario("disk-from-kernel-to-us", |t| migrate_disk(t, PLAIN, Implementation::Kernel, false)),
    scenario("disk-from-us-to-kernel", |t| migrate_disk(t, PLAIN, Implementation::Ours, false)),
    scenario("crashed-disk-from-kernel-to-us", |t| migrate_disk(t, PLAIN, Implementation::Kernel, true)),
    scenario("crashed-disk-from-us-to-kernel", |t| migrate_disk(t, PLAIN, Implementation::Ours, true)),
    scenario("striped-log-from-kernel-to-us", |t| migrate_disk(t, STRIPED, Implementation::Kernel, true)),
    scenario("striped-log-from-us-to-kernel", |t| migrate_disk(t, STRIPED, Implementation::Ours, true)),
    scenario("external-meta-from-kernel-to-us", |t| migrate_disk(t, EXTERNAL, Implementation::Kernel, false)),
    scenario("external-meta-from-us-to-kernel", |t| migrate_disk(t, EXTERNAL, Implementation::Ours, false)),
    scenario("crashed-external-meta-from-kernel-to-us", |t| {
        migrate_disk(t, EXTERNAL, Implementation::Kernel, true)
    }),
    scenario("crashed-external-meta-from-us-to-kernel", |t| {
        migrate_disk(t, EXTERNAL, Implementation::Ours, true)
    }),
    scenario("wrong-secret", |t| {
        let wrong = ResourceConfig { secret: "wrongersecret", ..ResourceConfig::TUTORIAL };
        handshake::refused(t, [ResourceConfig::TUTORIAL, wrong], "Authentication of peer failed")
    }),
    scenario("other-protocol", |t| {
        handshake::refused(t, [protocol('C'), protocol('B')], "incompatible protocol settings")
    }),
    scenario("other-after-split-brain", |t| {
        handshake::refused(
            t,
            [net("after-sb-0pri discard-least-changes;"), ResourceConfig::TUTORIAL],
            "incompatible after-sb-0pri settings",
        )
    }),
    scenario("other-two-primaries", |t| {
        handshake::refused(
            t,
            [net("allow-two-primaries;"), ResourceConfig::TUTORIAL],
            "incompatible allow-two-primaries settings",
        )
    }),
    scenario("digest-md5", |t| handshake::agrees(t, &digest("md5"))),
    scenario("digest-sha384", |t| handshake::agrees(t, &digest("sha384"))),
    scenario("digest-that-is-none", handshake::invalid_hmac_digests),
    scenario("only-kernel-authenticates", |t| handshake::one_authenticates(t, Implementation::Kernel)),
    scenario("only-we-authenticate", |t| handshake::one_authenticates(t, Implementation::Ours)),
    scenario("kernel-pulls-ahead", |t| congestion::pulls_ahead(t, Implementation::Kernel)),
    scenario("we-pull-ahead", |t| congestion::pulls_ahead(t, Implementation::Ours)),
    scenario("connect-times", timeouts::connect_times),
    scenario("kernels-disk-hangs", |t| timeouts::secondary_hangs(t, Implementation::Kernel)),
    scenario("our-disk-hangs", |t| timeouts::secondary_hangs(t, Implementation::Ours)),
    scenario("digest-sha256", |t| handshake::agrees(t, &digest("sha256"))),
    scenario("digest-sha512", |t| handshake::agrees(t, &digest("sha512"))),
    scenario("ipv6", |t| handshake::agrees(t, &ResourceConfig { ipv6: true, ..ResourceConfig::TUTORIAL })),
    scenario("one-primary-only", handshake::one_primary_only),
    scenario("outdated-kernel", |t| handshake::outdated_cannot_be_promoted(t, Implementation::Kernel)),
    scenario("split-brain-kernel-loses", |t| split_brain::manual_resolution(t, Host::First)),
    scenario("split-brain-we-lose", |t| split_brain::manual_resolution(t, Host::Second)),
    scenario("grows-by-kernels-word", |t| {
        sizes::grows(t, Implementation::Kernel, Implementation::Kernel, false)
    }),
    scenario("grows-by-our-word", |t| sizes::grows(t, Implementation::Ours, Implementation::Ours, false)),
    scenario("grows-by-kernels-secondary", |t| {
        sizes::grows(t, Implementation::Ours, Implementation::Kernel, false)
    }),
    scenario("grows-by-our-secondary", |t| {
        sizes::grows(t, Implementation::Kernel, Implementation::Ours, false)
    }),
    scenario("grows-clean-by-kernels-word", |t| {
        sizes::grows(t, Implementation::Kernel, Implementation::Kernel, true)
    }),
    scenario("grows-clean-by-our-word", |t| {
        sizes::grows(t, Implementation::Ours, Implementation::Ours, true)
    }),
    scenario("grows-with-protocol-100", |t| sizes::grows_with_version(t, 100, Implementation::Kernel)),
    scenario("grows-with-protocol-90", |t| sizes::grows_with_version(t, 90, Implementation::Ours)),
    scenario("grown-offline", sizes::grown_offline),
    scenario("kernel-is-smaller", |t| sizes::differ(t, Implementation::Kernel)),
    scenario("we-are-smaller", |t| sizes::differ(t, Implementation::Ours)),
    scenario("kernel-is-too-small", |t| sizes::too_small(t, Implementation::Kernel)),
    scenario("we-are-too-small", |t| sizes::too_small(t, Implementation::Ours)),
    scenario("size-asked-of-kernel", |t| sizes::explicit_size(t, Implementation::Kernel)),
    scenario("size-asked-of-us", |t| sizes::explicit_size(t, Implementation::Ours)),
    scenario("resize-refusals", sizes::refusals),
    scenario("meta-data-flexible", |t| meta_forms::external_metadata(t, Form::Flexible)),
    scenario("meta-data-in-a-slot", |t| meta_forms::external_metadata(t, Form::Slot)),
    scenario("crash-with-flexible-meta-data", meta_forms::crash_with_external_metadata),
    scenario("orderly-stop-marks-nothing", meta_forms::orderly_stop_marks_nothing),
    scenario("large-sectors-at-kernel", |t| {
        meta_forms::large_sectors(t, Implementation::Kernel, Implementation::Ours)
    }),
    scenario("large-sectors-at-us", |t| {
        meta_forms::large_sectors(t, Implementation::Ours, Implementation::Kernel)
    }),
    scenario("after-sb-0pri-kernels", |t| after_split_brain::policies(t, KERNELS, NO_PRIMARY)),
    scenario("after-sb-1pri-kernels", |t| after_split_brain::policies(t, KERNELS, ONE_PRIMARY)),
    scenario("after-sb-2pri-kernels", |t| after_split_brain::policies(t, KERNELS, TWO_PRIMARIES)),
    scenario("after-sb-0pri-kernel-and-us", |t| after_split_brain::policies(t, MIXED, NO_PRIMARY)),
    scenario("after-sb-1pri-kernel-and-us", |t| after_split_brain::policies(t, MIXED, ONE_PRIMARY)),
    scenario("after-sb-2pri-kernel-and-us", |t| after_split_brain::policies(t, MIXED, TWO_PRIMARIES)),
    scenario("after-sb-0pri-us-and-kernel", |t| after_split_brain::policies(t, MIXED_REVERSED, NO_PRIMARY)),
    scenario("after-sb-1pri-us-and-kernel", |t| after_split_brain::policies(t, MIXED_REVERSED, ONE_PRIMARY)),
    scenario("after-sb-2pri-us-and-kernel", |t| {
        after_split_brain::policies(t, MIXED_REVERSED, TWO_PRIMARIES)
    }),
    scenario("after-sb-0pri-ours", |t| after_split_brain::policies(t, OURS, NO_PRIMARY)),
    scenario("after-sb-1pri-ours", |t| after_split_brain::policies(t, OURS, ONE_PRIMARY)),
    scenario("after-sb-2pri-ours", |t| after_split_brain::policies(t, OURS, TWO_PRIMARIES)),
    scenario("requests-wait-kernels", |t| completion::what_requests_wait_for(t, Implementation::Kernel)),
    scenario("requests-wait-ours", |t| completion::what_requests_wait_for(t, Implementation::Ours)),
    scenario("inconsistent-primary-cut-off-kernels", |t| {
        completion::inconsistent_primary_is_cut_off(t, Implementation::Kernel)
    }),
    scenario("inconsistent-primary-cut-off-ours", |t| {
        completion::inconsistent_primary_is_cut_off(t, Implementation::Ours)
    }),
    scenario("only-current-disk-fails-kernels", |t| {
        io_errors::only_current_disk_fails(t, Implementation::Kernel)
    }),
    scenario("only-current-disk-fails-ours", |t| io_errors::only_current_disk_fails(t, Implementation::Ours)),
    scenario("after-sb-interrupted-kernels", |t| {
        after_split_brain::interrupted_recovery(t, Implementation::Kernel)
    }),
    scenario("after-sb-interrupted-ours", |t| {
        after_split_brain::interrupted_recovery(t, Implementation::Ours)
    }),
    scenario("histories-meet", |t| split_brain::common_history_only(t, MIXED)),
    scenario("resync-paused-by-kernel", |t| resync_commands::paused(t, Host::First)),
    scenario("resync-paused-by-us", |t| resync_commands::paused(t, Host::Second)),
    scenario("sync-uuid-lost-by-kernel", |t| resync_commands::sync_uuid_lost(t, MIXED_REVERSED)),
    scenario("sync-uuid-lost-by-us", |t| resync_commands::sync_uuid_lost(t, MIXED)),
    scenario("resync-after-at-kernel", |t| resync_after::takes_turns(t, Implementation::Kernel)),
    scenario("resync-after-at-us", |t| resync_after::takes_turns(t, Implementation::Ours)),
    scenario("kernel-invalidates-itself", |t| resync_commands::invalidated(t, Host::First, true)),
    scenario("kernel-is-invalidated-by-us", |t| resync_commands::invalidated(t, Host::First, false)),
    scenario("we-invalidate-ourselves", |t| resync_commands::invalidated(t, Host::Second, true)),
    scenario("we-are-invalidated-by-kernel", |t| resync_commands::invalidated(t, Host::Second, false)),
    scenario("invalidate-needs-the-peer", resync_commands::needs_the_peer),
    scenario("first-sync-spared-by-kernel", |t| resync_commands::skips_initial_sync(t, Host::First)),
    scenario("first-sync-spared-by-us", |t| resync_commands::skips_initial_sync(t, Host::Second)),
    scenario("kernel-pair", |t| replication::role_swap(t, KERNELS)),
    scenario("protocol-86-from-kernel", |t| protocols::full_cycle(t, 86, Implementation::Kernel)),
    scenario("protocol-86-from-us", |t| protocols::full_cycle(t, 86, Implementation::Ours)),
    scenario("protocol-90-from-kernel", |t| protocols::full_cycle(t, 90, Implementation::Kernel)),
    scenario("protocol-90-from-us", |t| protocols::full_cycle(t, 90, Implementation::Ours)),
    scenario("protocol-95-from-kernel", |t| protocols::full_cycle(t, 95, Implementation::Kernel)),
    scenario("protocol-95-from-us", |t| protocols::full_cycle(t, 95, Implementation::Ours)),
    scenario("protocol-96-from-kernel", |t| protocols::full_cycle(t, 96, Implementation::Kernel)),
    scenario("protocol-96-from-us", |t| protocols::full_cycle(t, 96, Implementation::Ours)),
    scenario("protocol-99-from-kernel", |t| protocols::full_cycle(t, 99, Implementation::Kernel)),
    scenario("protocol-99-from-us", |t| protocols::full_cycle(t, 99, Implementation::Ours)),
    scenario("protocol-100-from-kernel", |t| protocols::full_cycle(t, 100, Implementation::Kernel)),
    scenario("protocol-100-from-us", |t| protocols::full_cycle(t, 100, Implementation::Ours)),
    scenario("handlers-environment", handlers::environment),
    scenario("target-refuses-kernel", |t| handlers::target_refuses(t, Implementation::Kernel)),
    scenario("fence-peer-4-kernel", |t| {
        fencing::handler_result(t, Implementation::Kernel, "exit 4", "fencing resource-only;", "Outdated")
    }),
    scenario("fence-peer-5-kernel", |t| {
        fencing::handler_result(t, Implementation::Kernel, "exit 5", "fencing resource-only;", "Outdated")
    }),
    scenario("fence-peer-3-kernel", |t| {
        fencing::handler_result(t, Implementation::Kernel, "exit 3", "fencing resource-only;", "Inconsistent")
    }),
    scenario("fence-peer-6-kernel", |t| fencing::peer_is_primary(t, Implementation::Kernel)),
    scenario("stonith-freezes-kernel", |t| fencing::stonith_freezes(t, Implementation::Kernel)),
    scenario("peer-returns-to-frozen-kernel", |t| fencing::peer_returns_to_frozen(t, Implementation::Kernel)),
    scenario("leaving-outdates-kernel", |t| fencing::disconnect_outdates(t, Implementation::Kernel)),
    scenario("worker-restarts-beside-kernel", |t| restarts::beside_the_kernel(t, "")),
    scenario("worker-restarts-beside-fencing-kernel", |t| {
        restarts::beside_the_kernel(t, "fencing resource-and-stonith;")
    }),
    scenario("suspended-by-order-kernel", |t| suspend::by_command(t, Implementation::Kernel)),
    scenario("suspended-without-data-kernel", |t| suspend::without_data(t, Implementation::Kernel)),
    scenario("target-refuses-us", |t| handlers::target_refuses(t, Implementation::Ours)),
    scenario("fence-peer-4-us", |t| {
        fencing::handler_result(t, Implementation::Ours, "exit 4", "fencing resource-only;", "Outdated")
    }),
    scenario("fence-peer-5-us", |t| {
        fencing::handler_result(t, Implementation::Ours, "exit 5", "fencing resource-only;", "Outdated")
    }),
    scenario("fence-peer-3-us", |t| {
        fencing::handler_result(t, Implementation::Ours, "exit 3", "fencing resource-only;", "Inconsistent")
    }),
    scenario("fence-peer-6-us", |t| fencing::peer_is_primary(t, Implementation::Ours)),
    scenario("stonith-freezes-us", |t| fencing::stonith_freezes(t, Implementation::Ours)),
    scenario("peer-returns-to-frozen-us", |t| fencing::peer_returns_to_frozen(t, Implementation::Ours)),
    scenario("leaving-outdates-us", |t| fencing::disconnect_outdates(t, Implementation::Ours)),
    scenario("suspended-by-order-us", |t| suspend::by_command(t, Implementation::Ours)),
    scenario("suspended-without-data-us", |t| suspend::without_data(t, Implementation::Ours)),
    quick("verify-from-kernel", |t| verify::finds(t, Host::First, Host::First, "sha1")),
    quick("verify-from-us", |t| verify::finds(t, Host::Second, Host::First, "sha1")),
    scenario("verify-from-kernel-of-our-primary", |t| verify::finds(t, Host::First, Host::Second, "md5")),
    scenario("verify-from-us-as-primary", |t| verify::finds(t, Host::Second, Host::Second, "crc32c")),
    scenario("verify-in-part-from-kernel", |t| verify::finds_in_part(t, Implementation::Kernel)),
    scenario("verify-in-part-from-us", |t| verify::finds_in_part(t, Implementation::Ours)),
    scenario("verify-broken-off-from-kernel", |t| verify::interrupted(t, Implementation::Kernel)),
    scenario("verify-broken-off-from-us", |t| verify::interrupted(t, Implementation::Ours)),
    scenario("proc-text-in-a-verify", proc_text::in_a_verify),
    scenario("proc-text-while-suspended", proc_text::while_suspended),
    scenario("verify-refused", verify::refusals),
    scenario("other-verify", |t| {
        let wishes = [net("verify-alg md5;"), net("verify-alg sha1;")];
        handshake::refused(t, wishes, "Different verify-alg settings.")
    }),
    scenario("checksums-from-kernel", |t| checksums::resync(t, Implementation::Kernel, "csums-alg sha1;")),
    scenario("checksums-from-us", |t| checksums::resync(t, Implementation::Ours, "csums-alg md5;")),
    scenario("integrity-md5", |t| checksums::integrity(t, "data-integrity-alg md5;")),
    scenario("integrity-sha1", |t| checksums::integrity(t, "data-integrity-alg sha1;")),
    scenario("integrity-crc32c", |t| checksums::integrity(t, "data-integrity-alg crc32c;")),
    scenario("wire-changes-bytes-to-kernel", |t| checksums::changed_on_the_wire(t, Implementation::Kernel)),
    scenario("wire-changes-bytes-to-us", |t| checksums::changed_on_the_wire(t, Implementation::Ours)),
    scenario("other-integrity", |t| {
        let wishes = [net("data-integrity-alg md5;"), net("data-integrity-alg sha1;")];
        handshake::refused(t, wishes, "incompatible data-integrity-alg settings")
    }),
    scenario("thin-from-kernel", |t| checksums::thin(t, Implementation::Kernel)),
    scenario("thin-from-us", |t| checksums::thin(t, Implementation::Ours)),
    scenario("live-takeover", |t| takeover::of_the_tutorial(t, Host::First)),
    scenario("live-takeover-turned", |t| takeover::of_the_tutorial(t, Host::Second)),
    scenario("live-takeover-protocol-a", |t| takeover::with_protocol(t, 'A', false)),
    scenario("live-takeover-protocol-b", |t| takeover::with_protocol(t, 'B', false)),
    scenario("live-takeover-ipv6", |t| takeover::with_protocol(t, 'C', true)),
    scenario("volumes-with-roles-of-their-own", |t| volumes::roles(t, MIXED)),
    scenario("volumes-with-roles-of-their-own-turned", |t| volumes::roles(t, MIXED_REVERSED)),
    scenario("volumes-and-one-primary", volumes::one_primary_node),
    scenario("live-takeover-of-two-volumes", volumes::takeover),
];

/// These need guests, because a container loses nothing with its power.
const POWER_CUTS: &[Scenario<Testbed>] = &[
    scenario("power-cuts-of-our-primary", |t| power_cuts::under_load(t, Victim::OurPrimary)),
    scenario("power-cuts-of-our-secondary", |t| power_cuts::under_load(t, Victim::OurSecondary)),
    scenario("power-cuts-of-both", |t| power_cuts::under_load(t, Victim::Both)),
];

/// Runs the selected DRBD interoperability scenarios, or only lists them. Running them needs root.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    if selection.list || !rustix::process::geteuid().is_root() {
        return scenario::run(SCENARIOS, selection, || anyhow::bail!("not root"));
    }
    let segment = Segment::enter()?;
    scenario::run(SCENARIOS, selection, || Testbed::new(segment, Frontend::Loop))
}

/// Like [`run`], with Lockstep's nodes on ublk.
pub fn run_on_ublk(selection: &Selection) -> anyhow::Result<bool> {
    let scenarios = SCENARIOS.iter().chain(POWER_CUTS);
    if selection.list || !rustix::process::geteuid().is_root() {
        return scenario::run(scenarios, selection, || anyhow::bail!("not root"));
    }
    qemu::install()?;
    let segment = Segment::enter()?;
    scenario::run(scenarios, selection, || Testbed::new(segment, Frontend::Ublk))
}
