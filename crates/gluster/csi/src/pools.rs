//! The pools that the driver serves. Volume IDs name a pool instead of its servers, so that the servers can change.

use std::collections::BTreeMap;

use gluster_mount_options::Source;
use tonic::Status;

use crate::volume_id::is_name;

/// The servers of a pool, from which its volfiles are fetched.
#[derive(Clone, Debug)]
pub struct Servers(Vec<String>);

impl Servers {
    pub fn parse(text: &str) -> Result<Self, String> {
        let is_host = |host: &&str| {
            !host.starts_with('-')
                && host.chars().all(|letter| letter.is_ascii_alphanumeric() || ".-_:%".contains(letter))
                && host.matches(':').count() != 1
        };
        let source = format!("{text}:/volume");
        let servers = Source::parse(&source).map(|source| source.servers);
        match servers.filter(|servers| !text.contains('/') && servers.iter().all(is_host)) {
            Some(servers) => Ok(Self(servers.into_iter().map(str::to_owned).collect())),
            None => Err("expected host names or addresses without ports, separated by commas".to_owned()),
        }
    }

    /// Parses `NAME=SERVER,...`.
    pub fn parse_named(text: &str) -> Result<(String, Self), String> {
        let named = text.split_once('=').filter(|(name, _)| is_name(name));
        let (name, servers) =
            named.ok_or("expected NAME=SERVER,..., with letters, digits, - and _ in NAME")?;
        Ok((name.to_owned(), Self::parse(servers)?))
    }

    pub fn hosts(&self) -> &[String] {
        &self.0
    }

    /// Whether the `source` of a mount names one of these servers. If not, it may be of another pool.
    pub fn has_one_of(&self, source: &str) -> bool {
        Source::parse(source)
            .is_some_and(|source| self.0.iter().any(|host| source.servers.contains(&host.as_str())))
    }

    /// The source argument of `mount.glusterfs` for `path`, which begins with a volume's name.
    pub fn source(&self, path: &str) -> String {
        let bracketed = |host: &String| if host.contains(':') { format!("[{host}]") } else { host.clone() };
        format!("{}:/{path}", Vec::from_iter(self.0.iter().map(bracketed)).join(","))
    }
}

pub struct Pools {
    default: Servers,
    named: BTreeMap<String, Servers>,
}

impl Pools {
    pub fn new(default: Servers, others: Vec<(String, Servers)>) -> Result<Self, String> {
        let mut named = BTreeMap::new();
        for (name, servers) in others {
            if named.insert(name.clone(), servers).is_some() {
                return Err(format!("--pool {name} is given twice"));
            }
        }
        Ok(Self { default, named })
    }

    pub fn servers(&self, pool: Option<&str>) -> Result<&Servers, Status> {
        let Some(name) = pool else { return Ok(&self.default) };
        self.named.get(name).ok_or_else(|| {
            Status::invalid_argument(format!(
                "the driver has no pool `{name}`: add it to the chart's `pools`"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_hosts_without_ports_or_paths() {
        let source = |text| Servers::parse(text).ok().map(|servers| servers.source("v/d"));
        assert_eq!(source("a,10.0.0.2,[fd00::3],fd00::4").unwrap(), "a,10.0.0.2,[fd00::3],[fd00::4]:/v/d");
        assert_eq!(["", "a b", "a:24007", "a:/v", "-o"].map(source), [const { None }; 5]);
    }

    #[test]
    fn a_mount_with_no_known_server_may_be_of_another_pool() {
        let servers = Servers::parse("b,fd00::3").unwrap();
        assert_eq!(
            ["a,b:/v", "[fd00::3]:/v/d", "a,bb:/v"].map(|source| servers.has_one_of(source)),
            [true, true, false]
        );
    }

    #[test]
    fn a_pool_is_named_once() {
        let pool = || Servers::parse_named("far=b,c").unwrap();
        let pools = Pools::new(Servers::parse("a").unwrap(), vec![pool()]).unwrap();
        assert_eq!(pools.servers(Some("far")).unwrap().hosts(), ["b", "c"]);
        assert!(pools.servers(Some("near")).is_err());
        assert!(Pools::new(Servers::parse("a").unwrap(), vec![pool(), pool()]).is_err());
    }
}
