# shellcheck shell=bash disable=SC2034,SC2154
# The steps that only `.ci/run all` has. Those without a function here are scripts in this directory.

FULL=(licences workflows simulator seeds slow errors upgrade soak attack user light ruff console documentation
    crates newest targets foreign descriptions python callers browser mcp names balancers package kubernetes bench)

# How long one run of every scenario of the soak may take, in seconds.
SOAK_MAX=600

# How long all ignored tests may take together, in seconds. They need over an hour of CPU time.
SLOW_MAX=4800

# Debian's rclone is too old to serve S3.
RCLONE_VERSION=1.73.3

# Runs tests with a new seed, or with the one that TRAITWIRE_TEST_SEED names.
with_random_seed() {
    local seed=${TRAITWIRE_TEST_SEED:-$SRANDOM}
    echo "gate: TRAITWIRE_TEST_SEED=$seed"
    TRAITWIRE_TEST_SEED=$seed PROPTEST_RNG_SEED=$seed timeout "$TESTS_MAX" "$@"
}

# Known vulnerabilities are left to docs/releasing.md: a new advisory would fail a commit that passed the day before.
step_licences() {
    local version=0.19.0
    local prefix=$cache/cargo-deny-$version
    # Compiling it takes minutes, so that is the fallback.
    if ! install_from_conda cargo-deny "$version"; then
        env -u CARGO_TARGET_DIR cargo install --locked --root "$prefix" --version "$version" cargo-deny
    fi
    "$prefix/bin/cargo-deny" --locked --workspace check licenses sources
}

step_workflows() {
    local version=1.7.12
    # Without shellcheck, actionlint silently skips the commands in a workflow.
    need shellcheck
    install_from_conda actionlint "$version" || fail "cannot install actionlint, which needs micromamba"
    "$cache/actionlint-$version/bin/actionlint" .github/workflows/*.yml
}

step_simulator() {
    local crates
    crates=$(cargo tree -p traitwire-sim --edges normal --prefix none)
    if grep -E '^(aws-lc|opentelemetry)' <<<"$crates"; then fail "users of the simulator would build the command line"; fi
    TRAITWIRE_TEST_LONG=1 timeout "$TESTS_MAX" cargo deep --no-fail-fast \
        --test simulation --test selftest --test services --test check
}

# The tests of the gate that draw from a seed.
step_seeds() {
    need_test_tools
    cargo build-deep
    with_random_seed cargo deep --no-fail-fast --features gate \
        --lib --test runtime --test oracles --test kvsrv_test --test raft_test --test kvraft_test
    with_random_seed cargo deep --test system -- input:: files_that_are_damaged
}

# The ignored tests: they are slow, or need another program. Each fails without its program.
step_slow() {
    need chromium chromedriver=chromium-driver nginx pg_virtualenv=postgresql pip3=python3-pip promtool=prometheus strace
    install_from_conda rclone "$RCLONE_VERSION"
    PATH=$cache/rclone-$RCLONE_VERSION/bin:$PATH
    TRAITWIRE_ETCD=$(.ci/etcd)
    export TRAITWIRE_ETCD
    local TESTS_MAX=$SLOW_MAX
    need_test_tools
    cargo build-deep
    # These compute, and do not wait as the other tests do, so each gets a core.
    TRAITWIRE_TEST_LONG=1 with_random_seed cargo deep --no-fail-fast --features gate --lib --bins --test '*' \
        -- --ignored --test-threads "$(nproc)" --skip rolling:: --skip newest_dependencies
    TRAITWIRE_TEST_ROUNDS=50 timeout "$TESTS_MAX" cargo deep --test system cluster::shop::
}

step_errors() { timeout "$TESTS_MAX" cargo test --test fail; }

step_upgrade() {
    # The tests would build these too, but several at a time, and within their time limit.
    .ci/build-commit "$LAST_RELEASE" traitwire jobs
    .ci/build-commit b6070811 traitwire jobs
    .ci/build-commit 011d50b8 jobs
    cargo build-deep
    timeout "$TESTS_MAX" cargo deep --test releases -- --ignored rolling::
}

# Every scenario, with a fixed seed and with a random one, which each line shows.
step_soak() {
    cargo deep --test soak --no-run
    timeout "$SOAK_MAX" cargo deep --test soak -- --each 1 --seed 1 --small-disks
    timeout "$SOAK_MAX" cargo deep --test soak -- --each 1
}

step_user() {
    cargo clippy -p traitwire-user --all-targets -- -D warnings
    timeout "$TESTS_MAX" cargo test --no-fail-fast --profile plain -p traitwire-user

    need git npm
    need_venv
    install_python tests/foreign/client_py/requirements.txt "$cache/client-py"
    install_typescript tests/foreign/typescript "$cache/typescript"
    cargo build --example jobs --example counter
    local python=("$cache/client-py/bin/python" -B)
    "${python[@]}" -m pytest --quiet -p no:cacheprovider tests/user/test_programs.py
    no_proxy=127.0.0.1 "${python[@]}" tests/user/programs.py "$target/programs" \
        check "$target/debug/examples" "$cache/typescript/node_modules"
}

# Every other step has our lock file, and a user's crate does not.
step_newest() {
    need_test_tools
    timeout "$TESTS_MAX" cargo test --test system -- --ignored newest_dependencies
}

# Debian has no package of it, so the quick gate makes do with flake8.
step_ruff() {
    need_venv
    [ -x "$cache/linters/bin/python" ] || python3 -m venv "$cache/linters"
    "$cache/linters/bin/pip" install --quiet ruff==0.17.8
    "$cache/linters/bin/ruff" check --no-cache "${PYTHON_SCRIPTS[@]}" "${PYTHON_TESTS[@]}"
}

# The scripts of a console share one scope, so each of the two consoles is a project of its own.
step_console() {
    need npm
    install_typescript tests/foreign/typescript "$cache/typescript"
    "$cache/typescript/node_modules/.bin/tsc" --project raft/src/cli/serve/console
    "$cache/typescript/node_modules/.bin/tsc" --project src/cli/node
}

step_documentation() {
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps \
        --exclude traitwire-sim --exclude traitwire-testkit --exclude traitwire-checker
}

step_foreign() {
    need npm
    need_venv
    .ci/foreign
}
