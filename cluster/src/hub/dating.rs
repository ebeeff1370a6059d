//! The node that receives a message dates the samples whose times have no zone, or are not plausible (decision 132).

use std::collections::HashMap;

use drover_core::change::Message;
use drover_core::definitions::DeviceType;
use drover_core::ids::{DeviceId, LogTime, ShardId, stable_hash};
use drover_core::level::FeatureLevel;
use drover_core::message::Source;
use drover_core::readings::clock_watch::ClockWatch;
use drover_core::readings::dating::{self, Claims, Dating, Doubt, REAL_MS_MAX};
use drover_core::readings::layout::Layout;
use parking_lot::Mutex;

use super::cluster::Cluster;
use super::device_types::zone_since;
use crate::wire::message::{CREATED, Content, before_results};
use crate::wire::times::system_property;

/// With more devices than this, a node forgets all their clocks.
const WATCHES_MAX: usize = 1 << 18;

/// The devices that have sent implausible times to this node.
#[derive(Debug, Default)]
struct Watches(Mutex<HashMap<DeviceId, ClockWatch>>);

fn doubt(message: &Message, layout: &Layout, now: LogTime) -> Option<Doubt> {
    Doubt::of(before_results(&message.0), system_property(&message.0, CREATED), layout, now)
}

impl Cluster {
    /// Whether [`Self::date`] has work, for a device whose type has no layout.
    pub(super) fn has_doubt(&self, messages: &[&mut Message]) -> bool {
        let (usual, now) = (Layout::default(), self.now());
        messages.iter().any(|message| doubt(message, &usual, now).is_some())
    }

    /// Adds what readers need to date the samples of these messages. Most need nothing, and are not parsed.
    pub(super) async fn date(
        &self,
        shard: ShardId,
        device: &DeviceId,
        kind: Option<&DeviceType>,
        messages: &mut [&mut Message],
    ) {
        let (usual, now) = (Layout::default(), self.now());
        let layout = kind.map_or(&usual, |it| &it.layout);
        for message in messages {
            let Some(doubt) = doubt(message, layout, now) else { continue };
            let Ok(mut content) = Content::decode(Message::clone(message)) else { continue };
            if self.shared.check_level(FeatureLevel::THIRD).is_err() || !content.has_readings() {
                continue;
            }
            let mut own = kind.and_then(|it| self.layout(it));
            if let Doubt::Loose(day) = doubt {
                let name = kind.and_then(|it| it.zone.as_deref()).unwrap_or(self.time_zone());
                let zone = zone_since(name, day.max(now.minus_ms(REAL_MS_MAX)), now);
                own = Some(Layout { zone: zone.unwrap_or_default(), ..layout.clone() }.encode());
            }
            content.system.extend(own.map(|it| (Layout::PROPERTY.to_owned(), Some(it))));
            content.system.push((dating::PROPERTY.to_owned(), Some(String::new())));
            let claims = Claims::of(&content.samples_as_sent(now, Source::Telemetry), now);
            if let Some(claims) = claims
                && let Some(dating) = self.judge(shard, device, &claims, &content.body, now).await
            {
                content.system.pop();
                content.system.push((dating::PROPERTY.to_owned(), Some(dating.encode())));
            } else if doubt == Doubt::Implausible {
                continue;
            }
            **message = content.encode();
        }
    }

    async fn judge(
        &self,
        shard: ShardId,
        device: &DeviceId,
        claims: &Claims,
        body: &[u8],
        now: LogTime,
    ) -> Option<Dating> {
        let watches = self.shared.state::<Watches>();
        let is_known = watches.0.lock().contains_key(device);
        let mut resumed = None;
        if !is_known && claims.are_old() {
            // Another node may have found the clock wrong. Without an answer, this one finds out within a minute.
            let read = || self.newest_readings_with(device, Some(Vec::new()));
            let newest = self.with_permit(shard, device, read).await.unwrap_or_default();
            let clocks = newest.iter().filter_map(|it| it.clock).filter(|it| it.claimed.is_some());
            let last = clocks.max_by_key(|clock| clock.received);
            resumed = last.and_then(|clock| ClockWatch::resumed(clock, claims, now));
        }
        let digest = stable_hash(body.iter().copied());
        let mut all = watches.0.lock();
        if all.len() >= WATCHES_MAX {
            all.clear();
        }
        all.entry(device.clone()).or_insert(resumed.unwrap_or_default()).date(claims, digest, now)
    }
}
