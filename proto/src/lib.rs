//! The protobuf packages: what crosses a process or survives a restart.
//!
//! - [`admin`]: the public gRPC API, `drover.admin.v1`
//! - [`cluster`]: node to node, `drover.cluster.v1`
//! - [`engine`]: a node and its SQL engine, `drover.engine.v1`
//! - [`record`]: the log and the disk, `drover.record.v1`
//!
//! [`budget`] limits the memory of a decoded message.

pub mod budget;

#[expect(
    clippy::large_enum_variant,
    reason = "the generator boxes nothing, and results of many commands pass by one after the other"
)]
pub mod admin {
    tonic::include_proto!("drover.admin.v1");
    tonic::include_proto!("admin.methods");

    /// The descriptors of this package with their comments, for gRPC server reflection.
    pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/admin.bin"));
    /// The same without comments, which is quicker to decode.
    pub const SCHEMA: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/admin.schema.bin"));

    /// The request of a method with one response.
    pub trait Call: prost::Message + Clone + 'static {
        /// The HTTP/2 path of the method.
        const PATH: &'static str;
        type Response: prost::Message + Default + 'static;
    }

    /// The request of a method with a stream of responses.
    pub trait StreamCall: prost::Message + Clone + 'static {
        /// The HTTP/2 path of the method.
        const PATH: &'static str;
        type Response: prost::Message + Default + 'static;
    }

    /// The request for a page of a list.
    pub trait Paged: Call {
        /// Makes this the request for the page after `page`. Returns whether there is one.
        fn advance(&mut self, page: &Self::Response) -> bool;
    }
}

pub mod cluster {
    tonic::include_proto!("drover.cluster.v1");
}

pub mod engine {
    tonic::include_proto!("drover.engine.v1");
}

pub mod record {
    tonic::include_proto!("drover.record.v1");
}
