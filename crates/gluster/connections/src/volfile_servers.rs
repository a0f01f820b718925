//! The servers from which a mount can fetch its volfile.

/// The most servers that are learned from `glusterd`.
const LEARNED_MAX: usize = 1024;

/// A host and the port of its `glusterd`.
pub type Address = (String, u16);

/// The servers that the administrator named, followed by the other servers of their pool. A mount that
/// loses its named servers would otherwise miss new bricks, and the files that a rebalance moves there.
#[derive(Debug)]
pub struct VolfileServers {
    named: Vec<Address>,
    learned: Vec<Address>,
    next: usize,
}

impl VolfileServers {
    pub fn new(hosts: &[String], port: u16) -> Self {
        Self { named: hosts.iter().map(|host| (host.clone(), port)).collect(), learned: Vec::new(), next: 0 }
    }

    /// Returns the server to try next, or `None` if there is none.
    pub fn next(&mut self) -> Option<Address> {
        let at = self.next.checked_rem(self.named.len() + self.learned.len())?;
        self.next = at + 1;
        self.named.iter().chain(&self.learned).nth(at).cloned()
    }

    /// Records the peers that `server` has reported, as `HOST:PORT` separated by spaces. A server without
    /// peers changes nothing, because it may have just left the pool.
    pub fn learn(&mut self, server: &Address, peers: &str) {
        let parse = |word: &str| {
            let (host, port) = word.rsplit_once(':')?;
            Some((host.to_owned(), port.parse().ok()?))
        };
        let peers: Vec<Address> = peers.split_whitespace().filter_map(parse).take(LEARNED_MAX).collect();
        if !peers.is_empty() {
            self.learned =
                peers.into_iter().chain([server.clone()]).filter(|it| !self.named.contains(it)).collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::VolfileServers;

    #[test]
    fn the_peers_of_a_server_follow_the_named_ones() {
        let mut servers = VolfileServers::new(&["a".to_owned(), "b".to_owned()], 24007);
        let first = servers.next().unwrap();
        servers.learn(&first, "b:24007 fd00::3:24007 nonsense d:1 ");
        servers.learn(&first, "");
        let hosts: Vec<String> = (0..4).map(|_| servers.next().unwrap().0).collect();
        assert_eq!(hosts, ["b", "fd00::3", "d", "a"]);
        assert_eq!(VolfileServers::new(&[], 1).next(), None);
    }
}
