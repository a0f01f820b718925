//! `crm configure`: shows and changes the CIB in the crm shell's syntax.

use std::fmt::Display;
use std::io::Read;
use std::path::Path;
use std::process::Command;

use cluster_cib::Element;
use cluster_cib::crm::{self, Position};
use cluster_manager_api::Level;
use cluster_model::Primitive;
use conf::Sources;
use jiff::ZonedDateTime;
use tempfile::NamedTempFile;

use super::arguments::{Configure, Method};
use super::edit::Edit;
use super::shell::Shell;
use crate::display::Snapshot;
use crate::{CommandResult, manager};

pub fn run(shell: &mut Shell, command: &Configure) -> CommandResult {
    let edit: Edit = match command {
        Configure::Show(selection) => {
            return render(&shell.preview()?, &selection.words).map(cli::print);
        }
        Configure::Save { words } => return save(&shell.preview()?, words),
        Configure::Verify => return verify(shell),
        Configure::Commit => return shell.commit(),
        Configure::Refresh => {
            shell.discard_pending();
            return Ok(());
        }
        Configure::Edit(selection) => return edit(shell, &selection.words),
        Configure::Load { method, file } => {
            let bytes = read_file(file)?;
            refuse_if_cut_off(shell, file, &bytes)?;
            let statements = parse(file, &bytes)?;
            if statements.is_empty() {
                if *method != Method::Update && !shell.options().force {
                    return Err(format!(
                        "{file} defines nothing; to remove everything, use `crm configure erase`"
                    )
                    .into());
                }
                eprintln!("WARNING: {file} defines nothing");
            }
            if *method == Method::Update {
                Edit::Update(statements)
            } else {
                let edit = Edit::Replace(statements);
                refuse_if_erasing(shell, &edit, file)?;
                edit
            }
        }
        Configure::Delete { ids, force } => {
            if !force && !shell.options().force {
                refuse_if_unmanaged(&Snapshot::load()?, ids)?;
            }
            Edit::Delete(ids.clone())
        }
        Configure::Erase { nodes } => {
            refuse_if_running(shell, |_| nodes.is_none())?;
            Edit::Erase { nodes: nodes.is_some() }
        }
        Configure::Rename { old, new } => {
            refuse_if_running(shell, |id| id == old)?;
            Edit::Rename { old: old.clone(), new: new.clone() }
        }
        Configure::Modgroup { group, action, member, side, neighbour } => {
            let group = group.clone();
            let member = member.clone();
            let position = match (side.as_deref(), neighbour.clone()) {
                (Some("before"), Some(neighbour)) => Position::Before(neighbour),
                (_, Some(neighbour)) => Position::After(neighbour),
                (_, None) => Position::Last,
            };
            match (action.as_str(), side) {
                ("add", _) => Edit::AddMember { group, member, position },
                (_, None) => Edit::RemoveMember { group, member },
                (_, Some(side)) => {
                    return Err(format!("unexpected word `{side}`: only `add` takes a position").into());
                }
            }
        }
        Configure::Monitor { resource, times } => monitor(resource, times),
        Configure::Statement(words) => Edit::Define(statement(words)?),
    };
    shell.stage(edit);
    Ok(())
}

/// The keyword that `word` abbreviates; otherwise `word` itself.
pub fn expand_keyword(word: &str) -> &str {
    let mut candidates =
        crm::KEYWORDS.iter().filter(|keyword| keyword.starts_with(word) && **keyword != "collocation");
    match (candidates.next(), candidates.next()) {
        (Some(keyword), None) => keyword,
        _ => word,
    }
}

/// The statement on a command line, whose words the shell has already unquoted.
fn statement(words: &[String]) -> CommandResult<Vec<Element>> {
    let Some((keyword, rest)) = words.split_first() else { return Ok(Vec::new()) };
    let keyword = expand_keyword(keyword);
    let word = |word: &String| if keyword == "xml" { word.replace('\n', " ") } else { crm::quoted(word) };
    let text: String = [vec![crm::quoted(keyword)], rest.iter().map(word).collect()].concat().join(" ");
    parse("this command", text.as_bytes())
}

