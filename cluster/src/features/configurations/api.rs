//! Configurations: methods of the [`Cluster`] handle that count their devices. `tasks` applies them.
//!
//! Nothing is counted in advance. Each count is a fleet query, so it is exact and costs nothing until it is asked for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drover_core::change::Refusal;
use drover_core::definitions::{CONFIGURATIONS_MAX, Definition, Kind};
use drover_core::query::Query;
use serde_json::Value;

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::hub::queries::invalid;

/// A configuration with its metrics, which are numbers of devices or modules.
#[derive(Debug, Clone)]
pub struct ConfigurationReport {
    pub definition: Arc<Definition>,
    /// Its condition holds for them.
    pub targeted: u64,
    /// Their twins have got all or part of its content.
    pub applied: u64,
    /// The custom metrics, by name.
    pub metrics: BTreeMap<String, u64>,
}

impl From<Arc<Definition>> for ConfigurationReport {
    /// Nothing is counted yet.
    fn from(definition: Arc<Definition>) -> Self {
        Self { definition, targeted: 0, applied: 0, metrics: BTreeMap::new() }
    }
}

impl ConfigurationReport {
    /// `None`: it targets nothing.
    fn collection(&self) -> Option<&'static str> {
        Some(self.definition.configuration()?.target.as_ref()?.query().collection.name())
    }

    fn add(&mut self, status: &Value, count: u64) {
        self.targeted += if status.is_null() { 0 } else { count };
        self.applied += if status == "Applied" { count } else { 0 };
    }
}

impl Cluster {
    /// One configuration with all its metrics.
    pub async fn configuration(&self, name: &str) -> Result<ConfigurationReport, Error> {
        let mut report = ConfigurationReport::from(self.definition(Kind::Configuration, name)?);
        self.count_one(&mut report).await?;
        if let Some(configuration) = report.definition.configuration() {
            for (name, query) in &configuration.metrics {
                let counts = self.counts(&Query::counting(query).map_err(invalid)?).await?;
                report.metrics.insert(name.clone(), counts.iter().map(|(_, count)| count).sum());
            }
        }
        Ok(report)
    }

    /// All configurations in the order of their names, without custom metrics.
    pub async fn configurations(&self) -> Result<Vec<ConfigurationReport>, Error> {
        let all = self.definitions(Kind::Configuration, None, CONFIGURATIONS_MAX as u32)?;
        let mut reports: Vec<_> = all.into_iter().map(ConfigurationReport::from).collect();
        match self.count_all(&mut reports).await {
            Err(Error::Refused(Refusal::TooManyGroups { .. })) => {
                for report in &mut reports {
                    self.count_one(report).await?;
                }
            }
            counted => counted?,
        }
        Ok(reports)
    }

    async fn count_one(&self, report: &mut ConfigurationReport) -> Result<(), Error> {
        let Some(collection) = report.collection() else { return Ok(()) };
        let status = format!("configurations.[[{}]].status", report.definition.name);
        let query = format!("SELECT {status}, COUNT() FROM {collection} GROUP BY {status}");
        (report.targeted, report.applied) = (0, 0);
        for (group, count) in self.counts(&query).await? {
            report.add(&group["status"], count);
        }
        Ok(())
    }

    /// One pass over the twins serves all reports. It needs a group for each combination of configurations that twins have.
    async fn count_all(&self, reports: &mut [ConfigurationReport]) -> Result<(), Error> {
        let collections: BTreeSet<_> =
            reports.iter().filter_map(ConfigurationReport::collection).collect();
        for collection in collections {
            let query =
                format!("SELECT configurations, COUNT() FROM {collection} GROUP BY configurations");
            for (group, count) in self.counts(&query).await? {
                for report in &mut *reports {
                    let status = &group["configurations"][&report.definition.name]["status"];
                    report.add(status, count);
                }
            }
        }
        Ok(())
    }

    /// The groups of a query with `COUNT()`, each with its count.
    async fn counts(&self, query: &str) -> Result<Vec<(Value, u64)>, Error> {
        let counted = |row: &String| {
            let group: Value = drover_core::json::from_str(row).ok()?;
            let count = group["count"].as_u64()?;
            Some((group, count))
        };
        Ok(self.query(query, None, 1).await?.rows.iter().filter_map(counted).collect())
    }
}
