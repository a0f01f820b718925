//! Makes every panic end the process.

/// The exit status of a Rust program that panicked. A supervisor replaces a worker that exits with it.
const EXIT_PANIC: i32 = 101;

/// Makes a panic in any thread end the process, after the hook that is set now has reported it.
///
/// Nothing is unwound. The locks that the thread holds stay locked, so no other thread sees the state that it left
/// half changed.
pub fn end_process_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::exit(EXIT_PANIC);
    }));
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::sync::Mutex;

    const CHILD: &str = "PANIC_TEST_CHILD";

    #[test]
    fn no_thread_goes_on_after_a_panic() {
        if std::env::var_os(CHILD).is_some() {
            super::end_process_on_panic();
            static STATE: Mutex<()> = Mutex::new(());
            let _ = std::thread::spawn(|| {
                let _held = STATE.lock();
                panic!("half changed");
            })
            .join();
            return println!("went on, poisoned: {}", STATE.is_poisoned());
        }
        let mut child = Command::new(std::env::current_exe().unwrap());
        let ended =
            child.args(["no_thread_goes_on_after_a_panic", "--nocapture"]).env(CHILD, "1").output().unwrap();
        assert_eq!(ended.status.code(), Some(101));
        assert!(String::from_utf8_lossy(&ended.stderr).contains("half changed"));
        assert!(!String::from_utf8_lossy(&ended.stdout).contains("went on"));
    }
}
