//! The places where a node of the demo differs from a real one. They are called only while it starts.
use crate::node::{Node, NodeParts};
use std::io;
use std::net::TcpListener;
use troupe_actors::runtime::env::EnvParts;
use troupe_http_api::{HttpParts, HttpServer};

/// Replaces parts of a node. No setting or flag of `troupe start` leads here.
#[derive(Clone, Copy)]
pub struct Seams {
    /// Sees the machine's own clock, which the cluster's time is then built on.
    pub env: fn(&mut EnvParts),
    pub parts: fn(&mut NodeParts),
    pub serve: fn(&Node, TcpListener, HttpParts) -> io::Result<HttpServer>,
}

impl Seams {
    pub(crate) const NONE: Self = Self {
        env: |_| {},
        parts: |_| {},
        serve: |_, listener, parts| troupe_http_api::start(listener, parts),
    };
}
