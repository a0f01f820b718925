//! Runs libFuzzer on one target, with that target's limits.

use std::ffi::{CString, c_char, c_int};
use std::path::PathBuf;
use std::sync::OnceLock;

use anyhow::Context;
use clap::Parser;
use fuzz::corpus;
use fuzz::targets::{TARGETS, Target};
use libfuzzer_sys as _;

/// The time after which an input counts as a hang or a denial of service.
const INPUT_SECONDS_MAX: u32 = 10;

static TARGET: OnceLock<&Target> = OnceLock::new();

unsafe extern "C" {
    /// libFuzzer's entry point for programs that have their own `main`.
    fn LLVMFuzzerRunDriver(
        count: *mut c_int,
        arguments: *mut *mut *mut c_char,
        test: unsafe extern "C" fn(*const u8, usize) -> c_int,
    ) -> c_int;
}

#[derive(Parser)]
#[command(about, version)]
struct Cli {
    /// The target to fuzz; see --list
    #[arg(required_unless_present = "list")]
    target: Option<String>,
    /// How long to run
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// The seed of the mutations; 0 takes one from the clock
    #[arg(long, default_value_t = 0)]
    seed: u32,
    /// Run only this input, without mutations
    #[arg(long, value_name = "FILE")]
    input: Option<PathBuf>,
    /// List the targets, one per line
    #[arg(long)]
    list: bool,
}

fn main() -> anyhow::Result<()> {
    let cli = Cli::parse();
    let Some(name) = &cli.target else {
        TARGETS.iter().for_each(|target| println!("{:18} {}", target.name, target.reads));
        return Ok(());
    };
    let target = (TARGETS.iter().find(|target| target.name == name))
        .with_context(|| format!("there is no target `{name}`; --list shows them"))?;
    let target = TARGET.get_or_init(|| target);
    let words = libfuzzer_arguments(&cli, target)?.into_iter().map(|word| Ok(CString::new(word)?.into_raw()));
    let mut words = words.collect::<anyhow::Result<Vec<_>>>()?;
    let mut count = c_int::try_from(words.len())?;
    words.push(std::ptr::null_mut());
    let mut arguments = words.as_mut_ptr();
    // SAFETY: `arguments` points to `count` C strings and a null pointer, which live until the process exits.
    std::process::exit(unsafe { LLVMFuzzerRunDriver(&raw mut count, &raw mut arguments, test) })
}

/// libFuzzer adds the inputs with new coverage to the first directory that it is given, so that is not the corpus.
fn libfuzzer_arguments(cli: &Cli, target: &Target) -> anyhow::Result<Vec<String>> {
    let findings = std::env::temp_dir().join("lockstep-fuzz").join(target.name);
    let new = findings.join("new");
    std::fs::create_dir_all(&new).with_context(|| format!("making {}", new.display()))?;
    let mut words = vec![
        "fuzz".to_owned(),
        "-verbosity=0".to_owned(),
        "-print_funcs=0".to_owned(),
        "-print_final_stats=1".to_owned(),
        format!("-max_len={}", target.bytes_max),
        format!("-timeout={INPUT_SECONDS_MAX}"),
        format!("-max_total_time={}", cli.seconds),
        format!("-seed={}", cli.seed),
        format!("-artifact_prefix={}/", findings.display()),
    ];
    let inputs =
        cli.input.clone().map_or_else(|| vec![new, corpus::directory(target.name)], |input| vec![input]);
    words.extend(inputs.iter().map(|path| path.display().to_string()));
    Ok(words)
}

/// A panic cannot unwind into libFuzzer, so it aborts. libFuzzer then saves the input.
unsafe extern "C" fn test(bytes: *const u8, size: usize) -> c_int {
    // SAFETY: libFuzzer passes an allocation of `size` bytes, which is not null even if it is empty.
    let input = unsafe { std::slice::from_raw_parts(bytes, size) };
    TARGET.wait().check(input);
    0
}
