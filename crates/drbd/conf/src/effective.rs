//! Resolves the inheritance of options between sections, and converts settings to the daemon's option
//! structures.

use drbd_api::admin::{
    DiskOptions, MetaIndex, NetOptions, ReplicationProtocol, ResizeParams, ResourceOptions,
};
use drbd_format::meta::AlSize;

use conf::Diagnostic;
use support::Support;

use super::model::{Config, Host, MetaDisk, Sections, Setting, Word};
use super::options::{Kind, OptionDef, Section};
use super::{v9, value};

/// Copies inherited options from `common` to each resource, and from there to each volume of each host. More
/// specific settings win. Also gives a path to every device that has only a minor.
pub fn expand(config: &mut Config) {
    v9::lower(config);
    for resource in &mut config.resources {
        if let Some(common) = config.common.as_ref()
            && resource.v9.template.is_none()
        {
            inherit_sections(common, &mut resource.sections);
        }
        for host in &mut resource.hosts {
            for volume in &mut host.volumes {
                inherit(&resource.sections.disk, &mut volume.disk_options);
                if let Some(shared) = resource.volumes.iter().find(|shared| shared.number == volume.number) {
                    inherit(&shared.disk_options, &mut volume.disk_options);
                }
                if let (None, Some((minor, span))) = (&volume.device, volume.minor) {
                    volume.device = Some(Word { text: format!("/dev/drbd{minor}"), span });
                }
            }
        }
    }
}

pub(crate) fn inherit_sections(common: &Sections, sections: &mut Sections) {
    inherit(&common.net, &mut sections.net);
    inherit(&common.disk, &mut sections.disk);
    inherit(&common.startup, &mut sections.startup);
    inherit(&common.handlers, &mut sections.handlers);
    inherit(&common.options, &mut sections.options);
    sections.stacked_timeouts |= common.stacked_timeouts;
    if sections.become_primary_on.is_empty() {
        sections.become_primary_on.clone_from(&common.become_primary_on);
    }
}

/// Replaces the resource names in `node`'s `resync-after` settings with minors. Settings that cannot be
/// resolved are removed and returned as diagnostics.
pub fn resolve_resync_after(config: &mut Config, node: &str) -> Vec<Diagnostic> {
    let names_device = |setting: &Setting| setting.option.kind == Kind::Device;
    let here = |host: &&Host| host.applies_to(node);
    let volumes = config.resources.iter().flat_map(|r| &r.hosts).filter(here).flat_map(|h| &h.volumes);
    let named = volumes.flat_map(|volume| &volume.disk_options).filter(|setting| names_device(setting));
    let mut found =
        named.map(|setting| minor_of(config, node, &setting.value)).collect::<Vec<_>>().into_iter();
    let mut missing = Vec::new();
    let hosts = config.resources.iter_mut().flat_map(|resource| &mut resource.hosts);
    for volume in hosts.filter(|host| host.applies_to(node)).flat_map(|host| &mut host.volumes) {
        volume.disk_options.retain_mut(|setting| {
            match names_device(setting).then(|| found.next()).flatten() {
                None => true,
                Some(Ok(minor)) => {
                    setting.value = minor.to_string();
                    true
                }
                Some(Err(why)) => {
                    let what = format!("`{} {}`: {why}", setting.option.name, setting.value);
                    missing.push(
                        Diagnostic::error(what, setting.span, "").help("write RESOURCE or RESOURCE/VOLUME"),
                    );
                    false
                }
            }
        });
    }
    missing
}

/// Why a `RESOURCE/VOLUME` name does not resolve to a minor.
#[derive(Clone, Copy, Debug, thiserror::Error)]
enum LookupError {
    #[error("no such resource")]
    NoResource,
    #[error("this resource is not on this host")]
    NotOnHost,
    #[error("the resource has several volumes; specify one")]
    SeveralVolumes,
    #[error("no such volume")]
    NoVolume,
}

