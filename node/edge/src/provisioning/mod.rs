//! Provisioning, after [`auth`](crate::auth::provisioning) has admitted a device, and for the back ends that manage it (Azure:
//! Device Provisioning Service).
//!
//! | file | does |
//! |---|---|
//! | [`credential`] | decides what the device connects to its hub with |
//! | [`tpm`] | wraps keys for a TPM |
//! | [`allocation`] | chooses the hub, by a hash or by a webhook |
//! | [`assignment`] | creates the device at that hub, or moves it there |
//! | [`hub`], [`outbound`] | read and write devices at other hubs; call them and webhooks |
//! | [`records`] | shows enrollments and registrations in Azure's form |
//! | [`operation_id`] | operation ids that carry their result |
//! | [`problem`] | the errors that devices get |

pub mod allocation;
pub mod assignment;
pub mod credential;
pub mod hub;
pub mod operation_id;
pub mod outbound;
pub mod problem;
pub mod records;
pub mod tpm;
