//! Transactions and savepoints. There is nothing to commit, but they decide how long settings and cursors last, and
//! drivers rely on their states. The queries of a transaction do not share a snapshot.

use pgwire::messages::response::TransactionStatus;

use super::command::Action;
use super::portal_store::PortalStore;
use crate::error::{Error, Result, TOO_LARGE};
use crate::settings::{Settings, Snapshot};

const SAVEPOINTS_MAX: usize = 200;

pub(super) struct Transaction {
    pub(super) status: TransactionStatus,
    settings: Settings,
    savepoints: Vec<Savepoint>,
    /// The number of the first portal of this transaction.
    first_portal: u64,
}

struct Savepoint {
    name: String,
    settings: Snapshot,
    first_portal: u64,
}

impl Transaction {
    pub(super) fn new(status: TransactionStatus, settings: Settings) -> Self {
        Self { status, settings, savepoints: Vec::new(), first_portal: 0 }
    }

    pub(super) fn is_open(&self) -> bool {
        self.status != TransactionStatus::Idle
    }

    pub(super) fn has_savepoints(&self) -> bool {
        !self.savepoints.is_empty()
    }

    /// After an error, a transaction only accepts its end.
    pub(super) fn check(&self, action: &Action) -> Result<()> {
        let ends = matches!(
            action,
            Action::Commit { .. } | Action::Rollback { .. } | Action::RollbackTo(_)
        );
        if self.status == TransactionStatus::Error && !ends {
            let text = "current transaction is aborted by an earlier error: end it with ROLLBACK";
            return Err(Error::new("25P02", text));
        }
        Ok(())
    }

    pub(super) fn require(&self, statement: &str) -> Result<()> {
        if self.is_open() {
            return Ok(());
        }
        Err(Error::new("25P01", format!("{statement} needs a transaction: write BEGIN first")))
    }

    pub(super) fn fail(&mut self, store: &mut PortalStore) {
        if self.is_open() {
            self.status = TransactionStatus::Error;
            match self.savepoints.last() {
                Some(savepoint) => self.settings.restore(savepoint.settings.clone()),
                None => self.settings.roll_back(),
            }
        } else {
            self.roll_back(store);
        }
    }

    pub(super) fn commit(&mut self, store: &mut PortalStore) {
        self.settings.commit();
        self.end(store);
    }

    pub(super) fn roll_back(&mut self, store: &mut PortalStore) {
        self.settings.roll_back();
        store.close_portals_from(self.first_portal);
        self.end(store);
    }

    fn end(&mut self, store: &mut PortalStore) {
        store.portals.retain(|_, portal| portal.is_held);
        self.savepoints.clear();
        (self.status, self.first_portal) = (TransactionStatus::Idle, store.next_portal);
    }

    pub(super) fn save(&mut self, name: &str, store: &PortalStore) -> Result<()> {
        self.require("SAVEPOINT")?;
        if self.savepoints.len() == SAVEPOINTS_MAX {
            let text = format!("a transaction can have {SAVEPOINTS_MAX} savepoints: release some");
            return Err(Error::new(TOO_LARGE, text));
        }
        let (name, settings) = (name.to_owned(), self.settings.snapshot());
        self.savepoints.push(Savepoint { name, settings, first_portal: store.next_portal });
        Ok(())
    }

    pub(super) fn release(&mut self, name: &str) -> Result<()> {
        let index = self.find(name)?;
        self.savepoints.truncate(index);
        Ok(())
    }

    pub(super) fn roll_back_to(&mut self, name: &str, store: &mut PortalStore) -> Result<()> {
        let index = self.find(name)?;
        self.savepoints.truncate(index + 1);
        self.settings.restore(self.savepoints[index].settings.clone());
        store.close_portals_from(self.savepoints[index].first_portal);
        self.status = TransactionStatus::Transaction;
        Ok(())
    }

    fn find(&self, name: &str) -> Result<usize> {
        self.require("a savepoint")?;
        let index = self.savepoints.iter().rposition(|savepoint| savepoint.name == name);
        index.ok_or_else(|| Error::new("3B001", format!("there is no savepoint {name}")))
    }
}
