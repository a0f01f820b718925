//! Parses and runs `volume geo-replication`, and the `system::` commands for its keys.

mod copies;
mod status;

use gluster_api::geo::{CHECKPOINT, GeoCommand, Progress, Secondary, Session, SessionAction, settings};
use gluster_api::{Refusal, Request, Response};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use crate::session::{Cli, Failure, unexpected_response, usage_error};
use crate::syntax::expand_abbreviation;
use crate::xml;

const VERBS: [&str; 8] = ["create", "status", "start", "stop", "config", "delete", "pause", "resume"];

fn sessions(gluster: &Cli) -> Result<Vec<(Session, Option<Progress>)>, Failure> {
    match gluster.request(&Request::Geo(GeoCommand::Status))? {
        Response::Sessions(sessions) => Ok(sessions),
        _ => Err(unexpected_response()),
    }
}

const FAILED: &str = "geo-replication command failed\n";

/// GlusterFS's exit statuses for a pause or resumption in the wrong state, and for a value that gsyncd refuses.
const WRONG_STATE: u8 = 255;
const WRONG_VALUE: u8 = 3;

fn refuse(gluster: &Cli, refusal: &Refusal) -> Result<String, Failure> {
    if gluster.options.is_xml {
        return Ok(xml::message(false, &refusal.0));
    }
    eprintln!("{refusal}");
    let status = match &refusal.0 {
        text if text.ends_with("Paused.") => WRONG_STATE,
        text if text.starts_with("geo-replication config-set failed") => WRONG_VALUE,
        _ => 1,
    };
    Err(Failure::Exit(FAILED.into(), status))
}

/// `words` follow `volume geo-replication`.
pub fn command(gluster: &Cli, words: &[&str]) -> Result<String, Failure> {
    let (primary, address, rest) = match *words {
        [primary, address, ref rest @ ..] if address.contains([':', '/']) => {
            (Some(primary), Some(address), rest)
        }
        [primary, ref rest @ ..] if !rest.is_empty() && *rest != ["detail"] => (Some(primary), None, rest),
        _ => (None, None, words),
    };
    let parse = |text: &str| {
        Secondary::parse(text).ok_or_else(|| Failure::Refused(format!("Invalid secondary url: {text}")))
    };
    let secondary = address.map(parse).transpose()?;
    let (verb, rest) = rest
        .split_first()
        .and_then(|(verb, rest)| Some((expand_abbreviation(verb, VERBS)?, rest)))
        .ok_or_else(usage_error)?;
    if verb == "status" && matches!(rest, [] | ["detail"]) {
        return status::command(gluster, primary, secondary.as_ref(), !rest.is_empty());
    }
    let (Some(name), Some(to)) = (primary, secondary) else { return Err(usage_error()) };
    let (force, options) = rest.strip_suffix(&["force"]).map_or((false, rest), |options| (true, options));
    let act = |action| GeoCommand::Act { primary: name.to_owned(), secondary: to.clone(), action };
    let (command, doing) = match (verb, options) {
        ("create", _) => (create(gluster, name, &to, options, force)?, "Creating"),
        ("start", []) => (act(SessionAction::Start { force }), "Starting"),
        ("stop", []) => (act(SessionAction::Stop { force }), "Stopping"),
        ("pause", []) => (act(SessionAction::Pause { force }), "Pausing"),
        ("resume", []) => (act(SessionAction::Resume { force }), "Resuming"),
        // A new session always compares the volumes.
        ("delete", [] | ["reset-sync-time"]) if !force => (act(SessionAction::Delete), "Deleting"),
        ("config", _) => match setting_change(gluster, rest)? {
            Some(action) => (act(action), ""),
            None => return show_settings(gluster, name, &to, rest.first().map(|key| key.replace('_', "-"))),
        },
        _ => return Err(usage_error()),
    };
    Ok(match gluster.execute(&Request::Geo(command))? {
        Err(refusal) => return refuse(gluster, &refusal),
        Ok(_) if gluster.options.is_xml => {
            xml::done(vec![xml::group("geoRep", [xml::text("primary", name), xml::text("secondary", to)])])
        }
        Ok(_) if doing.is_empty() => "geo-replication config updated successfully\n".into(),
        Ok(remark) => {
            if let Some(remark) = remark {
                eprintln!("{remark}");
            }
            format!("{doing} geo-replication session between {name} & {to} has been successful\n")
        }
    })
}

