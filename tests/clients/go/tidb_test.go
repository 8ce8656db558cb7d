package clients

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"testing"
	"time"

	rm "github.com/pingcap/kvproto/pkg/resource_manager"
	"github.com/stretchr/testify/require"
	"github.com/tikv/client-go/v2/util/codec"
	pdhttp "github.com/tikv/pd/client/http"
	"github.com/tikv/pd/client/opt"
	"github.com/tikv/pd/client/resource_group/controller"
)

func TestTiDBMetaStorage(t *testing.T) {
	c := txnClient(t).GetPDClient()
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	first := must(c.Put(ctx, b("meta/a"), b("1")))(t).Header.Revision
	equal(t, "1", must(c.Put(ctx, b("meta/a"), b("2"), opt.WithPrevKV()))(t).PrevKv.Value)
	equal(t, "2", must(c.Get(ctx, b("meta/"), opt.WithPrefix()))(t).Kvs[0].Value)
	watch := must(c.Watch(ctx, b("meta/"), opt.WithPrefix(), opt.WithRev(first)))(t)
	equal(t, "1", (<-watch)[0].Kv.Value)
	equal(t, "2", (<-watch)[0].Kv.Value)
	e, _ := etcdClient(t, 0)
	must(e.Put(ctx, "meta/b", "3"))(t)
	equal(t, "meta/b", (<-watch)[0].Kv.Key)
}

func resourceGroup(name string, rate uint64) *rm.ResourceGroup {
	bucket := &rm.TokenBucket{Settings: &rm.TokenLimitSettings{FillRate: rate, BurstLimit: int64(rate)}}
	return &rm.ResourceGroup{Name: name, Mode: rm.GroupMode_RUMode, Priority: 8, RUSettings: &rm.GroupRequestUnitSettings{RU: bucket}}
}

func TestTiDBResourceGroups(t *testing.T) {
	c, group := txnClient(t).GetPDClient(), resourceGroup("batch", 100)
	group.RunawaySettings = &rm.RunawaySettings{Rule: &rm.RunawayRule{ExecElapsedTimeMs: 5}, Action: rm.RunawayAction_Kill}
	require.ErrorContains(t, errorOf(c.ModifyResourceGroup(ctx, group)), "resource group does not exist")
	must(c.AddResourceGroup(ctx, group))(t)
	equal(t, group.String(), must(c.GetResourceGroup(ctx, "batch"))(t).String())
	require.Len(t, must(c.ListResourceGroups(ctx))(t), 2)
	require.Error(t, errorOf(c.DeleteResourceGroup(ctx, "default")))
	must(c.DeleteResourceGroup(ctx, "batch"))(t)
	require.ErrorContains(t, errorOf(c.GetResourceGroup(ctx, "batch")), "resource group does not exist")
}

// TiDB passes every request through this controller.
func TestTiDBResourceGroupsLimitTheRate(t *testing.T) {
	const rate, length = 200, 12 * time.Second
	c := txnClient(t).GetPDClient()
	must(c.AddResourceGroup(ctx, resourceGroup("slow", rate)))(t)
	defer c.DeleteResourceGroup(ctx, "slow")
	control := must(controller.NewResourceGroupController(ctx, 1, c, nil))(t)
	control.Start(ctx)
	defer control.Stop()
	spend := func(group string, length time.Duration) (units float64) {
		for start := time.Now(); time.Since(start) < length; {
			if used, _, _, _, err := control.OnRequestWait(ctx, group, controller.NewTestRequestInfo(true, 10<<10, 1)); err == nil {
				units += used.WRU
			}
		}
		return units
	}
	require.Greater(t, spend("default", time.Second), 100.0*rate)
	require.InEpsilon(t, rate*length.Seconds(), spend("slow", length), 0.4)
}

func tableKey(table int64, suffix string) b {
	return append(codec.EncodeInt(b("t"), table), suffix...)
}

func httpClient(t *testing.T) pdhttp.Client {
	client := pdhttp.NewClient("test", endpoints)
	t.Cleanup(client.Close)
	return client
}

func TestTiDBPlacementPolicies(t *testing.T) {
	c, s := httpClient(t), txnClient(t)
	rule := func(id string, role pdhttp.PeerRoleType) *pdhttp.Rule {
		start, end := codec.EncodeBytes(nil, tableKey(70, "")), codec.EncodeBytes(nil, tableKey(71, ""))
		return &pdhttp.Rule{GroupID: "TiDB_DDL_70", ID: id, Role: role, Count: 1, StartKeyHex: fmt.Sprintf("%x", start), EndKeyHex: fmt.Sprintf("%x", end),
			LabelConstraints: []pdhttp.LabelConstraint{{Key: "engine", Op: pdhttp.NotIn, Values: []string{"tiflash"}}}}
	}
	bundle := &pdhttp.GroupBundle{ID: "TiDB_DDL_70", Index: 40, Override: true,
		Rules: []*pdhttp.Rule{rule("table_rule_70_0", pdhttp.Leader), rule("table_rule_70_1", pdhttp.Learner)}}
	hasRoles := func(expected string) func() bool {
		return func() bool {
			region, roles := must(s.GetPDClient().GetRegion(ctx, tableKey(70, "_r")))(t).Meta, map[string]int{}
			for _, peer := range region.Peers {
				roles[peer.Role.String()]++
			}
			return bytes.Equal(region.StartKey, tableKey(70, "")) && fmt.Sprint(roles) == expected
		}
	}
	ok(t, c.SetPlacementRuleBundles(ctx, []*pdhttp.GroupBundle{bundle}, true))
	require.Len(t, must(c.GetPlacementRuleBundleByGroup(ctx, bundle.ID))(t).Rules, 2)
	eventually(t, hasRoles("map[Learner:1 Voter:1]"))
	ok(t, c.SetPlacementRuleBundles(ctx, []*pdhttp.GroupBundle{{ID: bundle.ID}}, true))
	require.Empty(t, must(c.GetPlacementRuleBundleByGroup(ctx, bundle.ID))(t).Rules)
	eventually(t, hasRoles("map[Voter:3]"))
}

