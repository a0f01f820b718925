//! Accepts connections within the limit, and calls the handler.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::os::fd::BorrowedFd;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, join, select};
use tokio::net::TcpListener;
use tokio::net::unix::pipe::Receiver;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::activity::{Activity, Phase};
use crate::connection::{Call, Service};
use crate::{Config, Reply, Request, TlsSource};

/// The pause before accept(2) is retried when the process is out of descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// With a short queue, a burst of connections would cost other clients a retransmitted SYN.
const BACKLOG: i32 = 4096;

/// The open connections, oldest first.
type Connections = VecDeque<(JoinHandle<()>, Arc<Activity>)>;

pub fn run(
    listener: &std::net::TcpListener,
    config: &Config,
    tls: Option<TlsSource>,
    stop: Option<BorrowedFd<'_>>,
    mut handle: impl FnMut(Request) -> Reply,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    rustix::net::listen(listener, BACKLOG)?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let (handler, mut calls) = mpsc::channel::<Call>(16);
    let service = Arc::new(Service::new(*config, tls, handler));
    let mut connections = Connections::new();
    runtime.block_on(async {
        let listener = TcpListener::from_std(listener.try_clone()?)?;
        let answer = async {
            while let Some((request, reply)) = calls.recv().await {
                // The client may be gone.
                let _ = reply.send(handle(request));
            }
        };
        let serve = join(accept(&listener, config, &service, &mut connections), answer);
        if let Either::Left((stopped, _)) = select(pin!(readable(stop)), pin!(serve)).await {
            stopped?;
        }
        // Lets the connections take the replies that they were just given.
        tokio::task::yield_now().await;
        io::Result::Ok(())
    })?;
    finish_deferred(runtime, connections)
}

async fn readable(descriptor: Option<BorrowedFd<'_>>) -> io::Result<()> {
    match descriptor {
        // Nothing is read, so the descriptor need not be a pipe.
        Some(descriptor) => {
            Receiver::from_owned_fd_unchecked(descriptor.try_clone_to_owned()?)?.readable().await
        }
        None => std::future::pending().await,
    }
}

async fn accept(
    listener: &TcpListener,
    config: &Config,
    service: &Arc<Service>,
    connections: &mut Connections,
) {
    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                connections.retain(|(task, _)| !task.is_finished());
                if connections.len() >= config.connections_max {
                    displace(connections);
                }
                let activity = Arc::new(Activity::new(config.timeout));
                let task = tokio::spawn(Arc::clone(service).run(stream, client, Arc::clone(&activity)));
                connections.push_back((task, activity));
                // Otherwise a burst would displace connections before they are read.
                tokio::task::yield_now().await;
            }
            Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
            Err(_) => tokio::time::sleep(ACCEPT_RETRY).await,
        }
    }
}

/// Closes the oldest anonymous connection. The newer half is spared, so that a new client has time to authenticate.
fn displace(connections: &mut Connections) {
    let anonymous = (connections.iter().take(connections.len() / 2))
        .position(|(_, activity)| activity.phase() == Phase::Anonymous);
    if let Some((task, _)) = connections.remove(anonymous.unwrap_or(0)) {
        task.abort();
    }
}

fn finish_deferred(runtime: Runtime, connections: Connections) -> io::Result<()> {
    let (deferred, others): (Connections, Connections) =
        connections.into_iter().partition(|(_, activity)| activity.phase() == Phase::Deferred);
    others.iter().for_each(|(task, _)| task.abort());
    if !deferred.is_empty() {
        std::thread::Builder::new().spawn(move || {
            for (task, _) in deferred {
                let _ = runtime.block_on(task);
            }
        })?;
    }
    Ok(())
}