fn monitor(resource: &str, times: &str) -> Edit {
    let (interval, timeout) = times.split_once(':').map_or((times, None), |(a, b)| (a, Some(b)));
    let (id, role) = resource.split_once(':').map_or((resource, None), |(a, b)| (a, Some(b)));
    let mut op = Element::new("op").with("name", "monitor").with("interval", interval);
    timeout.inspect(|timeout| op.set("timeout", *timeout));
    role.inspect(|role| op.set("role", *role));
    Edit::AddOperation { resource: id.to_owned(), op }
}

/// The cluster would stop a primitive whose id disappears.
fn refuse_if_running(shell: &Shell, is_affected: impl Fn(&str) -> bool) -> CommandResult {
    if shell.options().force {
        return Ok(());
    }
    let snapshot = Snapshot::load()?;
    for Primitive { id, .. } in snapshot.configuration().primitives() {
        if !is_affected(id) {
            continue;
        }
        if snapshot.is_running(id) {
            return Err(format!("`{id}` is running: stop it first, or use `crm --force`").into());
        }
    }
    Ok(())
}

/// What keeps the cluster from stopping a resource is deleted with it, unless it applies to the whole node.
fn refuse_if_unmanaged(snapshot: &Snapshot, ids: &[String]) -> CommandResult {
    let configuration = snapshot.configuration();
    if configuration.options.is_in_maintenance || !configuration.stops_orphans() {
        return Ok(());
    }
    let is_paused =
        |name: &str| snapshot.state().nodes.iter().any(|node| node.name == name && node.is_in_maintenance);
    for Primitive { id, options, .. } in ids.iter().flat_map(|id| configuration.primitives_of(id)) {
        if options.is_managed && !options.is_in_maintenance && !options.is_held {
            continue;
        }
        for (node, report) in snapshot.daemon().iter().flat_map(|daemon| &daemon.reports) {
            if report.get(id).is_some_and(|instance| instance.level > Level::Stopped) && !is_paused(node) {
                return Err(format!(
                    "`{id}` runs on {node} unmanaged or in maintenance, and deleting it would stop it: use `crm --force` \
                     for that, or manage and stop it first"
                )
                .into());
            }
        }
    }
    Ok(())
}

