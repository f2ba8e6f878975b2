# The project's commands: `just` alone lists them. .ci/suites.toml says which of them each check runs.
# The checks install the programs that they need. For the other commands, .ci/install-tools installs them.

set shell := ["bash", "-euo", "pipefail", "-c"]
# What a recipe passes on as "$@" keeps its spaces.
set positional-arguments

host := `rustc --print host-tuple`
target_dir := env("CARGO_TARGET_DIR", "target")
last_release := "0156cf43"
previous := target_dir / "previous"
# With a test, the dependencies have the features of `cargo test` and are not built again. This is the smallest test.
build_as_for_tests := "cargo build --workspace --locked --test common"
integration := "cargo test --workspace --locked --test integration --"
all_targets := "--lib --bins --tests --examples"
# `--tests` leaves out the simulated clusters, which `cargo test` does not run. It does so even beside their names.
simulations := "--test replication --test cluster_simulation"
# RUSTFLAGS replaces the flags of .cargo/config.toml, which are for simulations.
build_as_shipped := 'RUSTFLAGS="-C target-feature=+crt-static" cargo build --locked --profile shipped'
shipped := target_dir / host / "shipped"
cloud_tools := absolute_path(target_dir / "cloud")
search_profile := env("TRANDB_PROFILE", "dev")
checks := "python3 -B .ci/checks"
python_tools := absolute_path(target_dir / "python-client")
in_python := "export RUFF_NO_CACHE=true PATH=" + quote(python_tools / "bin") + ":$PATH &&"
dist_tools := absolute_path(target_dir / "dist-tools")
in_cloud := "cd docker/cloud && export AWS_EC2_METADATA_DISABLED=true PATH=" + quote(cloud_tools / "python/bin:" + cloud_tools / "kubernetes/bin") + ":$PATH &&"
javascript_tools := absolute_path(target_dir / "javascript")
in_javascript := "cd client/javascript && export DENO_NO_UPDATE_CHECK=1 DENO_DIR=" + quote(javascript_tools / "cache") + " PATH=" + quote(javascript_tools / "bin") + ":$PATH &&"

_list:
    @just --list --unsorted

# Start the server on 127.0.0.1:8080; flags follow, e.g. `just run --help`
run *FLAGS:
    cargo run --release -p trandb-server -- "$@"

# Run the tests: what needs only Rust, then the container suite
test: && integration-test
    cargo test --workspace

# Repair what can be repaired by itself: format and simple lints
fix:
    cargo clippy --fix --allow-dirty --allow-staged --workspace {{ all_targets }}
    cargo clippy --fix --allow-dirty --allow-staged --workspace {{ simulations }}
    cargo fmt --all

# The gate, before each submission; CI runs the same
check:
    @.ci/run

# All other suites, before a feature counts as done; it continues where it stopped; `--status` only reports
release-check *FLAGS:
    @{{ checks }} release-check "$@"

# Run suites of any check by their NAMES; without a name, list them
[group('single suites')]
suite *NAMES:
    @{{ checks }} suite "$@"

# The one build of the gate: all tests and the programs that they start
_build: _compile-tests
    # Tests refuse a server that is older than any of its sources, even one that only tests use.
    touch {{ target_dir }}/debug/trandb-server

_compile-tests *FLAGS:
    @cargo test --workspace --locked --no-run "$@"
    @cargo test --workspace --locked --no-run {{ simulations }} "$@"

# Run the formatters, linters and type checkers of all languages; never writes to the tree
[group('linters')]
lint: _lint-rust _lint-python _lint-javascript _lint-cloud workflow-check

# Check the format, lints, docs and dependencies of the Rust code; never writes to the tree
[group('linters')]
verify: _lint-rust _docs

_lint-rust:
    cargo fmt --all --check
    cargo clippy --workspace {{ all_targets }} --locked --keep-going -- -D warnings
    cargo clippy --workspace {{ simulations }} --locked -- -D warnings
    cargo deny --workspace check --hide-inclusion-graph licenses bans sources

