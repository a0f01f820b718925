//! A blocking gRPC client for a plug-in's socket in a lab server.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::process::{Child, Stdio};
use std::task::{Context, Poll};
use std::time::Duration;

use fixtures::Server;
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::runtime::Runtime;
use tonic::Status;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone)]
struct Channel(SendRequest<Body>);

impl tower_service::Service<Request<Body>> for Channel {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = hyper::Result<Self::Response>>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}

pub struct Client {
    runtime: Runtime,
    channel: Channel,
    /// The socket is in the server's mount namespace, so socat connects to it from there.
    relay: Child,
}

impl Client {
    /// Connects to `socket`, as soon as a plug-in serves it.
    pub fn connect(server: Server<'_>, socket: &str) -> Self {
        let (own, theirs) = UnixStream::pair().unwrap();
        let end = || Stdio::from(OwnedFd::from(theirs.try_clone().unwrap()));
        let script = format!("exec socat -t 0 - UNIX-CONNECT:{socket},retry=3000,interval=0.01");
        let relay = server.command(&script).stdin(end()).stdout(end()).stderr(Stdio::null()).spawn().unwrap();
        own.set_nonblocking(true).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let sender = runtime.block_on(async {
            let stream = TokioIo::new(tokio::net::UnixStream::from_std(own).unwrap());
            let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
            tokio::spawn(connection);
            sender
        });
        Self { runtime, channel: Channel(sender), relay }
    }

    /// Calls a `method` such as `Node/NodeGetInfo`.
    pub fn call<In: Message + 'static, Out: Message + Default + 'static>(
        &self,
        method: &str,
        request: In,
    ) -> Result<Out, Status> {
        let mut grpc = Grpc::with_origin(self.channel.clone(), hyper::Uri::from_static("http://localhost"));
        let path = format!("/csi.v1.{method}").parse().unwrap();
        let call = async {
            grpc.ready().await.map_err(|why| Status::unavailable(why.to_string()))?;
            grpc.unary(tonic::Request::new(request), path, ProstCodec::<In, Out>::default()).await
        };
        let outcome = self.runtime.block_on(async { tokio::time::timeout(TIMEOUT, call).await });
        outcome.unwrap_or_else(|_| panic!("{method} takes over {TIMEOUT:?}")).map(tonic::Response::into_inner)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.relay.kill();
        let _ = self.relay.wait();
    }
}
