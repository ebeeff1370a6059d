//! Pages of registrations between nodes.

use drover_core::ids::DeviceId;
use drover_core::provisioning::{Registration, RegistrationPage};
use drover_proto::cluster::RegistrationList;
use drover_proto::cluster::registration_list::Entry;

use super::record;

pub(super) fn of_page(page: &RegistrationPage) -> RegistrationList {
    let entry = |(device, registration): &(DeviceId, Registration)| Entry {
        device: device.to_string(),
        registration: record::registration_to_bytes(registration),
    };
    RegistrationList {
        entries: page.registrations.iter().map(entry).collect(),
        next: page.next.as_ref().map(DeviceId::to_string),
    }
}

/// `None`: it cannot be decoded.
pub(super) fn page(list: RegistrationList) -> Option<RegistrationPage> {
    let entry = |Entry { device, registration }| {
        Some((device.parse().ok()?, record::registration_from_bytes(registration).ok()?))
    };
    Some(RegistrationPage {
        registrations: list.entries.into_iter().map(entry).collect::<Option<_>>()?,
        next: list.next.map(|next| next.parse()).transpose().ok()?,
    })
}
