//! Makes keys, certificates and revocation lists for tests, with the `openssl` commands that administrators use.

#![forbid(unsafe_code)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// The validity period of a certificate that has expired, as options of `openssl ca`.
pub const EXPIRED: &str = "-startdate 20200101000000Z -enddate 20200201000000Z";

/// The validity period of a certificate that is not valid yet.
pub const FUTURE: &str = "-startdate 20900101000000Z -enddate 20910101000000Z";

pub const CURRENT: &str = "-days 365";

/// Key algorithms, as options of `openssl genpkey`. An elliptic curve key takes far less time to make.
pub const RSA: &str = "-algorithm RSA -pkeyopt rsa_keygen_bits:2048";
pub const ECDSA: &str = "-algorithm EC -pkeyopt ec_paramgen_curve:P-256";

/// The extensions of an intermediate authority.
pub const AUTHORITY: &str = "basicConstraints=critical,CA:TRUE";

/// The configuration of `openssl ca`, whose state is in the issuer's directory.
const CA_CONFIGURATION: &str = "[ca]\ndefault_ca=own\n[own]\ndatabase=index\nserial=serial\nnew_certs_dir=.\n\
    certificate=certificate.pem\nprivate_key=key.pem\ndefault_md=sha256\ndefault_crl_days=30\nunique_subject=no\n\
    policy=any\n[any]\ncommonName=supplied\n";

/// A key and its certificate, in a directory of their own. It can also issue certificates.
#[derive(Clone, Debug)]
pub struct Identity {
    directory: PathBuf,
    name: String,
}

impl Identity {
    /// Makes a key in a new directory below `parent`. The certificate will have `name` as its common name.
    pub fn new(parent: &Path, name: &str, algorithm: &str) -> Result<Self> {
        fs::create_dir_all(parent)?;
        let directory = parent.join(format!("identity-{}", parent.read_dir()?.count()));
        fs::create_dir(&directory)?;
        for (file, text) in [("ca.cnf", CA_CONFIGURATION), ("index", ""), ("serial", "01\n")] {
            fs::write(directory.join(file), text)?;
        }
        let identity = Self { directory, name: name.to_owned() };
        identity.openssl(&format!("genpkey {algorithm} -out key.pem"))?;
        Ok(identity)
    }

    pub fn key(&self) -> PathBuf {
        self.directory.join("key.pem")
    }

    pub fn certificate(&self) -> PathBuf {
        self.directory.join("certificate.pem")
    }

    /// Runs `openssl` in this identity's directory. The arguments are separated by spaces.
    pub fn openssl(&self, arguments: &str) -> Result<()> {
        let mut command = Command::new("openssl");
        command.args(arguments.split_whitespace()).current_dir(&self.directory);
        let output = command.output().context("cannot run openssl")?;
        ensure!(output.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Makes the certificate of GlusterFS's guide: self-signed, with only a common name, and `CA:TRUE`.
    pub fn self_signed(self) -> Result<Self> {
        let name = &self.name;
        self.openssl(&format!(
            "req -new -x509 -key key.pem -subj /CN={name} {CURRENT} -out certificate.pem"
        ))?;
        Ok(self)
    }

    /// Makes a self-signed certificate of version 1 for the period `validity`.
    pub fn self_signed_for(self, validity: &str) -> Result<Self> {
        let issuer = self.clone();
        self.issued_by(&issuer, &format!("-selfsign {validity}"), "")
    }

    /// Gets a certificate from `issuer`, with further `options` of `openssl ca`, which include the validity. Without
    /// `extensions` it is of version 1.
    pub fn issued_by(self, issuer: &Self, options: &str, extensions: &str) -> Result<Self> {
        self.openssl(&format!("req -new -key key.pem -subj /CN={} -out request.pem", self.name))?;
        fs::write(issuer.directory.join("extensions"), extensions)?;
        let extensions = if extensions.is_empty() { "" } else { "-extfile extensions" };
        let own = self.directory.display();
        issuer.openssl(&format!(
            "ca -batch -config ca.cnf {options} {extensions} -in {own}/request.pem -out {own}/certificate.pem"
        ))?;
        Ok(self)
    }

    /// Revokes certificates that this identity has issued, and puts its revocation list into `directory` under the
    /// name that OpenSSL looks for. `options` are those of `openssl ca -gencrl`.
    pub fn publish_revocations(&self, revoked: &[&Self], directory: &Path, options: &str) -> Result<()> {
        for identity in revoked {
            self.openssl(&format!("ca -config ca.cnf -revoke {}", identity.certificate().display()))?;
        }
        fs::create_dir_all(directory)?;
        let list = directory.join(format!("{}.crl", self.name));
        self.openssl(&format!("ca -config ca.cnf -gencrl {options} -out {}", list.display()))?;
        self.openssl(&format!("rehash {}", directory.display()))
    }
}

/// Writes the certificates of `identities` into one file.
pub fn concatenate(identities: &[&Identity], path: &Path) -> Result<()> {
    let texts: Vec<Vec<u8>> =
        identities.iter().map(|each| fs::read(each.certificate())).collect::<Result<_, _>>()?;
    fs::write(path, texts.concat()).with_context(|| path.display().to_string())
}
