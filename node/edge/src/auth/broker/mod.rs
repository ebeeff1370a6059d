//! The logins of clients that do not speak Azure's dialect, and their permissions.
//!
//! | file | does |
//! |---|---|
//! | [`identify`] | finds out who a client is: by password, certificate or token |
//! | [`passwords`] | checks passwords on a bounded pool, and slows down guessing |
//! | [`fleets`] | finds or creates the device of a shared login |
//! | [`readings`] | turns the messages of a back end into telemetry of the devices that their topics name |
//! | [`quotas`] | limits the sessions of a user, and the devices that it creates |
//! | [`admit`] | opens the session of a connection, and lets single requests in |
//! | [`rights`] | decides about topics, and explains its decisions |

mod admit;
mod fleets;
mod identify;
pub(crate) mod passwords;
pub(super) mod quotas;
mod readings;
mod rights;

pub use self::admit::{Admitted, Hello};
pub use self::readings::Readings;
pub use self::rights::{Explanation, Rights, explain};
