# Each target installs what it needs. `make` alone lists the targets.

PYTHON ?= $(shell .ci/find-python)
VENV := .venv
BIN := $(VENV)/bin
# pip with the pinned versions. .ci/use-pins explains the variables.
PINS := $(wildcard constraints.txt)
PIP = PIP_CONSTRAINT=$(PINS) PIP_BUILD_CONSTRAINT=$(PINS) $(BIN)/python -m pip
# The number of test processes. With auto, tests/support/tiers.py chooses by the number of cores.
JOBS ?= auto
# Extra arguments for pytest, e.g.  make test PYTEST_ARGS="-k failover -x"
PYTEST_ARGS ?=
PYTEST = $(BIN)/python -m pytest -n $(JOBS) --dist loadfile --no-loadscope-reorder
RELEASE_TESTS := test-lowest test-platforms test-packaging test-pythons test-sanitizer test-clients test-upgrade test-kubernetes test-python-build
RELEASE_COMPUTING := mutations fuzz-wheel simulate fault-matrix
# A make without this one's flags. `make -n` runs each line that names $(MAKE) itself, and this make would lack the -n.
FRESH_MAKE = env MAKEFLAGS= $(MAKE)
# Tests start Python hundreds of times. Without cached bytecode, each start would compile all that it imports.
unexport PYTHONDONTWRITEBYTECODE

# How long to simulate or to fuzz, and the first seed, e.g.  make simulate MINUTES=1 SEED=1000
MINUTES ?= 5
SEED ?= 0
SEEDS ?= 3000
# The mutations to try, e.g.  make mutations ONLY="vote-before-disk second-vote"
ONLY ?=
mutations chaos: MINUTES = 10
# Other Pythons that get a wheel for this machine's system, e.g.  make release MORE_PYTHONS="python3.12 python3.13"
MORE_PYTHONS ?=

# The compiled build; see setup.py. Tests and benchmarks find it through HASHSLOT_PACKAGE.
COMPILED := build/compiled
# The same without the compiler's optimisation, for `make test-all` only.
TEST_BUILD := build/test-build
# The same with all of the compiler's optimisation, as in the wheels, for `make bench` only.
BENCH_BUILD := $(VENV)/optimised
# The build that pip compiles, which `make bench` measures beside it.
BENCH_PIP_BUILD := $(VENV)/compiled
SOURCES := setup.py pyproject.toml $(PINS) $(shell find cluster -name '*.py' -o -name '*.[ch]')
install-wheel = $(PIP) install --quiet --disable-pip-version-check --no-deps --target $(1) \
	--no-index --find-links dist hashslot && touch $(1)/.done

# The first port of an example, e.g.  make six-node PORT=8000. A PORT in the environment is meant for other programs.
FIRST_PORT = $(if $(filter command line,$(origin PORT)),$(PORT))
MAKE_COMPILED = $(FRESH_MAKE) VENV=$(VENV) COMPILED=$(COMPILED) --no-print-directory compiled
# An example runs the compiled build if that is up to date. HASHSLOT_COMPILE=1 compiles first, and 0 ignores that build.
start-example = \
	if [ "$(HASHSLOT_COMPILE)" != 0 ] && [ -e $(COMPILED)/.done ] && $(MAKE_COMPILED) --question; then \
		export PYTHONPATH="$(abspath $(COMPILED))"; \
	elif .ci/can-compile $(BIN)/python; then \
		if [ -n "$(filter-out 0,$(HASHSLOT_COMPILE))" ] && $(MAKE_COMPILED); then \
			export PYTHONPATH="$(abspath $(COMPILED))"; \
		else \
			[ ! -e $(COMPILED)/.done ] || echo "$(COMPILED) is older than the source." >&2; \
			echo "For the faster compiled build: make compiled $@-stop $@" >&2; \
		fi; \
	fi; \
	$(BIN)/python examples/$(1) start $(FIRST_PORT)

