//! Limits the messages of a notification with a scope to what a login with that scope can read (decision 108).

use std::collections::{BTreeMap, BTreeSet};

use drover_core::alarm::Alarm;
use drover_core::alarm::notices::Notice;
use drover_core::definitions::Scope;
use drover_core::ids::{DeviceId, LogTime};

use crate::error::Error;
use crate::hub::cluster::Cluster;

/// The notices that a contact may get now. Each comes with the stored `raised` of its alarm, because a scope can see a later time.
///
/// Reads nothing for the calls of notifications without a scope.
pub(super) async fn shown_to(
    cluster: &Cluster,
    contact: &str,
    notices: Vec<Notice>,
) -> Result<Vec<(LogTime, Notice)>, Error> {
    let mut by_scope: BTreeMap<String, BTreeSet<DeviceId>> = BTreeMap::new();
    for notice in &notices {
        for text in scopes_of(&notice.alarm, contact).unwrap_or_default() {
            by_scope.entry(text).or_default().insert(notice.device.clone());
        }
    }
    let mut views = BTreeMap::new();
    for (text, devices) in by_scope {
        let Ok(scope) = Scope::parse(&text) else { continue };
        let visible = Box::pin(cluster.visible(&scope, devices)).await?;
        views.insert(text, (cluster.within(Some(&scope)), visible));
    }
    let show = |notice: Notice| {
        let raised = notice.alarm.raised;
        let Some(scopes) = scopes_of(&notice.alarm, contact) else { return Some((raised, notice)) };
        let mut alarm = scopes.iter().find_map(|text| {
            let (handle, visible) = views.get(text)?;
            handle.shown_alarm(visible.get(&notice.device)?.start, &notice.alarm)
        })?;
        // No message shows these. Messengers need them to tell a reminder from a repeat, and a digest from an incident.
        let kept = alarm.notices.get_or_insert_default();
        kept.calls = notice.alarm.calls().to_vec();
        kept.told = notice.alarm.told().to_vec();
        Some((raised, Notice { alarm, ..notice }))
    };
    Ok(notices.into_iter().filter_map(show).collect())
}

/// The scopes for which a contact was called. `None`: a notification without a scope has called it, so it gets the whole alarm.
fn scopes_of(alarm: &Alarm, contact: &str) -> Option<Vec<String>> {
    alarm.calls_of(contact).map(|call| call.scope.clone()).collect()
}
