//! Computes the readings of assets from those of their members (decision 105).
//!
//! | file | content |
//! |---|---|
//! | `progress` | what an asset's identity stores: how far it is computed, and its gaps |
//! | `member` | the recent values of one member |
//! | `binding` | an asset with its members: its values at a time, and its next step |
//! | `running` | one asset in memory, and when it has work to do |
//! | `engine` | all assets of the cluster, and what they need from each shard |
//! | `tree` | the members of assets in the past, for consumption |

mod binding;
mod engine;
mod member;
mod progress;
mod running;
#[cfg(test)]
mod tests;
mod tree;

pub use binding::{Fill, Step};
pub use engine::{Engine, Run, Tail};
pub use member::{Identity, Load, Member};
pub use progress::{AssetCounts, AssetGap, AssetProgress, Backlog};
pub use tree::{AssetVersion, Place, Tree, divided};

/// The kind of authentication in the stream's items of an asset.
pub const AUTHENTICATION: &str = "asset";