func TestTiDBTableAttributes(t *testing.T) {
	c := httpClient(t)
	rule := func(id string) *pdhttp.LabelRule {
		return &pdhttp.LabelRule{ID: id, Index: 2, RuleType: "key-range", Labels: []pdhttp.RegionLabel{{Key: "merge_option", Value: "deny"}},
			Data: []any{map[string]any{"start_key": "74", "end_key": "75"}}}
	}
	ok(t, c.SetRegionLabelRule(ctx, rule("schema/shop/old")))
	ok(t, c.PatchRegionLabelRules(ctx, &pdhttp.LabelRulePatch{SetRules: []*pdhttp.LabelRule{rule("schema/shop/new")}, DeleteRules: []string{"schema/shop/old"}}))
	equal(t, []*pdhttp.LabelRule{rule("schema/shop/new")}, must(c.GetAllRegionLabelRules(ctx))(t))
	require.Empty(t, must(c.GetRegionLabelRulesByIDs(ctx, []string{"schema/shop/old"}))(t))
	require.Len(t, must(c.GetRegionLabelRulesByIDs(ctx, []string{"schema/shop/old", "schema/shop/new"}))(t), 1)
}

func TestTiDBReadsTheClustersState(t *testing.T) {
	c := httpClient(t)
	equal(t, 3, must(c.GetReplicateConfig(ctx))(t)["max-replicas"])
	require.Positive(t, must(c.GetRegionStatusByKeyRange(ctx, pdhttp.NewKeyRange(nil, nil), false))(t).Count)
	stores := must(c.GetStores(ctx))(t).Stores
	require.Len(t, stores, 3)
	for _, store := range stores {
		response := must(http.Get("http://" + store.Store.StatusAddress + "/config"))(t)
		require.JSONEq(t, `{
			"storage": {"engine": "raft-kv", "api-version": 1, "enable-ttl": false},
			"coprocessor": {"region-split-keys": 549755813888, "region-split-size": "838861MiB"},
			"import": {"num-threads": 1},
			"log-backup": {"enable": false}
		}`, string(must(io.ReadAll(response.Body))(t)))
	}
}

func TestTiDBSplitsAndScattersANewTable(t *testing.T) {
	s, table := txnClient(t), int64(80)
	var keys []b
	for handle := range int64(9) {
		keys = append(keys, codec.EncodeInt(tableKey(table, "_r"), handle*1000))
	}
	for _, id := range must(s.SplitRegions(ctx, keys, true, &table))(t) {
		ok(t, s.WaitScatterRegionFinish(ctx, id, 30000))
	}
	eventually(t, func() bool {
		leaders := map[uint64]bool{}
		for _, key := range keys {
			leaders[must(s.GetPDClient().GetRegion(ctx, key))(t).Leader.GetStoreId()] = true
		}
		return len(leaders) == 3
	})
}

// A round of TiDB's garbage collector, while a backup holds it back and a transaction has pessimistic locks.
// It comes last, because the cluster then follows this collector. gcstates/ tests the newer calls.
func TestTiDBGarbageCollector(t *testing.T) {
	s := txnClient(t)
	holdBack := func(service string, seconds int64, ts uint64) uint64 {
		return must(s.GetPDClient().UpdateServiceGCSafePoint(ctx, service, seconds, ts))(t)
	}
	s.write("worker/a", "old")
	backup := s.now()
	holdBack("backup", 3600, backup)
	abandoned := s.pessimistic("worker/a worker/b")
	ok(t, abandoned.Set(b("worker/a"), b("never")))

	target := s.now()
	equal(t, backup, holdBack("gc_worker", math.MaxInt64, target))
	equal(t, "old", s.get(s.GetSnapshot(backup), "worker/a"))
	holdBack("backup", 0, 0)
	equal(t, target, holdBack("gc_worker", math.MaxInt64, target))
	equal(t, target, must(s.GC(ctx, target))(t))
	equal(t, 0, s.locks("worker"))
	s.write("worker/a", "new")
	require.Error(t, abandoned.Commit(ctx))
	equal(t, "worker/a=new", s.scan("worker"))
}
