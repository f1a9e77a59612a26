//! HTTP/2 connections of the RPC port, on which tonic's clients and services run.

mod connection;
mod driver;
mod socket;

pub(super) use connection::Connection;
pub(super) use driver::Driver;
