//! Fits the connection limits of all ports to the number of files that the system allows this process to open.
//!
//! Each socket is an open file. Without these limits, strangers could use up all files. Then the store could not open
//! any, which ends the node, and operators and other nodes could not connect.

use drover_base::config;
use drover_cluster::admission::Limits;
use drover_cluster::peers::tls;
use drover_cluster::storage;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::{info, warn};

use crate::error::Error;
use crate::observability;

/// Files for the store, and for connections to other nodes, logs, snapshots and the runtime.
const RESERVED: usize = storage::OPEN_FILES_MAX as usize + 128;

/// However few files there are, each port gets so many.
const PORT_FILES_MIN: usize = 8;

/// The connection limits of each port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ports {
    /// MQTT, AMQP and HTTPS together.
    pub(super) devices: Limits,
    pub(super) api: Limits,
    pub(super) sql: Limits,
    pub(super) peers: Limits,
    pub(super) observers: Limits,
}

/// The process may open too few files for the configured number of devices.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shortage {
    files: usize,
    devices: Limits,
}

impl Shortage {
    pub(super) fn warn(self) {
        let Self { files, devices } = self;
        warn!(
            files,
            connections = devices.authenticated,
            handshakes = devices.unauthenticated,
            "the limit of open files is too low for limits.connections and limits.handshakes, so this node accepts fewer devices: raise the limit (ulimit -Hn, LimitNOFILE of systemd)"
        );
    }
}

/// Raises the limit on open files as far as the system allows, then reduces the limits of the ports if necessary. A
/// shortage does not prevent the start; it is logged once the node is running.
pub(super) fn fit(
    limits: &mut config::Limits,
    sql: &config::Sql,
) -> Result<(Ports, Option<Shortage>), Error> {
    let files = raised();
    let wanted = Ports::wanted(limits, sql);
    let fitted = files.checked_sub(RESERVED).and_then(|room| wanted.within(room));
    let Some(ports) = fitted else {
        return Err(Error::Failed(format!(
            "the limit of open files is {files}, and this node needs more than {RESERVED} before the first connection: raise the limit (ulimit -Hn, LimitNOFILE of systemd)"
        )));
    };
    let devices = ports.devices;
    let fits = |permits: usize| u32::try_from(permits).unwrap_or(u32::MAX);
    (limits.connections, limits.handshakes) =
        (fits(devices.authenticated), fits(devices.unauthenticated));
    let is_short = devices != wanted.devices;
    Ok((ports, is_short.then_some(Shortage { files, devices })))
}

impl Ports {
    fn wanted(limits: &config::Limits, sql: &config::Sql) -> Self {
        let devices = limits.connections as usize;
        let callers = limits.grpc_connections as usize;
        let readers = sql.connections as usize;
        Self {
            devices: Limits {
                unauthenticated: limits.handshakes as usize,
                authenticated: devices,
                authenticated_per_device: limits.connections_per_device as usize,
            },
            api: Limits {
                unauthenticated: API_UNAUTHENTICATED,
                authenticated: callers,
                authenticated_per_device: 0,
            },
            sql: Limits {
                unauthenticated: SQL_UNAUTHENTICATED,
                authenticated: readers,
                authenticated_per_device: 0,
            },
            peers: tls::CONNECTIONS,
            observers: observability::CONNECTIONS,
        }
    }

    /// Reduces the limits to this number of files. The other ports get at most half, and devices get the rest.
    fn within(self, files: usize) -> Option<Self> {
        let others = [self.api, self.sql, self.peers, self.observers];
        let others_files: usize = others.into_iter().map(Limits::files).sum();
        let for_others = others_files.min(files / 2);
        let share = |limits: Limits| {
            let share = limits.files() * for_others / others_files;
            limits.within(share.max(PORT_FILES_MIN))
        };
        let [api, sql, peers, observers] = others.map(share);
        let (api, sql, peers, observers) = (api?, sql?, peers?, observers?);
        let taken = [api, sql, peers, observers].into_iter().map(Limits::files).sum();
        let devices = self.devices.within(files.checked_sub(taken)?)?;
        Some(Self { devices, api, sql, peers, observers })
    }
}

/// Clients of the admin API that have not authenticated.
const API_UNAUTHENTICATED: usize = 128;
/// Clients of the SQL port that have not logged in.
const SQL_UNAUTHENTICATED: usize = 32;

/// Raises the limit on open files to the allowed maximum and returns it. By default it is lower.
fn raised() -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    if let Err(error) = raised {
        info!(%error, "the limit of open files cannot be raised");
    }
    let files = getrlimit(Resource::Nofile).current.or(current);
    files.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(ports: Ports) -> usize {
        let Ports { devices, api, sql, peers, observers } = ports;
        [devices, api, sql, peers, observers].into_iter().map(Limits::files).sum()
    }

    #[test]
    fn the_connections_of_all_ports_together_leave_the_store_its_files() {
        let wanted = Ports::wanted(&config::Limits::default(), &config::Sql::default());
        assert_eq!(wanted.within(usize::MAX), Some(wanted));
        assert_eq!(wanted.within(files(wanted)), Some(wanted));
        for room in [100, 200, 384, 1_000, 3_456, 20_000, 60_000] {
            let fitted = wanted.within(room).expect("room for some");
            assert!(files(fitted) <= room, "{room}: {fitted:?}");
            assert!(files(fitted) + 16 > room, "{room}: hardly any is left unused");
            assert!(
                fitted.devices.authenticated > 4 * fitted.devices.unauthenticated,
                "in proportion"
            );
        }
        assert_eq!(wanted.within(10), None);
    }

    #[test]
    fn what_was_fitted_once_is_no_shortage() {
        const MANY: u32 = 2_000_000;
        let mut limits = config::Limits { connections: MANY, ..config::Limits::default() };
        let (_, shortage) = fit(&mut limits, &config::Sql::default()).expect("room for some");
        assert_eq!(shortage.is_some(), limits.connections < MANY);
        let (_, shortage) = fit(&mut limits, &config::Sql::default()).expect("room for the same");
        assert!(shortage.is_none());
    }

    #[test]
    fn a_process_may_hold_as_many_files_as_it_may_ask_for() {
        let files = raised();
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        assert_eq!(current, maximum);
        let maximum = maximum.and_then(|maximum| usize::try_from(maximum).ok());
        assert_eq!(files, maximum.unwrap_or(usize::MAX));
    }
}
