//! The client side of a control socket.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::ControlError;
use crate::frame;
use crate::hello::{self, SERVER_HELLO_BYTES, Versions};
use crate::role::Role;

/// The envelope around the server's answer to a request.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer<R> {
    /// The daemon's response to a control socket request that it understood and permitted.
    Reply(R),
    /// The request could not be decoded, for the given reason.
    NotUnderstood(String),
    /// The access role of the control socket's client does not permit the request. Never sent to root, so
    /// tools that predate access roles do not receive it.
    RoleRequired {
        /// The role that the request requires.
        needed: Role,
        /// The access role that the client has, which is too low for the request.
        held: Role,
    },
}

/// A blocking connection to a daemon.
#[derive(Debug)]
pub struct Client {
    stream: UnixStream,
    answer_timeout: Option<Duration>,
}

impl Client {
    /// Connects and exchanges greetings, allowing `timeout` for each step. Answers have no timeout until
    /// [`Client::set_answer_timeout`] sets one.
    ///
    /// # Errors
    /// [`ControlError::NotRunning`] if no daemon listens; otherwise the reason why the greeting failed.
    pub fn connect(path: &Path, timeout: Duration) -> Result<Self, ControlError> {
        Self::connect_with_versions(path, timeout, Versions::OURS)
    }

    pub(crate) fn connect_with_versions(
        path: &Path,
        timeout: Duration,
        versions: Versions,
    ) -> Result<Self, ControlError> {
        let system = |step| move |source: io::Error| ControlError::System { step, path: path.into(), source };
        let mut stream = open(path, timeout).map_err(|source| match source.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
                ControlError::NotRunning { path: path.into() }
            }
            io::ErrorKind::WouldBlock => ControlError::Timeout { awaited: "accept", timeout },
            _ => system("connect to")(source),
        })?;
        stream.set_read_timeout(Some(timeout)).map_err(system("set timeout of"))?;
        // A server that refuses us sends its verdict and closes without reading. Report that verdict rather
        // than our EPIPE.
        let sent = stream.write_all(&hello::client_hello(versions));
        let mut greeting = [0; SERVER_HELLO_BYTES];
        stream
            .read_exact(&mut greeting)
            .map_err(|source| ControlError::transfer("greeting", Some(timeout), source))?;
        hello::check_server_hello(versions, &greeting)?;
        sent.map_err(|source| ControlError::transfer("greeting", Some(timeout), source))?;
        stream.set_read_timeout(None).map_err(system("set timeout of"))?;
        Ok(Self { stream, answer_timeout: None })
    }

    /// Sets how long a call waits for the next bytes of its answer. `None` means forever.
    ///
    /// # Errors
    /// If the kernel rejects the timeout, for example because it is zero.
    pub fn set_answer_timeout(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        self.stream.set_read_timeout(timeout)?;
        self.answer_timeout = timeout;
        Ok(())
    }

    /// Returns the stream for use with a [streaming server](crate::Server::serve_streams), on which either
    /// side may send frames at any time.
    pub fn into_stream(self) -> UnixStream {
        self.stream
    }

    /// Sends a request and waits for its answer.
    ///
    /// # Errors
    /// If the exchange fails. The connection remains usable only after [`ControlError::NotUnderstood`],
    /// [`ControlError::RoleRequired`] and [`ControlError::Decode`].
    pub fn call<Q: Serialize, R: DeserializeOwned>(&mut self, request: &Q) -> Result<R, ControlError> {
        frame::send(&mut self.stream, "request", None, request)?;
        let bytes = frame::receive(&mut self.stream, "answer", self.answer_timeout)?;
        match frame::decode("answer", &bytes)? {
            Answer::Reply(reply) => Ok(reply),
            Answer::RoleRequired { needed, held } => Err(ControlError::RoleRequired { needed, held }),
            Answer::NotUnderstood(why) => Err(ControlError::NotUnderstood(why)),
        }
    }
}

/// Connects, waiting at most `timeout` if the backlog is full. For a Unix socket, `SO_SNDTIMEO` governs that
/// wait.
fn open(path: &Path, timeout: Duration) -> io::Result<UnixStream> {
    let socket =
        rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    set_socket_timeout(&socket, Timeout::Send, Some(timeout))?;
    rustix::net::connect(&socket, &SocketAddrUnix::new(path)?)?;
    Ok(socket.into())
}
