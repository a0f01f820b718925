//! The same code works on real threads and under the scheduler, which is deterministic.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use threads::simulation::{self, Scheduler, Timing};
use threads::{Condvar, Instant, Mutex};

const SECOND: u64 = 1_000_000_000;

fn scheduler(seed: u64) -> Scheduler {
    Scheduler::new(seed, Timing { preemptions_permille: 300, switch_ns: 1000, stall_ns: 5000 })
}

fn run_until(scheduler: &Scheduler, end: u64) -> Result<(), String> {
    while scheduler.next_due().is_some_and(|due| due <= end) {
        scheduler.run_next()?;
    }
    Ok(())
}

/// Returns the order in which three threads take a mutex five times each.
fn race() -> Vec<u32> {
    let shared = Arc::new((Mutex::new(Vec::new()), Condvar::new()));
    for number in 1..=3 {
        let shared = Arc::clone(&shared);
        threads::spawn(move || {
            for _ in 0..5 {
                let mut order = shared.0.lock();
                threads::sleep(Duration::from_micros(1));
                order.push(number);
                shared.1.notify_one();
            }
        });
    }
    let order = shared.1.wait_while(shared.0.lock(), |order| order.len() < 15);
    let (order, result) = shared.1.wait_timeout_while(order, Duration::from_millis(1), |_| true);
    assert!(result.timed_out());
    assert!((1..=3).all(|number| order.iter().filter(|other| **other == number).count() == 5));
    order.clone()
}

fn simulated_race(seed: u64) -> Vec<u32> {
    let scheduler = scheduler(seed);
    let order = Rc::new(RefCell::new(Vec::new()));
    let result = Rc::clone(&order);
    scheduler.start("race", 1000, move || drop(result.replace(race())));
    run_until(&scheduler, SECOND).unwrap();
    assert_eq!(scheduler.describe(None), "");
    order.take()
}

#[test]
fn real_threads_work() {
    assert_eq!(race().len(), 15);
}

#[test]
fn the_seed_decides_the_order() {
    assert_eq!(simulated_race(1), simulated_race(1));
    assert!((0..20).map(simulated_race).collect::<BTreeSet<_>>().len() > 10);
}

#[test]
fn a_process_has_its_own_clock_which_runs_during_a_pause() {
    let scheduler = scheduler(0);
    let slept = Rc::new(RefCell::new(Vec::new()));
    let times = Rc::clone(&slept);
    let process = scheduler.start("fast", 2000, move || {
        for _ in 0..2 {
            let start = Instant::now();
            threads::sleep(Duration::from_secs(10));
            times.borrow_mut().push((start.elapsed().as_secs(), threads::boottime_ns() / SECOND));
        }
    });
    run_until(&scheduler, 6 * SECOND).unwrap();
    scheduler.pause(process, 30 * SECOND);
    run_until(&scheduler, 60 * SECOND).unwrap();
    assert_eq!(*slept.borrow(), [(10, 10), (50, 60)]);
}

#[test]
fn a_kill_frees_a_task_whose_destructor_needs_the_mutex_of_another() {
    struct Locks(Rc<Mutex<()>>);
    impl Drop for Locks {
        fn drop(&mut self) {
            drop(self.0.lock());
        }
    }
    let scheduler = scheduler(0);
    let mutex = Rc::new(Mutex::new(()));
    let first = Locks(Rc::clone(&mutex));
    let second = Rc::clone(&mutex);
    let process = scheduler.start("doomed", 1000, move || {
        let _locks = first;
        simulation::spawn("holder", move || {
            let _guard = second.lock();
            let other = Mutex::new(());
            drop(Condvar::new().wait_while(other.lock(), |()| true));
        });
        threads::sleep(Duration::MAX);
    });
    run_until(&scheduler, SECOND).unwrap();
    let report = scheduler.describe(Some("tests/"));
    assert!(report.starts_with("doomed/main sleeps at crates/platform/threads/tests/threads.rs"), "{report}");
    assert!(report.contains("doomed/holder waits for a notification at"));
    scheduler.kill(process);
    assert_eq!((Rc::strong_count(&mutex), scheduler.next_due()), (1, None));
    assert!(!std::thread::panicking());
}

#[test]
fn a_panic_is_reported_with_the_name_of_its_task() {
    let scheduler = scheduler(0);
    scheduler.start("node", 1000, || threads::spawn_named("worker", || panic!("broken")).unwrap());
    assert_eq!(run_until(&scheduler, SECOND), Err("node/worker panics: broken".to_owned()));
}

#[test]
fn a_task_survives_the_process_in_which_it_runs_something() {
    let scheduler = scheduler(0);
    let results = Rc::new(RefCell::new(Vec::new()));
    let server = scheduler.start("server", 1000, || ());
    let own = Rc::clone(&results);
    scheduler.start("client", 1000, move || {
        let client = simulation::current_process();
        for seconds in [1, 100] {
            let result = simulation::run_in(server, || {
                threads::sleep(Duration::from_secs(seconds));
                simulation::current_process() == server
            });
            own.borrow_mut().push((result, simulation::current_process() == client));
        }
    });
    run_until(&scheduler, 2 * SECOND).unwrap();
    scheduler.kill(server);
    run_until(&scheduler, 3 * SECOND).unwrap();
    assert_eq!(*results.borrow(), [(Some(true), true), (None, true)]);
}
