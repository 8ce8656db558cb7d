//! The API's JSON types, for the gateway and its clients. They are not used inside the database.
//!
//! This crate depends only on `troupe-types` and a few small libraries, so that a client builds
//! quickly. The `gateway` feature adds responses for actix-web, and logs internal errors.
//!
//! | file | subject |
//! |---|---|
//! | [`bytes`] | keys and values in JSON and in URLs, in all encodings |
//! | [`strict`], `objects` | decoding that rejects unknown names, and arrays in place of objects |
//! | `decode_error` | decoding errors, phrased in terms of JSON |
//! | [`error`], [`error_pages`] | error responses and their documentation |
//! | [`cursor`] | where a listing resumes |
//! | [`request`] | request bodies |
//! | [`formats`] | OpenAPI schemas for durations and times |
//! | [`reply`] | common response types; responses for the raw space |
//! | [`ndjson`], [`lines`] | streamed lines, and their OpenAPI schemas |
//! | [`txn`], [`take`] | requests and responses for the transactional space |
//! | [`query`] | queries and their results |
//! | [`changes`], [`jobs`] | events and differences; backups, restores, feeds and flashbacks |
//! | [`indexes`] | secondary indexes |
//! | [`clock`] | the cluster's time |
//! | [`modules`] | WebAssembly modules |
//! | [`ranges`] | Region ranges as users know them; splits, merges and boundaries |
//! | [`stores`], [`operators`] | Stores and their scores; operators and schedulers |
//! | [`geo`] | homes, regions, and the loss of some nodes |
//! | [`placement`], [`settings`] | placement rules; settings for the whole cluster |
//! | [`problems`], [`contention`] | the cluster's problems and its old locks; contended keys |
//! | [`can_stop`] | whether a node can stop |
//! | [`check`] | the result of a consistency check |
//! | [`cluster`], [`node`], [`trace`] | responses that describe the cluster, this node and traces |
//! | [`auth`], [`joining`] | users, roles, tokens and the audit log; new nodes |
//! | [`convert`] | constructors whose arguments only the server knows |
pub mod auth;
pub mod bytes;
pub mod calls;
pub mod can_stop;
pub mod changes;
pub mod check;
pub mod clock;
pub mod cluster;
pub mod contention;
pub mod convert;
pub mod cursor;
mod decode_error;
pub mod error;
pub mod error_pages;
pub mod formats;
pub mod geo;
pub mod heat;
pub mod indexes;
pub mod jobs;
pub mod joining;
pub mod lines;
pub mod live;
pub mod modules;
pub mod ndjson;
pub mod node;
pub mod node_history;
mod objects;
pub mod operators;
pub mod placement;
pub mod problems;
pub mod query;
pub mod ranges;
pub mod reply;
pub mod request;
pub mod settings;
pub mod stores;
pub mod strict;
pub mod take;
pub mod trace;
pub mod txn;
