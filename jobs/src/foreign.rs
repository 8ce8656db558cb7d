//! The work that other programs do on this cluster, such as TiCDC's changefeeds.
//!
//! Those programs run and control it, and keep its state in PD's etcd. It holds back garbage collection as
//! a job does, so it is listed with the jobs.
use crate::{Jobs, Result, State};
use troupe_actors::client::kv_service::CallOptions;
use troupe_types::{KeyRange, Timestamp};

/// A program whose work is listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Program {
    pub name: &'static str,
    /// What it calls its work, e.g. `changefeed`.
    pub kind: &'static str,
    /// A sentence that names the commands which control that work.
    pub control: &'static str,
}

/// One piece of work, as its program last saved it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignJob {
    /// Contains a dot, so no job of the cluster has the same name.
    pub name: String,
    pub program: Program,
    pub state: State,
    /// Where it writes, without any secret.
    pub location: Option<String>,
    /// The keys from which it chooses.
    pub range: KeyRange,
    /// Where its changes begin.
    pub start: Timestamp,
    /// Everything up to here has been copied.
    pub checkpoint: Timestamp,
    pub error: Option<String>,
}

impl Jobs {
    /// Returns the work of other programs.
    pub async fn list_foreign(&self, options: &CallOptions) -> Result<Vec<ForeignJob>> {
        match &self.registry {
            Some(registry) => registry.foreign_jobs(options).await,
            None => Ok(Vec::new()),
        }
    }

    /// Returns the work of another program that has this `name`.
    pub async fn get_foreign(
        &self,
        name: &str,
        options: &CallOptions,
    ) -> Result<Option<ForeignJob>> {
        if !name.contains('.') {
            return Ok(None);
        }
        Ok(self.list_foreign(options).await?.into_iter().find(|it| it.name == name))
    }
}
