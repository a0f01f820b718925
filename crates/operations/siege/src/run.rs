//! Runs the simulated users, one thread each.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use ureq_proto::client::{Call, RedirectAuthHeaders};
use ureq_proto::http::header::{ACCEPT, ACCEPT_ENCODING, CONNECTION, USER_AGENT};
use ureq_proto::http::{HeaderValue, Request, Uri};

use crate::http::{Client, Error, Fetched};
use crate::options::{Options, Repetitions};
use crate::report::Report;

/// The number of failed requests after which a load test is aborted. This is the default of siege's
/// `failures` setting.
const FAILURES_MAX: u64 = 1024;

const REDIRECTS_MAX: usize = 10;

/// The interval between checks for the end of the run, which is also the report's time resolution.
const POLL: Duration = Duration::from_millis(10);

/// Why an HTTP load test ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StopReason {
    /// Every simulated user has made the requested number of requests.
    Finished,
    /// The load test's time limit expired, or a signal arrived. In siege's words, the siege was lifted.
    Lifted,
    /// The load test stopped because the number of failed requests reached the limit.
    Aborted,
}

struct Siege {
    options: Options,
    urls: Vec<Uri>,
    report: Mutex<Report>,
    stop: Arc<AtomicBool>,
}

/// Runs the HTTP load test until a limit in `options` is reached or `stop` is set. Simulated users in the
/// middle of a request are not waited for.
pub fn run(options: &Options, urls: Vec<Uri>, stop: Arc<AtomicBool>) -> io::Result<(Report, StopReason)> {
    let siege = Arc::new(Siege { options: options.clone(), urls, report: Mutex::default(), stop });
    let begun = Instant::now();
    let start = |user| {
        let siege = Arc::clone(&siege);
        thread::Builder::new().spawn(move || siege.browse(user))
    };
    let users = (0..options.concurrent.into()).map(start).collect::<io::Result<Vec<_>>>()?;
    let is_lifted = || siege.stop.load(Relaxed) || options.time.is_some_and(|time| begun.elapsed() >= time);
    while !is_lifted() && !siege.is_aborted() && !users.iter().all(JoinHandle::is_finished) {
        thread::sleep(POLL);
    }
    let end = if siege.is_aborted() {
        StopReason::Aborted
    } else if is_lifted() {
        StopReason::Lifted
    } else {
        StopReason::Finished
    };
    siege.stop.store(true, Relaxed);
    let mut report = *siege.report();
    report.elapsed = begun.elapsed();
    Ok((report, end))
}

impl Siege {
    fn report(&self) -> MutexGuard<'_, Report> {
        self.report.lock()
    }

    fn is_aborted(&self) -> bool {
        self.report().failed >= FAILURES_MAX
    }

    fn browse(&self, user: usize) {
        let Self { options, urls, .. } = self;
        let requests = match options.reps {
            Some(Repetitions::Count(count)) => count,
            Some(Repetitions::Once) => urls.len(),
            None => usize::MAX,
        };
        // Users start spread over the list.
        let first = user * urls.len() / usize::from(options.concurrent);
        let mut client = Client::new();
        for turn in (0..requests).take_while(|_| !self.stop.load(Relaxed) && !self.is_aborted()) {
            if turn > 0 && !options.benchmark {
                thread::sleep(options.delay.mul_f64(fastrand::f64()));
            }
            let index = if options.internet { fastrand::usize(..) } else { first + turn };
            let url = &urls[index % urls.len()];
            if let Err(why) = self.visit(&mut client, url) {
                self.report().failed += 1;
                eprintln!("[error] {url}: {why}");
            }
        }
    }

    fn request(&self, url: &Uri) -> Result<Request<()>, Error> {
        let mut request = Request::get(url).body(())?;
        let headers = request.headers_mut();
        headers.extend(self.options.header.iter().cloned());
        headers.entry(USER_AGENT).or_insert(self.options.user_agent.clone());
        for (name, value) in [(ACCEPT, "*/*"), (ACCEPT_ENCODING, "gzip, deflate"), (CONNECTION, "close")] {
            headers.entry(name).or_insert(HeaderValue::from_static(value));
        }
        Ok(request)
    }

    /// Fetches `url` for the HTTP load test, following redirects unless they are disabled. The report counts
    /// each redirect as a request of its own.
    fn visit(&self, client: &mut Client, url: &Uri) -> Result<(), Error> {
        let mut call = Call::new(self.request(url)?)?;
        for _ in 0..=REDIRECTS_MAX {
            let begun = Instant::now();
            let url = call.uri().clone();
            let Fetched { head, body_bytes, redirect } = client.fetch(call)?;
            let status = head.status().as_u16();
            let time = begun.elapsed();
            self.report().count(status, body_bytes, time);
            if self.options.verbose && !self.options.is_quiet() && !self.stop.load(Relaxed) {
                let version = head.version();
                let seconds = time.as_secs_f64();
                let path = url.path();
                println!("{version:?} {status} {seconds:8.2} secs: {body_bytes:7} bytes ==> GET  {path}");
            }
            let Some(mut redirect) = redirect.filter(|_| !self.options.no_follow) else { return Ok(()) };
            let Some(next) = redirect.as_new_call(RedirectAuthHeaders::SameHost)? else { return Ok(()) };
            call = next;
        }
        Err(Error::TooManyRedirects(REDIRECTS_MAX))
    }
}
