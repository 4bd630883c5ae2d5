# shellcheck shell=bash disable=SC2154,SC2164,SC2317
# The part of `.ci/foreign` for gRPC: its interoperability cases, and the clients of others at a single node and at a
# follower of a secured cluster.

interop_cases=(
    empty_unary large_unary client_streaming server_streaming ping_pong empty_stream timeout_on_sleeping_server
    cancel_after_begin cancel_after_first_response unimplemented_method unimplemented_service status_code_and_message
    custom_metadata
)
store_files=$PWD/rpc-schema/schemas/grpc
store_descriptors=$work/store.binpb
built=$(realpath -m "${CARGO_TARGET_DIR:-target}/debug")
PATH=$PATH:$cache/grpcurl/bin

install_judges() {
    need chromium
    ruby -r grpc -r googleauth -e 'exit Dir.exist?("/usr/share/grpc-proto")' 2>/dev/null ||
        install_packages ruby ruby-grpc ruby-googleauth grpc-proto
    hash grpcurl 2>/dev/null || micromamba create --yes --quiet --prefix "$cache/grpcurl" -c conda-forge grpcurl=1.9.3
}

# Each case is named. The client's other cases would look for credentials on the network.
their_interop_client() {
    local case client
    client=$(gem contents grpc | grep 'pb/test/client.rb$')
    listening interop "$built/examples/interop"
    for case in "${interop_cases[@]}"; do
        timeout 60 ruby "$client" --server_host=127.0.0.1 --server_port="${at##*:}" --use_tls=false --test_case="$case"
        echo "$case: ok"
    done
}

typescript_sends() {
    listening interop "$built/examples/interop"
    node "$typescript/out/sending.js" "$at"
}

our_interop_client() {
    buf build /usr/share/grpc-proto --path /usr/share/grpc-proto/grpc/testing/test.proto --output "$work/interop.binpb"
    listening grpcio "$python/bin/python" "$given/grpc/interop_server.py" "$work/interop.binpb"
    "$built/examples/interop" "$at" "${interop_cases[@]}"
}

# `by_grpcurl METHOD JSON` and `by_buf METHOD JSON` call the store, whose messages they learn by reflection.
by_grpcurl() {
    local options=(-plaintext)
    [ -z "$token" ] || options=(-cacert "$authority" -H "authorization: Bearer $token")
    exec grpcurl "${options[@]}" -max-time 60 -d "$2" "${at#*://}" "traitwire.$1"
}

by_buf() {
    local options=(--http2-prior-knowledge)
    [ -z "$token" ] || options=(--cacert "$authority" -H "authorization: Bearer $token" --reflect-header '*')
    exec "$python/bin/buf" curl "${options[@]}" --timeout 60s -d "$2" "$at/traitwire.$1"
}

# `expect TEXT COMMAND...` looks for the text in the output, which it reads without white space.
expect() {
    local output
    output=$("${@:2}" 2>&1) || true
    [[ ${output//[[:space:]]/} = *"$1"* ]] || { echo "$output" && return 1; }
}

use_command() {
    local key="\"key\":\"$1\""
    expect '"version":"1"' "$1" kv.v1.Kv/Put "{$key,\"value\":\"blue\"}"
    expect '"value":"blue"' "$1" kv.v1.Kv/Get "{$key}"
    expect '"succeeded":true' "$1" kv.v1.Kv/Txn "{\"if\":[{$key}],\"then\":[{\"put\":{$key,\"value\":\"green\"}}]}"
    expect '"reason":"NOT_EXECUTED"' "$1" kv.v1.Kv/Put '{"key":""}'
    expect '"noMember":{"id":"99"' "$1" member.v1.Members/Remove '{"id":99}'
    exec 3< <("$1" kv.v1.KvWatch/Watch "{\"ranges\":[{\"prefix\":\"$1\"}],\"initial\":true}")
    grep -q green <&3
    kill $!
}

# Uses the store at `at` with every client.
use_store() {
    use_command by_grpcurl
    use_command by_buf
    timeout 120 "$python/bin/python" "$given/grpc/store.py" "$at" "$authority" "$token"
    timeout 120 node "$typescript/out/grpc.js" "$store_files" "$store_descriptors" "$at" "$authority" "$token"
    timeout 120 "$cache/rust-clients/debug/tonic" "$at" "$authority" "$token"
    node "$typescript/out/grpc-browser.js" "$page_port" "$store_descriptors" "$at" "$authority" "$token"
}

# The first of four ports that are free, below those that the system and the tests hand out.
free_ports() {
    local port=19000
    while grep -Eq ":($(printf '%X|%X|%X|%X' $port $((port + 1)) $((port + 2)) $((port + 3)))) " /proc/net/tcp; do
        port=$((port + 4))
    done
    echo "$port"
}

# The commands of the guide, as they are printed but for the port.
guide_page() {
    local script output
    script=$(awk '/^```/ { is_shell = $0 == "```sh"; next } is_shell' docs/grpc.md | sed "s/7101/$(free_ports)/")
    rm -rf "$work/guide" && mkdir "$work/guide" && cd "$work/guide"
    output=$(PATH=$built:$python/bin:$PATH timeout 120 bash -ec "trap 'kill \$(jobs -p) 2>/dev/null || :' EXIT; $script")
    grep -F 'traitwire.kv.v1.KvWatch' <<<"$output"
    grep -F 'blue became green at version 2' <<<"$output"
}

single_node() {
    page_port=$(free_ports) authority='' token=''
    rm -rf "$work/node"
    listening node "$built/traitwire" serve --listen 127.0.0.1:0 --data "$work/node" \
        --allow-origin "http://127.0.0.1:$page_port"
    use_store
}

secured_follower() {
    local leader reader_token certs=$work/cluster/certs
    page_port=$(free_ports) authority=$certs/ca.pem
    rm -rf "$work/cluster"
    listening cluster "$built/traitwire" cluster --secure --data "$work/cluster" --port $((page_port + 1)) \
        --election-timeout 2s --allow-origin "http://127.0.0.1:$page_port"
    token=$(cat "$certs/admin.token")
    reader_token=$("$built/traitwire" token add reader --read first --file "$certs/tokens.json")
    (by_grpcurl kv.v1.Kv/Put '{"key":"first"}')
    leader=$(by_grpcurl member.v1.Members/List '{}' | sed -n 's/.*"leader": "\(.*\)".*/\1/p')
    at=https://127.0.0.1:$((page_port + 1 + leader % 3))
    use_store

    # Rights are the same as for JSON.
    call() {
        grpcurl -cacert "$authority" -d "$2" "${@:3}" "${at#*://}" "traitwire.$1"
    }
    local reader=(-H "authorization: Bearer $reader_token")
    # A stranger gets no reflection either.
    expect Unauthenticated call kv.v1.Kv/Get '{"key":"first"}'
    expect Unauthenticated call kv.v1.Kv/Get '{"key":"first"}' -protoset "$store_descriptors"
    expect '"version":"1"' call kv.v1.Kv/Get '{"key":"first"}' "${reader[@]}"
    expect PermissionDenied call kv.v1.Kv/Get '{"key":"other"}' "${reader[@]}"
    expect PermissionDenied call kv.v1.Kv/Put '{"key":"first","version":1}' "${reader[@]}"
    expect PermissionDenied call member.v1.Members/Remove '{"id":1}' "${reader[@]}"
    expect '"version":"1"' call kv.v1.Kv/Get '{"key":"first"}' -cert "$certs/admin.pem" -key "$certs/admin.key"
}