_docs:
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --locked --lib --bins --examples

# The excluded files are older than their check.
_lint-python: _python-client
    {{ in_python }} cd client/python && ruff format --check && ruff check && mypy --cache-dir {{ python_tools }}/mypy
    {{ in_python }} cd .ci/checks && ruff format --check && ruff check && mypy --cache-dir {{ python_tools }}/mypy-checks
    {{ in_python }} cd integration-tests/memory && ruff format --check && ruff check && \
        mypy --cache-dir {{ python_tools }}/mypy-memory
    {{ in_python }} cd integration-tests/networks && ruff format --check && ruff check && \
        mypy --cache-dir {{ python_tools }}/mypy-networks
    {{ in_python }} cd integration-tests/releases && ruff format --check && ruff check && \
        mypy --cache-dir {{ python_tools }}/mypy-releases
    {{ in_python }} cd integration-tests/kubelet && ruff format --check && ruff check && \
        mypy --cache-dir {{ python_tools }}/mypy-kubelet
    {{ in_python }} ruff check integration-tests/openapi docker/dist/tests
    {{ in_python }} cd docker/dist/tests && mypy --cache-dir {{ python_tools }}/mypy-dist .
    {{ in_python }} cd integration-tests/monitoring && ruff check \
        --exclude conftest.py,pictures.py,servers.py,test_access.py,test_doctor.py,test_keys.py,test_overview.py,test_prometheus.py

# The ignored files are older than their check.
_lint-javascript: _javascript-tools
    {{ in_javascript }} deno fmt --check --quiet && deno lint --quiet && deno check --quiet src
    {{ in_javascript }} node scripts/build.mjs --check
    {{ in_javascript }} cd ../../server/src/routes/page && \
        deno lint --ignore=api.js,chart.js,health.js,main.js,metrics.js,overview.js,text.js

_lint-cloud: (_cloud-tools "--only-python")
    {{ in_cloud }} ruff format --no-cache --check && ruff check --no-cache && mypy --cache-dir {{ cloud_tools }}/mypy

# Check the release workflow and the shell scripts (needs micromamba, or actionlint and shellcheck)
[group('linters')]
workflow-check:
    #!/usr/bin/env bash
    set -euo pipefail
    PATH={{ dist_tools }}/linters/bin:$PATH
    hash actionlint shellcheck 2>/dev/null || micromamba create --quiet --yes --prefix {{ dist_tools }}/linters \
        --override-channels --channel conda-forge actionlint=1.7.12 shellcheck=0.11.0
    actionlint
    shellcheck .ci/{install-packages,run,timed-test} docker/build-image \
        docker/dist/{image,pack,repack,tests/base-image} .ci/install-kubelet-tools

_checks-test: _python-client
    {{ in_python }} cd .ci/checks && python -B -m pytest -p no:cacheprovider --quiet

# Build everything in release mode
[group('build and run')]
build:
    cargo build --workspace --release

# Start a cluster of three processes on this machine, and say what to try with it
[group('build and run')]
cluster:
    #!/usr/bin/env bash
    set -euo pipefail
    cargo build --release -p trandb-server
    # Ctrl-C reaches the processes by itself, and they are given time to end.
    trap : INT
    trap wait EXIT
    processes=()
    for n in 1 2 3; do
        node=({{ target_dir }}/release/trandb-server --name "n$n" --in-memory --log error,openraft=off
            --listen "127.0.0.1:$((8070 + 10 * n))" --peer-listen "127.0.0.1:$((8071 + 10 * n))"
            --peers 127.0.0.1:8081,127.0.0.1:8091,127.0.0.1:8101 --bootstrap-expect 3)
        "${node[@]}" &
        processes+=($!)
        echo "n$n  http://127.0.0.1:$((8070 + 10 * n))  process $!"
        echo "    ${node[*]}"
    done
    sleep 1
    for process in "${processes[@]}"; do
        if ! kill -0 "$process" 2>/dev/null; then
            echo "A node has ended. Does another server listen on one of these addresses?" >&2
            kill "${processes[@]}" 2>/dev/null || true
            exit 1
        fi
    done
    cat <<'TRY'

    Write at one node, read at another:
      curl -X PUT --data-binary hello http://127.0.0.1:8080/keys/greeting
      curl http://127.0.0.1:8090/keys/greeting
    Kill a process by its number, and ask the others. See the members:
      curl http://127.0.0.1:8100/cluster
    Start it again with its command, above: with an empty memory it takes its own place.
    Ctrl-C ends all three.
    TRY
    wait