/// Resolves `RESOURCE/VOLUME`, or a resource with a single volume, to its minor on `node`.
fn minor_of(config: &Config, node: &str, name: &str) -> Result<u32, LookupError> {
    let (name, number) = name.split_once('/').map_or((name, None), |(name, number)| (name, Some(number)));
    let resource = config.resource(name).ok_or(LookupError::NoResource)?;
    let volumes = &resource.host(node).ok_or(LookupError::NotOnHost)?.volumes;
    let volume = match (number, &volumes[..]) {
        (Some(number), _) => volumes.iter().find(|volume| volume.number.to_string() == number),
        (None, [only]) => Some(only),
        (None, _) => return Err(LookupError::SeveralVolumes),
    };
    volume.and_then(|volume| volume.minor).map(|(minor, _)| minor).ok_or(LookupError::NoVolume)
}

/// Appends command-line options to every resource, so that they override the configuration.
pub fn append(config: &mut Config, settings: &[Setting]) {
    for resource in &mut config.resources {
        for setting in settings {
            if setting.option.section == Section::Net {
                resource.sections.net.push(setting.clone());
                continue;
            }
            for volume in resource.hosts.iter_mut().flat_map(|host| &mut host.volumes) {
                volume.disk_options.push(setting.clone());
            }
        }
    }
}

/// Prepends each option of `from` that `to` lacks. The order matches drbdadm's, because it is visible in
/// dumps.
fn inherit(from: &[Setting], to: &mut Vec<Setting>) {
    for setting in from {
        if !to.iter().any(|own| own.option.name == setting.option.name) {
            to.insert(0, setting.clone());
        }
    }
}

/// The last setting of the option `name`, which is the one that applies.
fn value_of<'a>(settings: &'a [Setting], name: &str) -> Option<&'a Setting> {
    settings.iter().rfind(|setting| setting.option.name == name)
}

fn number(settings: &[Setting], name: &str) -> Option<u64> {
    let setting = value_of(settings, name)?;
    match setting.option.kind {
        Kind::Number { scale, .. } => value::number(&setting.value, scale),
        _ => None,
    }
}

/// Stores a numeric option in `field` if it is set. The option table's limits keep it within `u32`.
fn take_number(settings: &[Setting], name: &str, field: &mut u32) {
    if let Some(value) = number(settings, name).and_then(|value| u32::try_from(value).ok()) {
        *field = value;
    }
}

fn take_flag(settings: &[Setting], name: &str, field: &mut bool) {
    if let Some(setting) = value_of(settings, name) {
        *field = setting.value == "yes";
    }
}

fn take_text(settings: &[Setting], name: &str, field: &mut String) {
    if let Some(setting) = value_of(settings, name) {
        field.clone_from(&setting.value);
    }
}

fn take_choice(settings: &[Setting], name: &str, node: &str, field: &mut u32) {
    let Some(setting) = value_of(settings, name) else { return };
    let Kind::Choice(choices) = setting.option.kind else { return };
    let word = discard_node(&setting.value, node);
    if let Some(&(_, number)) = choices.iter().find(|&&(choice, _)| choice == word) {
        *field = number;
    }
}

/// Translates DRBD 8.3's `discard-node-NAME` to `discard-local` on that node and `discard-remote` on the
/// other. Other policies are returned unchanged.
pub fn discard_node<'a>(word: &'a str, node: &str) -> &'a str {
    match word.strip_prefix("discard-node-") {
        Some(named) if named == node => "discard-local",
        Some(_) => "discard-remote",
        None => word,
    }
}

/// The daemon's disk options for a `disk` section, with defaults for the rest.
pub fn disk_options(settings: &[Setting]) -> DiskOptions {
    disk_options_over(DiskOptions::default(), settings)
}

