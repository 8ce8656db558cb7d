//! Restores of a whole backup into a cluster that has keyspaces and settings of its own.
use super::*;
use serde_json::json;
use std::path::Path;
use troupe_actors::runtime::registry::ActorId;
use troupe_grpc_api::PdRegistry;
use troupe_jobs::{Job, Jobs, JobsParts, NewJob, RealOutside, State, Takeover, Task};
use troupe_types::pd::PdReply;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::pd::settings::Settings;

const EVERYTHING: Takeover = Takeover { is_data_only: false, ..Takeover::DATA_ONLY };

/// The backup's only row, which is in the keyspace `orders`.
fn order() -> Key {
    txn_key(1, b"order")
}

impl Wire {
    /// Runs a job for all keys until it ends. Also returns what it has skipped.
    async fn run_job(&self, files: &Path, task: Task, takeover: Takeover) -> (Job, Vec<String>) {
        let (service, gate) = self.world.door(N1).unwrap();
        let jobs = Jobs::new(JobsParts {
            service: service.clone(),
            node: N1,
            outside: Box::new(RealOutside { directory: files.into() }),
            hold: 600 * SECOND,
            life_time: self.world.plan.gc_life_time,
            render: |_, _| Vec::new(),
        })
        .with_registry(Arc::new(PdRegistry { service, node: N1 }));
        let _runner = gate.within(|| troupe_jobs::start(jobs.clone(), ActorId(0)));
        let options = || self.options(N1, 20 * SECOND);
        let (name, range, at) = (None, None, None);
        let new = NewJob { name, task, range, at, bytes_per_second: None, interval: None };
        let name = jobs.create_with(new, takeover, &options()).await.unwrap().name;
        let get = async || jobs.get(&name, &options()).await.unwrap();
        let has_ended = || async { get().await.state != State::Running };
        self.world.until("the job ends", 120 * SECOND, has_ended).await;
        let job = get().await;
        let report = jobs.details(&job, &options()).await.unwrap().report;
        (job, report.unwrap_or_default().skipped)
    }

    async fn restore_all(&self, files: &Path, takeover: Takeover) -> (Job, Vec<String>) {
        let task = Task::Restore { from: "all".to_owned(), key: None, rename: None };
        self.run_job(files, task, takeover).await
    }

    async fn cluster_settings(&self, request: ScheduleRequest) -> Settings {
        match self.service(N1).pd(request.into(), self.options(N1, 9 * SECOND).deadline).await {
            Ok(PdReply::Schedule(ScheduleReply::Settings(settings))) => settings,
            other => panic!("{other:?}"),
        }
    }

    async fn prepare_cluster(&self, keyspaces: &[&str], api: &str) {
        for name in keyspaces {
            assert_eq!(self.pd_json("POST", "v2/keyspaces", json!({ "name": name })).await.0, 200);
        }
        let version = self.cluster_settings(ScheduleRequest::Settings).await.version;
        let changes = [(TikvApi::KEY.to_owned(), Some(api.to_owned()))].into();
        self.cluster_settings(ScheduleRequest::ChangeSettings { version, changes }).await;
    }

    async fn has_order(&self) -> bool {
        self.values(N1, &[order()], None).await.0[0].is_some()
    }
}

/// Backs up a cluster with the keyspaces `orders` and `stock`.
fn backup(api: &str) -> tempfile::TempDir {
    let files = tempfile::tempdir().unwrap();
    with_wire(async |wire| {
        wire.prepare_cluster(&["orders", "stock"], api).await;
        wire.store(&[order()], 1, None).await;
        let task = Task::Backup { to: "all".to_owned(), key: None, is_continuous: false };
        let (job, _) = wire.run_job(files.path(), task, EVERYTHING).await;
        assert_eq!((job.state, job.error), (State::Done, None));
    });
    files
}

#[test]
fn a_conflict_of_keyspaces_stops_a_restore_before_it_has_any_effect() {
    let files = backup("v2");
    for (own, conflicts) in
        [(&["mine"][..], Some("orders")), (&["stock"], Some("orders, stock")), (&["orders"], None)]
    {
        with_wire(async |wire| {
            wire.prepare_cluster(own, "v2").await;
            let (job, _) = wire.restore_all(files.path(), EVERYTHING).await;
            let (state, error) = (job.state, job.error.unwrap_or_default());
            match conflicts {
                Some(names) => {
                    assert_eq!(state, State::Failed);
                    assert!(error.contains(&format!("for others: {names};")), "{error}");
                }
                None => assert_eq!(state, State::Done, "{error}"),
            }
            let has_second = wire.pd_http("GET", "v2/keyspaces/id/2", b"").await.0 == 200;
            assert_eq!([wire.has_order().await, has_second], [conflicts.is_none(); 2]);
        });
    }
}

#[test]
fn only_a_restore_of_rows_changes_the_api_version() {
    let files = backup("v1-txn");
    for (is_definitions_only, expected) in [(true, "v2"), (false, "v1-txn")] {
        with_wire(async |wire| {
            wire.prepare_cluster(&[], "v2").await;
            let takeover = Takeover { is_definitions_only, ..EVERYTHING };
            let (job, skipped) = wire.restore_all(files.path(), takeover).await;
            assert_eq!((job.state, job.error), (State::Done, None));
            let settings = wire.cluster_settings(ScheduleRequest::Settings).await;
            assert_eq!(settings.values[TikvApi::KEY], expected);
            assert_eq!(skipped.iter().any(|it| it.contains(TikvApi::KEY)), is_definitions_only);
        });
    }
}
