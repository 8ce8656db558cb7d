# shellcheck shell=bash
# Nodes that a scenario starts by itself. Node N has the directory data-N and the Nth pair of ports.
# shellcheck source=scenarios/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../lib.sh"
cd "$TROUPE_SCRATCH" || exit
declare -a HTTP GRPC PIDS COMMAND

# SCHEME COUNT
choose_addresses() {
    local n
    for n in $(seq "$2"); do
        HTTP[n]=127.0.0.1:$(free_port) GRPC[n]=127.0.0.1:$(free_port)
        NODE_URLS[n - 1]=$1://${HTTP[n]}
    done
    use_node 1
}

# N [ARGS]: sets COMMAND.
command_of() {
    COMMAND=("$TROUPE_BIN" start --fast-clock --data "data-$1" --http "${HTTP[$1]}" --grpc "${GRPC[$1]}" "${@:2}")
    [ ! -d "certs-$1" ] || COMMAND+=(--certs "certs-$1")
}

# N [ARGS]
start() {
    command_of "$@"
    "${COMMAND[@]}" >"node-$1.log" 2>&1 &
    PIDS[$1]=$!
    disown
}

# SIGNAL N…
stop() {
    local n
    for n in "${@:2}"; do kill "-$1" "${PIDS[n]}"; done
    for n in "${@:2}"; do wait_until 30 "node $n is gone" is_gone "${PIDS[n]}"; done
}

start_three() {
    local n
    start 1 --set cluster.bootstrap-stores=3
    for n in 2 3; do
        wait_until 60 "node $((n - 1)) listens" curl -sSf "$(url $((n - 1)))/livez"
        start "$n" --join "${HTTP[1]}"
    done
    wait_ready 90 1 2 3
}

# ANCHOR N: waits until the node has exited, and checks that it points to this section of the manual.
has_exited() {
    wait_until 60 "node $2 has exited" is_gone "${PIDS[$2]}"
    grep "^troupe: .*accidents.md#$1" "node-$2.log" || fail "node $2 gave another reason: $(tail -n 3 "node-$2.log")"
}

# ANCHOR N [ARGS]
is_refused() { start "${@:2}" && has_exited "$1" "$2"; }

# N DIR: copies the directory of a running node at one instant, as a snapshot of its disk would.
take_image() {
    kill -STOP "${PIDS[$1]}"
    wait_until 10 "node $1 is copied" sh -c "rm -rf $2 && cp -a data-$1 $2"
    kill -CONT "${PIDS[$1]}"
}

is_written() { put "/v1/kv/keys/$1" "$2" && expect_status 200; }
has_value() { get "/v1/kv/keys/$1" && expect_json .value "$2"; }
# KEY VALUE
writes() { wait_until 60 "$1 is written" is_written "$@"; }
reads() { wait_until 60 "$1 is $2" has_value "$@"; }

# The accidents, which are the same with and without TLS.
have_accidents() {
    start_three
    writes a 1

    step "a copy of a running node is refused, and the original keeps its place"
    take_image 3 image
    cp -a image data-4
    is_refused a-node-was-copied 4 --join "${HTTP[1]}"
    get /v1/cluster
    expect "any(.nodes[]; .http == \"${HTTP[3]}\")"
    writes a 2

    step "it is also refused while the original is down"
    stop TERM 3
    rm -r data-4 && cp -a image data-4
    is_refused a-node-was-copied 4

    step "an image from the node's last run is refused; its latest state is not"
    mv data-3 latest && mv image data-3
    is_refused a-node-was-rolled-back 3
    rm -r data-3 && mv latest data-3
    start 3
    wait_ready 60 3

    step "the first node restarts empty; a client that lists all nodes goes on"
    stop KILL 1
    mv data-1 unmounted
    is_refused a-node-lost-its-disk 1
    BASE=$(url 1),$(url 2),$(url 3) troupe kv put a 3 --timeout 30s

    step "if all nodes were down, it gives way when the others return"
    stop KILL 2 3
    rm -rf data-1
    start 1
    wait_ready 60 1
    start 2
    start 3
    has_exited a-node-lost-its-disk 1
    use_node 2
    reads a 3

    step "a separate cluster may have those addresses on purpose"
    start 1 --new-cluster
    wait_ready 60 1
    stop KILL 1

    step "with its disk back, the first node rejoins"
    rm -r data-1 && mv unmounted data-1
    start 1
    use_node 1
    reads a 3
}
