//! Reports: saved statements that are mailed on a schedule (decision 110).
//!
//! This folder decides when a mail is due, and for whom. The node's [`SendReport`] runs the statement and sends the mail.

mod api;
mod due_times;
mod mailing;
mod tasks;

pub use mailing::{Mailing, SendReport, Undelivered};
