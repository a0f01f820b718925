//! One connection: the TLS handshake, hyper's protocol, and the way of a request to the handler.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::select;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_rustls::LazyConfigAcceptor;

use crate::activity::{Activity, Phase};
use crate::{Config, Reply, Request, Response, Status, TlsSource};

/// hyper panics at a smaller buffer.
const BUFFER_BYTES_MIN: usize = 8192;

/// A client's certificate is checked only in the handshake, so this limits how long a withdrawn one works.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(60);

/// A request for the handler, with the channel for its reply.
pub type Call = (Request, oneshot::Sender<Reply>);

/// What all connections of a server share.
pub struct Service {
    config: Config,
    tls: Option<TlsSource>,
    handler: mpsc::Sender<Call>,
    /// Limits the threads of deferred replies, which outlive a displaced connection.
    threads: Arc<Semaphore>,
}

impl Service {
    pub fn new(config: Config, tls: Option<TlsSource>, handler: mpsc::Sender<Call>) -> Self {
        let threads = Semaphore::new(config.connections_max.min(Semaphore::MAX_PERMITS));
        Self { config, tls, handler, threads: Arc::new(threads) }
    }

    /// Serves a connection until it ends or times out. Errors are not logged, or any client could fill the log.
    pub async fn run(self: Arc<Self>, stream: TcpStream, client: SocketAddr, activity: Arc<Activity>) {
        select(pin!(self.open(stream, client, &activity)), pin!(activity.expiry())).await;
    }

    async fn open(&self, stream: TcpStream, client: SocketAddr, activity: &Arc<Activity>) -> io::Result<()> {
        stream.set_nodelay(true)?;
        // A silent client gets no buffers.
        stream.readable().await?;
        let stream = activity.watch(stream);
        let Some(tls) = &self.tls else { return self.serve(stream, client, activity).await };
        let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let Some(config) = tls() else { return Ok(()) };
        let stream = hello.into_stream(config).await?;
        self.serve(stream, client, activity).await
    }

    async fn serve(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        client: SocketAddr,
        activity: &Activity,
    ) -> io::Result<()> {
        let opened = Instant::now();
        http1::Builder::new()
            .half_close(true)
            .title_case_headers(true)
            .auto_date_header(false)
            .header_read_timeout(None)
            .max_headers(self.config.headers_max)
            .max_header_size(self.config.head_bytes_max)
            .max_buf_size(self.config.head_bytes_max.max(BUFFER_BYTES_MIN))
            .serve_connection(
                TokioIo::new(stream),
                service_fn(|request| self.answer(request, client, activity, opened)),
            )
            .await
            .map_err(io::Error::other)
    }

    async fn answer(
        &self,
        request: hyper::Request<Incoming>,
        client: SocketAddr,
        activity: &Activity,
        opened: Instant,
    ) -> io::Result<hyper::Response<Full<Bytes>>> {
        let (head, mut incoming) = request.into_parts();
        let mut body: Vec<u8> = Vec::new();
        while body.len() < self.config.body_bytes_max
            && let Some(frame) = incoming.frame().await
        {
            let data = frame.map_err(io::Error::other)?.into_data().unwrap_or_default();
            body.extend(&data[..data.len().min(self.config.body_bytes_max - body.len())]);
        }
        let (sender, reply) = oneshot::channel::<Reply>();
        self.handler.send((Request::new(head, body, client), sender)).await.map_err(io::Error::other)?;
        let reply = reply.await.map_err(io::Error::other)?;
        let response = match reply {
            Reply::Immediate(response) => response,
            Reply::Deferred(work) => self.defer(work, activity).await?,
        };
        if response.is_kept_alive() {
            activity.enter(Phase::KeptAlive);
        }
        let mut encoded = response.encode(&self.config).map_err(io::Error::other)?;
        if opened.elapsed() >= CONNECTION_AGE_MAX {
            encoded.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(encoded)
    }

    async fn defer(
        &self,
        work: Box<dyn FnOnce() -> Response + Send>,
        activity: &Activity,
    ) -> io::Result<Response> {
        let Ok(permit) = Arc::clone(&self.threads).try_acquire_owned() else {
            return Ok(Response::error(
                Status::ServiceUnavailable,
                "too many requests in progress; try again",
            ));
        };
        let (sender, response) = oneshot::channel::<Response>();
        activity.enter(Phase::Deferred);
        std::thread::Builder::new().spawn(move || {
            // The client may be gone.
            let _ = sender.send(work());
            drop(permit);
        })?;
        let response = response.await.map_err(io::Error::other)?;
        activity.enter(Phase::Anonymous);
        Ok(response)
    }
}
