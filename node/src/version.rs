//! The version of this program, and whether it is a development build.

use drover_core::IS_DEVELOPMENT_BUILD;

pub(crate) const VERSION: &str = if IS_DEVELOPMENT_BUILD {
    concat!(env!("CARGO_PKG_VERSION"), " (development build, not optimised)")
} else {
    env!("CARGO_PKG_VERSION")
};
