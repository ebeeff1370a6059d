//! Where a publication is stored: as the telemetry of its sender, at the home of its topic, or both.

use drover_cluster::wire::publication::{Meaning, Publication};
use drover_core::broker::TopicRecord;
use drover_core::broker::topic::key_of;
use drover_core::ids::DeviceId;

use crate::catalog::Catalog;
use crate::device_type::DialectName;
use crate::homes::Home;
use crate::rows::CHILD;
use crate::template::Template;

impl Catalog {
    /// The keys under which devices can have stored messages on common topics.
    pub fn common_keys(&self) -> Vec<DeviceId> {
        self.homes.roots().map(DeviceId::unowned).collect()
    }

    /// Filters for the topics that name a child in a gateway of this type, and for its log lines. If the type is unknown, all types count.
    pub fn topics_of_child(&self, gateway_type: &str, name: &str) -> Vec<String> {
        let sparkplug = Template::parse("spBv1.0/+/+/+/{child}").expect("it is a template");
        let (is_known, mut filters) = (self.get(gateway_type).is_some(), Vec::new());
        for kind in self.types().filter(|kind| !is_known || kind.name == gateway_type) {
            let up = kind.up.iter().map(|row| &row.topic);
            let down = kind.down.values().filter_map(|row| row.topic.as_ref());
            let of_dialect = (kind.dialect == Some(DialectName::Sparkplug)).then_some(&sparkplug);
            let all = up.chain(down).chain(of_dialect);
            filters.extend(all.filter_map(|template| template.filter_with(CHILD, name)));
            filters.extend(kind.logs().map(|log| log.filter().to_owned()));
        }
        filters
    }

    /// Only the copy at home is delivered. It is the device's telemetry itself if the device owns the topic.
    pub fn posts(
        &self,
        sender: &DeviceId,
        is_device: bool,
        publication: &Publication,
        meaning: &Meaning,
    ) -> Vec<TopicRecord> {
        let telemetry = |is_home| publication.post(None, meaning, is_home);
        let key = match self.homes.of(&publication.topic) {
            _ if meaning.is_denied => return vec![telemetry(false)],
            Home::Private | Home::Wide => return vec![telemetry(false)],
            Home::Owned(id) if is_device && id == sender.as_str() => return vec![telemetry(true)],
            Home::Owned(id) => key_of(&id),
            Home::Common(root) | Home::Other(root) => DeviceId::unowned(root),
        };
        let at_home = publication.post(Some(key), &Meaning::default(), true);
        if is_device { vec![telemetry(false), at_home] } else { vec![at_home] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_copy_of_a_permitted_publication_is_at_home() {
        let (catalog, plug) = (Catalog::built_in(), "plug".parse::<DeviceId>().expect("legal"));
        for (topic, is_device, is_denied, expected) in [
            ("tele/plug/STATE", true, false, &[(None, true)][..]),
            ("tasmota/discovery/7", true, false, &[(None, false), (Some("~tasmota"), true)]),
            ("cmnd/plug/POWER", false, false, &[(Some("plug"), true)]),
            ("tele/plug/STATE", true, true, &[(None, false)]),
            ("$iothub/x", true, false, &[(None, false)]),
        ] {
            let sent = Publication { retain: true, ..Publication::new(plug.clone(), topic, "1") };
            let meaning = Meaning { is_denied, ..Meaning::default() };
            let posts = catalog.posts(&plug, is_device, &sent, &meaning);
            let found =
                posts.iter().map(|it| (it.key.as_ref().map(DeviceId::as_str), it.retain.is_some()));
            assert_eq!(found.collect::<Vec<_>>(), expected, "{topic}");
        }
    }
}