.DEFAULT_GOAL := help
# Every target with a plain name is phony, so a directory such as docs/ does not hide it.
.PHONY: $(shell sed -n 's/^\([a-z][a-z-]*\):.*/\1/p' $(firstword $(MAKEFILE_LIST)))

# A line that starts with ##@ is a heading of the help, and ## after a target is its description.
help:
	@awk -F ':.*## ' '/^##@ / { printf "%s%s:\n", gap, substr($$0, 5); gap = "\n" } \
		/^[a-z-]+:.*## / { printf "  make %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

##@ Run an example on this machine

six-node: $(VENV)/.runtime  ## start a six-node cluster and show what to try next
	@$(call start-example,six-node/six_node.py)

six-node-status: $(VENV)/.runtime  ## show each node's role and slots
	@$(BIN)/python examples/six-node/six_node.py status

six-node-stop:  ## stop the nodes, keeping their data
	@if [ -x $(BIN)/python ]; then $(BIN)/python examples/six-node/six_node.py stop; fi

sentinel: $(VENV)/.runtime  ## start a master, two replicas and three Sentinels
	@$(call start-example,sentinel/sentinel.py)

sentinel-status: $(VENV)/.runtime  ## show each server's role
	@$(BIN)/python examples/sentinel/sentinel.py status

sentinel-stop:  ## stop the servers, keeping their data
	@if [ -x $(BIN)/python ]; then $(BIN)/python examples/sentinel/sentinel.py stop; fi

plain-port: $(VENV)/.runtime  ## start a durable shard for clients without cluster support
	@$(call start-example,plain-port/plain_port.py)

plain-port-status: $(VENV)/.runtime  ## show each node's role
	@$(BIN)/python examples/plain-port/plain_port.py status

plain-port-stop:  ## stop the nodes, keeping their data
	@if [ -x $(BIN)/python ]; then $(BIN)/python examples/plain-port/plain_port.py stop; fi

##@ Build

compiled: $(COMPILED)/.done  ## compile the faster build into build/compiled, as pip does

wheels: | $(BIN)/python  ## build wheels into dist/ for each CPython and cross compiler on this machine
	@.ci/make-wheels

docs: $(VENV)/.docs  ## build the searchable manual into build/site; needs npm once
	$(BIN)/python tools/build_site.py

