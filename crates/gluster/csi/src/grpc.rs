//! A gRPC server on a Unix socket, whose methods are blocking functions.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic_prost::ProstCodec;

/// Calls beyond this many wait for a thread. It exceeds the calls that `pending` admits, so that those that hang leave
/// threads for the others.
const THREADS_MAX: usize = 2 * crate::pending::CALLS_MAX;

/// The pause after a failed accept(2), for example when descriptors have run out.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

type Reply<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type Route = Box<dyn Fn(Request<Incoming>) -> Reply<Response<Body>> + Send + Sync>;
type Function<In, Out> = dyn Fn(In) -> Result<Out, Status> + Send + Sync;

/// The methods that a socket serves, by path.
#[derive(Default)]
pub struct Methods(HashMap<&'static str, Route>);

/// A call runs to its end even if its client has given up, so that a long one completes across retries.
struct Blocking<In, Out> {
    path: &'static str,
    function: Arc<Function<In, Out>>,
}

impl<In: Send + 'static, Out: Send + 'static> tower_service::Service<tonic::Request<In>>
    for Blocking<In, Out>
{
    type Response = tonic::Response<Out>;
    type Error = Status;
    type Future = Reply<Result<Self::Response, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: tonic::Request<In>) -> Self::Future {
        let path = self.path;
        let function = Arc::clone(&self.function);
        let call = tokio::task::spawn_blocking(move || {
            function(request.into_inner())
                .inspect_err(|status| tracing::warn!(code = ?status.code(), "{path}: {}", status.message()))
        });
        Box::pin(async {
            call.await.map_err(|why| Status::internal(why.to_string()))?.map(Self::Response::new)
        })
    }
}

impl Methods {
    pub fn add<In: Message + Default + 'static, Out: Message + 'static>(
        &mut self,
        path: &'static str,
        function: impl Fn(In) -> Result<Out, Status> + Send + Sync + 'static,
    ) {
        let function: Arc<Function<In, Out>> = Arc::new(function);
        let route = move |request| -> Reply<Response<Body>> {
            let method = Blocking { path, function: Arc::clone(&function) };
            Box::pin(async { Grpc::new(ProstCodec::<Out, In>::default()).unary(method, request).await })
        };
        self.0.insert(path, Box::new(route));
    }

    /// Like [`Self::add`], for a method of `service`.
    pub fn add_of<S: Send + Sync + 'static, In: Message + Default + 'static, Out: Message + 'static>(
        &mut self,
        service: &Arc<S>,
        path: &'static str,
        method: fn(&S, In) -> Result<Out, Status>,
    ) {
        let service = Arc::clone(service);
        self.add(path, move |request| method(&service, request));
    }

    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
        let path = request.uri().path();
        Ok(match self.0.get(path) {
            Some(route) => route(request).await,
            None => Status::unimplemented(format!("this plug-in does not offer {path}")).into_http(),
        })
    }
}

/// Listens on `path`, in place of a socket that an earlier process has left there.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    let bind = || {
        if path.symlink_metadata().is_ok_and(|found| found.file_type().is_socket()) {
            std::fs::remove_file(path)?;
        }
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        UnixListener::bind(path)
    };
    bind().map_err(crate::errors::about(format_args!("cannot listen on {}", path.display())))
}

/// Serves `methods` on all `listeners`. Returns only if it cannot start.
pub fn serve(listeners: Vec<UnixListener>, methods: Methods) -> io::Result<Infallible> {
    let methods = Arc::new(methods);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().max_blocking_threads(THREADS_MAX).build()?.block_on(async {
        for listener in listeners {
            listener.set_nonblocking(true)?;
            tokio::spawn(accept(tokio::net::UnixListener::from_std(listener)?, Arc::clone(&methods)));
        }
        std::future::pending().await
    })
}

async fn accept(listener: tokio::net::UnixListener, methods: Arc<Methods>) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY).await;
            continue;
        };
        let methods = Arc::clone(&methods);
        let service = hyper::service::service_fn(move |request| Arc::clone(&methods).answer(request));
        tokio::spawn(
            http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service),
        );
    }
}
