//! Administrative commands: attach and detach, roles, fencing, options, handlers and status.

mod attach;
mod commands;
mod detach;
pub mod fencing;
pub mod handlers;
pub mod net_options;
pub mod refusal;
mod restart_grace;
pub mod role_change;
pub mod roles;
pub mod running_handlers;
mod status;
