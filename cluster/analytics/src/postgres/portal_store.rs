//! The prepared statements of a connection, and its portals with their parameters and rows. A cursor is a portal.
//! Without a limit, a client could take all memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use pgwire::api::portal::Format;

use super::prepared::Prepared;
use super::rows::Rows;
use crate::error::{Error, Result};

const NAMES_MAX: usize = 1_000;
const BYTES_MAX: usize = 16 * 1024 * 1024;

/// The unnamed statement and the unnamed portal have an empty name.
#[derive(Default)]
pub(super) struct PortalStore {
    pub(super) statements: BTreeMap<String, Statement>,
    pub(super) portals: BTreeMap<String, Portal>,
    /// Portals are numbered, so that a rollback finds those that it undoes.
    pub(super) next_portal: u64,
}

pub(super) struct Statement {
    /// The Parse message.
    pub(super) message: Bytes,
    /// `None` if an earlier engine has prepared it.
    pub(super) prepared: Option<Arc<Prepared>>,
}

/// A statement with its parameters.
pub(super) struct Portal {
    pub(super) statement: Arc<Prepared>,
    /// Of its query, if it has one.
    pub(super) rows: Option<Rows>,
    pub(super) format: Format,
    /// It outlives its transaction.
    pub(super) is_held: bool,
    /// The client was told that it has no more rows.
    pub(super) is_complete: bool,
    /// The size of its text and its parameters.
    pub(super) bytes: usize,
    /// The rows that it has fetched from a cursor.
    pub(super) fetched: usize,
    pub(super) number: u64,
}

impl Portal {
    pub(super) fn new(
        statement: Arc<Prepared>,
        rows: Option<Rows>,
        format: Format,
        bytes: usize,
    ) -> Self {
        Self {
            statement,
            rows,
            format,
            is_held: false,
            is_complete: false,
            bytes,
            fetched: 0,
            number: 0,
        }
    }
}

impl PortalStore {
    /// Drivers leave the unnamed portal behind when it is complete.
    pub(super) fn has_open_portals(&self) -> bool {
        self.portals.iter().any(|(name, portal)| !name.is_empty() || !portal.is_complete)
    }

    pub(super) fn add_statement(&mut self, name: &str, statement: Statement) -> Result<()> {
        if self.statements.contains_key(name) {
            let text = format!("prepared statement \"{name}\" already exists: deallocate it first");
            return Err(Error::new("42P05", text));
        }
        self.check_room(statement.message.len())?;
        self.statements.insert(name.to_owned(), statement);
        Ok(())
    }

    pub(super) fn add_portal(&mut self, name: &str, portal: Portal) -> Result<()> {
        if self.portals.contains_key(name) {
            let text = format!("cursor \"{name}\" already exists: close it first");
            return Err(Error::new("42P03", text));
        }
        let bytes = portal.bytes + name.len();
        self.check_room(bytes)?;
        self.portals.insert(name.to_owned(), Portal { bytes, number: self.next_portal, ..portal });
        self.next_portal += 1;
        Ok(())
    }

    /// A portal is taken out while it runs. After an error it is not put back.
    pub(super) fn take_portal(&mut self, name: &str) -> Result<Portal> {
        self.portals.remove(name).ok_or_else(|| no_portal(name))
    }

    pub(super) fn close_portals_from(&mut self, number: u64) {
        self.portals.retain(|_, portal| portal.number < number);
    }

    pub(super) fn free_bytes(&self) -> usize {
        let statements = self.statements.values().map(|statement| statement.message.len());
        let rows = |portal: &Portal| portal.rows.as_ref().map_or(0, Rows::bytes);
        let portals = self.portals.values().map(|portal| portal.bytes + rows(portal));
        BYTES_MAX.saturating_sub(statements.chain(portals).sum())
    }

    fn check_room(&self, bytes: usize) -> Result<()> {
        if self.statements.len() + self.portals.len() < NAMES_MAX && bytes <= self.free_bytes() {
            return Ok(());
        }
        let text = format!(
            "a connection can keep {NAMES_MAX} statements and cursors, and {} MiB of them: close some (DEALLOCATE, CLOSE)",
            BYTES_MAX >> 20
        );
        Err(Error::new("53400", text))
    }
}

pub(super) fn no_statement(name: &str) -> Error {
    Error::new("26000", format!("prepared statement \"{name}\" does not exist"))
}

pub(super) fn no_portal(name: &str) -> Error {
    let text = format!(
        "cursor \"{name}\" does not exist: without HOLD, a cursor ends with its transaction"
    );
    Error::new("34000", text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(store: &mut PortalStore, name: usize, bytes: usize) -> Result<(), &'static str> {
        let statement = Statement { message: vec![0; bytes].into(), prepared: None };
        store.add_statement(&name.to_string(), statement).map_err(|error| error.code)
    }

    #[test]
    fn a_client_keeps_a_limited_number_of_statements_and_may_close_them() {
        let mut store = PortalStore::default();
        assert_eq!((0..NAMES_MAX).try_for_each(|name| add(&mut store, name, 1)), Ok(()));
        assert_eq!(add(&mut store, NAMES_MAX, 1), Err("53400"));
        store.statements.remove("7");
        assert_eq!(add(&mut store, NAMES_MAX, 1), Ok(()));
    }

    #[test]
    fn parameters_count_until_their_portal_ends() {
        let mut store = PortalStore::default();
        let portal = Portal::new(Arc::default(), None, Format::UnifiedText, BYTES_MAX / 2);
        store.add_portal("", portal).expect("half of the memory");
        assert_eq!(add(&mut store, 1, BYTES_MAX / 2), Ok(()));
        assert_eq!(add(&mut store, 2, 1), Err("53400"));
        store.close_portals_from(0);
        assert_eq!(add(&mut store, 2, 1), Ok(()));
    }
}
