//! Reads about sites: their gateways, what waits for them at the centre, and the state of this hub's own uplink.

use drover_core::change::Message;
use drover_core::device::{Device, Status};
use drover_core::ids::{DeviceId, LogTime, Offset};
use drover_core::mailbox::{Command, FinalStatus, Remark, State};
use drover_core::sites::{Progress, settings};
use drover_core::twin::Section;
use minicbor::{Decode, Encode};
use parking_lot::Mutex;

use crate::clock::Clock as _;
use crate::reads::{Cost, Page, Read, ReadError, ShardView};
use crate::storage::records::{mailbox, rules, sites, state};
use crate::storage::{at_length, keys};

const CHILDREN_AT_ONCE: usize = 1_000;

#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct ListSites;

impl Read for ListSites {
    type Answer = Vec<Device>;

    fn run(&self, view: &ShardView<'_>) -> Result<Vec<Device>, ReadError> {
        Ok(sites::gateways(view.store, view.shard)?)
    }
}

/// What a centre has for a site about one child.
#[derive(Debug, Clone, Encode, Decode)]
pub struct Work {
    #[n(0)]
    pub child: Device,
    /// Those that wait, with their bodies. Also those that were withdrawn while the site may still have them.
    #[n(1)]
    pub commands: Vec<(Command, Option<Message>)>,
    /// `Some`: it has writes that the site has not answered.
    #[n(2)]
    pub desired: Option<Section>,
    /// The name of each alarm at the site, its beginning, and who has acknowledged it.
    #[n(3)]
    pub acknowledgements: Vec<(String, LogTime, String)>,
}

impl Work {
    /// `None`: no site has named this device, or it is disabled.
    fn of(view: &ShardView<'_>, child: Device) -> Result<Option<Self>, ReadError> {
        let (store, shard, id) = (view.store, view.shard, &child.id);
        let Some(mirror) = child.mirror.as_deref().filter(|_| child.status == Status::Enabled)
        else {
            return Ok(None);
        };
        let mut commands = Vec::new();
        let mut desired = None;
        // The gateway's own mailbox and twin have nothing behind them.
        if id.is_child() {
            desired = state::twin(store, shard, id)?
                .map(|it| it.desired)
                .filter(|it| mirror.is_pending(it));
            if child.mailbox.has_commands() {
                let (all, now) = (mailbox::commands(store, shard, id)?, view.shared.clock.now());
                let is_open =
                    |it: &Command| it.expires > now && (it.is_waiting() || is_withdrawn(it));
                commands.extend(all.loaded.into_values().filter(is_open).map(|it| (it, None)));
            }
        }
        let alarms = rules::alarms(store, shard, id)?;
        let unsent = alarms.values().filter_map(|alarm| {
            let (rule, by) = alarm.unsent_acknowledgement()?;
            Some((rule.to_owned(), alarm.raised, by.to_owned()))
        });
        Ok(Some(Self { commands, desired, acknowledgements: unsent.collect(), child }))
    }

    fn waiting(&self) -> Option<Waiting> {
        let mirror = self.child.mirror.as_deref()?;
        let settings =
            self.desired.as_ref().map(|it| settings::written_after(it, mirror.settled).len());
        let has_any =
            !self.commands.is_empty() || settings.is_some() || !self.acknowledgements.is_empty();
        (has_any || !mirror.is_described).then(|| Waiting {
            child: self.child.id.clone(),
            commands: self.commands.iter().filter(|(it, _)| it.is_waiting()).count() as u64,
            settings: settings.unwrap_or(0) as u64,
            acknowledgements: self.acknowledgements.len() as u64,
        })
    }
}

fn is_withdrawn(command: &Command) -> bool {
    use FinalStatus::{Cancelled, Purged};
    matches!(command.state, State::Ended { ending: Cancelled | Purged, .. })
        && command.remark == Some(Remark::Unconfirmed)
}

#[derive(Debug, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct GetWork(#[n(0)] pub(crate) DeviceId);

impl Read for GetWork {
    type Answer = Option<Work>;

    fn run(&self, view: &ShardView<'_>) -> Result<Option<Work>, ReadError> {
        let Some(child) = state::device(view.store, view.shard, &self.0)? else { return Ok(None) };
        let mut work = Work::of(view, child)?;
        for (command, body) in work.iter_mut().flat_map(|it| &mut it.commands) {
            *body = mailbox::body(view.store, view.shard, &self.0, command.sequence)?;
        }
        Ok(work)
    }
}

/// A child that has [`Work`], or whose state the site has not sent yet.
#[derive(Debug, Clone, Encode, Decode)]
pub struct Waiting {
    #[n(0)]
    pub child: DeviceId,
    #[n(1)]
    pub commands: u64,
    #[n(2)]
    pub settings: u64,
    #[n(3)]
    pub acknowledgements: u64,
}

/// The first page also looks at the gateway.
#[derive(Debug, Encode, Decode)]
pub(crate) struct ListWaiting {
    #[n(0)]
    pub(crate) gateway: DeviceId,
    #[n(1)]
    pub(crate) after: Option<DeviceId>,
}

impl Read for ListWaiting {
    /// With the number of children that the page has looked at.
    type Answer = (Page<Waiting>, u64);
    const COST: Cost = Cost::Scan;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let range = keys::children_after(view.shard, &self.gateway, self.after.as_ref());
        let children = state::identities(view.store, range, CHILDREN_AT_ONCE)?;
        // A page is also limited in bytes, so only an empty one shows the end.
        let (next, count) = (children.last().map(|it| it.id.clone()), children.len() as u64);
        let gateway = state::device(view.store, view.shard, &self.gateway)?;
        at_length(|| {
            let mut items = Vec::new();
            for child in gateway.filter(|_| self.after.is_none()).into_iter().chain(children) {
                items.extend(Work::of(view, child)?.and_then(|it| it.waiting()));
            }
            Ok((Page { items, next }, count))
        })
    }
}

/// What the node that runs this hub's uplink knows about it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct UplinkState {
    #[n(0)]
    pub is_connected: bool,
    /// Since when it is connected, or tries to connect.
    #[n(1)]
    pub since: LogTime,
    /// Why its last connection or attempt has ended.
    #[n(2)]
    pub problem: Option<String>,
    #[n(3)]
    pub progress: Progress,
    /// For each shard, the first item that the centre may lack. `None`: this run has not reached it yet.
    #[n(4)]
    pub confirmed: Option<Vec<Offset>>,
}

/// `None`: this node runs no uplink.
#[derive(Debug, Default)]
pub(crate) struct RunningUplink(pub(crate) Mutex<Option<UplinkState>>);

#[derive(Debug, Encode, Decode)]
pub(crate) struct GetUplinkState;

impl Read for GetUplinkState {
    type Answer = Option<UplinkState>;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        Ok(view.shared.state::<RunningUplink>().0.lock().clone())
    }
}
