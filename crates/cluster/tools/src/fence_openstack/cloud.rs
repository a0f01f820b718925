//! The parts of OpenStack's identity (v3) and compute (v2.1) APIs that are needed to control a server's
//! power.

use serde_json::{Value, json};

use super::http::{Http, HttpError, Response};

/// Why a request to OpenStack's identity or compute API failed.
#[derive(Debug, thiserror::Error)]
pub enum CloudError {
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("{url}: status {status}: {message}")]
    Rejected { url: String, status: u16, message: String },
    #[error("{url}: the catalog has no public compute endpoint in this region")]
    NoEndpoint { url: String },
    #[error("the project has no server `{0}`")]
    NoServer(String),
    #[error("{count} servers are called `{name}`: give the UUID")]
    AmbiguousName { name: String, count: usize },
}

/// The credentials and endpoint for logging in to an OpenStack cloud.
#[derive(Clone, Debug)]
pub struct Account {
    /// The URL of the identity service, with or without a trailing `/v3`.
    pub auth_url: String,
    pub username: String,
    pub password: String,
    /// The project that owns the servers.
    pub project: String,
    pub user_domain: String,
    pub project_domain: String,
    /// The region of the compute service. Without one, the first public endpoint is used.
    pub region: Option<String>,
}

/// An authenticated session with the compute service.
pub struct Cloud {
    http: Http,
    token: String,
    compute: String,
}

/// A server as the compute service lists it.
#[derive(Debug, Eq, PartialEq)]
pub struct Server {
    /// The server's UUID.
    pub id: String,
    /// The name that the OpenStack server was created with. Several servers may have the same name.
    pub name: String,
    /// The Nova status, such as `ACTIVE` or `SHUTOFF`.
    pub status: String,
}

impl Server {
    fn read(value: &Value) -> Option<Self> {
        let text = |key: &str| Some(value[key].as_str()?.to_owned());
        Some(Self { id: text("id")?, name: text("name")?, status: text("status")? })
    }
}

/// Extracts the HTTP status and the service's message from an error response.
fn refusal(url: &str, response: &Response) -> CloudError {
    let error = response.body.as_object().and_then(|body| body.values().next());
    let message = error.and_then(|error| error["message"].as_str()).unwrap_or("no reason is given");
    CloudError::Rejected { url: url.to_owned(), status: response.status, message: message.to_owned() }
}

impl Cloud {
    /// Gets a token and finds the compute service in the catalog.
    ///
    /// # Errors
    /// If the identity service is unreachable or rejects the account, or the catalog has no compute service.
    pub fn log_in(http: Http, account: &Account) -> Result<Self, CloudError> {
        let domain = |name: &str| json!({ "name": name });
        let user = json!({
            "name": account.username, "password": account.password, "domain": domain(&account.user_domain)
        });
        let credentials = json!({ "auth": {
            "identity": { "methods": ["password"], "password": { "user": user } },
            "scope": { "project": { "name": account.project, "domain": domain(&account.project_domain) } }
        }});
        let base = account.auth_url.trim_end_matches('/').trim_end_matches("/v3");
        let response = http.request("POST", &format!("{base}/v3/auth/tokens"), None, &credentials)?;
        let token = response.header("X-Subject-Token").filter(|_| response.status == 201);
        let token = token.ok_or_else(|| refusal(base, &response))?.to_owned();
        let services = response.body["token"]["catalog"].as_array();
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
        let compute = compute.ok_or_else(|| CloudError::NoEndpoint { url: base.to_owned() })?;
        Ok(Self { http, token, compute: compute.trim_end_matches('/').to_owned() })
    }

    fn request(&self, method: &str, path: &str, body: &Value) -> Result<Response, CloudError> {
        let url = format!("{}{path}", self.compute);
        let response = self.http.request(method, &url, Some(&self.token), body)?;
        if (200..300).contains(&response.status) { Ok(response) } else { Err(refusal(&url, &response)) }
    }

    /// Lists all servers of the project.
    ///
    /// # Errors
    /// If the request fails or is rejected.
    pub fn servers(&self) -> Result<Vec<Server>, CloudError> {
        let response = self.request("GET", "/servers/detail", &Value::Null)?;
        Ok(response.body["servers"].as_array().into_iter().flatten().filter_map(Server::read).collect())
    }

    /// Finds a server by its UUID or its name.
    ///
    /// # Errors
    /// If no server matches, or several have that name.
    pub fn server(&self, wanted: &str) -> Result<Server, CloudError> {
        let mut servers = self.servers()?;
        if let Some(at) = servers.iter().position(|server| server.id == wanted) {
            return Ok(servers.swap_remove(at));
        }
        servers.retain(|server| server.name == wanted);
        match servers.len() {
            0 => Err(CloudError::NoServer(wanted.to_owned())),
            1 => Ok(servers.remove(0)),
            count => Err(CloudError::AmbiguousName { name: wanted.to_owned(), count }),
        }
    }

    /// Asks the cloud to power a server on or off, without waiting for the result.
    ///
    /// # Errors
    /// If the request fails or is rejected.
    pub fn set_power(&self, server: &Server, is_on: bool) -> Result<(), CloudError> {
        let action = if is_on { "os-start" } else { "os-stop" };
        self.request("POST", &format!("/servers/{}/action", server.id), &json!({ action: null })).map(drop)
    }
}
