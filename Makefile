# Tasks for developers and CI. Run `make` with no arguments to list them.

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
.SUFFIXES:
.NOTPARALLEL:
MAKEFLAGS += --no-builtin-rules

export CARGO_TARGET_DIR ?= $(CURDIR)/target

SEEDS ?= 200
FIRST ?= 1
RUNS ?= 1
JSON ?=
IDLE ?=
WATCH ?=
LIVE ?=
FAULT ?=
SEED ?= 1
EVENTS ?= 60
GIB ?= 0.1
CASES ?= 20000
PLANS ?= 10000
NAME ?= hello
DIST ?= dist
PGO ?=
# Version 0.3.0.
FROM ?= fbe862eb
SCENARIO_JOBS ?= 4
ARGS ?=

TROUPE := $(CARGO_TARGET_DIR)/debug/troupe
RELEASE_DIR := $(CARGO_TARGET_DIR)/release
TROUPE_BENCH := $(RELEASE_DIR)/troupe-bench
PGO_DIR := $(CARGO_TARGET_DIR)/pgo
SIM_TEST := $(if $(IDLE),a_mostly_idle_cluster_keeps_its_promises,$(if $(WATCH),watchers_see_every_change_under_random_faults,a_cluster_keeps_its_promises_under_random_faults))
ifneq ($(LIVE)$(FAULT),)
SIM_TEST := a_healthy_majority_serves_whatever_ails_the_rest
endif

# Cargo.toml explains the profiles. With all crates selected, dependencies get the same features in every command.
BUILD := cargo build --locked --workspace --bin troupe
RELEASE := cargo build --locked --release --package troupe-server
RELEASE_WITH_BENCH := $(RELEASE) --package troupe-bench
UNIT := cargo test --locked --workspace --lib --bin troupe-bench
# Compiles in bugs that stay dormant until a test plants one.
MUTANTS := --features troupe-simulated/mutants
INTEGRATION := cargo test --locked --workspace --profile dev --config .cargo/integration.toml $(MUTANTS)
# With these two packages selected, dependencies get the same features as with --workspace. Neither has a library, so --lib adds no tests.
SAME_FEATURES := --package troupe-simulated --package troupe-bench
REAL_TIME_TESTS := --test tidy --test command_line --test starts --test rust_client --test real --test replace
SIMULATED_TESTS := --test simulated --test sim_random

