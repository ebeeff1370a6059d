//! The commands that call a hub. They share the connection options and the forms of output.

use std::io;

use clap::{Args, Subcommand};

use super::client::HubArguments;
use super::output::Output;
use super::{
    Failure, alarms, authorities, cluster, commands, configurations, console, cursors, definitions,
    devices, enrollments, import, issuers, jobs, linked_hubs, messages, methods, modules, policies,
    query, readings, registrations, routes, rules, sql, twins,
};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Print a link that opens the web console.
    Console(console::Arguments),
    /// Device identities: create, list, change, keys and tokens.
    Devices(With<devices::Command>),
    /// Bring devices here from another hub.
    Import(With<import::Command>),
    /// Find devices: a statement in Azure IoT Hub's query language.
    Query(query::Arguments),
    /// Readings: what a device measures, now and over time.
    Readings(readings::Arguments),
    /// SQL over devices, messages, readings, events and commands.
    Sql(sql::Arguments),
    /// Modules: parts of a device that connect by themselves.
    Modules(With<modules::Command>),
    /// Twins: tags, desired and reported properties.
    Twins(With<twins::Command>),
    /// Telemetry: live, from the streams, one device's history.
    Messages(With<messages::Command>),
    /// Commands: send them to devices' mailboxes, follow their progress.
    Commands(With<commands::Command>),
    /// Direct methods: call a connected device.
    Methods(With<methods::Command>),
    /// Jobs: patch the twins or call a method of many devices, now or later.
    Jobs(With<jobs::Command>),
    /// Configurations: desired properties for all devices that match, also for new ones.
    Configurations(With<configurations::Command>),
    /// Cursors: how far consumer groups have read.
    Cursors(With<cursors::Command>),
    /// Certificate authorities whose devices may connect.
    Authorities(With<authorities::Command>),
    /// Enrollments: which devices may register by themselves.
    Enrollments(With<enrollments::Command>),
    /// Devices that have registered by themselves, and the hubs that they were assigned to.
    Registrations(With<registrations::Command>),
    /// Other hubs that enrollments can assign devices to.
    LinkedHubs(With<linked_hubs::Command>),
    /// Certificate authorities with which the hub signs certificates for devices that register.
    Issuers(With<issuers::Command>),
    /// Routes: what the hub sends to other systems, and how far each route has got.
    Routes(With<routes::Command>),
    /// Rules: watch devices, raise alarms, send commands.
    Rules(With<rules::Command>),
    /// Alarms: what is wrong, and who looks after it.
    Alarms(With<alarms::Command>),
    /// Definitions of any kind: named documents that the cluster agrees on.
    Definitions(With<definitions::Command>),
    /// Make a cluster of nodes, show its status, change it.
    Cluster(With<cluster::Command>),
    /// Access policies: who may use the API.
    Policies(With<policies::Command>),
}

/// A command with the options of the connection.
#[derive(Debug, Args)]
pub(super) struct With<C: Subcommand> {
    #[command(flatten)]
    connection: HubArguments,
    #[command(subcommand)]
    command: C,
}

pub(super) fn call(command: Command) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Failed(format!("no runtime: {error}")))?;
    match runtime.block_on(carry_out(command)) {
        Err(Failure::NobodyReads) => Ok(()),
        ended => ended,
    }
}

#[expect(clippy::too_many_lines, reason = "four lines for each command")]
async fn carry_out(command: Command) -> Result<(), Failure> {
    let mut stdout = io::stdout();
    match command {
        Command::Devices(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            devices::call(command, &connection, out).await
        }
        Command::Import(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            import::call(command, &connection, out).await
        }
        Command::Console(arguments) => {
            let form = arguments.connection.form();
            console::call(arguments, &mut Output::new(&mut stdout, form)).await
        }
        Command::Query(arguments) => {
            let form = arguments.connection.form();
            query::call(arguments, &mut Output::new(&mut stdout, form)).await
        }
        Command::Readings(arguments) => {
            let form = arguments.connection.form();
            readings::call(arguments, &mut Output::new(&mut stdout, form)).await
        }
        Command::Sql(arguments) => {
            let form = arguments.connection.form();
            sql::call(arguments, &mut Output::new(&mut stdout, form)).await
        }
        Command::Modules(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            modules::call(command, &connection, out).await
        }
        Command::Twins(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            twins::call(command, &connection, out).await
        }
        Command::Messages(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            messages::call(command, &connection, out).await
        }
        Command::Commands(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            commands::call(command, &connection, out).await
        }
        Command::Methods(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            methods::call(command, &connection, out).await
        }
        Command::Jobs(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            jobs::call(command, &connection, out).await
        }
        Command::Configurations(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            configurations::call(command, &connection, out).await
        }
        Command::Cursors(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            cursors::call(command, &connection, out).await
        }
        Command::Authorities(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            authorities::call(command, &connection, out).await
        }
        Command::Registrations(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            registrations::call(command, &connection, out).await
        }
        Command::LinkedHubs(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            linked_hubs::call(command, &connection, out).await
        }
        Command::Issuers(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            issuers::call(command, &connection, out).await
        }
        Command::Enrollments(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            enrollments::call(command, &connection, out).await
        }
        Command::Routes(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            routes::call(command, &connection, out).await
        }
        Command::Rules(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            rules::call(command, &connection, out).await
        }
        Command::Alarms(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            alarms::call(command, &connection, out).await
        }
        Command::Definitions(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            definitions::call(command, &connection, out).await
        }
        Command::Cluster(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            cluster::call(command, &connection, out).await
        }
        Command::Policies(With { connection, command }) => {
            let out = &mut Output::new(&mut stdout, connection.form());
            policies::call(command, &connection, out).await
        }
    }
}
