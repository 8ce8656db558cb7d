// Tests the second generation of PD's calls for garbage collection. The pinned client-go predates
// them, so this module uses the generated client of a newer kvproto.
package gcstates

import (
	"os"
	"strings"
	"testing"

	"github.com/pingcap/kvproto/pkg/pdpb"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

func must[T interface{ GetHeader() *pdpb.ResponseHeader }](response T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		require.NoError(t, err)
		require.Nil(t, response.GetHeader().GetError())
		return response
	}
}

func TestGCStates(t *testing.T) {
	address, _, _ := strings.Cut(os.Getenv("TROUPE_PD"), ",")
	connection, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	defer connection.Close()
	pd, ctx := pdpb.NewPDClient(connection), t.Context()
	header := &pdpb.RequestHeader{ClusterId: must(pd.GetMembers(ctx, &pdpb.GetMembersRequest{}))(t).Header.ClusterId}
	now := func() uint64 {
		ts := must(pd.GetMinTS(ctx, &pdpb.GetMinTSRequest{Header: header}))(t).Timestamp
		return uint64(ts.Physical<<18 + ts.Logical)
	}
	advance := func(target uint64) *pdpb.AdvanceTxnSafePointResponse {
		return must(pd.AdvanceTxnSafePoint(ctx, &pdpb.AdvanceTxnSafePointRequest{Header: header, Target: target}))(t)
	}

	backup, target := now(), now()
	must(pd.SetGCBarrier(ctx, &pdpb.SetGCBarrierRequest{Header: header, BarrierId: "backup", BarrierTs: backup, TtlSeconds: 3600}))(t)
	held := advance(target)
	require.Equal(t, backup, held.NewTxnSafePoint)
	require.Contains(t, held.BlockerDescription, "backup")

	must(pd.DeleteGCBarrier(ctx, &pdpb.DeleteGCBarrierRequest{Header: header, BarrierId: "backup"}))(t)
	require.Equal(t, target, advance(target).NewTxnSafePoint)
	must(pd.AdvanceGCSafePoint(ctx, &pdpb.AdvanceGCSafePointRequest{Header: header, Target: target}))(t)
	state := must(pd.GetGCState(ctx, &pdpb.GetGCStateRequest{Header: header}))(t).GcState
	require.Equal(t, target, state.TxnSafePoint)
	require.Empty(t, state.GcBarriers)
}
