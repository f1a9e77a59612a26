//! The generated protocol between nodes.

#![allow(missing_docs, unreachable_pub, unused_qualifications, clippy::all, reason = "generated")]

tonic::include_proto!("meridian.node.v1");
