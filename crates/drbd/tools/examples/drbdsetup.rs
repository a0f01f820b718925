//! drbdsetup as a standalone executable, for tests.

fn main() -> std::process::ExitCode {
    drbd_tools::drbdsetup(std::env::args_os().skip(1).collect())
}