/// Applies the settings of a `disk` section on top of `options`.
pub fn disk_options_over(mut options: DiskOptions, settings: &[Setting]) -> DiskOptions {
    if let Some(sectors) = number(settings, "size") {
        options.size_sectors = sectors;
    }
    take_number(settings, "resync-rate", &mut options.resync_rate_kib_per_s);
    if let Some(setting) = value_of(settings, "resync-after") {
        options.resync_after = setting.value.parse().ok();
    }
    take_number(settings, "al-extents", &mut options.al_extents);
    take_choice(settings, "fencing", "", &mut options.fencing);
    take_choice(settings, "on-io-error", "", &mut options.on_io_error);
    take_number(settings, "disk-timeout", &mut options.disk_timeout_ds);
    take_choice(settings, "read-balancing", "", &mut options.read_balancing);
    take_flag(settings, "disk-flushes", &mut options.disk_flushes);
    take_flag(settings, "disk-drain", &mut options.disk_drain);
    take_flag(settings, "md-flushes", &mut options.md_flushes);
    take_flag(settings, "al-updates", &mut options.al_updates);
    // In DRBD 8.3, the `syncer` section's rate was a fixed rate, because `c-plan-ahead` defaulted to 0.
    if value_of(settings, "resync-rate").is_some_and(|setting| setting.in_syncer) {
        options.c_plan_ahead_ds = 0;
    }
    take_number(settings, "c-plan-ahead", &mut options.c_plan_ahead_ds);
    take_number(settings, "c-delay-target", &mut options.c_delay_target_ds);
    take_number(settings, "c-fill-target", &mut options.c_fill_target_sectors);
    take_number(settings, "c-max-rate", &mut options.c_max_rate_kib_per_s);
    take_number(settings, "c-min-rate", &mut options.c_min_rate_kib_per_s);
    take_number(settings, "rs-discard-granularity", &mut options.rs_discard_granularity_bytes);
    take_flag(settings, "discard-zeroes-if-aligned", &mut options.discard_zeroes_if_aligned);
    options
}

/// The parameters of a `resize` command with these settings.
pub fn resize_params(settings: &[Setting]) -> ResizeParams {
    let small = |name| number(settings, name).and_then(|value| u32::try_from(value).ok());
    let mut params = ResizeParams {
        size_sectors: number(settings, "size").unwrap_or(0),
        al_stripes: small("al-stripes"),
        al_stripe_size_kib: small("al-stripe-size-kB"),
        ..ResizeParams::default()
    };
    take_flag(settings, "assume-peer-has-space", &mut params.assume_peer_has_space);
    take_flag(settings, "assume-clean", &mut params.assume_clean);
    params
}

/// The parameters of `create-md`: the activity log's geometry, and the peer's assumed maximum request size in
/// bytes.
pub fn new_meta_data(settings: &[Setting]) -> (AlSize, u32) {
    let small = |name| number(settings, name).and_then(|value| u32::try_from(value).ok());
    let al = AlSize {
        stripes: small("al-stripes").unwrap_or(AlSize::DEFAULT.stripes),
        stripe_size_4k: small("al-stripe-size-kB").map_or(AlSize::DEFAULT.stripe_size_4k, |kib| kib / 4),
    };
    (al, small("peer-max-bio-size").unwrap_or(0))
}

/// The daemon's network options for a `net` section on `node`, with defaults for the rest.
pub fn net_options(settings: &[Setting], node: &str) -> NetOptions {
    net_options_over(NetOptions::default(), settings, node)
}

