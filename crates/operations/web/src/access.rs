//! Who may see the console: a browser that has given the password, or without one, a local user with the view role.

mod certificate;
mod local_user;
mod password;
mod sessions;

use std::net::{IpAddr, SocketAddr};

use http_server::{Request, Response, Status};
use parking_lot::Mutex;

pub use certificate::source as certificate_source;
use local_user::LocalUsers;
pub use password::{PASSWORD_BYTES_MAX, PasswordFile};
use sessions::Sessions;

pub enum Gate {
    LocalUsers(LocalUsers),
    Password(Mutex<Sessions>),
}

impl Gate {
    pub fn new(address: SocketAddr, password: Option<PasswordFile>) -> Self {
        match password {
            Some(file) => Self::Password(Mutex::new(Sessions::new(file))),
            None => Self::LocalUsers(LocalUsers::new(address)),
        }
    }

    /// The refusal of a request that another site has made the browser send.
    pub fn refuse_foreign(&self, request: &Request) -> Option<Response> {
        // With a password, a rebound name gains nothing: the token is stored for the real origin only.
        if matches!(self, Self::LocalUsers(_)) && !request.header("Host").is_some_and(is_loopback_name) {
            let advice = "without a password, the console answers only as localhost, 127.0.0.1 or [::1]";
            return Some(Response::error(Status::Forbidden, advice));
        }
        let is_foreign = matches!(request.header("Sec-Fetch-Site"), Some("cross-site" | "same-site"));
        (is_foreign && request.path() != "/")
            .then(|| Response::error(Status::Forbidden, "other sites may not use the console"))
    }

    /// The refusal of a client that may not see the cluster. It may wait for the name service.
    pub fn refuse(&self, request: &Request) -> Option<Response> {
        match self {
            Self::LocalUsers(users) => {
                users.check(request.client()).err().map(|why| Response::error(Status::Forbidden, &why))
            }
            Self::Password(sessions) => {
                (!sessions.lock().is_open(token(request))).then(|| unauthorized("sign in first"))
            }
        }
    }

    /// Signs in for POST, and out for DELETE.
    pub fn change_session(&self, request: &Request) -> Response {
        let Self::Password(sessions) = self else {
            return Response::error(Status::NotFound, "this console has no password");
        };
        if request.method() == "POST" {
            return sessions.lock().open(request.client().ip(), request.body());
        }
        sessions.lock().close(token(request));
        Response::error(Status::Ok, "signed out")
    }
}

fn unauthorized(message: &str) -> Response {
    Response::error(Status::Unauthorized, message).with_header("WWW-Authenticate", "Bearer")
}

fn token(request: &Request) -> &str {
    request.header("Authorization").and_then(|value| value.strip_prefix("Bearer ")).unwrap_or_default()
}

/// Any port is accepted, because a tunnel may change it.
fn is_loopback_name(host: &str) -> bool {
    let name =
        host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    name.eq_ignore_ascii_case("localhost")
        || name.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_names_that_dns_cannot_change_are_loopback() {
        for host in ["localhost", "LOCALHOST:80", "127.0.0.1:9955", "[::1]", "[::1]:1"] {
            assert!(super::is_loopback_name(host), "{host}");
        }
        for host in ["", "localhost.example", "127.0.0.1.example:80", "192.0.2.1", "localhost:x"] {
            assert!(!super::is_loopback_name(host), "{host}");
        }
    }
}
