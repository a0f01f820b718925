//! The credentials for an OpenStack cloud, from clouds.yaml, an openrc file or the agent's options.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::yaml;

#[derive(Debug, thiserror::Error)]
pub enum AccountError {
    #[error("the option `{0}` is required")]
    Missing(&'static str),
    #[error("the option `password` or `password_script` is required")]
    NoPassword,
    #[error("the authentication type `{0}` is unsupported: use password or v3applicationcredential")]
    UnsupportedType(String),
    #[error("no clouds.yaml in ~/.config/openstack or /etc/openstack has a cloud `{0}`")]
    NoCloud(String),
    #[error("{}: {why}", path.display())]
    File { path: PathBuf, why: String },
}

/// Settings under the names that OpenStack's own clients use, such as `auth_url` and `project_name`.
#[derive(Debug, Default)]
pub struct Account(BTreeMap<String, String>);

fn file_error(path: &Path, why: impl ToString) -> AccountError {
    AccountError::File { path: path.to_owned(), why: why.to_string() }
}

fn is_no(value: &str) -> bool {
    ["false", "no", "off", "n", "0"].iter().any(|word| value.eq_ignore_ascii_case(word))
}

impl Account {
    /// An empty value changes nothing.
    pub fn set(&mut self, name: &str, value: &str) {
        let name = name.trim().to_ascii_lowercase().replace('-', "_").replace("tenant_", "project_");
        self.0.extend((!value.is_empty()).then(|| (name, value.to_owned())));
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub fn require(&self, name: &'static str) -> Result<&str, AccountError> {
        self.get(name).ok_or(AccountError::Missing(name))
    }

    /// Takes a cloud from the first clouds.yaml that has it, and its secrets from the secure.yaml beside that.
    pub fn read_cloud(&mut self, name: &str) -> Result<(), AccountError> {
        // A systemd service has no HOME.
        let user = std::env::home_dir().map(|home| home.join(".config/openstack/clouds.yaml"));
        let chosen = std::env::var_os("OS_CLIENT_CONFIG_FILE").map(PathBuf::from);
        for path in chosen.into_iter().chain(user).chain(["/etc/openstack/clouds.yaml".into()]) {
            if self.read_yaml(&path, name)? {
                return self.read_yaml(&path.with_file_name("secure.yaml"), name).map(drop);
            }
        }
        Err(AccountError::NoCloud(name.to_owned()))
    }

    /// Returns whether the file exists and has the cloud.
    fn read_yaml(&mut self, path: &Path, name: &str) -> Result<bool, AccountError> {
        if !path.is_file() {
            return Ok(false);
        }
        let text = std::fs::read_to_string(path).map_err(|why| file_error(path, why))?;
        let document = yaml::parse(&text).map_err(|why| file_error(path, why))?;
        let cloud = &document["clouds"][name];
        for (name, value) in [cloud, &cloud["auth"]].into_iter().filter_map(Value::as_object).flatten() {
            self.set(name, value.as_str().unwrap_or_default());
        }
        Ok(cloud.is_object())
    }

    /// Takes the `OS_*` variables that a shell script sets.
    pub fn read_openrc(&mut self, path: &Path) -> Result<(), AccountError> {
        let script = path.canonicalize().map_err(|why| file_error(path, why))?;
        let mut shell = Command::new("bash");
        shell.args(["-c", r#"set -a; . "$1" >&2; env -0"#, "openrc"]).arg(script).stdin(Stdio::null());
        shell.env_clear().envs(std::env::vars_os().filter(|(name, _)| name == "PATH" || name == "HOME"));
        let output = shell.output().map_err(|why| file_error(path, format!("bash: {why}")))?;
        let variables = String::from_utf8_lossy(&output.stdout);
        for (name, value) in
            variables.split('\0').filter_map(|pair| pair.strip_prefix("OS_")?.split_once('='))
        {
            self.set(name, value);
        }
        Ok(())
    }

    pub fn verifies_certificates(&self) -> bool {
        !self.get("verify").is_some_and(is_no) && !self.get("insecure").is_some_and(cluster_cib::is_yes)
    }

    /// The file with the CA certificates. `verify` is either a boolean or such a file.
    pub fn cacert(&self) -> Option<&str> {
        let is_file = |value: &&str| !is_no(value) && !cluster_cib::is_yes(value);
        self.get("cacert").or(self.get("verify").filter(is_file))
    }

    /// The domain of the `user` or the `project`.
    fn domain(&self, of: &str) -> Value {
        let id = self.get(&format!("{of}_domain_id"));
        match (
            id,
            self.get(&format!("{of}_domain_name")),
            self.get("domain_id").or(self.get("default_domain")),
        ) {
            (Some(id), ..) | (None, None, Some(id)) => json!({ "id": id }),
            (_, name, _) => json!({ "name": name.or(self.get("domain_name")).unwrap_or("Default") }),
        }
    }

    fn user(&self) -> Result<Value, AccountError> {
        Ok(match self.get("user_id") {
            Some(id) => json!({ "id": id }),
            None => json!({ "name": self.require("username")?, "domain": self.domain("user") }),
        })
    }

    /// The body of the request for a token (Identity API v3).
    pub fn credentials(&self) -> Result<Value, AccountError> {
        let has_secret = self.get("application_credential_secret").is_some();
        match self.get("auth_type").unwrap_or(if has_secret { "v3applicationcredential" } else { "password" })
        {
            "password" | "v3password" => {
                let password = self.get("password").ok_or(AccountError::NoPassword)?;
                let mut user = self.user()?;
                user["password"] = password.into();
                let project = match self.get("project_id") {
                    Some(id) => json!({ "id": id }),
                    None => {
                        json!({ "name": self.get("project_name").unwrap_or("admin"), "domain": self.domain("project") })
                    }
                };
                let identity = json!({ "methods": ["password"], "password": { "user": user } });
                Ok(json!({ "auth": { "identity": identity, "scope": { "project": project } } }))
            }
            // An application credential belongs to one project, and the request must not name any.
            "v3applicationcredential" => {
                let mut credential = match self.get("application_credential_name") {
                    Some(name) if self.get("application_credential_id").is_none() => {
                        json!({ "name": name, "user": self.user()? })
                    }
                    _ => json!({ "id": self.require("application_credential_id")? }),
                };
                credential["secret"] = self.require("application_credential_secret")?.into();
                let identity =
                    json!({ "methods": ["application_credential"], "application_credential": credential });
                Ok(json!({ "auth": { "identity": identity } }))
            }
            other => Err(AccountError::UnsupportedType(other.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        file
    }

    #[test]
    fn clouds_yaml_can_hold_an_application_credential() {
        let clouds = file(
            "clouds:\n  site:\n    auth:\n      auth_url: https://x/v3\n      application_credential_id: \"12\"\n      \
             application_credential_secret: s3\n    auth_type: v3applicationcredential\n    verify: false\n",
        );
        let mut account = Account::default();
        assert!(!account.read_yaml(clouds.path(), "other").unwrap());
        assert!(account.read_yaml(clouds.path(), "site").unwrap() && !account.verifies_certificates());
        let identity = json!({ "methods": ["application_credential"], "application_credential": { "id": "12", "secret": "s3" } });
        assert_eq!(account.credentials().unwrap(), json!({ "auth": { "identity": identity } }));
    }

    #[test]
    fn an_openrc_file_is_a_shell_script() {
        let openrc = file("u=me\nexport OS_USERNAME=$u OS_PASSWORD='a b'\nOS_TENANT_ID=7\necho hello\n");
        let mut account = Account::default();
        account.read_openrc(openrc.path()).unwrap();
        let auth = &account.credentials().unwrap()["auth"];
        let user = json!({ "name": "me", "password": "a b", "domain": { "name": "Default" } });
        assert_eq!(
            (&auth["identity"]["password"]["user"], &auth["scope"]["project"]),
            (&user, &json!({ "id": "7" }))
        );
    }
}
