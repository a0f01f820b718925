//! Signing in with the password.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use argon2::Argon2;
use argon2::password_hash::PasswordVerifier;
use argon2::password_hash::phc::PasswordHash;
use http_server::{Response, Status};
use uuid::Uuid;

use super::{PasswordFile, unauthorized};

const SESSION_TIME: Duration = Duration::from_secs(12 * 3600);
const SESSIONS_MAX: usize = 256;

/// How long an address must wait after a wrong password.
const PENALTY: Duration = Duration::from_secs(1);

/// While this many addresses wait, all do. That bounds the processor time that guessing can take.
const PENALISED_MAX: usize = 5;

pub struct Sessions {
    file: PasswordFile,
    /// By token: the start, and the hash that the password matched. The map's keyed hash keeps the time of a lookup
    /// from revealing a token.
    open: HashMap<String, (Instant, PasswordHash)>,
    penalised: HashMap<IpAddr, Instant>,
}

impl Sessions {
    pub fn new(file: PasswordFile) -> Self {
        Self { file, open: HashMap::new(), penalised: HashMap::new() }
    }

    /// A new password ends all sessions.
    pub fn is_open(&self, token: &str) -> bool {
        self.open.get(token).is_some_and(|(since, hash)| {
            since.elapsed() < SESSION_TIME && self.file.read().is_ok_and(|now| now == *hash)
        })
    }

    /// Answers with a new token if the password is right.
    pub fn open(&mut self, client: IpAddr, password: &[u8]) -> Response {
        self.penalised.retain(|_, since| since.elapsed() < PENALTY);
        if self.penalised.contains_key(&client) || self.penalised.len() >= PENALISED_MAX {
            return Response::error(Status::TooManyRequests, "Too many attempts. Wait a second.");
        }
        let hash = match self.file.read() {
            Ok(hash) => hash,
            Err(error) => return Response::error(Status::InternalServerError, &error.to_string()),
        };
        if Argon2::default().verify_password(password, &hash).is_err() {
            tracing::warn!(%client, "wrong password for the console");
            self.penalised.insert(client, Instant::now());
            return unauthorized("Wrong password.");
        }
        if self.open.len() >= SESSIONS_MAX {
            let oldest = self.open.values().map(|(since, _)| *since).min();
            self.open.retain(|_, (since, _)| Some(*since) != oldest);
        }
        tracing::info!(%client, "signed in");
        let token = Uuid::new_v4().simple().to_string();
        self.open.insert(token.clone(), (Instant::now(), hash));
        Response::new(Status::Ok, "text/plain", token)
    }

    pub fn close(&mut self, token: &str) {
        self.open.remove(token);
    }
}
