# shellcheck shell=bash
# Starts SeaweedFS as an S3 server on loopback. Source this file after ../lib.sh.
SEAWEEDFS=4.18

# Prints the path of `weed`. It is installed from conda-forge on first use, and cached between runs.
find_weed() (
    command -v micromamba >/dev/null || { command -v weed; exit; }
    folder=${XDG_CACHE_HOME:-$HOME/.cache}/troupe/seaweedfs-$SEAWEEDFS
    mkdir -p "${folder%/*}"
    exec 9>"$folder.lock"
    flock 9
    if [ ! -e "$folder/complete" ]; then
        rm -rf "$folder"
        micromamba create "seaweedfs=$SEAWEEDFS" --yes --quiet --channel conda-forge --prefix "$folder" >&2 || exit
        touch "$folder/complete"
    fi
    echo "$folder/bin/weed"
)

# METHOD PATH [curl arguments]: sends a signed request to the server.
s3() {
    command curl -sS -f --noproxy '*' --max-time 20 --aws-sigv4 "aws:amz:$AWS_REGION:s3" \
        --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
        -X "$1" "${@:3}" "$AWS_ENDPOINT/$2"
}
has_bucket() { s3 PUT backups || true; s3 PUT backups/ready -H 'Content-Type: text/plain' --data ready; }

# Starts the server with the bucket `backups`, and exports the variables for the nodes that start
# afterwards. With an explicit endpoint and keys, they ask no metadata service. The key `reader` has the
# same secret, and may not write.
start_s3() {
    local weed port flag ports=() data=$TROUPE_SCRATCH/s3
    if [ -z "${CI:-}" ] && ! command -v micromamba weed >/dev/null; then
        step "SKIPPED: this needs micromamba, or SeaweedFS's weed"
        exit 0
    fi
    weed=$(find_weed)
    port=$(free_port)
    unset "${!AWS_@}"
    export AWS_ENDPOINT=http://127.0.0.1:$port AWS_REGION=us-east-1 AWS_EC2_METADATA_DISABLED=true
    export AWS_ACCESS_KEY_ID=writer AWS_SECRET_ACCESS_KEY=only-for-tests
    mkdir "$data"
    jq -n '{writer: ["Admin", "Read", "List", "Write"], reader: ["Read", "List"]} | {identities: to_entries | map(
        {name: .key, actions: .value, credentials: [{accessKey: .key, secretKey: env.AWS_SECRET_ACCESS_KEY}]})}' >"$data/users.json"
    for flag in {master,volume,filer}.port{,.grpc} s3.port.grpc; do ports+=("-$flag=$(free_port)"); done
    TMPDIR=$data "$weed" -logtostderr server -dir="$data" -ip=127.0.0.1 -ip.bind=127.0.0.1 "${ports[@]}" \
        -master.telemetry=false -master.peers=none -master.volumeSizeLimitMB=64 -volume.max=32 -volume.minFreeSpace=1MiB \
        -filer.localSocket="$data/filer.sock" -s3.localSocket="$data/s3.sock" \
        -s3 -s3.port="$port" -s3.port.iceberg=0 -s3.config="$data/users.json" >"$TROUPE_SCRATCH/s3.log" 2>&1 &
    disown
    wait_until 120 "the S3 server accepts files" has_bucket
}