/// Applies the settings of a `net` section on top of `options`.
pub fn net_options_over(mut options: NetOptions, settings: &[Setting], node: &str) -> NetOptions {
    if let Some(protocol) = value_of(settings, "protocol") {
        options.protocol = match protocol.value.as_str() {
            "A" => ReplicationProtocol::A,
            "B" => ReplicationProtocol::B,
            _ => ReplicationProtocol::C,
        };
    }
    take_text(settings, "cram-hmac-alg", &mut options.cram_hmac_alg);
    if let Some(setting) = value_of(settings, "shared-secret") {
        options.shared_secret = setting.value.as_str().into();
    }
    take_number(settings, "timeout", &mut options.timeout_ds);
    take_number(settings, "ping-int", &mut options.ping_int_s);
    take_number(settings, "ping-timeout", &mut options.ping_timeout_ds);
    take_number(settings, "connect-int", &mut options.connect_int_s);
    take_flag(settings, "allow-two-primaries", &mut options.allow_two_primaries);
    take_choice(settings, "after-sb-0pri", node, &mut options.after_sb_0pri);
    take_choice(settings, "after-sb-1pri", node, &mut options.after_sb_1pri);
    take_choice(settings, "after-sb-2pri", node, &mut options.after_sb_2pri);
    take_flag(settings, "always-asbp", &mut options.always_asbp);
    take_choice(settings, "rr-conflict", node, &mut options.rr_conflict);
    take_number(settings, "max-epoch-size", &mut options.max_epoch_size);
    take_number(settings, "max-buffers", &mut options.max_buffers);
    take_number(settings, "sndbuf-size", &mut options.sndbuf_size);
    take_number(settings, "rcvbuf-size", &mut options.rcvbuf_size);
    take_number(settings, "ko-count", &mut options.ko_count);
    take_choice(settings, "on-congestion", node, &mut options.on_congestion);
    take_number(settings, "congestion-fill", &mut options.congestion_fill_sectors);
    take_number(settings, "congestion-extents", &mut options.congestion_extents);
    take_number(settings, "socket-check-timeout", &mut options.socket_check_timeout_ds);
    take_flag(settings, "use-rle", &mut options.use_rle);
    take_flag(settings, "tcp-cork", &mut options.tcp_cork);
    take_text(settings, "data-integrity-alg", &mut options.data_integrity_alg);
    take_text(settings, "csums-alg", &mut options.csums_alg);
    take_flag(settings, "csums-after-crash-only", &mut options.csums_after_crash_only);
    take_text(settings, "verify-alg", &mut options.verify_alg);
    take_flag(settings, "tls", &mut options.tls);
    options
}

/// The daemon's resource options for an `options` section, with defaults for the rest.
pub fn resource_options(settings: &[Setting]) -> ResourceOptions {
    resource_options_over(ResourceOptions::default(), settings)
}

/// Applies the settings of an `options` section on top of `options`.
pub fn resource_options_over(mut options: ResourceOptions, settings: &[Setting]) -> ResourceOptions {
    take_choice(settings, "on-no-data-accessible", "", &mut options.on_no_data_accessible);
    take_text(settings, "cpu-mask", &mut options.cpu_mask);
    options
}

/// Converts a `meta-disk` statement to the daemon's meta-data index.
pub fn meta_index(meta_disk: Option<&MetaDisk>) -> MetaIndex {
    match meta_disk {
        Some(MetaDisk::Internal) | None => MetaIndex::Internal,
        Some(MetaDisk::Flexible(_)) => MetaIndex::FlexExternal,
        Some(MetaDisk::Indexed(_, index)) => MetaIndex::Index(*index),
    }
}

/// The settings that give a non-default value to an option that Lockstep ignores.
pub fn without_effect(settings: &[Setting]) -> impl Iterator<Item = &Setting> {
    settings.iter().filter(|setting| {
        setting.option.support != Support::Implemented && !is_default(setting.option, &setting.value)
    })
}

fn is_default(option: &OptionDef, text: &str) -> bool {
    match option.kind {
        Kind::Number { default, scale, .. } => value::number(text, scale) == Some(default),
        Kind::Flag { default, .. } => (text == "yes") == default,
        Kind::Choice(choices) => choices[0].0 == text,
        Kind::Protocol => text == "C",
        Kind::Device => text == "-1",
        Kind::Text { .. } | Kind::Obsolete => text.is_empty(),
    }
}