/// A file, or standard input for `-`.
pub fn read_file(name: &str) -> CommandResult<Vec<u8>> {
    if name != "-" {
        return Ok(std::fs::read(name).map_err(|why| format!("{name}: {why}"))?);
    }
    let mut bytes: Vec<u8> = Vec::new();
    std::io::stdin().read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The statements in a text, or those that define the objects in an XML document.
fn parse(name: &str, bytes: &[u8]) -> CommandResult<Vec<Element>> {
    let text = conf::decode(bytes);
    if text.trim_start().starts_with('<') {
        return Ok(crm::statements_of(&Element::from_bytes(bytes).map_err(|why| format!("{name}: {why}"))?));
    }
    let mut sources = Sources::new();
    let file = sources.add(Path::new(name), text).map_err(|why| format!("{name}: {why}"))?;
    crm::read(&sources, file).map_err(|why| why.render(&sources, false).into())
}

/// Whether the words of a selection ask for XML, and its selectors.
fn selectors(words: &[String]) -> (bool, Vec<&str>) {
    let is_xml = words.first().is_some_and(|first| first == "xml");
    (is_xml, words.iter().skip(is_xml.into()).map(String::as_str).collect())
}

fn render(cib: &Element, words: &[String]) -> CommandResult<String> {
    let (is_xml, selectors) = selectors(words);
    match selectors.first() {
        Some(missing) if !missing.contains([':', '*']) && crm::select(cib, &selectors).is_empty() => {
            Err(format!("there is no object `{missing}` in the configuration").into())
        }
        _ if is_xml => Ok(crm::excerpt(cib, &selectors).to_string()),
        _ => Ok(crm::show(cib, &selectors)),
    }
}

/// A statement replaces its object, so one that is cut off would remove the rest of its definition.
pub fn refuse_if_cut_off(shell: &Shell, name: &str, text: &[u8]) -> CommandResult {
    if !shell.options().force && text.trim_ascii_end().ends_with(b"\\") {
        let why =
            format!("{name} ends with a backslash, so it may be cut off; complete or remove its last line");
        return Err(why.into());
    }
    Ok(())
}

/// A text for the whole configuration that has no resources is more likely cut off, or meant as an update.
fn refuse_if_erasing(shell: &Shell, edit: &Edit, name: &str) -> CommandResult {
    if shell.options().force || manager::file().is_some() {
        return Ok(());
    }
    let mut cib = shell.preview()?;
    edit.apply(&mut cib)?;
    if manager::erases_running_resources(&cib)? {
        return Err(format!("{name} has no resources, and the cluster runs some: stop them first").into());
    }
    Ok(())
}

fn save(cib: &Element, words: &[String]) -> CommandResult {
    let (file, selection) = words.split_last().ok_or("`save` needs a file")?;
    let (_, selectors) = selectors(selection);
    if !selectors.is_empty() && crm::select(cib, &selectors).is_empty() {
        return Err(format!("`{}` selects nothing, so {file} was not written", selectors.join(" ")).into());
    }
    let text = render(cib, selection)?;
    if file == "-" {
        cli::print(text);
        return Ok(());
    }
    crate::tool::write_private(Path::new(file), &text).map_err(|why| format!("{file}: {why}").into())
}

fn verify(shell: &Shell) -> CommandResult {
    let reading = cluster_cib::read(&shell.preview()?, &ZonedDateTime::now());
    shell.check()?.iter().chain(&reading.warnings).for_each(|warning| eprintln!("WARNING: {warning}"));
    let findings: Vec<String> = manager::findings(&reading).collect();
    if findings.is_empty() { Ok(()) } else { Err(findings.join("\n").into()) }
}

/// Only the objects that the editor has changed are replaced, so that changes made meanwhile to others survive.
fn edit(shell: &mut Shell, words: &[String]) -> CommandResult {
    let cib = shell.preview()?;
    let (is_xml, selectors) = selectors(words);
    let before = render(&cib, words)?;
    let file =
        tempfile::Builder::new().prefix("crm").suffix(if is_xml { ".xml" } else { ".crm" }).tempfile()?;
    std::fs::write(file.path(), &before)?;
    run_editor(file.path())?;
    let after = std::fs::read(file.path())?;
    if after == before.as_bytes() {
        return Ok(());
    }
    let statements =
        refuse_if_cut_off(shell, "the edited text", &after).and_then(|()| parse("the edited text", &after));
    // An editor leaves an empty file on a full disk too.
    if selectors.is_empty() && statements.as_ref().is_ok_and(Vec::is_empty) && !shell.options().force {
        return Err("the edited text defines nothing; to remove everything, use `crm configure erase`".into());
    }
    let revision = statements.and_then(|all| {
        let edit = Edit::revise(&cib, &crm::select(&cib, &selectors), &all)?;
        if selectors.is_empty() {
            refuse_if_erasing(shell, &edit, "the edited text")?;
        }
        Ok(edit)
    });
    match revision {
        Ok(edit) => shell.stage(edit),
        Err(why) => return Err(with_saved_text(&why, file).into()),
    }
    shell.keep_on_failure(file);
    Ok(())
}

fn run_editor(path: &Path) -> CommandResult {
    let editor =
        ["VISUAL", "EDITOR"].iter().find_map(|name| std::env::var(name).ok()).unwrap_or("vi".to_owned());
    // Run the editor through the shell, because the variable may include arguments.
    let edited = Command::new("sh").args(["-c", &format!("{editor} \"$1\""), "sh"]).arg(path).status();
    let edited = edited.map_err(|why| format!("{editor}: {why}"))?;
    if edited.success() { Ok(()) } else { Err(format!("{editor}: {edited}; nothing has changed").into()) }
}

/// Keeps the editor's file, and adds its name to an error.
pub fn with_saved_text(why: &impl Display, file: NamedTempFile) -> String {
    let kept = file.keep().map(|(_, path)| format!("\nthe edited text is saved in {}", path.display()));
    format!("{why}{}", kept.unwrap_or_default())
}
