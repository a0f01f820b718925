//! The files that hold a host's certificate and key, and what it trusts.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use crate::certificate::Certificate;
use crate::error::Error;
use crate::revocation::RevocationList;

const FILE_BYTES_MAX: u64 = 16 << 20;

/// Windows editors start a file with this, and `cat` then puts it before any entry. The parser would skip that entry.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Where a host's TLS files are, and the limits on its connections. All files are in PEM format.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Settings {
    /// This host's certificate, optionally followed by its intermediate authorities.
    pub certificate: PathBuf,
    /// The certificate's unencrypted private key.
    pub key: PathBuf,
    /// The trusted certificates: authorities, or the peers' self-signed certificates.
    pub authorities: PathBuf,
    /// A directory in the layout of `openssl rehash`, with revocation lists and further authorities. A server
    /// needs a current list of every issuer. A client uses the lists that it finds.
    pub revocations: Option<PathBuf>,
    /// The most intermediate authorities between a peer's certificate and its root.
    pub depth: usize,
    /// The cipher suites for TLS 1.2, in the format of ciphers(1).
    pub cipher_list: Option<String>,
    /// The only curve for key exchange, by OpenSSL's name.
    pub curve: Option<String>,
}

/// The contents of a PEM file. It has no `Debug`, because it may hold a private key.
#[derive(Clone, PartialEq)]
pub(crate) struct PemFile {
    role: &'static str,
    path: PathBuf,
    bytes: Vec<u8>,
}

impl PemFile {
    fn read(role: &'static str, path: &Path) -> Result<Self, Error> {
        let mut file = Self { role, path: path.to_owned(), bytes: Vec::new() };
        let read = |bytes: &mut Vec<u8>| {
            // Opening a FIFO would block.
            if !path.metadata()?.is_file() {
                return Err(io::Error::other("it is not a regular file"));
            }
            File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(bytes)
        };
        match read(&mut file.bytes) {
            Ok(length) if length as u64 > FILE_BYTES_MAX => Err(file.error("it is larger than 16 MiB")),
            Ok(_) => {
                let lines = file.bytes.split_inclusive(|byte| *byte == b'\n');
                let bytes = lines.flat_map(|line| line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line));
                Ok(Self { bytes: bytes.copied().collect(), ..file })
            }
            Err(why) if why.kind() == io::ErrorKind::NotFound => Err(file.error("the file is missing")),
            Err(why) => Err(file.error(why)),
        }
    }

    pub fn error(&self, why: impl ToString) -> Error {
        Error::File { role: self.role, path: self.path.clone(), why: why.to_string() }
    }

    fn parse_all<Der: PemObject + AsRef<[u8]>, T>(
        &self,
        parse: fn(&[u8]) -> x509_cert::der::Result<T>,
    ) -> Result<Vec<T>, Error> {
        let each = Der::pem_slice_iter(&self.bytes).enumerate().map(|(index, der)| {
            let malformed = |why: String| self.error(format!("entry {} is malformed: {why}", index + 1));
            let der = der.map_err(|why| malformed(describe(&why)))?;
            parse(der.as_ref()).map_err(|why| malformed(why.to_string()))
        });
        each.collect()
    }

    /// The file's certificates, of which there is at least one.
    pub fn certificates(&self) -> Result<Vec<Certificate>, Error> {
        let found = self.parse_all::<CertificateDer<'_>, _>(Certificate::parse)?;
        if found.is_empty() { Err(self.error("it holds no certificate in PEM format")) } else { Ok(found) }
    }

    pub fn revocation_lists(&self) -> Result<Vec<RevocationList>, Error> {
        self.parse_all::<CertificateRevocationListDer<'_>, _>(RevocationList::parse)
    }

    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, Error> {
        PrivateKeyDer::from_pem_slice(&self.bytes).map_err(|why| match why {
            pem::Error::MissingSectionEnd { .. } => self.error(describe(&why)),
            _ => self.error("it holds no unencrypted private key in PEM format"),
        })
    }
}

/// The parser's own messages print the offending line as numbers, and that line may hold a key.
fn describe(why: &pem::Error) -> String {
    match why {
        pem::Error::MissingSectionEnd { .. } => {
            "an END line is missing, so the file may be truncated".to_owned()
        }
        pem::Error::IllegalSectionStart { .. } => "its BEGIN line must end with five dashes".to_owned(),
        pem::Error::Base64Decode(_) => "it is not valid Base64".to_owned(),
        why => why.to_string(),
    }
}

/// Reads a certificate chain and its private key, for a server that does not verify its clients.
///
/// # Errors
/// If a file cannot be read, or lacks its entry.
pub fn read_identity(
    chain: &Path,
    key: &Path,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), Error> {
    let certificates = PemFile::read("certificate", chain)?.certificates()?;
    let chain = certificates.into_iter().map(|certificate| certificate.der);
    Ok((chain.collect(), PemFile::read("private key", key)?.private_key()?))
}

/// The contents of all files that [`Settings`] name.
#[derive(PartialEq)]
pub(crate) struct Files {
    pub certificate: PemFile,
    pub key: PemFile,
    /// The list of authorities, then those in the directory of revocation lists.
    pub authorities: Vec<PemFile>,
    pub revocation_lists: Vec<PemFile>,
}

impl Files {
    pub fn read(settings: &Settings) -> Result<Self, Error> {
        let certificate = PemFile::read("certificate", &settings.certificate)?;
        // A file with both is read once, so that replacing it never yields half of each pair.
        let key = if settings.key == settings.certificate {
            PemFile { role: "private key", ..certificate.clone() }
        } else {
            PemFile::read("private key", &settings.key)?
        };
        let mut files = Self {
            certificate,
            key,
            authorities: vec![PemFile::read("list of authorities", &settings.authorities)?],
            revocation_lists: Vec::new(),
        };
        for path in settings.revocations.as_deref().map(entries).transpose()?.unwrap_or_default() {
            match hashed_suffix(&path) {
                Some("r") => files.revocation_lists.push(PemFile::read("revocation list", &path)?),
                Some("") => files.authorities.push(PemFile::read("authority", &path)?),
                _ => {}
            }
        }
        Ok(files)
    }
}

/// The sorted entries of the directory of revocation lists, without dangling links. A missing directory is empty.
fn entries(directory: &Path) -> Result<Vec<PathBuf>, Error> {
    let listed: io::Result<Vec<PathBuf>> =
        directory.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths = match listed {
        Err(why) if why.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed.map_err(|why| Error::File {
            role: "directory of revocation lists",
            path: directory.to_owned(),
            why: why.to_string(),
        })?,
    };
    paths.retain(|path| path.exists());
    paths.sort();
    Ok(paths)
}

/// The letters between the dot and the number in a name that `openssl rehash` makes, such as `9d66eef0.r0`.
fn hashed_suffix(path: &Path) -> Option<&str> {
    let (hash, suffix) = path.file_name()?.to_str()?.split_once('.')?;
    let letters = suffix.trim_end_matches(|c: char| c.is_ascii_digit());
    (hash.len() == 8 && hash.chars().all(|c| c.is_ascii_hexdigit()) && letters != suffix).then_some(letters)
}
