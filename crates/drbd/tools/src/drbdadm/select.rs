//! Resolves drbdadm's positional arguments to resources and volumes.

use drbd_conf::model::{Config, Resource};

use super::EXIT_USAGE;
use super::cli::Cli;
use super::verb::Verb;

/// A resource, or one of its volumes, that a command applies to.
#[derive(Clone, Copy, Debug)]
pub struct Selected<'c> {
    pub resource: &'c Resource,
    /// The selected volume's number, or `None` for all volumes of the resource.
    pub volume: Option<u16>,
}

/// Resolves the names on the command line. On error, prints the reason and returns the exit status.
pub fn select<'c>(cli: &Cli, config: &'c Config, node: &str) -> Result<Vec<Selected<'c>>, u8> {
    let is_all = match cli.names() {
        [] => cli.verb.is_dump() || cli.verb == Verb::Status,
        [first, ..] => first == "all",
    };
    let everything = |resource| Selected { resource, volume: None };
    if is_all {
        if cli.verb.is_dump() {
            return Ok(config.resources.iter().map(everything).collect());
        }
        if config.resources.is_empty() {
            eprintln!("no resources defined!");
            return Err(EXIT_USAGE);
        }
        let ours: Vec<_> = config
            .resources
            .iter()
            .filter(|resource| resource.host(node).is_some() && resource.is_stacked(node) == cli.stacked)
            .map(everything)
            .collect();
        if ours.is_empty() && cli.stacked {
            eprintln!("WARN: nothing stacked for this host ({node}), nothing to do in stacked mode!");
            return Err(EXIT_USAGE);
        }
        if ours.is_empty() {
            eprintln!("WARN: no normal resources defined for this host ({node})!?");
            eprintln!("Misspelled name of the local machine with the 'on' keyword ?");
            eprintln!("The configuration has sections for {}.", hosts_text(config.resources.iter()));
            return Err(EXIT_USAGE);
        }
        return Ok(ours);
    }
    if cli.names().is_empty() {
        let verb = cli.verb.word();
        eprintln!("drbdadm {verb}: No resource names specified");
        let names: Vec<_> = config.resources.iter().map(|resource| resource.name.text.as_str()).collect();
        if !names.is_empty() {
            eprintln!("'all', or some of: {}", names.join(", "));
        }
        return Err(EXIT_USAGE);
    }
    cli.names().iter().map(|word| select_one(cli, config, node, word)).collect()
}

fn select_one<'c>(cli: &Cli, config: &'c Config, node: &str, word: &str) -> Result<Selected<'c>, u8> {
    let of_minor = named_by_minor(config, node, word);
    let (name, volume) = match (word.split_once('/'), &of_minor) {
        (Some((name, volume)), _) => (name, Some(volume)),
        (None, Some((name, volume))) => (*name, volume.as_deref()),
        (None, None) => (word, None),
    };
    let Some(resource) = config.resource(name) else {
        eprintln!("'{word}' not defined in your config (for this host).");
        if let Some(near) = conf::nearest(name, config.resources.iter().map(|r| r.name.text.as_str())) {
            eprintln!("Did you mean '{near}'?");
        }
        return Err(EXIT_USAGE);
    };
    let Some(host) = resource.host(node) else {
        if cli.verb.is_dump() {
            return Ok(Selected { resource, volume: None });
        }
        eprintln!("'{name}' ignored, since this host ({node}) is not mentioned with an 'on' keyword.");
        eprintln!("It is defined for {}.", hosts_text(std::iter::once(resource)));
        return Err(EXIT_USAGE);
    };
    if resource.is_stacked(node) != cli.stacked && !cli.verb.is_dump() {
        let is = kind(!cli.stacked);
        let mode = kind(cli.stacked);
        eprintln!("'{name}' is a {is} resource, and not available in {mode} mode.");
        return Err(EXIT_USAGE);
    }
    let Some(volume) = volume else {
        if let ([only], true) = (&host.volumes[..], cli.verb.needs_volume())
            && only.is_implicit
        {
            return Ok(Selected { resource, volume: Some(only.number) });
        }
        if cli.verb.needs_volume() {
            eprintln!("{} requires a specific volume id, but none is specified.", cli.verb.word());
            let verb = cli.verb.word();
            eprintln!("Try '{verb} minor-<minor_number>' or '{verb} {name}/<vnr>'");
            return Err(EXIT_USAGE);
        }
        return Ok(Selected { resource, volume: None });
    };
    let number = volume.parse().ok().filter(|number| host.volumes.iter().any(|v| v.number == *number));
    let Some(number) = number else {
        let known: Vec<_> = host.volumes.iter().map(|v| v.number.to_string()).collect();
        eprintln!("'{word}': resource {name} has no volume '{volume}'; it has {}.", known.join(", "));
        return Err(EXIT_USAGE);
    };
    if !cli.verb.takes_volume() {
        eprintln!("{} operates on whole resources, but you specified a specific volume!", cli.verb.word());
        return Err(EXIT_USAGE);
    }
    Ok(Selected { resource, volume: Some(number) })
}

/// The word that messages use for a stacked or unstacked resource.
fn kind(is_stacked: bool) -> &'static str {
    if is_stacked { "stacked" } else { "normal" }
}

/// Resolves `minor-N` to its resource on this node, and to its volume number unless the volume is implicit.
fn named_by_minor<'c>(config: &'c Config, node: &str, word: &str) -> Option<(&'c str, Option<String>)> {
    let minor: u32 = word.strip_prefix("minor-")?.parse().ok()?;
    config.resources.iter().find_map(|resource| {
        let volumes = &resource.host(node)?.volumes;
        let volume = volumes.iter().find(|volume| volume.minor.is_some_and(|(number, _)| number == minor))?;
        let number = (!volume.is_implicit).then(|| volume.number.to_string());
        Some((resource.name.text.as_str(), number))
    })
}

fn hosts_text<'c>(resources: impl Iterator<Item = &'c Resource>) -> String {
    let mut names: Vec<_> =
        resources.flat_map(|r| &r.hosts).flat_map(|h| &h.names).map(|name| name.text.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    names.join(", ")
}
