//! Prints the daemons' log into the trace.

use std::fmt::{Debug, Write};

use threads::simulation::{now_ns, process_name};
use tracing::field::Field;
use tracing::subscriber::DefaultGuard;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

struct Trace;

/// Lasts until the guard is dropped.
pub fn start() -> DefaultGuard {
    tracing::subscriber::set_default(tracing_subscriber::registry().with(Trace))
}

impl<S: Subscriber> Layer<S> for Trace {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(text, " {value:?}"),
                name => write!(text, " {name}={value:?}"),
            };
        });
        if *event.metadata().level() <= Level::INFO {
            println!("{:10.3} ms  {}:{text}", now_ns() as f64 / 1e6, process_name().unwrap_or_default());
        }
    }
}
