//! The generated protocol between nodes.

#![allow(missing_docs, unused_qualifications, clippy::all, reason = "generated")]

tonic::include_proto!("meridian.node.v1");