# What `test` leaves to `test-long`: floods, large data, searches for planted bugs, and most random seeds.
LONG_SCENARIOS := costly-requests floods generated-clients grow-and-shrink kubernetes-changes reopen scale-out
SHORT_SCENARIOS := $(filter-out lib $(LONG_SCENARIOS),$(sort $(basename $(notdir $(wildcard scenarios/*.sh)))))
SEARCHES := mutants:: leases::planted::
FEW_SEEDS := SIM_SEEDS=4 LEASE_SEEDS=200 MODEL_SEEDS=20 RECOVERY_SEEDS=2

.PHONY: help setup run test test-long test-binaries test-sources test-foreground test-background test-unit test-builds test-simulated test-clients test-tidb test-upgrade test-install dist pgo instructions test-ui check fmt fmt-check lint lint-scripts unit integration mutants scenarios scenario \
	sim sim-one queries placement bench bench-txn bench-quick bench-split bench-tails bench-sick bench-growth bench-idle bench-query bench-watch bench-backup bench-bulk bench-cores bench-nodes bench-sql bench-statements bench-ticdc bench-tikv-cdc bench-log-backup bench-trace crash replace golden-update deny doctor fuzz supply-chain

help: ## print this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: ## install missing system packages, or list them
	@.ci/setup

run: setup ## build, then start a three-node cluster and print its URLs (ARGS="--processes" …)
	@.ci/build $(BUILD)
	exec "$(TROUPE)" demo $(ARGS)

dist: $(if $(PGO),pgo) ## build an archive and a Debian package, with manual pages and licences: make dist [DIST=folder PGO=1]
	$(RELEASE)
	server/dist/build "$(if $(PGO),$(PGO_DIR),$(RELEASE_DIR))/troupe" "$(DIST)"

pgo: ## build with profile-guided optimisation, trained on the benchmarks (two more builds; needs llvm-tools)
	$(RELEASE_WITH_BENCH)
	server/dist/pgo "$(RELEASE_DIR)" "$(PGO_DIR)"

test: ## check formatting, and run the linters, tests and scenarios
	@.ci/setup --tests
	@.ci/beside test-binaries test-sources
	@.ci/beside test-foreground test-background

test-long: test-binaries ## run floods, large data and many seeds; do so after a change to replication, storage or transactions
	ROTATIONS=1,2 "$(TROUPE)" scenario run $(LONG_SCENARIOS) bulk-crashes openapi
	LANE_SEEDS=40 RECOVERY_SEEDS=40 $(INTEGRATION) --test simulated
	$(MAKE) sim SEEDS=120 RUNS=2
	$(MAKE) sim SEEDS=50 RUNS=2 IDLE=1
	$(MAKE) sim SEEDS=20 RUNS=2 WATCH=1
	$(MAKE) sim SEEDS=200 LIVE=1
	$(MAKE) crash EVENTS=40 ARGS=--untimed

# Building the tests of the two binaries builds the binaries too.
test-binaries:
	@.ci/setup --tests
	$(INTEGRATION) --test command_line --no-run

# This needs no lock on the target directory, so it can use the core that the first crates leave idle.
test-sources: fmt-check lint-scripts
	tests/clients/run --build rust

# The scenarios use the binaries that `test` has built. They come first, because cargo would have to
# wait for the builds in the background.
test-foreground:
	FUZZ_SECONDS=10 "$(TROUPE)" scenario run $(SHORT_SCENARIOS) --jobs $(SCENARIO_JOBS)
	TROUPE_BIN="$(TROUPE)" tests/clients/run rust
	TROUPE_BIN="$(TROUPE)" tests/ui/run --short
	tests/instructions/count.py "$(TROUPE)"
	$(MAKE) test-unit
	$(INTEGRATION) --doc
	$(INTEGRATION) $(REAL_TIME_TESTS)

# The simulator is built first, so that it can use the cores that the other builds leave idle.
test-background:
	$(INTEGRATION) --test '*' --no-run
	@.ci/beside test-builds test-simulated

test-builds: lint
	$(UNIT) --no-run

test-unit:
	$(UNIT)

test-simulated:
	$(FEW_SEEDS) chrt --idle 0 $(INTEGRATION) $(SIMULATED_TESTS) -- $(SEARCHES:%=--skip %)

test-install: ## install the last commit from its git URL and as a Debian package, and use each (a release build)
	tests/install/run

test-clients: test-binaries ## run TiKV's clients against three nodes (needs go, java and mvn): make test-clients [ARGS=go]
	TROUPE_BIN="$(TROUPE)" tests/clients/run $(ARGS)

test-tidb: ## run SQL on your TiDB, or without one, test its requests with other clients: make test-tidb [TIDB_SERVER=path | TIKV_PD=host:port]
ifdef TIDB_SERVER
	$(MAKE) test-binaries
	TIDB_SERVER="$$(realpath -e "$$(command -v $(TIDB_SERVER) || echo $(TIDB_SERVER))")" "$(TROUPE)" scenario run tests/clients/clusters/tidb-server.sh
else
	$(RELEASE)
	TROUPE_BIN="$(RELEASE_DIR)/troupe" CLUSTERS=tidb ROWS=1000000 ELECTION=5m tests/clients/run go java
endif

# It has its own target directory, because cargo would take two checkouts of one version for the same crates.
OLD := $(CARGO_TARGET_DIR)/upgrade

test-upgrade: test-binaries ## upgrade a cluster from an earlier commit to this one, under load: make test-upgrade [FROM=COMMIT]
	rm -rf "$(OLD)/source" && mkdir -p "$(OLD)/source"
	git archive "$(FROM)" | tar -x --touch -C "$(OLD)/source"
	cd "$(OLD)/source" && CARGO_TARGET_DIR="$(OLD)" $(BUILD)
	UPGRADE_TO="$(TROUPE)" "$(OLD)/debug/troupe" scenario --dir scenarios run upgrade

instructions: test-binaries ## count the instructions for each kind of request, and compare with the expected counts
	tests/instructions/count.py "$(TROUPE)"

check: ## quickly check that everything compiles
	cargo check --locked --workspace --all-targets

fmt: ## format all sources
	cargo fmt --all

fmt-check:
	cargo fmt --all --check

# The `mutants` feature only adds code, so one pass covers both builds.
lint:
	cargo clippy --locked --workspace --all-targets $(MUTANTS) -- -D warnings

lint-scripts: ## lint the shell, Python, Go and JavaScript files
	.ci/lint

unit: ## run the unit tests, unoptimised: make unit [CRATE=pd_actor ARGS=lease]
ifdef CRATE
	@test -f "$(CRATE)/src/lib.rs" || { echo "CRATE must be the folder of a library, such as pd_actor" >&2; exit 1; }
	cargo test --locked --package "$$(cargo pkgid --manifest-path "$(CRATE)/Cargo.toml")" $(SAME_FEATURES) --lib -- $(ARGS)
else
	$(UNIT) -- $(ARGS)
	cargo test --locked --workspace --doc -- $(ARGS)
endif

integration: ## run the integration tests, the simulator and the mutants: make integration [ARGS=zone]
	$(INTEGRATION) --test '*' -- $(ARGS)

IMAGES ?= docs/images

test-ui: test-binaries ## test all of the dashboard in Chromium against live clusters, and take its pictures
	TROUPE_BIN="$(TROUPE)" TROUPE_IMAGES="$(abspath $(IMAGES))" tests/ui/run

scenarios: test-binaries ## run every scenario, each against a fresh cluster
	"$(TROUPE)" scenario run all --jobs $(SCENARIO_JOBS)

scenario: test-binaries ## run one scenario: make scenario NAME=cas-race
	"$(TROUPE)" scenario run "$(NAME)"

# Uses one child process per core. RUNS=2 runs each seed in two processes and compares their events.
sim: ## simulate a cluster under faults with many seeds: make sim SEEDS=500 [IDLE=1 WATCH=1 BALANCE=1 LIVE=1 FAULT=dead FIRST=1 RUNS=2 JSON=out.json]
	SIM_BALANCE="$(BALANCE)" SIM_FAULT="$(FAULT)" SIM_SEEDS="$(SEEDS)" SIM_FIRST="$(FIRST)" SIM_RUNS="$(RUNS)" SIM_JSON="$(abspath $(JSON))" \
		$(INTEGRATION) --test sim_random -- --exact --nocapture $(SIM_TEST)

sim-one: ## simulate one seed, printing one line per event: make sim-one SEED=42 [IDLE=1 WATCH=1 BALANCE=1 LIVE=1 FAULT=dead]
	SIM_BALANCE="$(BALANCE)" SIM_FAULT="$(FAULT)" SIM_SEED="$(SEED)" $(INTEGRATION) --test sim_random -- --exact --nocapture $(SIM_TEST)

queries: ## compare random queries with a model while Regions split and leaders move: make queries PLANS=10000
	QUERY_PLANS="$(PLANS)" $(INTEGRATION) --test simulated -- --nocapture queries::

placement: ## run PD against 1,000 modelled Stores with a million Regions, and draw docs/images/placement.svg
	MODEL_STORES=1000 MODEL_REGIONS=1000000 MODEL_PICTURE="$(abspath docs/images/placement.svg)" \
		$(INTEGRATION) --test simulated -- --nocapture placement::a_cluster_recovers_from_everything_in_the_story

# Directories for the benchmark's server data and results.
BENCH_DIR ?= $(CARGO_TARGET_DIR)/bench
BENCH := "$(TROUPE_BENCH)" run --dir "$(BENCH_DIR)" --out "$(BENCH_DIR)/bench.json"

bench: ## benchmark against etcd (45 minutes; needs etcd-server), and write a report with charts
	$(RELEASE_WITH_BENCH)
	mkdir -p "$(BENCH_DIR)"
	$(BENCH) --rate 4000 $(ARGS)
	"$(TROUPE_BENCH)" report "$(BENCH_DIR)/bench.json" --out "$(BENCH_DIR)/report"

# Workloads for the transaction goal and for comparing commit protocols.
TXN_LOADS := transfer,transfer-if,one-phase,near-two-phase,async,two-phase,kv-put,kv-get

bench-txn: ## benchmark transactions against etcd (a quarter of an hour), and write a report with charts
	$(RELEASE_WITH_BENCH)
	mkdir -p "$(BENCH_DIR)"
	$(BENCH) --workloads $(TXN_LOADS) --clients 1,64 --value-bytes 256 $(ARGS)
	"$(TROUPE_BENCH)" report "$(BENCH_DIR)/bench.json" --out "$(BENCH_DIR)/report-txn"

bench-quick: ## benchmark for a minute or two and print the results (ARGS="--targets troupe" needs no etcd)
	$(RELEASE_WITH_BENCH)
	mkdir -p "$(BENCH_DIR)"
	$(BENCH) --quick $(ARGS)

bench-split: ## measure a load before, while and after its Region splits into eight (a minute)
	$(RELEASE_WITH_BENCH)
	"$(TROUPE_BENCH)" split --dir "$(BENCH_DIR)" $(ARGS)

bench-tails: ## measure latency during compactions, leader changes and splits, against etcd (four minutes)
	$(RELEASE_WITH_BENCH)
	"$(TROUPE_BENCH)" tails --dir "$(BENCH_DIR)" $(ARGS)

bench-sick: ## measure latency while the leading node's disk is slow, against etcd (seven minutes): [ARGS="--troupe BINARY"]
	$(RELEASE_WITH_BENCH)
	"$(TROUPE_BENCH)" sick --dir "$(BENCH_DIR)" $(ARGS)

bench-growth: ## measure how costs grow with clients, values, keys, Regions, nodes and cores: [ARGS=clients=1,64]
	$(RELEASE_WITH_BENCH)
	tests/bench/growth.sh "$(TROUPE_BENCH)" "$(BENCH_DIR)" $(ARGS)

bench-idle: ## measure what 10,000 idle Regions cost, and how fast they wake (three minutes)
	$(RELEASE_WITH_BENCH)
	"$(TROUPE_BENCH)" idle --dir "$(BENCH_DIR)" $(ARGS)

bench-query: ## aggregate a million JSON documents, against scans, SQLite and DuckDB (two minutes)
	$(RELEASE_WITH_BENCH)
	"$(TROUPE_BENCH)" query --dir "$(BENCH_DIR)" $(ARGS)

bench-watch: ## measure what 10,000 watches cost (two minutes)
	$(RELEASE)
	tests/bench/changes.py "$(RELEASE_DIR)/troupe" "$(BENCH_DIR)" watch $(ARGS)

bench-backup: ## back up and restore 10 GB beside two clients, and compare with copying files: [ARGS=1] for 1 GB
	$(RELEASE)
	tests/bench/changes.py "$(RELEASE_DIR)/troupe" "$(BENCH_DIR)" backup $(ARGS)

bench-bulk: ## measure restores, drops, collection and growth: ARGS="--old BINARY", or one part: ARGS="drop --gb 0.2"
	$(RELEASE)
	python3 -B tests/bench/bulk.py "$(RELEASE_DIR)/troupe" "$(BENCH_DIR)" $(ARGS)

bench-cores: ## show each thread's share of the CPU as for 16 cores, and uncached gets on a slow disk: [ARGS="pool --seconds 3"]
	$(RELEASE_WITH_BENCH)
	python3 -B tests/bench/cores.py "$(TROUPE_BENCH)" "$(BENCH_DIR)" $(ARGS)

bench-nodes: ## grow from 3 to 30 nodes under load, kill a zone, and shrink again: [ARGS="--regions 2000"]
	$(RELEASE)
	python3 -B tests/bench/nodes.py "$(RELEASE_DIR)/troupe" "$(BENCH_DIR)" $(ARGS)

bench-sql: ## run sysbench, TPC-C and TPC-H through TiDB: ARGS="--tidb BINARY --quick"; ARGS=--help lists the rest
	$(RELEASE)
	python3 -B tests/bench/sql.py "$(BENCH_DIR)" --troupe "$(RELEASE_DIR)/troupe" $(ARGS)

bench-statements: ## time large inserts, indexes, scans, updates and deletes through TiDB: ARGS="--tidb BINARY --tikv BINARY --pd BINARY"
	$(RELEASE)
	python3 -B tests/bench/statements.py "$(BENCH_DIR)" --troupe "$(RELEASE_DIR)/troupe" $(ARGS)

bench-log-backup: ## restore a second of TPC-C under faults, and measure the log's cost: ARGS="--tidb BINARY --br BINARY --go-tpc BINARY"
	$(RELEASE)
	python3 -B tests/bench/log_backup.py "$(BENCH_DIR)" --troupe "$(RELEASE_DIR)/troupe" $(ARGS)

bench-ticdc: ## check TiCDC's copy of TPC-C under faults, and measure its cost: ARGS="--tidb BINARY --ticdc BINARY --go-tpc BINARY"
	$(RELEASE)
	python3 -B tests/bench/ticdc.py "$(BENCH_DIR)" --troupe "$(RELEASE_DIR)/troupe" $(ARGS)

bench-tikv-cdc: ## check TiKV-CDC's copy of raw keys under faults: ARGS="--tikv-cdc BINARY"
	$(RELEASE)
	python3 -B tests/bench/tikv_cdc.py "$(BENCH_DIR)" --troupe "$(RELEASE_DIR)/troupe" $(ARGS)

bench-trace: ## measure what tracing, the history and a dashboard cost, against a second build without them (a quarter of an hour)
	$(RELEASE_WITH_BENCH) --bin troupe --features troupe-actors/untraced
	cp "$(RELEASE_DIR)/troupe" "$(RELEASE_DIR)/troupe-untraced"
	$(RELEASE_WITH_BENCH)
	tests/instructions/tracing.py "$(RELEASE_DIR)/troupe" "$(RELEASE_DIR)/troupe-untraced"
	"$(TROUPE_BENCH)" trace --untraced "$(RELEASE_DIR)/troupe-untraced" --dir "$(BENCH_DIR)" $(ARGS)

crash: test-binaries ## kill, pause and partition real nodes, fill their disks, interrupt snapshots: make crash EVENTS=300 SEED=7
	$(INTEGRATION) --test real --no-run
	exec "$(CARGO_TARGET_DIR)/debug/nemesis" --events "$(EVENTS)" --seed "$(SEED)" $(ARGS)

replace: ## replace a replica of a large Region under steady writes, and kill its receiver: make replace GIB=4
	$(BUILD) --bin replace
	exec "$(CARGO_TARGET_DIR)/debug/replace" --gib "$(GIB)" $(ARGS)

mutants: ## plant bugs one at a time and check that the simulator finds each
	$(INTEGRATION) --test simulated -- --nocapture $(SEARCHES)

fuzz: ## send damaged input to both listeners and to the gateway for TiKV's clients: make fuzz CASES=100000
	PROPTEST_CASES="$(CASES)" $(UNIT) -- fuzz_the_
	PROPTEST_CASES="$(CASES)" $(INTEGRATION) --test simulated -- fuzz_the_

golden-update: ## regenerate the generated documents, golden files and scripts; review the diff
	UPDATE_GOLDEN=1 $(UNIT)
	UPDATE_GOLDEN=1 $(FEW_SEEDS) $(INTEGRATION) --test tidy --test command_line --test simulated -- $(SEARCHES:%=--skip %)

doctor: ## check this machine: ports, file limits, clock, disk sync latency
	$(BUILD)
	"$(TROUPE)" doctor

deny: supply-chain

supply-chain: setup ## check the licences, advisories and sources of dependencies, and write an SBOM
	.ci/supply-chain
