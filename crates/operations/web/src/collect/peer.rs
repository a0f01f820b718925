//! One target: the thread that asks it, and what is known of it.

use std::io::{self, ErrorKind};
use std::mem::discriminant;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use observe::Severity;
use parking_lot::Mutex;
use tls::NodeTls;

use super::client::{Client, SILENCE_MAX};
use super::{Collector, Notice, Report, Target};

const INTERVAL: Duration = Duration::from_millis(200);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A console that has no newer snapshot than this is stuck.
const REPORT_AGE_MAX: Duration = Duration::from_secs(45);

const NOTICES_MAX: usize = 20;

/// Whether a node answers, best first.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Contact {
    Answering,
    /// The target is an address of this host.
    Local,
    /// The last request failed, for this reason.
    Silent(String),
    /// This node's console certificate is unusable, for this reason.
    Unasked(String),
    Pending,
}

/// What is known of a target at one moment.
#[derive(Clone)]
pub struct Source {
    /// The target's name, then its other names and addresses.
    pub names: Vec<String>,
    pub contact: Contact,
    /// The last report, which is out of date unless the target answers.
    pub report: Option<Arc<Report>>,
    /// When the target ceased and began again to answer, newest first.
    pub notices: Vec<Notice>,
}

impl Source {
    pub fn local(report: Arc<Report>) -> Self {
        let names = vec![report.snapshot().status.host.clone()];
        Self { names, contact: contact_with(&report), report: Some(report), notices: Vec::new() }
    }
}

fn contact_with(report: &Report) -> Contact {
    if report.age() < REPORT_AGE_MAX {
        return Contact::Answering;
    }
    Contact::Silent("its console runs, but has stopped collecting".to_owned())
}

pub struct Peer {
    target: Target,
    source: Mutex<Source>,
}

impl Peer {
    pub fn start(target: Target, collector: &Arc<Collector>) -> Arc<Self> {
        let mut names = vec![target.name().to_owned()];
        // With different ports, as of tunnels, one host can stand for several nodes.
        names.extend(target.port().is_none().then(|| target.host().to_owned()));
        let source = Source { names, contact: Contact::Pending, report: None, notices: Vec::new() };
        let peer = Arc::new(Self { target, source: Mutex::new(source) });
        let weak = Arc::downgrade(&peer);
        let collector = Arc::clone(collector);
        std::thread::spawn(move || {
            let mut connection: Option<Client> = None;
            while let Some(peer) = weak.upgrade() {
                let begun = Instant::now();
                let contact = peer
                    .ask(&mut connection, &collector)
                    .unwrap_or_else(|why| peer.failure(&why, &collector));
                peer.record(contact, &collector);
                collector.viewers.pause(begun, if connection.is_some() { INTERVAL } else { RETRY_INTERVAL });
            }
        });
        peer
    }

    pub fn target(&self) -> &Target {
        &self.target
    }

    pub fn source(&self) -> Source {
        self.source.lock().clone()
    }

    pub fn report(&self) -> Option<Arc<Report>> {
        self.source.lock().report.clone()
    }

    fn port(&self, collector: &Collector) -> u16 {
        self.target.port().unwrap_or(collector.default_port)
    }

    fn ask(&self, connection: &mut Option<Client>, collector: &Collector) -> io::Result<Contact> {
        let context = NodeTls::system().console_context();
        if let Some(mut client) =
            connection.take().filter(|client| context.as_ref().is_ok_and(|now| client.uses(now)))
        {
            match self.fetch(&mut client, collector) {
                // The node may only have closed an old connection.
                Err(why) if !is_timeout(&why) => {}
                outcome => return outcome.inspect(|_| *connection = Some(client)),
            }
        }
        let addresses: Vec<SocketAddr> =
            (self.target.host(), self.port(collector)).to_socket_addrs()?.collect();
        if self.target.port().is_none() {
            if addresses.iter().any(is_local) {
                return Ok(Contact::Local);
            }
            // The addresses identify the node even if it never answers under this name.
            let given = [self.target.name(), self.target.host()].map(str::to_owned);
            self.source.lock().names =
                given.into_iter().chain(addresses.iter().map(|own| own.ip().to_string())).collect();
        }
        let mut client = match context {
            Ok(context) => Client::connect(&addresses, context)?,
            Err(why) => return Ok(Contact::Unasked(why.to_string())),
        };
        self.fetch(&mut client, collector).inspect(|_| *connection = Some(client))
    }

    fn fetch(&self, client: &mut Client, collector: &Collector) -> io::Result<Contact> {
        let known = self.report().map(|own| collector.newest(own));
        let tag: String = known.as_ref().map(|known| known.snapshot().tag()).unwrap_or_default();
        let snapshot = client.fetch(&tag, collector.viewers.is_active())?;
        let report = snapshot.map(|new| Arc::new(Report::new(new, known.as_deref()))).or(known);
        let contact = report.as_deref().map_or(Contact::Pending, contact_with);
        // The old report is freed outside the lock.
        let _old = std::mem::replace(&mut self.source.lock().report, report);
        Ok(contact)
    }

    fn failure(&self, why: &io::Error, collector: &Collector) -> Contact {
        let why = match why.kind() {
            _ if is_timeout(why) => format!("no answer within {} s", SILENCE_MAX.as_secs_f32()),
            kind if why.raw_os_error().is_some() => kind.to_string(),
            _ => why.to_string(),
        };
        Contact::Silent(format!("{} port {}: {why}", self.target.host(), self.port(collector)))
    }

    fn record(&self, contact: Contact, collector: &Collector) {
        let mut source = self.source.lock();
        let change = match (&source.contact, &contact) {
            (Contact::Answering, Contact::Silent(why)) => {
                Some((Severity::Critical, format!("stopped answering ({why})")))
            }
            (Contact::Silent(_), Contact::Answering) => Some((Severity::Ok, "answers".to_owned())),
            _ => None,
        };
        if let Some((severity, message)) = change {
            let unix_ms = jiff::Timestamp::now().as_millisecond();
            let name = self.target.name().to_owned();
            source.notices.insert(0, Notice { unix_ms, severity, kind: "server".to_owned(), name, message });
            source.notices.truncate(NOTICES_MAX);
        }
        if discriminant(&source.contact) != discriminant(&contact) {
            collector.contact_changes.fetch_add(1, Relaxed);
        }
        source.contact = contact;
    }
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

/// Connecting a UDP socket sends nothing. It selects a source address, which for a local destination is the same.
fn is_local(address: &SocketAddr) -> bool {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source =
        || UdpSocket::bind((any, 0)).and_then(|socket| socket.connect(address).and(socket.local_addr()));
    address.ip().is_loopback() || source().is_ok_and(|source| source.ip() == address.ip())
}
