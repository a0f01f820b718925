//! Questions to `glusterd`, and to whoever types.

use std::io::Write;
use std::time::Duration;

use control::Client;
use gluster_engine::Refusal;
use gluster_engine::admin::{Answer, Request, control_socket};
use gluster_engine::pool::Volume;

use crate::command_line::Options;

/// Why a command did nothing.
#[derive(Debug)]
pub enum Failure {
    /// The one who typed it did not want it after all.
    Cancelled,
    /// To standard output, as upstream does where it is not about the command itself.
    Said(String),
    /// To standard error.
    Refused(String),
    /// It is written otherwise: what about it is wrong, if that can be told, and then how it is written.
    Misused(String),
    /// A text to standard output, and this exit status.
    Ended(String, u8),
}

/// It is written otherwise, whatever was meant.
pub const fn misused() -> Failure {
    Failure::Misused(String::new())
}

/// One run of the program.
pub struct Gluster {
    /// What was given before the command.
    pub options: Options,
    /// The texts of the tutorial's year, which had no prompts and no `force`.
    pub is_era_2013: bool,
}

impl Gluster {
    /// With these options.
    pub fn new(options: Options) -> Self {
        Self { options, is_era_2013: crate::is_era_2013() }
    }

    /// Whether new bricks may be anywhere, though nobody typed `force`: with `--wignore`, and in 2013.
    pub fn forces_bricks(&self) -> bool {
        self.options.is_forced || self.is_era_2013
    }

    /// Asks `glusterd`.
    ///
    /// # Errors
    /// If there is no answer.
    pub fn ask(&self, request: &Request) -> Result<Answer, Failure> {
        let path = control_socket(&self.options.socket);
        let failed = |error: control::ControlError| match error {
            control::ControlError::NotRunning { .. } => {
                Failure::Said("Connection failed. Please check if gluster daemon is operational.\n".into())
            }
            control::ControlError::Timeout { .. } => Failure::Said("Error : Request timed out\n".into()),
            other => Failure::Refused(other.to_string()),
        };
        let mut client = Client::connect(&path, Duration::from_secs(5)).map_err(failed)?;
        let _ = client.set_answer_timeout(Some(self.options.timeout));
        if self.options.accepts_loss {
            return client.call(&Request::AcceptingLoss(Box::new(request.clone()))).map_err(failed);
        }
        client.call(request).map_err(failed)
    }

    /// Has `glusterd` do something: what it says to that, or why it does not.
    ///
    /// # Errors
    /// If there is no answer.
    pub fn order(&self, request: &Request) -> Result<Result<Option<String>, Refusal>, Failure> {
        match self.ask(request)? {
            Answer::Done { remark } => Ok(Ok(remark)),
            Answer::Refused(refusal) => Ok(Err(refusal)),
            _ => Err(out_of_turn()),
        }
    }

    /// All volumes.
    ///
    /// # Errors
    /// If there is no answer.
    pub fn volumes(&self) -> Result<Vec<Volume>, Failure> {
        match self.ask(&Request::Volumes)? {
            Answer::Volumes(volumes) => Ok(volumes),
            _ => Err(out_of_turn()),
        }
    }

    /// Asks whether to go on.
    ///
    /// # Errors
    /// If not.
    pub fn confirm(&self, question: &str) -> Result<(), Failure> {
        if self.options.is_script || self.is_era_2013 {
            return Ok(());
        }
        print!("{question} (y/n) ");
        let _ = std::io::stdout().flush();
        let mut line = String::new();
        if !matches!(std::io::stdin().read_line(&mut line), Ok(length) if length > 0) {
            println!("gluster cli read error\nInvalid input, please enter y/n");
            return Err(Failure::Cancelled);
        }
        match line.trim_end_matches('\n').to_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            "n" | "no" => Err(Failure::Cancelled),
            _ => {
                println!("Invalid input, please enter y/n");
                Err(Failure::Cancelled)
            }
        }
    }
}

/// The answer is one to something else.
pub fn out_of_turn() -> Failure {
    Failure::Refused("glusterd answers out of turn: is it of another release?".into())
}
