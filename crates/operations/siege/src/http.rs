//! An HTTP client that opens a new connection for each request. `ureq-proto` implements the protocol; this
//! module owns the socket, because siege's timeout limits inactivity rather than the whole transfer.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use ureq_proto::BodyMode;
use ureq_proto::client::state::{Prepare, RecvBody, Redirect};
use ureq_proto::client::{Call, RecvBodyResult, RecvResponseResult, SendRequestResult};
use ureq_proto::http::uri::InvalidUri;
use ureq_proto::http::{Response, Uri};

/// How long an HTTP connection may be idle. This is the default of siege's `timeout` setting.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The size of each read, which also limits the size of a response's header.
const BUFFER_BYTES: usize = 128 << 10;

/// Why a URL cannot be requested.
#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    #[error("not a URL: {0}")]
    Syntax(#[from] InvalidUri),
    #[error("only http:// is supported")]
    Scheme,
    #[error("the port is not a number below 65536")]
    Port,
}

/// The reason why an HTTP request failed before its response was complete.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Request(#[from] ureq_proto::http::Error),
    #[error(transparent)]
    Protocol(#[from] ureq_proto::Error),
    #[error("the request's headers announce a body")]
    RequestBody,
    #[error("connection closed without a response")]
    NoResponse,
    #[error("the body is truncated after {0} bytes")]
    Truncated(u64),
    #[error("a header is longer than {BUFFER_BYTES} bytes")]
    HeaderTooLong,
    #[error("silent for {IDLE_TIMEOUT:?}")]
    Idle,
    #[error("more than {0} redirects")]
    TooManyRedirects(usize),
}

/// An HTTP response that was read to its end. Only the size of its body is kept.
pub struct Fetched {
    pub head: Response<()>,
    pub body_bytes: u64,
    pub redirect: Option<Call<Redirect>>,
}

/// An HTTP client for one simulated user, whose buffers are reused across requests.
pub struct Client {
    input: Vec<u8>,
    /// The range of the input buffer that has been received but not yet parsed.
    unparsed: std::ops::Range<usize>,
    output: Vec<u8>,
}

/// Returns the host and port of an `http://` URL.
pub fn address(url: &Uri) -> Result<(&str, u16), UrlError> {
    let authority = url.authority().filter(|_| url.scheme_str() == Some("http")).ok_or(UrlError::Scheme)?;
    let host = authority.host();
    let port = authority.port_u16().or(authority.as_str().ends_with(host).then_some(80));
    Ok((host.trim_matches(['[', ']']), port.ok_or(UrlError::Port)?))
}

fn connect(url: &Uri) -> Result<TcpStream, Error> {
    let mut connected = Err(io::Error::other("the host has no address"));
    for address in address(url)?.to_socket_addrs()? {
        connected = connected.or_else(|_| TcpStream::connect_timeout(&address, IDLE_TIMEOUT));
    }
    let stream = connected?;
    stream.set_read_timeout(Some(IDLE_TIMEOUT))?;
    stream.set_write_timeout(Some(IDLE_TIMEOUT))?;
    Ok(stream)
}

impl Client {
    pub fn new() -> Self {
        Self { input: vec![0; BUFFER_BYTES], unparsed: 0..0, output: vec![0; BUFFER_BYTES] }
    }

    /// Sends a request, and reads and discards the response's body.
    pub fn fetch(&mut self, call: Call<Prepare>) -> Result<Fetched, Error> {
        let mut stream = connect(call.uri())?;
        self.unparsed = 0..0;
        let mut call = call.proceed();
        while !call.can_proceed() {
            let bytes = call.write(&mut self.output)?;
            stream.write_all(&self.output[..bytes])?;
        }
        let Some(SendRequestResult::RecvResponse(mut call)) = call.proceed()? else {
            return Err(Error::RequestBody);
        };
        let head = loop {
            let (used, head) = call.try_response(&self.input[self.unparsed.clone()], false)?;
            self.unparsed.start += used;
            match head {
                Some(head) if call.can_proceed() => break head,
                _ if used > 0 || self.receive(&mut stream)? => {}
                _ => return Err(Error::NoResponse),
            }
        };
        let (body_bytes, redirect) = match call.proceed() {
            Some(RecvResponseResult::RecvBody(call)) => self.drain(call, &mut stream)?,
            Some(RecvResponseResult::Redirect(call)) => (0, Some(call)),
            _ => (0, None),
        };
        Ok(Fetched { head, body_bytes, redirect })
    }

    fn drain(
        &mut self,
        mut call: Call<RecvBody>,
        stream: &mut TcpStream,
    ) -> Result<(u64, Option<Call<Redirect>>), Error> {
        let ends_by_close = call.body_mode() == BodyMode::CloseDelimited;
        let mut body_bytes = 0;
        while ends_by_close || !call.can_proceed() {
            let (used, decoded) = call.read(&self.input[self.unparsed.clone()], &mut self.output)?;
            self.unparsed.start += used;
            body_bytes += decoded as u64;
            if used == 0 && !self.receive(stream)? {
                break;
            }
        }
        match call.proceed() {
            Some(RecvBodyResult::Redirect(call)) => Ok((body_bytes, Some(call))),
            Some(RecvBodyResult::Cleanup(_)) => Ok((body_bytes, None)),
            None => Err(Error::Truncated(body_bytes)),
        }
    }

    /// Reads more input; false at the end of the stream.
    fn receive(&mut self, stream: &mut TcpStream) -> Result<bool, Error> {
        self.input.copy_within(self.unparsed.clone(), 0);
        self.unparsed = 0..self.unparsed.len();
        if self.unparsed.end == BUFFER_BYTES {
            return Err(Error::HeaderTooLong);
        }
        match stream.read(&mut self.input[self.unparsed.end..]) {
            Ok(bytes) => {
                self.unparsed.end += bytes;
                Ok(bytes > 0)
            }
            Err(why) if why.kind() == ErrorKind::Interrupted => Ok(true),
            Err(why) if why.kind() == ErrorKind::WouldBlock => Err(Error::Idle),
            Err(why) => Err(why.into()),
        }
    }
}
