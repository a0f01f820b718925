//! GlusterFS's TLS configuration: the `transport.socket.ssl-*` options, the default files and `secure-access`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gluster_format::volfile::boolean;
use observe::Subject;
use tls::{Context, Error, Loader, Settings};

/// The file whose presence turns on TLS for connections to `glusterd`. GlusterFS looks for it here even if
/// `glusterd` has another working directory.
pub const SECURE_ACCESS: &str = "/var/lib/glusterd/secure-access";

/// The start of the names of TLS options in volfiles.
pub const TLS_OPTION_PREFIX: &str = "transport.socket.ssl-";

/// Where builds of GlusterFS look for their files: most in the first directory, Debian's 10.3 in the second.
const DIRECTORIES: [&str; 2] = ["/etc/ssl", "/usr/lib/ssl"];

/// The default names of the certificate, the key and the list of authorities.
const FILES: [&str; 3] = ["glusterfs.pem", "glusterfs.key", "glusterfs.ca"];

const DEFAULT_DEPTH: usize = 1;

/// The TLS options of one translator, or of `glusterd`. The default value has none, and so uses the default files.
#[derive(Debug, Default)]
pub struct TlsConfig {
    /// The options, without [`TLS_OPTION_PREFIX`].
    options: BTreeMap<String, String>,
    loader: Loader,
}

impl PartialEq for TlsConfig {
    fn eq(&self, other: &Self) -> bool {
        self.options == other.options
    }
}

impl TlsConfig {
    /// Picks the TLS options from a translator's.
    pub fn new(options: &[(String, String)]) -> Self {
        let own = |(key, value): &(String, String)| {
            Some((key.strip_prefix(TLS_OPTION_PREFIX)?.to_owned(), value.clone()))
        };
        Self { options: options.iter().filter_map(own).collect(), loader: Loader::default() }
    }

    /// The configuration of a protocol translator, if it has TLS turned on. A value that is not a boolean turns it
    /// on, so that a mistake never leads to clear text.
    pub fn if_enabled(options: &[(String, String)]) -> Option<Self> {
        Some(Self::new(options))
            .filter(|it| it.get("enabled").is_some_and(|value| boolean(value) != Some(false)))
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    /// Reads the files for a new connection.
    ///
    /// # Errors
    /// If a file is missing or unusable, or an option has an unsupported value.
    pub fn context(&self) -> Result<Arc<Context>, Error> {
        self.loader.load(&self.settings(default_directory(), secure_access()?)?)
    }

    fn settings(&self, directory: &Path, management_depth: Option<usize>) -> Result<Settings, Error> {
        let path =
            |name: &str, file: &str| self.get(name).map_or_else(|| directory.join(file), PathBuf::from);
        let depth = self.get("cert-depth").map(parse_depth).transpose()?;
        Ok(Settings {
            certificate: path("own-cert", FILES[0]),
            key: path("private-key", FILES[1]),
            authorities: path("ca-list", FILES[2]),
            revocations: self
                .get("crl-path")
                .filter(|path| !path.eq_ignore_ascii_case("NULL"))
                .map(PathBuf::from),
            // GlusterFS applies the depth of `secure-access` to connections to bricks as well.
            depth: depth.max(management_depth).unwrap_or(DEFAULT_DEPTH),
            cipher_list: self.get("cipher-list").map(str::to_owned),
            curve: self.get("ec-curve").map(str::to_owned),
        })
    }

    /// Adds a condition about `item` to `subject` if this host's files are unusable, or its certificate ends soon.
    pub fn raise(&self, subject: &mut Subject, item: &str) {
        Context::raise(self.context(), subject, item);
    }
}

fn default_directory() -> &'static Path {
    let has_files = |directory: &&Path| FILES.iter().any(|file| directory.join(file).exists());
    DIRECTORIES.into_iter().map(Path::new).find(has_files).unwrap_or(Path::new(DIRECTORIES[0]))
}

fn parse_depth(value: &str) -> Result<usize, Error> {
    value.parse().map_err(|_| Error::Setting { name: "cert-depth", value: value.to_owned() })
}

/// The certificate depth for management connections, or `None` if they do not use TLS.
///
/// # Errors
/// If [`SECURE_ACCESS`] may exist but cannot be read, or has an invalid depth.
pub fn secure_access() -> Result<Option<usize>, Error> {
    let unusable = |why: String| Error::File { role: "switch", path: SECURE_ACCESS.into(), why };
    match std::fs::read(SECURE_ACCESS) {
        Ok(bytes) => {
            depth_in(&String::from_utf8_lossy(&bytes)).map(Some).map_err(|why| unusable(why.to_string()))
        }
        Err(why) if matches!(why.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(why) => Err(unusable(why.to_string())),
    }
}

/// The depth in the text of `secure-access`, where 0 stands for the default.
fn depth_in(text: &str) -> Result<usize, Error> {
    let value = text.lines().find_map(|line| line.strip_prefix("option transport.socket.ssl-cert-depth"));
    value.map_or(Ok(0), |value| parse_depth(value.trim())).map(|depth| depth.max(DEFAULT_DEPTH))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs
            .iter()
            .map(|(name, value)| (format!("{TLS_OPTION_PREFIX}{name}"), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn only_a_false_value_or_none_means_clear_text() {
        let is_on = |value| TlsConfig::if_enabled(&options(&[("enabled", value)])).is_some();
        assert_eq!(["on", "true", "onn", "off", "No"].map(is_on), [true, true, true, false, false]);
        assert!(TlsConfig::if_enabled(&options(&[("own-cert", "/c")])).is_none());
    }

    #[test]
    fn options_replace_the_defaults() {
        let settings = |pairs, depth| TlsConfig::new(&options(pairs)).settings(Path::new("/d"), depth);
        let own = settings(&[("own-cert", "/c"), ("crl-path", "null"), ("cert-depth", "0")], None).unwrap();
        assert_eq!([own.certificate, own.key], [Path::new("/c"), Path::new("/d/glusterfs.key")]);
        assert_eq!((own.revocations, own.depth), (None, 0));
        assert_eq!(settings(&[], None).unwrap().depth, 1);
        assert_eq!(settings(&[("cert-depth", "2")], Some(3)).unwrap().depth, 3);
        assert!(settings(&[("cert-depth", "-1")], None).is_err());
    }

    #[test]
    fn secure_access_can_set_the_depth() {
        let depth =
            |value| depth_in(&format!("# TLS\noption transport.socket.ssl-cert-depth {value}\r\n")).ok();
        assert_eq!(["3", "0", "x"].map(depth), [Some(3), Some(1), None]);
        assert_eq!(depth_in("").unwrap(), 1);
    }
}