clean:  ## remove caches, build results and the examples' data
	@if [ -x $(BIN)/python ]; then $(BIN)/python examples/six-node/six_node.py clean; fi
	@if [ -x $(BIN)/python ]; then $(BIN)/python examples/sentinel/sentinel.py clean; fi
	@if [ -x $(BIN)/python ]; then $(BIN)/python examples/plain-port/plain_port.py clean; fi
	rm -rf build dist *.egg-info tools/*.egg-info .mypy_cache .pytest_cache .ruff_cache .import_linter_cache .hypothesis .cache
	find . -path ./$(VENV) -prune -o -name __pycache__ -type d -print | xargs rm -rf

distclean: clean  ## also remove .venv
	rm -rf $(VENV) .venvs venv.nosync

##@ Develop

setup: $(VENV)/.development  ## create .venv with all development dependencies

redis: $(VENV)/.development  ## unpack Redis, Valkey, HAProxy and Prometheus's tools into ~/.cache/hashslot
	@$(BIN)/python -m tests.support.fetch_servers

check: $(VENV)/.development  ## check lint, formatting, types and import directions
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin cluster hashslot tools
	$(BIN)/lint-imports --no-logo

format: $(VENV)/.development  ## format all files and apply ruff's fixes
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

quick: $(VENV)/.testing  ## run the tests of `make test` that start no server
	$(PYTEST) --quick $(addprefix --ignore=tests/,interop chaos hashslot laptop tools) $(PYTEST_ARGS)

test: $(VENV)/.testing  ## run the main tests, in a few minutes; needs neither root nor Redis
	$(PYTEST) $(PYTEST_ARGS)

test-all: $(VENV)/.development redis $(TEST_BUILD)/.done  ## run the remaining tests: real servers, chaos, compiled nodes
	HASHSLOT_PACKAGE=$(TEST_BUILD) $(PYTEST) --tier test-all $(PYTEST_ARGS)

test-build: $(TEST_BUILD)/.done

reference: $(VENV)/.testing  ## regenerate docs/reference/ from commands, directives, options and docstrings
	$(BIN)/python -m tests.docs.generate

picture: $(VENV)/.development  ## redraw the README's picture of `watch`
	$(BIN)/python tools/draw_picture.py docs/pictures/watch.svg

pins: | $(BIN)/python  ## update the pinned versions in constraints.txt; ONLY="trio ruff"
	@.ci/renew-pins $(ONLY)

# .venv may use a slower Python than the machine's best, so each Python gets its own environment and build.
bench:  ## benchmark against redis-server and update the published figures; ONLY=everyday
	@$(MAKE) --no-print-directory VENV=.venvs/bench-$(firstword $(shell echo "$(PYTHON)" | cksum)) bench-in-venv

bench-in-venv: $(VENV)/.development redis
	@if .ci/can-compile $(BIN)/python; then $(MAKE) --no-print-directory $(BENCH_BUILD)/.done $(BENCH_PIP_BUILD)/.done; fi
	@if .ci/can-compile $(BIN)/python 2>/dev/null; then export HASHSLOT_PACKAGE=$(BENCH_BUILD) HASHSLOT_PIP_PACKAGE=$(BENCH_PIP_BUILD); \
		echo "Measuring the compiled build, optimised as for the wheels."; fi; \
	$(BIN)/python -m benchmarks $(ONLY)

##@ Search for bugs

simulate: $(VENV)/.development  ## simulate clusters with random faults; MINUTES=5 SEED=0
	$(BIN)/python -m cluster.simulation --for $(MINUTES) --seed $(SEED)

fault-matrix: $(VENV)/.development  ## simulate lasting faults, restarts and restores, and compare with the tables
	$(BIN)/python -m checks.fault_matrix

chaos: $(VENV)/.development redis  ## kill, pause and partition real clusters; MINUTES=10 for each kind
	$(BIN)/python -m checks.chaos --minutes $(MINUTES)
	$(BIN)/python -m checks.durable_chaos $(addprefix --increments ,$(INCREMENTS))
	$(BIN)/python -m checks.durable_histories --minutes $(MINUTES) --seed $(SEED)
	$(BIN)/python -m checks.routines --minutes $(MINUTES) --seed $(SEED)
	$(BIN)/python -m checks.backups
	$(BIN)/python -m checks.tool_faults --seed $(SEED)
	$(BIN)/python -m checks.forming --seed $(SEED)
	$(BIN)/python -m checks.busy_moments

fuzz: $(VENV)/.development  ## fuzz the parsers; MINUTES=5 or INPUTS=1000000, ONLY="rdb acl"
	$(if $(wildcard $(COMPILED)/.done),PYTHONPATH=$(COMPILED):. $(BIN)/python -P,$(BIN)/python) -m tests.fuzz \
		--minutes $(MINUTES) $(addprefix --inputs ,$(INPUTS)) $(if $(ONLY),--only $(ONLY)) \
		$(if $(filter undefined,$(origin INPUT)),,--input "$(INPUT)")

explore: $(VENV)/.development redis  ## run the tests with new random examples
	$(PYTEST) --tier test --tier test-all --hypothesis-profile=explore $(PYTEST_ARGS)

compat: $(VENV)/.development redis  ## compare thousands of random request sequences with redis-server
	$(BIN)/python -m pytest --hypothesis-profile=compat --timeout=3600 \
		tests/interop/test_differential*.py tests/interop/test_long_double_interop.py $(PYTEST_ARGS)

redis-suites: $(VENV)/.development redis $(COMPILED)/.done  ## run Redis's Tcl tests; needs tclsh; ONLY="cluster unit/type/set" SOURCE=checkout
	HASHSLOT_PACKAGE=$(COMPILED) $(BIN)/python -m checks.redis_suites $(if $(SOURCE),--source "$(SOURCE)") $(ONLY)

##@ Measure what the tests find

mutations: $(VENV)/.development  ## check that the simulator finds each known bug; MINUTES=10
	nice $(BIN)/python -m tests.simulation.mutations --minutes $(MINUTES) $(addprefix --only ,$(ONLY)) \
		$(addprefix --jobs ,$(filter-out auto,$(JOBS)))

conditions: $(VENV)/.testing  ## mutate the data-safety conditions and list the survivors; ONLY=bootstrap
	nice $(BIN)/python -m tests.conditions $(ONLY)

branches: $(VENV)/.development  ## list the data-safety branches that no simulator seed takes; SEEDS=3000
	$(BIN)/python -m checks.branches $(SEED) $$(($(SEED) + $(SEEDS))) $(addprefix --jobs ,$(filter-out auto,$(JOBS)))

known-bugs: $(VENV)/.testing  ## count the known bugs of client libraries that simulated tests find
	$(BIN)/python -m checks.known_bugs

simulated-examples: SEEDS = 1000
simulated-examples: $(VENV)/.testing  ## find the bugs in examples/simulated and verify their fixes; SEEDS=1000
	PYTHONHASHSEED=0 $(BIN)/python -m pytest -n $(JOBS) --durations=5 --hashslot-seeds=$(SEEDS) examples/simulated $(PYTEST_ARGS)

##@ Release

# Only the last two steps run tests with the wheels that are published. fuzz-wheel has installed that of .venv.
release: $(VENV)/.development redis  ## run all that a release needs beyond .ci/run; a skipped test is an error
	CI=true $(MAKE) --keep-going --jobs=2 release-tests release-computing; status=$$?; \
	CI=true $(MAKE) --keep-going test-wheels test-compiled COMPILED=build/wheel && exit $$status

release-tests:
	$(FRESH_MAKE) --keep-going $(RELEASE_TESTS)

# These steps have no timeouts, so they can run on the CPU time that the tests leave.
release-computing:
	nice -n 5 $(FRESH_MAKE) --keep-going --jobs=2 --output-sync=target MINUTES=$(MINUTES) $(RELEASE_COMPUTING)

release-wheels: | $(BIN)/python
	@.ci/make-wheels --release $(BIN)/python $(MORE_PYTHONS)

# Only the compiled build has the parsers in C.
fuzz-wheel: release-wheels
	rm -rf build/wheel
	$(call install-wheel,build/wheel)
	$(MAKE) fuzz COMPILED=build/wheel

test-compiled: $(VENV)/.development redis $(COMPILED)/.done  ## run tests/interop and tests/chaos against the optimised compiled build
	HASHSLOT_PACKAGE=$(COMPILED) $(PYTEST) --only-servers tests/interop tests/chaos $(PYTEST_ARGS)

test-python-build: $(VENV)/.development redis  ## run the server tests of `make test-all` at full size against the Python build
	HASHSLOT_PACKAGE= $(PYTEST) --tier test-all --only-servers --hypothesis-profile=default $(PYTEST_ARGS)

test-plain: test-python-build # Its name in version 0.1.

test-upgrade: $(VENV)/.development  ## test rolling upgrades from the last release under load
	$(BIN)/python -m checks.upgrade

test-kubernetes: $(VENV)/.development  ## test the Kubernetes example through updates and faults; ONLY="update lost-zone"
	$(BIN)/python -m checks.kubernetes $(ONLY)

test-packaging: $(VENV)/.development redis  ## run the tier `release`: installation, more seeds, the trace viewer in Chromium
	@.ci/install-browser
	$(PYTEST) --tier release $(PYTEST_ARGS)

test-clients: $(VENV)/.development  ## test other client libraries, and job queues in the simulator
	@.ci/test-clients $(PYTEST_ARGS)

test-pythons: $(VENV)/.development redis  ## run a subset of the tests with this machine's other Pythons
	@JOBS=$(JOBS) .ci/test-pythons

test-lowest:  ## smoke-test the lowest declared version of every dependency; needs Python 3.11
	@.ci/test-lowest $(PYTEST_ARGS)

test-platforms: $(VENV)/.development  ## test the C code and a node on 64-bit ARM and 32-bit x86, with qemu
	@.ci/test-platforms

test-wheels: | $(BIN)/python  ## install and check each wheel in dist/ on its platform, without a compiler
	@MORE_PYTHONS="$(MORE_PYTHONS)" .ci/test-wheels

test-sanitizer: $(VENV)/.development  ## test the C code with gcc's address sanitizer
	CC="gcc -g -fsanitize=address" LD_PRELOAD="$$(gcc -print-file-name=libasan.so) $$(gcc -print-file-name=libstdc++.so)" \
		ASAN_OPTIONS=detect_leaks=0 PYTHONMALLOC=malloc $(BIN)/python -m pytest --capture=sys --hypothesis-profile=quick \
		tests/native tests/keyspace/test_packed.py tests/persistence/test_kernel.py tests/persistence/test_lzf.py \
		tests/scripting/test_libraries_in_c.py tests/scripting/test_json_in_c.py tests/scripting/test_script_sandbox.py $(PYTEST_ARGS)

# The virtual environment and the builds, which the targets above depend on.

$(BIN)/python:
	@sh .ci/make-venv "$(PYTHON)" $(VENV)

# What the examples run: the package, and redis-py for the client. They import few of the libraries' modules, so pip
# writes no bytecode. With the user's HASHSLOT_COMPILE=1, pip would compile the package inside the checkout.
$(VENV)/.runtime: pyproject.toml $(PINS) | $(BIN)/python
	HASHSLOT_COMPILE=0 $(PIP) install --quiet --disable-pip-version-check --no-compile -e . 'redis>=5'
	@touch $@

# What .ci/make-wheels runs: the extra `wheels`, without the package.
$(VENV)/.wheels: pyproject.toml $(PINS) | $(BIN)/python
	$(BIN)/python -c 'import sys, tomllib; print(*tomllib.load(sys.stdin.buffer)["project"]["optional-dependencies"]["wheels"], sep="\n")' \
		<pyproject.toml >$@.txt
	$(PIP) install --quiet --disable-pip-version-check --no-compile --requirement $@.txt
	@mv $@.txt $@

# Without its cache, pip writes nothing outside the checkout. Python compiles the few modules that the tests import.
$(VENV)/.testing: pyproject.toml $(PINS) | $(BIN)/python
	$(PIP) install --quiet --disable-pip-version-check --no-cache-dir --no-compile -e '.[test]'
	@touch $@

$(VENV)/.docs: pyproject.toml $(PINS) | $(BIN)/python
	$(PIP) install --quiet --disable-pip-version-check -e '.[docs]'
	@touch $@

$(VENV)/.development: pyproject.toml $(PINS) | $(BIN)/python
	$(PIP) install --quiet --disable-pip-version-check -e '.[dev]'
	@touch $@ $(VENV)/.runtime $(VENV)/.wheels $(VENV)/.testing $(VENV)/.docs

$(COMPILED)/.done $(BENCH_PIP_BUILD)/.done: $(SOURCES) | $(BIN)/python
	@rm -rf $(@D)
	@.ci/install-build $(BIN)/python $(@D)
	@touch $@

$(TEST_BUILD)/.done: $(SOURCES) | $(BIN)/python
	@rm -rf $(TEST_BUILD)
	@.ci/install-build $(BIN)/python $(TEST_BUILD) 0
	@touch $@

$(BENCH_BUILD)/.done: $(SOURCES) | $(BIN)/python
	@rm -rf $(BENCH_BUILD)
	@.ci/install-build $(BIN)/python $(BENCH_BUILD) 2
	@touch $@
