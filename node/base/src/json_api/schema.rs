//! The methods that the JSON API serves, and the JSON form of each field. They are read from the descriptors at first use.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use drover_proto::admin::{self, CliField};
use prost_reflect::{
    DescriptorPool, DynamicMessage, EnumDescriptor, EnumValueDescriptor, FieldDescriptor, Kind,
    MessageDescriptor, MethodDescriptor, Value,
};

pub(super) const PACKAGE: &str = "drover.admin.v1.";
/// The label of the value 0 of each enum.
pub(super) const UNSPECIFIED: &str = "unspecified";

const OWN: &str = "the descriptors are our own";
/// Values of the standard options `idempotency_level` and `jstype`.
const NO_SIDE_EFFECTS: i32 = 1;
const JS_STRING: i32 = 1;

static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(admin::DESCRIPTORS).expect(OWN));

static MESSAGES: LazyLock<Vec<MessageDescriptor>> = LazyLock::new(|| {
    POOL.all_messages().filter(|message| message.full_name().starts_with(PACKAGE)).collect()
});

pub(super) static SHAPES: LazyLock<Vec<Shape>> =
    LazyLock::new(|| MESSAGES.iter().map(Shape::of).collect());

static METHODS: LazyLock<BTreeMap<String, Method>> = LazyLock::new(|| {
    let mut served = BTreeMap::new();
    for service in POOL.services().filter(|service| service.name() != "Backups") {
        for method in service.methods().filter(|method| !method.is_client_streaming()) {
            let method = Method::of(method);
            if !["bootstrap-token", "join-token"].contains(&method.needs.as_str()) {
                served.insert(method.name.clone(), method);
            }
        }
    }
    served
});

/// A method that the JSON API serves.
#[derive(Debug)]
pub struct Method {
    /// Such as `Twins/GetTwin`.
    pub name: String,
    /// Its path in gRPC.
    pub grpc_path: String,
    pub form: Form,
    /// It has no side effects, so it also takes GET.
    pub is_read: bool,
    pub(super) needs: String,
    pub(super) input: ShapeId,
    pub(super) output: ShapeId,
    pub(super) descriptor: MethodDescriptor,
}

/// How a method responds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Single,
    /// A stream that ends, and whose messages can be merged.
    Finite,
    Stream,
}

/// The method with a name such as `Twins/GetTwin`.
pub fn method(name: &str) -> Option<&'static Method> {
    METHODS.get(name)
}

/// All served methods, by name.
pub fn methods() -> impl Iterator<Item = &'static Method> {
    METHODS.values()
}

/// The option `cli_label`, or else `too-old` for `STATE_TOO_OLD`. `None` for `STATE_UNSPECIFIED`.
pub fn label_of(value: &EnumValueDescriptor) -> Option<String> {
    let unspecified = value.parent_enum().default_value();
    let prefix = unspecified.name().trim_end_matches("UNSPECIFIED");
    let label = match option(value.parent_pool(), &value.options(), "cli_label").as_str() {
        None | Some("") => value.name().strip_prefix(prefix)?.to_lowercase().replace('_', "-"),
        Some(label) => label.to_owned(),
    };
    (*value != unspecified).then_some(label)
}

impl Method {
    /// Whether it can be called without a credential.
    pub fn is_open(&self) -> bool {
        self.needs == "nothing"
    }

    /// Turns a path such as `devices[0].module_id` into the names of JSON. It keeps the names inside a document.
    pub fn json_path(&self, path: &str) -> String {
        let (mut shape, mut segments) = (Some(self.input), Vec::new());
        for segment in path.split('.') {
            let (name, index) = segment.split_at(segment.find('[').unwrap_or(segment.len()));
            let fields = shape.map_or(&[][..], |shape| shape.get().fields.as_slice());
            let field = fields.iter().find(|field| field.descriptor.name() == name);
            segments.push(format!("{}{index}", field.map_or(name, |field| field.name.as_str())));
            shape = field.and_then(Field::shape);
        }
        segments.join(".")
    }

    fn of(descriptor: MethodDescriptor) -> Self {
        let options = descriptor.options();
        let name = format!("{}/{}", descriptor.parent_service().name(), descriptor.name());
        let is_finite = option(&POOL, &options, "finite").as_bool() == Some(true);
        let form = match (descriptor.is_server_streaming(), is_finite) {
            (false, _) => Form::Single,
            (true, true) => Form::Finite,
            (true, false) => Form::Stream,
        };
        let needs = option(&POOL, &options, "needs").as_str().unwrap_or_default().to_owned();
        Self {
            grpc_path: format!("/{PACKAGE}{name}"),
            name,
            form,
            is_read: standard_option(&options, "idempotency_level") == Some(NO_SIDE_EFFECTS),
            needs,
            input: ShapeId::of(&descriptor.input()),
            output: ShapeId::of(&descriptor.output()),
            descriptor,
        }
    }
}