# Run the engine's tests without its exhaustive models; ARGUMENTS select tests
[group('single suites')]
engine *ARGUMENTS:
    cargo test -p trandb-engine --lib --test engine -- --skip transactions::model:: "$@"

# Build the image and test it in containers (needs Docker)
[group('single suites')]
integration-test: image _integration-test

_integration-test:
    {{ integration }} --ignored containers::
    cargo test --workspace --locked --test module -- --ignored

# Run the image under overlapping faults for about SECONDS, from SEED on (needs Docker, root and nft)
[group('simulations and searches')]
container-faults SECONDS="600" SEED="" *FLAGS: (_release-image last_release)
    just container-faults-without-upgrade {{ SECONDS }} '{{ SEED }}' --previous-tag {{ last_release }} {{ FLAGS }}

# The same without the upgrade from the last release, whose image takes minutes to build
[group('simulations and searches')]
container-faults-without-upgrade SECONDS="600" SEED="" *FLAGS: image (_container-faults SECONDS SEED FLAGS)

_container-faults SECONDS SEED *FLAGS:
    {{ build_as_for_tests }} --bin trandb-container-faults
    {{ target_dir }}/debug/trandb-container-faults {{ SECONDS }} {{ SEED }} {{ FLAGS }} \
        --output {{ target_dir }}/container-faults

# Load the image in containers with a memory limit: no server may be killed (needs Docker, and 7 GiB of memory)
[group('simulations and searches')]
memory-test SEEDS="8" FIRST_SEED="0" *FLAGS: image
    {{ build_as_for_tests }} --bin trandb-load
    python3 -B integration-tests/memory --generator {{ target_dir }}/debug/trandb-load --seeds "$1" --first-seed "$2" "${@:3}"

# Builds the image `trandb:COMMIT`, unless it exists
_release-image COMMIT: (_release-server COMMIT)
    #!/usr/bin/env bash
    set -euo pipefail
    ! docker image inspect trandb:{{ COMMIT }} >/dev/null 2>&1 || exit 0
    just _release-source {{ COMMIT }}
    install -m 755 {{ previous }}/trandb-server-{{ COMMIT }} {{ previous }}/source/docker/context/trandb-server
    cd {{ previous }}/source && docker build --target prebuilt -t trandb:{{ COMMIT }} -f docker/Dockerfile .

# Builds the static server of the release at COMMIT, unless it exists
_release-server COMMIT=last_release:
    #!/usr/bin/env bash
    set -euo pipefail
    [ ! -x {{ previous }}/trandb-server-{{ COMMIT }} ] || exit 0
    just _release-source {{ COMMIT }}
    cd {{ previous }}/source
    RUSTFLAGS="-C target-feature=+crt-static" \
        cargo build --release --locked -p trandb-server --target {{ host }} --target-dir ..
    install -m 755 ../{{ host }}/release/trandb-server ../trandb-server-{{ COMMIT }}

_release-source COMMIT:
    @git cat-file -e {{ COMMIT }} || { echo "The history lacks {{ COMMIT }}: run git fetch --unshallow" >&2 && exit 1; }
    rm -rf {{ previous }}/source && mkdir -p {{ previous }}/source
    git archive {{ COMMIT }} | tar -xm -C {{ previous }}/source

