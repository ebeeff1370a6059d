//! The store of uploaded files, for protocols that do not serve uploads themselves.

use std::fmt;

use drover_core::ids::DeviceId;
use futures::future::BoxFuture;

pub trait Uploads: fmt::Debug + Send + Sync {
    /// Deletes all files of a device, and its unfinished uploads. Returns the number of files.
    fn erase<'a>(&'a self, device: &'a DeviceId) -> BoxFuture<'a, Result<u64, String>>;
}
