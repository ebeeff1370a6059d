//! The device types that a scope sees: the built-in ones, and those that its devices, modules and assets have.
//!
//! Any other type may describe the devices or the plant of another scope.

use std::collections::BTreeSet;

use drover_core::definitions::DeviceType;
use drover_core::document::Value;
use drover_core::json::parse_object;
use drover_core::query::AssetUse;

use crate::error::Error;
use crate::hub::cluster::Cluster;

impl Cluster {
    /// `None`: the handle has no scope, and sees all types. It reads the whole fleet.
    pub async fn visible_types(&self) -> Result<Option<BTreeSet<String>>, Error> {
        if self.scope().is_none() {
            return Ok(None);
        }
        let mut names = self.types_where("true").await?;
        names.extend(DeviceType::BUILT_IN.map(str::to_owned));
        Ok(Some(names))
    }

    /// The same for one name. The index of tags finds a type that a device names.
    pub async fn sees_type(&self, name: &str) -> Result<bool, Error> {
        if self.scope().is_none() || DeviceType::BUILT_IN.contains(&name) {
            return Ok(true);
        }
        if name.contains(['\'', '\\']) {
            return Ok(false);
        }
        let named = format!("tags.deviceType = '{name}'");
        if self.types_where(&named).await?.contains(name) {
            return Ok(true);
        }
        let has_ids = self.shared.groups.definitions().models().has_ids();
        Ok(has_ids && self.types_where("true").await?.contains(name))
    }

    async fn types_where(&self, condition: &str) -> Result<BTreeSet<String>, Error> {
        let (mut names, models) = (BTreeSet::new(), self.shared.groups.definitions().models());
        let cluster = self.with_assets(AssetUse::Always);
        for collection in ["devices", "devices.modules"] {
            let query = format!(
                "SELECT tags.deviceType AS type, modelId AS model, COUNT() AS n FROM {collection} \
                 WHERE {condition} GROUP BY tags.deviceType, modelId"
            );
            for row in Box::pin(cluster.query(&query, None, 1)).await?.rows {
                let row = parse_object(row.as_bytes()).unwrap_or_default();
                let [named, id] =
                    ["type", "model"].map(|key| row.get(key).and_then(Value::as_text));
                let name = named.filter(|it| !it.is_empty()).or_else(|| models.type_with_id(id?));
                names.extend(name.map(str::to_owned));
            }
        }
        Ok(names)
    }
}