# Let schemathesis test a server against /openapi.json; another SEED draws other requests
[group('single suites')]
contract SEED="1" EXAMPLES="50":
    TRANDB_CONTRACT_SEED={{ SEED }} TRANDB_CONTRACT_EXAMPLES={{ EXAMPLES }} \
        {{ integration }} --ignored --nocapture contract::schemathesis::

# Test the page, clients of watches, `trandb doctor`, alerts and dashboard on real servers (needs Chromium, Node.js, Prometheus)
[group('single suites')]
monitoring-test *ARGUMENTS: _programs (_monitoring-test ARGUMENTS)

# Builds the server and the command for tests in other languages
_programs:
    {{ build_as_for_tests }} --bin trandb-server --bin trandb

_monitoring-test *ARGUMENTS:
    #!/usr/bin/env bash
    set -euo pipefail
    environment=$(realpath {{ target_dir }})/monitoring
    cd integration-tests/monitoring
    [ -x "$environment/bin/pip" ] || python3 -m venv "$environment"
    "$environment/bin/pip" install --quiet --disable-pip-version-check --only-binary :all: --requirement requirements.txt
    "$environment/bin/python" -B -m pytest -p no:cacheprovider {{ ARGUMENTS }}

# Compiles the JavaScript client into client/javascript/dist
_javascript-client: _javascript-tools
    {{ in_javascript }} node scripts/build.mjs

