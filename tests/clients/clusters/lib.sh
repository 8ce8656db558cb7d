# Runs the suite of $CLIENT inside a scenario. GC tests come last: they end all older snapshots.
here=$(dirname "${BASH_SOURCE[0]}")/..
source "$here/../../scenarios/lib.sh"

# Only V2 runs the faults, to keep `make test` short.
run_rust() {
    local -A tests=([v2]="raw:: txn:: v2::" [v1-raw]=raw:: [v1-txn]=txn::)
    "$CLIENT_BUILD/rust.test" --test-threads 8 ${ONLY:-${tests[$TIKV_API]}}
    [ -z "${ONLY:-}" ] || return 0
    [ "$TIKV_API" != v2 ] || "$CLIENT_BUILD/rust.test" faults::
    [ "$TIKV_API" = v1-raw ] || "$CLIENT_BUILD/rust.test" gc::
}

run_go() {
    local -A tests=([v2]='Raw|Txn|V2|Etcd|PD' [v1-raw]=Raw [v1-txn]='Txn|V1' [tls]=TLS)
    "$CLIENT_BUILD/go.test" -test.v -test.timeout 8m -test.run "${ONLY:-^Test(${tests[$TIKV_API]})}"
    [[ $TIKV_API != v1-* ]] || "$CLIENT_BUILD/ycsb.test" -test.v -test.run "${ONLY:-.}"
    if [[ -z ${ONLY:-} && ${tests[$TIKV_API]} == *Txn* ]]; then
        "$CLIENT_BUILD/go.test" -test.v -test.run ^TestGC
    fi
}

run_python() {
    local -A tests=([v1-raw]=Raw [v1-txn]=Txn)
    PYTHONPATH=$CLIENT_BUILD/python "$CLIENT_PYTHON" "$here/python/test_client.py" -v ${ONLY:-${tests[$TIKV_API]}}
}

junit() {
    java -XX:TieredStopAtLevel=1 -Dorg.slf4j.simpleLogger.logFile=client.log \
        -cp "$CLIENT_BUILD/java/test-classes:$(<"$CLIENT_BUILD/java/classpath")" \
        org.junit.platform.console.ConsoleLauncher execute --disable-banner --fail-if-no-tests "${@/#/--select-class=}"
}

run_java() {
    local -A tests=([v2]="RawTest TxnTest" [v1-raw]=RawTest [v1-txn]=TxnTest)
    junit ${ONLY:-${tests[$TIKV_API]}}
}

run_suite() {
    TROUPE_PD=$(control "[.nodes[] | .listeners[\"$1\"] // .grpc] | join(\",\")")
    export TROUPE_PD TIKV_API=$1 TROUPE_ACT=$here/act
    "run_${CLIENT:?run me with tests/clients/run}"
}
