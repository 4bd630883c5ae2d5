# shellcheck shell=bash disable=SC2034
# How .ci/run chooses and runs its steps, and the lists that they share.
. .ci/tools.sh
. .ci/all.sh

# The message of a test that fails is what counts, and is easily lost among the frames below it.
export RUST_BACKTRACE=0
# Each crate is built once here.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

# How long one command of tests may take, in seconds: a test that hangs must fail.
TESTS_MAX=2400

SHELL_SCRIPTS=(.ci/{run,steps.sh,all.sh,tools.sh,balancers,bench,browser,build-commit,callers,crates,descriptions,fuzz,grpc.sh,kubernetes,light,mcp,names,python,targets} benches/figures)
PYTHON_SCRIPTS=(.ci/dependencies.py benches/{archive,build_time,chart,growth,instructions,refusals,tables}.py tests/releases/{freeze,freeze_stored}.py tests/foreign/cluster/*.py tests/foreign/{names,network}/*.py tests/foreign/pods/*.py)
PYTHON_SCRIPTS+=(tests/foreign/{balancers,descriptions,mcp}/*.py tests/user/programs.py)
# These are linted, but their types are not checked.
PYTHON_TESTS=(tests/foreign/grpc tests/foreign/mcp/clients tests/foreign/client_py tests/user/test_programs.py)
# The step `python` checks the types of these, which need generated clients or httpx.
PYTHON_TESTS+=(examples/callers rpc-schema/schemas/client.py)

fail() {
    echo "gate: $*" >&2
    return 1
}

# The programs that the tests on processes run.
need_test_tools() { need curl jq pkill=procps script=bsdutils; }

# Runs the steps that the arguments of .ci/run select, in sequence. A step is a function `step_NAME` or a script in .ci.
gate() {
    local all=("${QUICK[@]}" "${DEEP[@]}" "${FULL[@]}")
    local usage="usage: .ci/run [quick | deep | STEP...], or .ci/run all [STEP]; the steps are: ${all[*]}"
    local steps=()
    local again=.ci/run
    local name
    case ${1:-} in
    -h | --help) printf '%s\n' "$usage" "docs/testing.md says what each step checks, and when to run it." && return ;;
    "") steps=("${QUICK[@]}" "${DEEP[@]}") ;;
    all)
        [ $# -le 2 ] || fail "\`all\` takes one step, at which it continues; $usage"
        again+=" all"
        steps=("${2:-${all[0]}}")
        ;;
    *)
        for name in "$@"; do
            case $name in
            quick) steps+=("${QUICK[@]}") ;;
            deep) steps+=("${DEEP[@]}") ;;
            *) steps+=("$name") ;;
            esac
        done
        ;;
    esac
    for name in "${steps[@]}"; do
        [[ " ${all[*]} " = *" $name "* ]] || fail "there is no step $name; $usage"
    done
    if [ "${1:-}" = all ]; then
        local first=${steps[0]}
        steps=("${all[@]}")
        while [ "${steps[0]}" != "$first" ]; do steps=("${steps[@]:1}"); done
    fi
    need python3
    python3 .ci/dependencies.py restore "$target" "$cache/dependencies"
    mkdir -p "$target"
    for name in "${steps[@]}"; do
        # shellcheck disable=SC2064
        trap "echo 'gate: $name has failed; run \`$again $name\` next' >&2" EXIT
        local TIMEFORMAT="gate: $name: %0R s, with %0U + %0S s of CPU time"
        if declare -F "step_$name" >/dev/null; then time "step_$name"; else time ".ci/$name"; fi
    done
    trap - EXIT
    # A single step has not built all that the next clone needs. The deep tier needs no further dependency.
    # The full gate has built more than the quick one, so it replaces what that has kept.
    if [ "$*" = all ]; then rm -rf "$cache/dependencies"; fi
    case $* in "" | quick | all) python3 .ci/dependencies.py save "$target" "$cache/dependencies" ;; esac
    echo "gate: ok in $SECONDS s"
}