# Check and test the JavaScript client against real servers (needs Node.js with npm); ARGUMENTS go to `node --test`
[group('single suites')]
javascript-test *ARGUMENTS: _programs _lint-javascript
    just _javascript-test "$@" "$PWD"/client/javascript/tests/*.test.mjs

_javascript-test *ARGUMENTS: _javascript-tools
    {{ in_javascript }} node --test --test-reporter spec "$@"

_javascript-tools:
    [ -x {{ quote(javascript_tools / "bin/pip") }} ] || python3 -m venv {{ quote(javascript_tools) }}
    {{ in_javascript }} pip install --quiet --disable-pip-version-check --only-binary :all: --requirement requirements.txt

# Check and test the Python client against real servers; ARGUMENTS go to pytest
[group('single suites')]
python-test *ARGUMENTS: _programs _lint-python
    just _python-test "$@"

_python-test *ARGUMENTS: _python-client
    cd client/python && {{ python_tools }}/bin/python -B -m pytest "$@"

# Creates the environment of the Python client, in which the package follows its source
_python-client:
    #!/usr/bin/env bash
    set -euo pipefail
    environment={{ quote(python_tools) }}
    cd client/python
    settings=$(pwd && cat requirements.txt pyproject.toml)
    [ "$(cat "$environment/installed" 2>/dev/null)" != "$settings" ] || exit 0
    [ -x "$environment/bin/pip" ] || python3 -m venv "$environment"
    install=("$environment/bin/pip" install --quiet --disable-pip-version-check)
    "${install[@]}" --only-binary :all: --requirement requirements.txt
    "${install[@]}" --no-deps --no-build-isolation --editable .
    echo "$settings" > "$environment/installed"

# Generate a Python client from /openapi.json, and call each of its operations
[group('single suites')]
openapi-test: _programs (_python-tools "openapi" "--requirement integration-tests/openapi/requirements.txt")
    PATH={{ dist_tools }}/openapi/bin:$PATH TRANDB_SERVER={{ absolute_path(target_dir / "debug/trandb-server") }} \
        python -B -m pytest -p no:cacheprovider --quiet integration-tests/openapi

# Judge the histories of the Rust, Python and JavaScript clients under faults (needs Python and Node.js)
[group('single suites')]
clients-proof SEED="1": _python-client _javascript-client _programs
    TRANDB_SEED={{ SEED }} {{ integration }} --include-ignored --show-output --test-threads 2 drivers::

# Run the table of network cases with all clients and the command (needs Linux, Node.js, cc and openssl)
[group('single suites')]
networks-test *ARGUMENTS: _python-client _programs
    {{ build_as_for_tests }} --example network_caller
    {{ in_python }} cd integration-tests/networks && python -B -m pytest "$@"

# Run `trandb verify` against etcd and Redis (needs etcd-server and redis-server)
[group('tests of the tests')]
verify-others: _programs
    {{ build_as_for_tests }} --bin trandb-check
    {{ integration }} --ignored verify::

# Build the published crates alone, and a program that gets them from git
[group('publishing')]
packages: _programs
    {{ integration }} --ignored --test-threads 1 packages::

# Run the simulated clients with one SEED, and print its scenario and trace
[group('simulations and searches')]
sim SEED:
    TRANDB_SEED={{ SEED }} {{ integration }} --exact simulation::seeds::any --nocapture

# Run the simulated clients with N seeds of each workload
[group('simulations and searches')]
sim-many N:
    TRANDB_SEEDS={{ N }} {{ integration }} --include-ignored simulation::seeds:: --nocapture

# Run nodes and transactions in the simulated network with N seeds of each kind
[group('simulations and searches')]
cluster-sim N="20" *NAME:
    @TRANDB_SEEDS={{ N }} integration-tests/simulation/run "replication cluster_simulation" {{ NAME }}

# The same without transactions, which takes half the time
[group('simulations and searches')]
node-sim N="20" *NAME:
    @TRANDB_SEEDS={{ N }} integration-tests/simulation/run replication {{ NAME }}

# The same with transactions alone
[group('simulations and searches')]
transaction-sim N="20" *NAME:
    @TRANDB_SEEDS={{ N }} integration-tests/simulation/run cluster_simulation {{ NAME }}

# Run nodes in the simulated network with one SEED, and print its plan
[group('simulations and searches')]
cluster-sim-seed SEED:
    TRANDB_SEED={{ SEED }} just cluster-sim 1 random_faults

# Search with fresh seeds for about SECONDS, and report; a SEED repeats the search; `--only LAYER` chooses
[group('simulations and searches')]
soak SECONDS="3600" *ARGUMENTS:
    {{ build_as_for_tests }} --profile {{ search_profile }} --bin trandb-soak
    {{ target_dir }}/{{ if search_profile == "dev" { "debug" } else { search_profile } }}/trandb-soak {{ SECONDS }} {{ ARGUMENTS }}

alias prove := soak

# Run the tests that need only Rust, and print what they cover; fails where a crate is under 90 %
[group('tests of the tests')]
coverage:
    .ci/coverage 90 common engine database local http security server client

# Print the lines of the server that random programs never reach
[group('tests of the tests')]
coverage-of-programs:
    .ci/coverage --programs engine database local cluster

# Run the locks of the server under thousands of schedules; NAME picks scenarios
[group('single suites')]
interleavings *NAME:
    cargo test --workspace --locked --features trandb-http/shuttle --test interleavings -- {{ NAME }}

# Upgrade a cluster under load from the release at COMMIT, downgrade it, and upgrade it again
[group('single suites')]
upgrade-test COMMIT=last_release: (_release-server COMMIT) _programs
    TRANDB_PREVIOUS=$(realpath {{ previous }}/trandb-server-{{ COMMIT }}) \
        {{ integration }} --ignored --nocapture cluster::upgrade::previous_release

# Break the product in a sample of small ways, and print the share that the tests catch; `just mutants engine --sample 100`, `just mutants --since main`
[group('tests of the tests')]
mutants *ARGUMENTS:
    command -v cargo-mutants >/dev/null || cargo install --locked --version 27.1.0 cargo-mutants
    just planted --only mutants --woven-only --mutants "$@"

# Explore the large models of transactions, some minutes each
[group('simulations and searches')]
prove-transactions:
    cargo test --profile checked -p trandb-engine --test engine -- --ignored --nocapture transactions::model::

# Fuzz every target with RUNS inputs, the same ones each time; a finding is kept in fuzz/artifacts
[group('simulations and searches')]
fuzz RUNS="10000": _fuzz-targets
    #!/usr/bin/env bash
    set -euo pipefail
    # New inputs are dropped: a run that began with them would draw others.
    found=$(mktemp -d)
    trap 'rm -rf "$found"' EXIT
    cargo fuzz list | xargs -P "$(getconf _NPROCESSORS_ONLN)" -I TARGET \
        just _fuzz-target TARGET "$found/TARGET" -runs={{ RUNS }} -seed=1

_fuzz-targets:
    cargo fuzz build --sanitizer none

# Fuzz TARGET, beginning with the stored inputs and those in FOUND, which also takes new ones
_fuzz-target TARGET FOUND *FLAGS:
    #!/usr/bin/env bash
    set -euo pipefail
    mkdir -p "{{ FOUND }}"
    # As a sorted list: libFuzzer reads a folder in the order of the file system, and draws from that.
    stored=$(find fuzz/corpus/{{ TARGET }} fuzz/regressions/{{ TARGET }} -type f | LC_ALL=C sort | paste -sd,)
    shift 2
    cargo fuzz run --sanitizer none {{ TARGET }} "{{ FOUND }}" -- \
        -seed_inputs="$stored" -timeout=60 -print_final_stats=1 -verbosity=0 "$@"

# Plant bugs into a copy of the code and fail if a test misses one; `just planted --list`: which
[group('tests of the tests')]
planted *ARGUMENTS:
    {{ build_as_for_tests }} --bin trandb-planted
    {{ target_dir }}/debug/trandb-planted "$@"

[private]
planted-sample: (planted "commit-waits-below-its-locks" "counter-not-raised-by-delete" "expiry-passes-a-lock" \
    "range-insert-passes-the-lock" "read-passes-a-prepared-write" "session-revived-by-a-renewal" "snapshot-of-two-moments" \
    "split-drops-a-delete" "tx-answered-before-the-commit" "watch-commit-passes-its-votes")

# Measure against the goals that need nothing installed; `just bench transactions`, `transfers`, `checker`, `cluster`, `partitions`, `disk`, `access`, `keys`, `ranges`, `clients`, `client-failover`, `jobs`, `round-trips`, `server-cost`
[group('benchmarks')]
bench *FLAGS:
    @case "${1-}" in clients | client-failover | jobs | round-trips | server-cost) just "_bench-$1" "${@:2}" ;; *) just _bench-servers "$@" ;; esac

_bench-servers *FLAGS: _bench-build
    {{ shipped }}/trandb-bench "$@"

_bench-server-cost *FLAGS: _static-binary _python-client
    {{ python_tools }}/bin/python -B client/python/bench/server_cost.py --server {{ shipped }}/trandb-server "$@"

# A slower server would raise the clients' CPU time too.
_bench-clients *FLAGS: _static-binary _python-client
    {{ target_dir }}/python-client/bin/python -B client/python/bench/cost.py --server {{ shipped }}/trandb-server "$@"

_bench-client-failover *FLAGS: _static-binary _python-client
    {{ build_as_for_tests }} --bin trandb-driver
    {{ target_dir }}/python-client/bin/python -B client/python/bench/failover.py --server {{ shipped }}/trandb-server \
        --rust-driver {{ target_dir }}/debug/trandb-driver "$@"

_bench-jobs *FLAGS: _static-binary _python-client
    {{ python_tools }}/bin/python -B client/python/bench/jobs.py --server {{ shipped }}/trandb-server "$@"

_bench-round-trips *FLAGS: _static-binary _python-client
    {{ target_dir }}/python-client/bin/python -B client/python/bench/round_trips.py --server {{ shipped }}/trandb-server "$@"

# Measure against Redis, Valkey, memcached, nginx, webdis and etcd, as far as they are installed; `cluster`: three nodes against etcd's
[group('benchmarks')]
bench-peers *FLAGS: _bench-build
    {{ shipped }}/trandb-bench peers "$@"

# Count instructions, allocations, round trips and messages; .ci/counts.txt has the thresholds (needs valgrind)
[group('benchmarks')]
counts: _static-binary (_counts shipped / "trandb-server")

# The counts do not depend on the generator's speed, so it needs no optimized build.
_counts SERVER:
    cargo test --workspace --locked --test it -- --ignored --show-output nodes::counts::
    {{ build_as_for_tests }} --bin trandb-bench
    {{ target_dir }}/debug/trandb-bench counts --server "$1"

# Compare the requests of the load generator with those of the Python and JavaScript clients (needs Node.js)
[group('benchmarks')]
bench-requests-test: _programs _python-client
    TRANDB_SERVER={{ quote(absolute_path(target_dir / "debug/trandb-server")) }} PYTHONDONTWRITEBYTECODE=1 \
        TRANDB_PYTHON={{ quote(python_tools / "bin/python") }} \
        cargo test --workspace --locked --lib -- --ignored generator_sends_the_requests_of_

# The bench by itself: beside it the server would be built with the features that only the bench needs.
_bench-build: _static-binary
    {{ build_as_shipped }} --target {{ host }} -p trandb-bench

# Build the image `trandb` from static binaries made on this machine (needs Docker)
[linux]
[group('build and run')]
image: _static-binary
    docker/build-image {{ shipped }} trandb trandb:test

# Builds the image `trandb:test` from the programs of `cargo test`, which takes seconds
_test-image: _programs
    docker/build-image {{ target_dir }}/debug trandb:test

# Build the image `trandb`; Docker compiles its Linux binaries (needs the internet)
[macos]
[group('build and run')]
image:
    docker build --build-arg SOURCE_COMMIT="$(git rev-parse HEAD)" -t trandb -t trandb:test -f docker/Dockerfile .

# Runs COMMAND with the shipped server in the variable TRANDB_SERVER
_with-shipped-server *COMMAND: _static-binary
    TRANDB_SERVER={{ quote(absolute_path(shipped / "trandb-server")) }} "$@"

_static-binary TARGET=host *FLAGS:
    {{ build_as_shipped }} -p trandb-server -p trandb-cli --target "$@"

# The suites before a tag
[group('publishing')]
publish-check:
    @{{ checks }} publish-check

# Build tarballs, Debian packages, wheels and npm packages into target/dist (needs Debian or Ubuntu, Python and npm); `just dist amd64`: only these
[group('publishing')]
dist *ARCHITECTURES="amd64 arm64":
    #!/usr/bin/env bash
    set -euo pipefail
    .ci/install-packages debhelper
    rm -rf {{ target_dir }}/dist && mkdir -p {{ target_dir }}/dist
    for architecture in {{ ARCHITECTURES }}; do
        case $architecture in
            amd64) cpu=x86_64 ;;
            arm64) cpu=aarch64 ;;
            *) echo "The architectures are amd64 and arm64, not $architecture." >&2 && exit 2 ;;
        esac
        just _static-programs "$architecture" "$cpu"
        just _static-binary {{ host }} -p trandb-dist --bin trandb-dist
        docker/dist/pack "$architecture" "{{ target_dir }}/$cpu-unknown-linux-gnu/shipped" \
            {{ shipped }}/trandb-dist {{ target_dir }}/dist
    done
    just _dist-packages

# Adds the wheels, the npm packages and the checksums to the tarballs in target/dist
_dist-packages: (_python-tools "pack" "--requirement docker/dist/requirements.txt")
    #!/usr/bin/env bash
    set -euo pipefail
    PATH={{ dist_tools }}/pack/bin:$PATH
    dist={{ quote(absolute_path(target_dir / "dist")) }}
    for tarball in "$dist"/*.tar.gz; do docker/dist/repack "$tarball"; done
    (cd client/python && hatchling build --target wheel --directory "$dist")
    npm pack --loglevel warn --pack-destination "$dist" ./client/javascript
    cd "$dist"
    sha256sum trandb* | tee SHA256SUMS

# Builds the three programs for Linux, with a cross compiler if this machine has another CPU
_static-programs ARCHITECTURE CPU:
    #!/usr/bin/env bash
    set -euo pipefail
    target={{ CPU }}-unknown-linux-gnu linker=()
    if [ $target != {{ host }} ]; then
        .ci/install-packages gcc-{{ replace(CPU, "_", "-") }}-linux-gnu libc6-dev-{{ ARCHITECTURE }}-cross
        just _rust-target $target
        linker=(--config "target.$target.linker='{{ CPU }}-linux-gnu-gcc'")
    fi
    just _static-binary $target -p trandb-checker "${linker[@]}"

_rust-target TARGET:
    [ -d "$(rustc --print target-libdir --target {{ TARGET }})" ] || rustup target add {{ TARGET }}

# Build the files of `just dist`, and install them in clean containers (needs Docker and root)
[group('publishing')]
dist-test *ARCHITECTURES="amd64 arm64": (dist ARCHITECTURES) _dist-test

_dist-test *ARGUMENTS: (_python-tools "dist-test" "--requirement docker/dist/tests/requirements.txt")
    .ci/install-packages lintian mmdebstrap
    docker/dist/tests/base-image
    TRANDB_DIST={{ absolute_path(target_dir / "dist") }} \
        {{ dist_tools }}/dist-test/bin/python -B -m pytest -p no:cacheprovider --quiet docker/dist/tests "$@"

# Run the contract against the server for arm64, under qemu-user
[group('publishing')]
arm64-test: (_static-programs "arm64" "aarch64")
    .ci/install-packages qemu-user
    TRANDB_ARM64_SERVER={{ absolute_path(target_dir / "aarch64-unknown-linux-gnu/shipped/trandb-server") }} \
        {{ integration }} --ignored contract::arm64::

# Check on Linux that all crates and tests compile for macOS; FLAGS go to `cargo check`
[group('publishing')]
macos-check *FLAGS: (_rust-target "aarch64-apple-darwin") (_python-tools "zig" "cargo-zigbuild==0.24.0 ziglang==0.17.0")
    # zig compiles the parts in C.
    PATH={{ dist_tools }}/zig/bin:$PATH \
        cargo-zigbuild check --workspace {{ all_targets }} --locked --target aarch64-apple-darwin "$@"

_python-tools NAME PINS:
    [ -x {{ dist_tools }}/{{ NAME }}/bin/pip ] || python3 -m venv {{ dist_tools }}/{{ NAME }}
    {{ dist_tools }}/{{ NAME }}/bin/pip install --quiet --disable-pip-version-check --only-binary :all: --no-compile {{ PINS }}

# Check the AWS stack and the Helm chart; FLAGS go to pytest
[group('single suites')]
cloud-test *FLAGS: _lint-cloud _cloud-tools
    {{ in_cloud }} pytest --quiet --ignore tests/rehearsal "$@"

# Rehearse updates, crashes, scaling and a restore with the settings of the AWS stack (needs Docker)
[group('single suites')]
rehearsal *FLAGS: image _cloud-tools
    {{ in_cloud }} pytest --quiet tests/rehearsal "$@"

# Run the procedures of the Helm chart under a real kubelet and under load (needs Debian, Docker, micromamba and root)
[group('single suites')]
kubelet-test *FLAGS: image (_release-image last_release) _cloud-tools
    .ci/install-kubelet-tools {{ quote(cloud_tools) }}
    {{ build_as_for_tests }} --bin trandb-check
    python3 -B integration-tests/kubelet --previous {{ last_release }} --tools {{ quote(cloud_tools) }} \
        --checker {{ target_dir }}/debug/trandb-check --output {{ target_dir }}/kubelet "$@"

_cloud-tools *FLAGS:
    @.ci/install-cloud-tools {{ quote(cloud_tools) }} "$@"

# Check the dependencies against the RustSec advisories (needs the internet)
[group('publishing')]
audit:
    cargo deny --workspace check --hide-inclusion-graph advisories
