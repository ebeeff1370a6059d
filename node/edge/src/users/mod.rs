//! People who sign in to the console and to the command line (decision 66).
//!
//! | file | does |
//! |---|---|
//! | [`sessions`] | opens, finds, renews and ends sessions |
//! | [`local`] | signs users in with their passwords |
//! | `passwords` | hashes passwords on a bounded pool, and slows down guessing |
//! | [`preferences`] | lets users set their time zone and start dashboard |
//! | `id_token` | verifies the token in which an identity provider describes a person |
//! | [`single_sign_on`] | makes a user of a person whom an identity provider vouches for |
//! | [`oidc`] | speaks OpenID Connect with a provider |
//! | `tally` | counts attempts |

mod id_token;
pub mod local;
pub mod oidc;
mod passwords;
pub mod preferences;
pub mod sessions;
pub mod single_sign_on;
mod tally;
