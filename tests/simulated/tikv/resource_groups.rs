//! The budgets of TiDB's resource groups.
use super::*;
use troupe_grpc_api::proto::resource_manager::*;

impl Wire {
    async fn resources<R: Message + Default>(
        &self,
        method: &str,
        request: impl Message,
    ) -> Result<R, Status> {
        self.call(N1, &format!("/resource_manager.ResourceManager/{method}"), &request).await
    }

    /// Returns the units that a client gets for the next five seconds, if the group exists.
    async fn acquire(&self, group: &str, value: f64) -> Option<f64> {
        let ru_items =
            Some(token_bucket_request::RequestRu { request_r_u: vec![RequestUnitItem { value }] });
        let requests = vec![TokenBucketRequest {
            resource_group_name: group.into(),
            ru_items,
            ..Default::default()
        }];
        let request = TokenBucketsRequest { requests, target_request_period_ms: 5000 };
        let mut granted: TokenBucketsResponse =
            self.resources("AcquireTokenBuckets", request).await.unwrap();
        Some(granted.responses.pop()?.granted_r_u_tokens[0].granted_tokens?.tokens)
    }
}

#[test]
fn clients_share_the_rate_of_their_group() {
    with_wire(async |wire| {
        let settings = Some(TokenLimitSettings { fill_rate: 100, burst_limit: 100 });
        let r_u_settings =
            Some(GroupRequestUnitSettings { r_u: Some(TokenBucket { settings, tokens: 0.0 }) });
        let group = Some(ResourceGroup {
            name: "a".into(),
            mode: GroupMode::RuMode.into(),
            r_u_settings,
            ..Default::default()
        });
        wire.resources::<()>("AddResourceGroup", PutResourceGroupRequest { group }).await.unwrap();
        let mut totals = [0.0; 2];
        for turn in 0..80 {
            totals[turn % 2] += wire.acquire("a", 1e9).await.unwrap();
            sleep(millis(2500)).await;
        }
        assert!(totals.iter().all(|it| (9500.0..11_000.0).contains(it)), "{totals:?} in 200 s");
        assert_eq!(wire.acquire("default", 1e12).await, Some(1e12));
        let request = ResourceGroupRequest { resource_group_name: "a".into(), keyspace_id: None };
        wire.resources::<()>("DeleteResourceGroup", request).await.unwrap();
        assert_eq!(wire.acquire("a", 1.0).await, None);
    });
}

/// Regression: each group was looked up by itself, and a request may have only 512 lookups.
#[test]
fn a_request_may_name_many_groups() {
    with_wire(async |wire| {
        let one =
            TokenBucketRequest { resource_group_name: "default".into(), ..Default::default() };
        let request = TokenBucketsRequest { requests: vec![one; 600], target_request_period_ms: 0 };
        let granted: TokenBucketsResponse =
            wire.resources("AcquireTokenBuckets", request).await.unwrap();
        assert_eq!(granted.responses.len(), 600);
    });
}

#[test]
fn each_keyspace_has_its_own_groups_and_totals() {
    with_wire(async |wire| {
        let list = async |keyspace_id| {
            let request = ListResourceGroupsRequest { with_ru_stats: true, keyspace_id };
            let all = wire.resources::<ListResourceGroupsResponse>("ListResourceGroups", request);
            all.await.unwrap().groups
        };
        let keyspace_id = Some(KeyspaceId { value: 3 });
        let group = Some(ResourceGroup { name: "a".into(), ..list(keyspace_id).await.remove(0) });
        wire.resources::<()>("AddResourceGroup", PutResourceGroupRequest { group }).await.unwrap();
        let report = TokenBucketRequest {
            resource_group_name: "default".into(),
            consumption_since_last_request: Some(Consumption { r_r_u: 1.0, w_r_u: 4.0 }),
            keyspace_id,
            ru_items: None,
        };
        let request = TokenBucketsRequest { requests: vec![report; 2], ..Default::default() };
        wire.resources::<()>("AcquireTokenBuckets", request).await.unwrap();
        for (keyspace, expected) in [(keyspace_id, vec![0.0, 8.0]), (None, vec![0.0])] {
            let written = list(keyspace).await.into_iter().map(|it| it.ru_stats.unwrap().w_r_u);
            assert_eq!(Vec::from_iter(written), expected);
        }
    });
}

/// Version 0.2.0 stores all groups like this.
#[test]
fn a_group_without_a_keyspace_applies_in_all_until_it_is_deleted() {
    with_wire(async |wire| {
        let keyspace_id = Some(KeyspaceId { value: 0 });
        let list = async || {
            let request = ListResourceGroupsRequest { with_ru_stats: false, keyspace_id };
            let all = wire.resources::<ListResourceGroupsResponse>("ListResourceGroups", request);
            all.await.unwrap().groups
        };
        let group =
            Some(ResourceGroup { name: "a".into(), keyspace_id: None, ..list().await.remove(0) });
        wire.resources::<()>("AddResourceGroup", PutResourceGroupRequest { group }).await.unwrap();
        assert_eq!(list().await[0].name, "a");
        let request = ResourceGroupRequest { resource_group_name: "a".into(), keyspace_id };
        wire.resources::<()>("DeleteResourceGroup", request).await.unwrap();
        assert_eq!(list().await.len(), 1);
    });
}