fn create(
    gluster: &Cli,
    primary: &str,
    secondary: &Secondary,
    words: &[&str],
    force: bool,
) -> Result<GeoCommand, Failure> {
    let (ssh_port, words) = match words {
        ["ssh-port", port, rest @ ..] => {
            let number: i64 = port
                .parse()
                .map_err(|_| Failure::Usage("Please enter an integer value for ssh_port ".into()))?;
            let invalid = || Failure::Refused(format!("ssh-port {port} is not a number from 1 to 65535"));
            (Some(number.try_into().ok().filter(|port| *port > 0).ok_or_else(invalid)?), rest)
        }
        _ => (None, words),
    };
    if !matches!(words, [] | ["push-pem" | "no-verify"]) {
        return Err(usage_error());
    }
    let pushes_keys = words == ["push-pem"];
    let verifies = words != ["no-verify"];
    if force || !verifies {
        gluster.confirm(&format!(
            "{secondary} will be made equal to the primary. Files and versions that only it has will move to \
             /.lockstep-geo-kept. Do you want to continue?"
        ))?;
    }
    Ok(GeoCommand::Create {
        primary: primary.into(),
        secondary: secondary.clone(),
        ssh_port,
        pushes_keys,
        verifies,
        force,
    })
}

/// `None` if the words only ask for settings.
fn setting_change(gluster: &Cli, words: &[&str]) -> Result<Option<SessionAction>, Failure> {
    let Some((key, values)) = words.split_first() else { return Ok(None) };
    let key = key.replace('_', "-");
    let value = match (key.strip_prefix('!'), values) {
        (Some(key), []) => return Ok(Some(SessionAction::Configure { key: key.into(), value: None })),
        (None, []) => return Ok(None),
        (None, ["now"]) if key == CHECKPOINT => Timestamp::now().as_second().to_string(),
        (None, _) if key == CHECKPOINT => checkpoint_time(&values.join(" "))?.as_second().to_string(),
        (None, _) => values.join(" "),
        (Some(_), _) => return Err(usage_error()),
    };
    if key == "ignore-deletes" && value == "true" {
        gluster.confirm("Files that are deleted from now on will stay on the secondary. Proceed")?;
    }
    Ok(Some(SessionAction::Configure { key, value: Some(value) }))
}

fn checkpoint_time(text: &str) -> Result<Timestamp, Failure> {
    let time =
        DateTime::strptime("%Y-%m-%d %H:%M:%S", text).and_then(|it| it.to_zoned_datetime(TimeZone::system()));
    time.map(|it| it.timestamp()).map_err(|_| {
        Failure::Usage(
            r#"Invalid Checkpoint label. Use format "Y-m-d H:M:S", Example: 2016-10-25 15:30:45"#.into(),
        )
    })
}

fn show_settings(
    gluster: &Cli,
    primary: &str,
    secondary: &Secondary,
    only: Option<String>,
) -> Result<String, Failure> {
    let all = sessions(gluster)?;
    let Some((session, _)) = all.iter().find(|(it, _)| it.primary == primary && it.secondary == *secondary)
    else {
        return refuse(
            gluster,
            &Refusal(format!("Geo-replication session between {primary} and {secondary} does not exist.")),
        );
    };
    if only.as_deref().is_some_and(|key| !settings::exists(key)) {
        return refuse(gluster, &Refusal(settings::UNKNOWN.into()));
    }
    let mut settings: Vec<(&str, &str)> =
        session.all_settings().filter(|(key, _)| only.as_deref().is_none_or(|only| only == *key)).collect();
    settings.sort_unstable();
    if gluster.options.is_xml {
        let node = |(key, value): &(&str, &str)| {
            xml::group("option", [xml::text("name", key), xml::text("value", value)])
        };
        return Ok(xml::done(vec![xml::group("geoRep", [xml::group("config", settings.iter().map(node))])]));
    }
    Ok(match only {
        Some(key) => format!("{}\n", session.setting(&key)),
        None => settings.iter().map(|(key, value)| format!("{}:{value}\n", key.replace('-', "_"))).collect(),
    })
}

/// `words` follow `system::`.
pub fn key_command(gluster: &Cli, words: &[&str]) -> Result<String, Failure> {
    let (command, done) = match *words {
        ["execute", "gsec_create"] => (GeoCommand::CreateKeys, ""),
        ["execute", "add_secret_pub", user, file] => (
            GeoCommand::AuthorizeKeys { user: user.into(), file: file.into() },
            "Command executed successfully.",
        ),
        ["execute", other, ..] if !["gsec_create", "add_secret_pub"].contains(&other) => {
            return Err(Failure::Refused(format!("gsync peer_{other} command not found.")));
        }
        ["copy", "file", file] => (GeoCommand::CopyKeys { file: file.into() }, "Successfully copied file."),
        _ => return Err(usage_error()),
    };
    match gluster.execute(&Request::Geo(command))? {
        Ok(remark) => Ok(remark.unwrap_or_else(|| done.into()) + "\n"),
        Err(refusal) => Err(Failure::Refused(refusal.0)),
    }
}
