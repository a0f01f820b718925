//! The parts of OpenStack's identity (v3) and compute (v2.1) APIs that are needed to control a server's
//! power.

use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::account::{Account, AccountError};
use super::http::{Http, HttpError, Response};

/// The pauses before a request is repeated after an error that may pass.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(1)];
/// The limit for a `Retry-After` header.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);

/// Nova lists a thousand servers on a page.
const PAGES_MAX: usize = 100;

/// Why a request to OpenStack's identity or compute API failed.
#[derive(Debug, thiserror::Error)]
pub enum CloudError {
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error(transparent)]
    Account(#[from] AccountError),
    #[error("{url}: status {status}: {message}")]
    Rejected { url: String, status: u16, message: String },
    #[error("{url}: the catalog has no compute endpoint for this region and interface")]
    NoEndpoint { url: String },
    #[error("the project has no server `{0}`")]
    NoServer(String),
    #[error("{count} servers are called `{name}`: give the UUID")]
    AmbiguousName { name: String, count: usize },
}

impl CloudError {
    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Http(HttpError::Transfer { .. }) | Self::Rejected { status: 429 | 500.., .. })
    }

    /// Whether the server's state does not allow the request.
    pub fn is_conflict(&self) -> bool {
        matches!(self, Self::Rejected { status: 409, .. })
    }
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
    /// A task, such as powering off, is in progress.
    pub is_busy: bool,
}

impl Server {
    fn read(value: &Value) -> Option<Self> {
        let text = |key: &str| Some(value[key].as_str()?.to_owned());
        let is_busy = text("OS-EXT-STS:task_state").is_some();
        Some(Self { id: text("id")?, name: text("name")?, status: text("status")?, is_busy })
    }

    pub fn is_off(&self) -> bool {
        self.status == "SHUTOFF"
    }
}

/// Extracts the HTTP status and the service's message from an error response.
fn refusal(url: &str, response: &Response) -> CloudError {
    let error = response.body.as_object().and_then(|body| body.values().next());
    let message = error.and_then(|error| error["message"].as_str()).unwrap_or("no reason is given");
    CloudError::Rejected { url: url.to_owned(), status: response.status, message: message.to_owned() }
}

/// Sends a request until it succeeds, fails for good, or has been tried often enough.
fn send(
    http: &Http,
    method: &str,
    url: &str,
    token: Option<&str>,
    body: &Value,
) -> Result<Response, CloudError> {
    let mut pauses = RETRY_PAUSES.into_iter();
    loop {
        let (why, asked_s): (CloudError, Option<u64>) = match http.request(method, url, token, body) {
            Ok(response) if (200..300).contains(&response.status) => return Ok(response),
            Ok(response) => {
                (refusal(url, &response), response.header("Retry-After").and_then(|text| text.parse().ok()))
            }
            Err(why) => (why.into(), None),
        };
        let Some(pause) = pauses.next().filter(|_| why.is_transient()) else { return Err(why) };
        std::thread::sleep(asked_s.map_or(pause, Duration::from_secs).min(RETRY_PAUSE_MAX));
    }
}

fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.chars().all(|c| c == '-' || c.is_ascii_hexdigit())
}

impl Cloud {
    /// Gets a token and finds the compute service in the catalog.
    ///
    /// # Errors
    /// If the identity service is unreachable or rejects the account, or the catalog has no compute service.
    pub fn log_in(http: Http, account: &Account) -> Result<Self, CloudError> {
        let credentials = account.credentials()?;
        let base = account.require("auth_url")?.trim_end_matches('/').trim_end_matches("/v3");
        let response = send(&http, "POST", &format!("{base}/v3/auth/tokens"), None, &credentials)?;
        let interface = account.get("interface").unwrap_or("public").trim_end_matches("URL");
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
            endpoint["interface"] == interface
                && account.get("region_name").is_none_or(|region| endpoint["region"] == region)
        };
        let compute = endpoints.filter(is_ours).find_map(|endpoint| endpoint["url"].as_str());
        let compute = compute.ok_or_else(|| CloudError::NoEndpoint { url: base.to_owned() })?;
        Ok(Self { http, token, compute: compute.trim_end_matches('/').to_owned() })
    }

    fn request(&self, method: &str, path: &str, body: &Value) -> Result<Response, CloudError> {
        send(&self.http, method, &format!("{}{path}", self.compute), Some(&self.token), body)
    }

    /// Checks that the compute service answers.
    ///
    /// # Errors
    /// If the request fails or is rejected.
    pub fn check(&self) -> Result<(), CloudError> {
        self.request("GET", "/servers/detail?limit=1", &Value::Null).map(drop)
    }

    /// Lists the project's servers, or at least those that are called `name`.
    ///
    /// # Errors
    /// If a request fails or is rejected.
    pub fn servers(&self, name: Option<&str>) -> Result<Vec<Server>, CloudError> {
        // Nova takes the name for a regular expression of its database, in which only a dot is sure to match
        // punctuation.
        let pattern = name.map(|name| name.replace(|c: char| c.is_ascii_punctuation(), "."));
        let mut servers: Vec<Server> = Vec::new();
        for _ in 0..PAGES_MAX {
            let pairs = [("name", pattern.as_ref()), ("marker", servers.last().map(|server| &server.id))];
            let encode = |(key, value): (&str, Option<&String>)| {
                Some(format!("{key}={}", utf8_percent_encode(value?, NON_ALPHANUMERIC)))
            };
            let query = pairs.into_iter().filter_map(encode).collect::<Vec<_>>().join("&");
            let page = self
                .request("GET", format!("/servers/detail?{query}").trim_end_matches('?'), &Value::Null)?
                .body;
            servers.extend(page["servers"].as_array().into_iter().flatten().filter_map(Server::read));
            if !page["servers_links"].as_array().into_iter().flatten().any(|link| link["rel"] == "next") {
                break;
            }
        }
        Ok(servers)
    }

    /// Fetches the server with this UUID.
    ///
    /// # Errors
    /// If there is none, or the request fails.
    pub fn server(&self, id: &str) -> Result<Server, CloudError> {
        let found = match self.request("GET", &format!("/servers/{id}"), &Value::Null) {
            Err(CloudError::Rejected { status: 404, .. }) => None,
            response => Server::read(&response?.body["server"]),
        };
        found.ok_or_else(|| CloudError::NoServer(id.to_owned()))
    }

    /// Finds a server by its UUID or its name.
    ///
    /// # Errors
    /// If no server matches, or several have that name.
    pub fn find(&self, wanted: &str) -> Result<Server, CloudError> {
        match is_uuid(wanted).then(|| self.server(wanted)) {
            Some(Err(CloudError::NoServer(_))) | None => {}
            Some(result) => return result,
        }
        let mut servers = self.servers(Some(wanted))?;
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
