//! Describes the fields of each message of etcd's API, for the JSON gateway. The protobuf
//! descriptors are copied into plain tables once, because each lookup in the descriptors would
//! change a reference count that all threads share.

use std::collections::HashMap;
use std::sync::{LazyLock, OnceLock};

use prost_reflect::{DescriptorPool, FieldDescriptor, MessageDescriptor};

/// The request and the response of an RPC.
#[derive(Clone, Copy)]
pub struct Method {
    pub request: &'static Schema,
    pub response: &'static Schema,
}

/// A message type. Its fields are set after it is created, because a type may contain itself, as a
/// transaction does.
#[derive(Default)]
pub struct Schema(OnceLock<Vec<Field>>);

pub(super) struct Field {
    /// Its position in the declaration of its message.
    pub index: usize,
    pub number: u32,
    pub name: String,
    /// The name in lowerCamelCase, which a request may use too.
    pub json_name: String,
    pub kind: Kind,
    pub is_list: bool,
    /// If the field is in a `oneof`, the `index` of the first field of that `oneof`.
    pub oneof: Option<usize>,
}

/// The types that etcd's API uses.
pub(super) enum Kind {
    Int64,
    Uint64,
    Uint32,
    Bool,
    String,
    Bytes,
    Enum(Vec<(String, i32)>),
    Message(&'static Schema),
}

/// All methods by their gRPC path, such as `/etcdserverpb.KV/Range`.
static METHODS: LazyLock<HashMap<String, Method>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(metastore_messages::DESCRIPTORS);
    let pool = pool.expect("the build has written valid descriptors (tested)");
    let mut methods = HashMap::new();
    let mut known = HashMap::new();
    for service in pool.services() {
        for method in service.methods() {
            let request = Schema::of(&method.input(), &mut known);
            let response = Schema::of(&method.output(), &mut known);
            let path = format!("/{}/{}", service.full_name(), method.name());
            methods.insert(path, Method { request, response });
        }
    }
    methods
});

impl Method {
    pub fn find(grpc_path: &str) -> Option<Self> {
        METHODS.get(grpc_path).copied()
    }
}

/// The schemas that have been created so far, by the full name of their message.
type Known = HashMap<String, &'static Schema>;

impl Schema {
    fn of(message: &MessageDescriptor, known: &mut Known) -> &'static Self {
        if let Some(schema) = known.get(message.full_name()) {
            return schema;
        }
        let schema: &'static Self = Box::leak(Box::default());
        known.insert(message.full_name().to_owned(), schema);
        // `message.fields()` is ordered by number, and not as the fields are declared.
        let declared = message.descriptor_proto().field.iter();
        let declared: Vec<_> =
            declared.filter_map(|field| message.get_field_by_name(field.name())).collect();
        let fields = declared.iter().enumerate().map(|(index, field)| Field {
            index,
            number: field.number(),
            name: field.name().to_owned(),
            json_name: field.json_name().to_owned(),
            kind: Kind::of(field, known),
            is_list: field.is_list(),
            oneof: field.containing_oneof().and_then(|oneof| {
                declared.iter().position(|it| it.containing_oneof().as_ref() == Some(&oneof))
            }),
        });
        let fields = fields.collect();
        schema.0.get_or_init(|| fields);
        schema
    }

    pub(super) fn fields(&self) -> &[Field] {
        self.0.get().map_or(&[], Vec::as_slice)
    }

    pub(super) fn by_number(&self, number: u32) -> Option<&Field> {
        self.fields().iter().find(|field| field.number == number)
    }

    pub(super) fn by_name(&self, name: &str) -> Option<&Field> {
        self.fields().iter().find(|field| field.name == name || field.json_name == name)
    }
}

impl Kind {
    fn of(field: &FieldDescriptor, known: &mut Known) -> Self {
        use prost_reflect::Kind as Declared;
        match field.kind() {
            Declared::Int64 => Self::Int64,
            Declared::Uint64 => Self::Uint64,
            Declared::Uint32 => Self::Uint32,
            Declared::Bool => Self::Bool,
            Declared::String => Self::String,
            Declared::Bytes => Self::Bytes,
            Declared::Enum(names) => {
                Self::Enum(names.values().map(|it| (it.name().to_owned(), it.number())).collect())
            }
            Declared::Message(message) => Self::Message(Schema::of(&message, known)),
            other => unreachable!("no RPC has a field of the type {other:?} (tested)"),
        }
    }
}
