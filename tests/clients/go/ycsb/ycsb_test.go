// Runs go-ycsb's core workload through its TiKV driver. The go-ycsb command would link every other
// database's driver too, and exits with 0 when operations fail.
package ycsb

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/magiconair/properties"
	_ "github.com/pingcap/go-ycsb/db/tikv"
	"github.com/pingcap/go-ycsb/pkg/measurement"
	_ "github.com/pingcap/go-ycsb/pkg/workload"
	"github.com/pingcap/go-ycsb/pkg/ycsb"
)

func TestYCSB(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	settings := properties.LoadMap(map[string]string{
		"tikv.pd":   os.Getenv("TROUPE_PD"),
		"tikv.type": strings.TrimPrefix(os.Getenv("TIKV_API"), "v1-"),
		// The driver's scans have no end, so the table sorts after the keys of all other tests.
		"table":                     "zzz",
		"recordcount":               "300",
		"dataintegrity":             "true",
		"readproportion":            "0.4",
		"updateproportion":          "0.3",
		"readmodifywriteproportion": "0.2",
		"scanproportion":            "0.1",
	})
	measurement.InitMeasure(settings)
	workload, err := ycsb.GetWorkloadCreator("core").Create(settings)
	check(err)
	db, err := ycsb.GetDBCreator("tikv").Create(settings)
	check(err)
	defer db.Close()

	ctx := db.InitThread(workload.InitThread(context.Background(), 0, 1), 0, 1)
	for range 300 {
		check(workload.DoInsert(ctx, db))
	}
	for range 500 {
		check(workload.DoTransaction(ctx, db))
	}
	rows, err := db.Scan(ctx, "zzz", "", 1000, nil)
	check(err)
	if len(rows) != 300 {
		t.Fatalf("found %d of 300 rows", len(rows))
	}
}
