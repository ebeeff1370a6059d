//! Code that all protocols for back ends share.
//!
//! | file | does |
//! |---|---|
//! | [`authorization`] | authenticates back ends and checks the permissions of their policies |
//! | [`audit`] | names a caller for the audit log |
//! | [`console_tokens`] | revokes links and sessions of the console |
//! | [`stream_guard`] | limits the number of long reads, and ends them when the credential expires |
//! | [`stream_reader`] | reads a stream, or the feedback of commands, page by page |
//! | [`scoped_definitions`] | chooses the definitions that a scoped caller sees, in gRPC and in SQL |
//! | [`identities`] | read-modify-write changes of identities |
//! | [`authentication`] | checks and generates keys and thumbprints |
//! | [`secrets`] | hashes and rotates the passwords and tokens of devices and of the broker's users |
//! | [`commands`] | checks the properties of a command |
//! | [`feedback`] | shows how commands ended, in Azure's form |
//! | [`import`] | brings the registry in line with identities in Azure's JSON |
//! | [`pages`] | tokens for the pages of queries |
//! | [`problem`], [`grpc_status`] | the reason of a refusal, which each protocol translates, and its form in gRPC |
//! | [`parameters`] | parses ids, etags and page sizes |
//! | [`messages`] | converts messages, live or stored |
//! | [`fleet_cache`] | keeps the fleet of an earlier time for the next question |
//! | [`uploads`] | erases the files that a device has uploaded |
//! | [`volume`] | counts what the hub received over time |

pub mod audit;
pub mod authentication;
pub mod authorization;
pub mod commands;
pub mod console_tokens;
pub mod feedback;
pub mod fleet_cache;
pub mod grpc_status;
pub mod identities;
pub mod import;
pub mod messages;
pub mod pages;
pub mod parameters;
pub mod problem;
pub mod scoped_definitions;
pub mod secrets;
pub mod stream_guard;
pub mod stream_reader;
pub mod uploads;
pub mod volume;