/// A message as a JSON object.
#[derive(Debug)]
pub(super) struct Shape {
    /// Sorted by number.
    pub(super) fields: Vec<Field>,
    pub(super) descriptor: MessageDescriptor,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ShapeId(usize);

#[derive(Debug)]
pub(super) struct Field {
    /// In camel case.
    pub(super) name: String,
    /// The member that has a body or a payload as text.
    pub(super) text_name: Option<String>,
    pub(super) number: u32,
    pub(super) kind: Type,
    pub(super) count: Count,
    /// The name of its oneof.
    pub(super) choice: Option<String>,
    pub(super) descriptor: FieldDescriptor,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Count {
    One,
    Optional,
    List,
    /// A list of pairs, as an object. Field 1 of a pair is the key, and field 2 the value.
    Map(ShapeId),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Type {
    Bool,
    Integer(Integer),
    Double,
    Text,
    Document,
    Bytes,
    Time,
    Duration,
    /// With the label of each number.
    Enum(EnumDescriptor, BTreeMap<i32, String>),
    Message(ShapeId),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Integer {
    pub(super) range: RangeInclusive<i128>,
    pub(super) is_zigzag: bool,
    /// It can pass 2^53, so it is a string.
    pub(super) is_quoted: bool,
}

impl Shape {
    fn of(descriptor: &MessageDescriptor) -> Self {
        let mut fields: Vec<_> = descriptor.fields().map(Field::of).collect();
        fields.sort_by_key(|field| field.number);
        Self { fields, descriptor: descriptor.clone() }
    }
}

impl ShapeId {
    pub(super) fn get(self) -> &'static Shape {
        &SHAPES[self.0]
    }

    /// The key and the value of a [`Count::Map`].
    pub(super) fn pair(self) -> (&'static Field, &'static Field) {
        let fields = &self.get().fields;
        (&fields[0], &fields[1])
    }

    fn of(message: &MessageDescriptor) -> Self {
        let index = MESSAGES.iter().position(|known| known == message);
        Self(index.unwrap_or_else(|| panic!("{} has no form in JSON", message.full_name())))
    }
}

impl Field {
    /// The message of which its values are.
    pub(super) fn shape(&self) -> Option<ShapeId> {
        if let Type::Message(shape) = self.kind { Some(shape) } else { None }
    }

    /// Whether a GET can have it in its query.
    pub(super) fn is_parameter(&self) -> bool {
        !matches!(self.kind, Type::Message(_) | Type::Document | Type::Bytes)
    }

    fn of(descriptor: FieldDescriptor) -> Self {
        let options = descriptor.options();
        let cli: CliField =
            option(&POOL, &options, "cli").as_message().expect(OWN).transcode_to().expect(OWN);
        let is_quoted = standard_option(&options, "jstype") == Some(JS_STRING);
        let kind =
            if cli.document { Type::Document } else { Type::of(descriptor.kind(), is_quoted) };
        let count = if let Type::Message(pair) = kind
            && (cli.map || descriptor.is_map())
        {
            Count::Map(pair)
        } else if descriptor.is_list() {
            Count::List
        } else if descriptor.supports_presence() {
            Count::Optional
        } else {
            Count::One
        };
        let name = descriptor.json_name().to_owned();
        let has_text = kind == Type::Bytes && ["body", "payload"].contains(&name.as_str());
        let oneof = descriptor.containing_oneof().filter(|oneof| !oneof.is_synthetic());
        Self {
            text_name: has_text.then(|| format!("{name}Text")),
            name,
            number: descriptor.number(),
            kind,
            count,
            choice: oneof.map(|oneof| oneof.name().to_owned()),
            descriptor,
        }
    }
}

impl Type {
    /// Panics for a type that the API has never needed, which fails the tests.
    fn of(kind: Kind, is_quoted: bool) -> Self {
        let is_zigzag = matches!(kind, Kind::Sint32 | Kind::Sint64);
        let integer = |min: i64, max: u64| {
            let range = i128::from(min)..=i128::from(max);
            Self::Integer(Integer { range, is_zigzag, is_quoted })
        };
        match kind {
            Kind::Bool => Self::Bool,
            Kind::Uint32 => integer(0, u32::MAX.into()),
            Kind::Uint64 => integer(0, u64::MAX),
            Kind::Int32 | Kind::Sint32 => integer(i32::MIN.into(), i32::MAX.unsigned_abs().into()),
            Kind::Int64 | Kind::Sint64 => integer(i64::MIN, i64::MAX.unsigned_abs()),
            Kind::Double => Self::Double,
            Kind::String => Self::Text,
            Kind::Bytes => Self::Bytes,
            Kind::Enum(values) => {
                let labelled = |value: EnumValueDescriptor| {
                    (value.number(), label_of(&value).unwrap_or_else(|| UNSPECIFIED.to_owned()))
                };
                let labels = values.values().map(labelled).collect();
                Self::Enum(values, labels)
            }
            Kind::Message(message) => match message.full_name() {
                "google.protobuf.Timestamp" => Self::Time,
                "google.protobuf.Duration" => Self::Duration,
                _ => Self::Message(ShapeId::of(&message)),
            },
            Kind::Float | Kind::Fixed32 | Kind::Fixed64 | Kind::Sfixed32 | Kind::Sfixed64 => {
                panic!("{kind:?} has no form in JSON")
            }
        }
    }
}

/// One of our own options, or its default.
fn option(pool: &DescriptorPool, options: &DynamicMessage, name: &str) -> Value {
    let extension = pool.get_extension_by_name(&format!("{PACKAGE}{name}")).expect(OWN);
    options.get_extension(&extension).into_owned()
}

fn standard_option(options: &DynamicMessage, name: &str) -> Option<i32> {
    options.get_field_by_name(name)?.as_enum_number()
}
