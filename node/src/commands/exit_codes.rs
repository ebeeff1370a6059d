//! The exit codes of a node that stops by itself, does not start, or cannot join (`docs/reference/exit-codes.md`).

use drover_cli::Failure;

use crate::{error, join};

impl From<error::Error> for Failure {
    fn from(error: error::Error) -> Self {
        let code = match error {
            error::Error::Failed(_) => 1,
            error::Error::Listen { .. } => 10,
            error::Error::Storage(_) | error::Error::Repairable(_) => 11,
            error::Error::Unsupported(_) => 12,
            error::Error::Emptied(_) | error::Error::WasMember(_) => 13,
            error::Error::Key(_) => 14,
            error::Error::Task(_) => 15,
        };
        Self::Node { code, message: error.to_string() }
    }
}

impl From<join::Error> for Failure {
    fn from(error: join::Error) -> Self {
        use join::Error;
        let text = error.to_string();
        match error {
            Error::Run(error) => error.into(),
            Error::Settings(_)
            | Error::Token(_)
            | Error::NotEmpty { .. }
            | Error::NoAddress { .. } => Self::Usage(text),
            Error::Tls(_) | Error::Unreachable(_) | Error::Refused(_) | Error::Answer(_) => {
                Self::Failed(text)
            }
        }
    }
}
