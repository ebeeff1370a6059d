//! A device type, parsed: its topics, its rows and its dialect.
//!
//! ```json
//! {"own": ["acme/{device}/#"], "will": "acme/{device}/online", "common": {"subscribe": ["acme/all/#"]},
//!  "up": [{"topic": "acme/{device}/data", "decode": "cbor"}],
//!  "down": {"relay": {"topic": "acme/{device}/set/relay", "encode": "text", "desired": "relay"}}}
//! ```
//!
//! The core reads the keys about samples and times, and refuses unknown keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_core::broker::OwnTopics;
use drover_core::broker::topic::has_wildcard;
use drover_core::definitions::{Members, violation};
use drover_core::document::{Object, Value, Violation};
use drover_core::ids::DeviceId;

use crate::codec::Codecs;
use crate::formats::Format;
use crate::member::Member;
use crate::push_target::PushTarget;
use crate::rows::{
    DownRow, Expects, Target, UpRow, all_parsed, all_read, check_count, parsed, within,
};
use crate::template::{DEVICE, DEVICE_PARTS, IdLevels, Template};

/// Each message is compared with the `up` rows one by one.
const ROWS_MAX: usize = 256;
const CHILDREN_MAX: u32 = 100_000;
/// First levels that belong to the hub or to MQTT.
const RESERVED: [&str; 4] = ["$iothub", "$drover", "$share", "$SYS"];

#[derive(Debug, Clone)]
pub struct Type {
    pub name: String,
    pub(crate) own: Vec<Template>,
    /// Between a connection and the hub.
    pub(crate) private: Vec<Template>,
    pub(crate) common: Common,
    will: Option<Template>,
    /// The only device that may use its own topics, if they contain no id.
    pub owner: Option<DeviceId>,
    pub up: Vec<UpRow>,
    /// By the name of the command. `*` takes any other.
    pub down: BTreeMap<String, DownRow>,
    pub dialect: Option<DialectName>,
    /// For the dialect.
    pub settings: Object,
    pub push_target: Option<PushTarget>,
    pub children: Option<Children>,
    /// Stored with each message that it reads.
    pub(crate) etags: Option<Arc<str>>,
}

/// Topics that all devices of a type share.
#[derive(Debug, Clone, Default)]
pub(crate) struct Common {
    pub(crate) publish: Vec<Template>,
    pub(crate) subscribe: Vec<Template>,
}

/// A protocol with state or envelopes, which rows cannot describe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DialectName {
    Aws,
    Chirpstack,
    Sparkplug,
    Tasmota,
    Thingsboard,
    Ttn,
    Zigbee2mqtt,
}

/// How a gateway gets its children.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Children {
    pub create_at_most: u32,
    /// The type of a new child, by the profile that the gateway names.
    pub types: BTreeMap<String, String>,
    /// The topics of the gateway's log lines. They are never decoded, and are erased with any child.
    pub(crate) logs: Vec<Template>,
}

