//! `crm configure`: shows and changes the CIB in the crm shell's syntax.

use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::Command;

use cluster_cib::{ACCEPTS_DATA_LOSS, Element, crm, unpack};
use conf::Sources;

use super::arguments::{Configure, Method};
use crate::CommandResult;
use crate::old_manager::{self as manager, change};

/// Runs a `crm configure` subcommand. Without one, it reads statements from standard input.
pub fn configure(command: Option<&Configure>, accepts_data_loss: bool) -> CommandResult {
    // The acceptance is stored as a property, so that `crm status` keeps showing it.
    let accepted =
        if accepts_data_loss { format!("\n\nproperty {ACCEPTS_DATA_LOSS}=true\n") } else { String::new() };
    let current = || manager::cib(&manager::status()?);
    match command {
        None => {
            let mut bytes: Vec<u8> = Vec::new();
            std::io::stdin().read_to_end(&mut bytes)?;
            update("standard input", conf::decode(&bytes) + &accepted)
        }
        Some(Configure::Show { ids }) if *ids == ["xml"] => {
            print!("{}", current()?);
            Ok(())
        }
        Some(Configure::Show { ids }) => {
            let text = crm::show(&current()?, &borrowed(ids));
            match &ids[..] {
                [missing, ..] if text.is_empty() => {
                    Err(format!("there is no object `{missing}` in the configuration").into())
                }
                _ => {
                    print!("{text}");
                    Ok(())
                }
            }
        }
        Some(Configure::Save { file }) => {
            let text = crm::show(&current()?, &[]);
            // The configuration contains the fence devices' passwords.
            let saved =
                std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(file);
            saved
                .and_then(|mut saved| saved.write_all(text.as_bytes()))
                .map_err(|why| format!("{file}: {why}").into())
        }
        Some(Configure::Load { method, file }) => {
            let text =
                conf::decode(&std::fs::read(file).map_err(|why| format!("{file}: {why}"))?) + &accepted;
            if *method == Method::Update { update(file, text) } else { replace(file, text) }
        }
        Some(Configure::Edit) => edit(&crm::show(&current()?, &[]), &accepted),
        Some(Configure::Verify) => {
            let unpacked = unpack(&current()?);
            unpacked.warnings.iter().for_each(|warning| eprintln!("WARNING: {warning}"));
            let findings: Vec<String> = manager::findings(&unpacked).collect();
            if findings.is_empty() { Ok(()) } else { Err(findings.join("\n").into()) }
        }
        Some(Configure::Delete { ids }) => Ok(change(|cib| crm::delete(cib, &borrowed(ids)))?),
        Some(Configure::Statement(statement)) => {
            let is_xml: bool = statement.first().is_some_and(|keyword| keyword == "xml");
            let word = |word: &String| if is_xml { word.replace('\n', " ") } else { crm::quoted(word) };
            let text: String = statement.iter().map(|own| word(own) + " ").collect();
            update("this command", text + &accepted)
        }
    }
}

fn borrowed(ids: &[String]) -> Vec<&str> {
    ids.iter().map(String::as_str).collect()
}

fn read(name: &str, text: String) -> CommandResult<Vec<Element>> {
    let mut sources = Sources::new();
    let file = sources.add(Path::new(name), text).map_err(|why| format!("{name}: {why}"))?;
    crm::read(&sources, file).map_err(|why| why.render(&sources, false).into())
}

fn update(name: &str, text: String) -> CommandResult {
    let statements = read(name, text)?;
    Ok(change(|cib| crm::update(cib, statements))?)
}

/// Replaces the configuration with the statements in `text`. Parts of the CIB that the crm syntax cannot
/// express are kept.
fn replace(name: &str, text: String) -> CommandResult {
    let statements = read(name, text)?;
    Ok(change(|cib| crm::replace(cib, statements))?)
}

fn edit(before: &str, accepted: &str) -> CommandResult {
    let file = tempfile::Builder::new().prefix("crm").suffix(".crm").tempfile()?;
    std::fs::write(file.path(), before)?;
    let editor =
        ["VISUAL", "EDITOR"].iter().find_map(|name| std::env::var(name).ok()).unwrap_or("vi".to_owned());
    // Run the editor through the shell, because the variable may include arguments.
    let line = format!("{editor} \"$1\"");
    let edited = Command::new("sh").args(["-c", &line, "sh"]).arg(file.path()).status();
    let edited = edited.map_err(|why| format!("{editor}: {why}"))?;
    if !edited.success() {
        return Err(format!("{editor}: {edited}; nothing has changed").into());
    }
    let after = conf::decode(&std::fs::read(file.path())?);
    if after == before {
        return Ok(());
    }
    replace("the edited text", after + accepted).map_err(|why| {
        let kept = file.keep().map(|(_, path)| format!("\nthe edited text is saved in {}", path.display()));
        format!("{why}{}", kept.unwrap_or_default()).into()
    })
}
