//! Shelves: the checks of a put that need the clock or the devices.

use std::collections::BTreeSet;

use drover_core::definitions::{Definition, Kind, SHELF_MEMBERS_MAX, Shelf};
use drover_core::document::{Object, Value};
use drover_core::documents::text;
use drover_core::ids::DeviceId;

use crate::error::Error;
use crate::hub::cluster::Cluster;

fn invalid(field: &str, problem: String) -> Error {
    Error::Invalid { field: field.to_owned(), problem }
}

impl Cluster {
    /// Checks that the device of a shelf is in its scope, and lists the members of an asset. `known`: the version that it replaces.
    pub async fn prepare_shelf(
        &self,
        mut document: Object,
        known: Option<&Definition>,
    ) -> Result<Object, Error> {
        document.remove(Shelf::MEMBERS);
        let Ok(Shelf { device, end, scope, .. }) = Shelf::parse(&document) else {
            return Ok(document);
        };
        if known.is_none() && end <= self.now() {
            return Err(invalid("end", "it is in the past: give a later time".to_owned()));
        }
        let Some(device) = device else { return Ok(document) };
        match self.within(scope.as_ref()).device(&device).await {
            Ok(_) => {}
            Err(Error::Refused(refusal)) => return Err(invalid("device", refusal.to_string())),
            Err(error) => return Err(error),
        }
        let mut members = self.all_below(&device).await?;
        if let Some(scope) = &scope {
            members = self.covered(scope, members).await?.into_keys().collect();
        }
        if !members.is_empty() {
            let ids = members.iter().map(|id| text(id.as_str())).collect();
            document.insert(Shelf::MEMBERS.to_owned(), Value::Array(ids));
        }
        Ok(document)
    }

    /// The present members of an asset, and those of all assets among them. Empty for a device.
    async fn all_below(&self, top: &DeviceId) -> Result<BTreeSet<DeviceId>, Error> {
        let too_many = || {
            let problem = format!(
                "{top} has over {SHELF_MEMBERS_MAX} members: shelve its parts, or give a condition"
            );
            invalid("device", problem)
        };
        let (mut all, mut left) = (BTreeSet::new(), vec![top.clone()]);
        while let Some(id) = left.pop() {
            let Ok(definition) = self.definition(Kind::Asset, id.as_str()) else { continue };
            let Some(asset) = definition.asset() else { continue };
            for input in asset.inputs.keys() {
                let members = match self.asset_members(id.as_str(), input).await {
                    // That error names the input's condition, which a scope must not read.
                    Err(Error::Invalid { .. }) => return Err(too_many()),
                    found => found?,
                };
                left.extend(members.into_iter().filter(|it| all.insert(it.clone())));
                if all.len() > SHELF_MEMBERS_MAX {
                    return Err(too_many());
                }
            }
        }
        Ok(all)
    }
}