impl Type {
    pub(crate) fn read(name: &str, document: &Object, codecs: &Codecs) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        members.text("description")?;
        let common = members.take("common").map(|it| within("common", it, Common::read));
        let children = members.take("children").map(|it| within("children", it, Children::read));
        let down = members.object("down")?;
        check_count("down", down.map_or(0, Object::len), ROWS_MAX)?;
        let row = |(name, row): (&String, &Value)| {
            let row = within(&format!("down.{name}"), row, |row| DownRow::read(row, codecs));
            row.map(|row| (name.clone(), row))
        };
        let id = |text: &str| text.parse::<DeviceId>().map_err(|wrong| wrong.to_string());
        let read = Self {
            name: name.to_owned(),
            own: all_parsed(&mut members, "own", grant)?,
            private: all_parsed(&mut members, "private", shared)?,
            common: common.transpose()?.unwrap_or_default(),
            will: parsed(&mut members, "will", Template::parse)?,
            owner: parsed(&mut members, "owner", id)?,
            up: all_read(&mut members, "up", ROWS_MAX, |row| UpRow::read(row, codecs))?,
            down: down.into_iter().flatten().map(row).collect::<Result<_, _>>()?,
            dialect: parsed(&mut members, "dialect", DialectName::parse)?,
            settings: members.object("settings")?.cloned().unwrap_or_default(),
            push_target: PushTarget::of(document)?,
            children: children.transpose()?,
            etags: None,
        };
        read.check().map(|()| read)
    }

    fn check(&self) -> Result<(), Violation> {
        for (index, template) in self.own.iter().enumerate() {
            let problem = match (template.root(), template.place(), &self.owner) {
                (None, Some(IdLevels::Whole(0)), None)
                | (Some(_), Some(_), None)
                | (Some(_), None, Some(_)) => continue,
                (_, Some(_), Some(_)) => "with an owner, topics contain no {device}",
                (Some(_), None, None) => "add {device}, or name the only device in owner",
                (None, _, _) => "begin with a fixed level or with {device}",
            };
            return Err(violation(&format!("own[{index}]"), problem));
        }
        if self.push_target.is_some() && self.dialect != Some(DialectName::Ttn) {
            return Err(violation("settings.downlinks", "only the dialect ttn posts downlinks"));
        }
        for (name, row) in &self.down {
            if name != "*" && row.desired.as_ref().is_some_and(Member::is_any) {
                let problem = "only the row * can send all desired properties";
                return Err(violation(&format!("down.{name}.desired"), problem));
            }
        }
        let has_replies = self.up.iter().any(|row| row.goes_to(Target::Reply));
        match self.down.iter().find(|(_, row)| row.expects != Expects::Nothing) {
            Some((name, _)) if !has_replies => {
                Err(violation(&format!("down.{name}.reply"), "add an up row with reply in to"))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The device that has a will on this topic. `None`: it is not the will of this type.
    pub fn device_of_will(&self, topic: &str) -> Option<DeviceId> {
        self.will.as_ref()?.read(topic)?.device().or_else(|| self.owner.clone())
    }

    /// Whether only a wildcard grants this common topic to a device. It then belongs to the client that retains a message on it.
    pub fn is_claimable(&self, device: &DeviceId, topic: &str) -> bool {
        let mut grants =
            self.common.publish.iter().filter(|it| it.allows(device, topic)).peekable();
        grants.peek().is_some()
            && grants.all(|it| it.place().is_none() && has_wildcard(it.filter()))
    }

    /// The templates of its own topics, then of the private ones.
    pub fn topics(&self) -> impl Iterator<Item = &Template> {
        self.own.iter().chain(&self.private)
    }

    /// The topics of the device that has this level in the place of `{device}`.
    pub fn own_topics(&self, level: &str) -> OwnTopics {
        OwnTopics::of_templates(self.own.iter().map(Template::text), level)
    }

    /// The templates of the topics with the log lines of a gateway.
    pub(crate) fn logs(&self) -> impl Iterator<Item = &Template> {
        self.children.iter().flat_map(|children| &children.logs)
    }

    pub fn down_row(&self, name: &str) -> Option<&DownRow> {
        self.down.get(name).or_else(|| self.down.get("*"))
    }

    /// Whether one of its codecs reads the twin's `tags.codec`.
    pub fn needs_variables(&self) -> bool {
        let up = self.up.iter().map(|row| &row.format);
        up.chain(self.down.values().map(|row| &row.format)).any(|it| matches!(it, Format::Js(_)))
    }
}

/// A template that permits topics.
fn grant(text: &str) -> Result<Template, String> {
    let template = Template::parse(text)?;
    if !template.placeholders().all(|it| ["", DEVICE].contains(&it) || DEVICE_PARTS.contains(&it)) {
        return Err("use only {device}, + and #".to_owned());
    }
    match template.root().filter(|root| RESERVED.contains(root)) {
        Some(root) => Err(format!("{root} is reserved")),
        None => Ok(template),
    }
}

/// The same for topics that have no owner.
fn shared(text: &str) -> Result<Template, String> {
    let template = grant(text)?;
    if template.root().is_some() { Ok(template) } else { Err("begin with a fixed level".into()) }
}

impl Common {
    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let publish = all_parsed(&mut members, "publish", shared)?;
        let subscribe = all_parsed(&mut members, "subscribe", shared)?;
        members.end().map(|()| Self { publish, subscribe })
    }
}

impl Children {
    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let create_at_most = members.number("createAtMost", 1_000, 0..=CHILDREN_MAX)?;
        let types = members.object("types")?.into_iter().flatten();
        let types =
            types.map(|(profile, name)| Some((profile.clone(), name.as_text()?.to_owned())));
        let types = types.collect::<Option<_>>();
        let types = types.ok_or_else(|| violation("types", "give the name of a type for each"))?;
        let logs = all_parsed(&mut members, "logs", grant)?;
        members.end().map(|()| Self { create_at_most, types, logs })
    }
}

impl DialectName {
    const ALL: [Self; 7] = [
        Self::Aws,
        Self::Chirpstack,
        Self::Sparkplug,
        Self::Tasmota,
        Self::Thingsboard,
        Self::Ttn,
        Self::Zigbee2mqtt,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Aws => "aws",
            Self::Chirpstack => "chirpstack",
            Self::Sparkplug => "sparkplug",
            Self::Tasmota => "tasmota",
            Self::Thingsboard => "thingsboard",
            Self::Ttn => "ttn",
            Self::Zigbee2mqtt => "zigbee2mqtt",
        }
    }

    fn parse(text: &str) -> Result<Self, String> {
        let unknown = || format!("use one of {}", Self::ALL.map(Self::name).join(", "));
        Self::ALL.into_iter().find(|dialect| dialect.name() == text).ok_or_else(unknown)
    }
}
