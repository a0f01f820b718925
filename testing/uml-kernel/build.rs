//! Compiles the library that the kernel preloads. Cargo cannot make one crate's shared library an input of another.

use std::error::Error;
use std::process::Command;

const SOURCE: &str = "src/padded_xstate.rs";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={SOURCE}");
    let status = Command::new(std::env::var("RUSTC")?)
        .args(["--edition=2024", "--crate-type=cdylib", "-O", "-Cstrip=symbols", SOURCE])
        .args(["--target", &std::env::var("TARGET")?])
        .args(["--out-dir", &std::env::var("OUT_DIR")?])
        .status()?;
    if !status.success() {
        return Err(format!("rustc cannot compile {SOURCE}: {status}").into());
    }
    Ok(())
}
