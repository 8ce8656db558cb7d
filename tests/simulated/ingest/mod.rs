//! Ingestion of sorted files.
mod protocol;
