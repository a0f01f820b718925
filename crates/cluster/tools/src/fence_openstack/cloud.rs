//! OpenStack's identity (v3) and compute (v2.1) APIs, as far as a server's power is concerned.

use serde_json::{Value, json};

use super::http::{Answer, Http};

/// Who asks, and where.
#[derive(Clone, Debug)]
pub struct Account {
    /// The identity service, with or without `/v3` at its end.
    pub auth_url: String,
    /// Whose.
    pub username: String,
    /// Its.
    pub password: String,
    /// The servers'.
    pub project: String,
    /// The user's domain.
    pub user_domain: String,
    /// The project's domain.
    pub project_domain: String,
    /// Of the compute service; the first if none is given.
    pub region: Option<String>,
}

/// The compute service, to somebody who is let in.
pub struct Cloud {
    http: Http,
    token: String,
    compute: String,
}

/// A server as the service has it.
#[derive(Debug, Eq, PartialEq)]
pub struct Server {
    /// A UUID.
    pub id: String,
    /// As it was booted.
    pub name: String,
    /// `ACTIVE`, `SHUTOFF` and others.
    pub status: String,
}

impl Server {
    fn read(value: &Value) -> Option<Self> {
        let text = |key: &str| Some(value[key].as_str()?.to_owned());
        Some(Self { id: text("id")?, name: text("name")?, status: text("status")? })
    }
}

/// What the service gave as its reason, if it did.
fn refusal(answer: &Answer) -> String {
    let said = answer.body.as_object().and_then(|body| body.values().next());
    let message = said.and_then(|said| said["message"].as_str()).unwrap_or("no reason is given");
    format!("status {}: {message}", answer.status)
}

impl Cloud {
    /// Logs in.
    ///
    /// # Errors
    /// Nobody answers, the account is refused, or there is no compute service.
    pub fn enter(http: Http, account: &Account) -> Result<Self, String> {
        let domain = |name: &str| json!({ "name": name });
        let user = json!({
            "name": account.username, "password": account.password, "domain": domain(&account.user_domain)
        });
        let asked = json!({ "auth": {
            "identity": { "methods": ["password"], "password": { "user": user } },
            "scope": { "project": { "name": account.project, "domain": domain(&account.project_domain) } }
        }});
        let base = account.auth_url.trim_end_matches('/').trim_end_matches("/v3");
        let answer = http.ask("POST", &format!("{base}/v3/auth/tokens"), None, &asked)?;
        let token = answer.header("X-Subject-Token").filter(|_| answer.status == 201);
        let token = token.ok_or_else(|| format!("{base}: {}", refusal(&answer)))?.to_owned();
        let services = answer.body["token"]["catalog"].as_array();
        let endpoints = services
            .into_iter()
            .flatten()
            .filter(|service| service["type"] == "compute")
            .flat_map(|service| service["endpoints"].as_array())
            .flatten();
        let is_ours = |endpoint: &&Value| {
            endpoint["interface"] == "public"
                && account.region.as_ref().is_none_or(|region| endpoint["region"] == region.as_str())
        };
        let compute = endpoints.filter(is_ours).find_map(|endpoint| endpoint["url"].as_str());
        let compute = compute.ok_or_else(|| format!("{base}: its catalog has no compute service for us"))?;
        Ok(Self { http, token, compute: compute.trim_end_matches('/').to_owned() })
    }

    fn ask(&self, method: &str, path: &str, body: &Value) -> Result<Answer, String> {
        let url = format!("{}{path}", self.compute);
        let answer = self.http.ask(method, &url, Some(&self.token), body)?;
        if (200..300).contains(&answer.status) {
            Ok(answer)
        } else {
            Err(format!("{url}: {}", refusal(&answer)))
        }
    }

    /// All servers of the project.
    ///
    /// # Errors
    /// The service refuses.
    pub fn servers(&self) -> Result<Vec<Server>, String> {
        let answer = self.ask("GET", "/servers/detail", &Value::Null)?;
        Ok(answer.body["servers"].as_array().into_iter().flatten().filter_map(Server::read).collect())
    }

    /// One by its UUID or its name.
    ///
    /// # Errors
    /// There is none, or more than one of that name.
    pub fn server(&self, wanted: &str) -> Result<Server, String> {
        let mut servers = self.servers()?;
        if let Some(at) = servers.iter().position(|server| server.id == wanted) {
            return Ok(servers.swap_remove(at));
        }
        servers.retain(|server| server.name == wanted);
        match servers.len() {
            0 => Err(format!("the project has no server `{wanted}`")),
            1 => Ok(servers.remove(0)),
            several => Err(format!("{several} servers are called `{wanted}`: say the UUID")),
        }
    }

    /// Has its power turned on or off; that takes a while.
    ///
    /// # Errors
    /// The service refuses.
    pub fn set_power(&self, server: &Server, is_on: bool) -> Result<(), String> {
        let action = if is_on { "os-start" } else { "os-stop" };
        self.ask("POST", &format!("/servers/{}/action", server.id), &json!({ action: null })).map(drop)
    }
}
