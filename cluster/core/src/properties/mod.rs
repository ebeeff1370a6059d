//! Property tests of apply: what holds for every log (test builds only).
//!
//! Replicas agree, replay equals live, repeats change nothing, and nothing panics. Models that share no code with the rules check
//! that the state follows from the accepted changes.

mod changes;
mod mailboxes;
mod modules;
mod replica;
mod replication;
mod sessions;
mod totality;
mod twins;
