//! File system test workloads: fills a mounted tree with every kind of file (`populate`), changes it at
//! random against a model (`churn`), and describes it as text (`manifest`).
//!
//! To compare two file system implementations, run the same workload on both and compare the manifests.

#![forbid(unsafe_code)]

pub mod acl;
pub mod churn;
mod command;
pub mod content;
mod held;
pub mod manifest;
pub mod pattern;
pub mod populate;

pub use command::Command;
