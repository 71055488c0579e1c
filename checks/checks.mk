# The Makefile's targets for the long checks. CHECKS.md has their results.

SEEDS ?= 3000
mutations chaos: MINUTES = 10

# Search for bugs.

simulate: $(VENV)/.development  ## simulate clusters with random faults; MINUTES=5 SEED=0
	$(BIN)/python -m cluster.simulation --for $(MINUTES) --seed $(SEED)

generators: MINUTES = 10
# Run each generator of the simulator, as a release does; MINUTES=10 of CPU time each, SEED=0, ONLY=dense-restarts
generators: $(VENV)/.development
	nice $(BIN)/python -m checks.generators --minutes $(MINUTES) --seed $(SEED) $(ONLY)

# Simulate lasting faults, restarts and restores, and compare with the tables.
fault-matrix: $(VENV)/.development
	$(BIN)/python -m checks.fault_matrix

# Kill, pause and partition real clusters; MINUTES=10 for each random check
chaos: $(VENV)/.development redis
	$(BIN)/python -m checks.chaos --minutes $(MINUTES) --seed $(SEED) $(addprefix --increments ,$(INCREMENTS))
	$(BIN)/python -m checks.routines --minutes $(MINUTES) --seed $(SEED)
	$(BIN)/python -m checks.backups
	$(BIN)/python -m checks.compare
	$(BIN)/python -m checks.tool_faults --seed $(SEED)
	$(BIN)/python -m checks.forming --seed $(SEED)
	$(BIN)/python -m checks.busy_moments

# Fuzz the parsers; MINUTES=5 or INPUTS=1000000, ONLY="rdb acl"
fuzz: $(VENV)/.development
	$(if $(wildcard $(COMPILED)/.done),PYTHONPATH=$(COMPILED):. $(BIN)/python -P,$(BIN)/python) -m tests.fuzz \
		--minutes $(MINUTES) $(addprefix --inputs ,$(INPUTS)) $(if $(ONLY),--only $(ONLY)) \
		$(if $(filter undefined,$(origin INPUT)),,--input "$(INPUT)")

# Run the property tests of all tiers with new random examples.
explore: $(VENV)/.development redis
	$(PYTEST) --tier test --tier test-all --tier release -m hypothesis --hypothesis-profile=explore $(PYTEST_ARGS)

# Compare thousands of random request sequences with redis-server.
compat: $(VENV)/.development redis
	$(BIN)/python -m pytest --hypothesis-profile=compat --timeout=3600 \
		tests/interop/test_differential*.py tests/interop/test_long_double_interop.py $(PYTEST_ARGS)

# Run Redis's Tcl tests; needs tclsh; ONLY="cluster unit/type/set" SOURCE=checkout
redis-suites: $(VENV)/.development redis $(COMPILED)/.done
	HASHSLOT_PACKAGE=$(COMPILED) $(BIN)/python -m checks.redis_suites $(if $(SOURCE),--source "$(SOURCE)") $(ONLY)

# Measure what the tests find.

# Check that the simulator finds each known bug; MINUTES=10
mutations: $(VENV)/.development
	nice $(BIN)/python -m tests.simulation.mutations --minutes $(MINUTES) $(addprefix --only ,$(ONLY)) \
		$(addprefix --jobs ,$(filter-out auto,$(JOBS)))

# Mutate the data-safety conditions and list the survivors; ONLY=bootstrap
conditions: $(VENV)/.testing
	nice $(BIN)/python -m tests.conditions $(ONLY)

# List the data-safety branches that no simulator seed takes; SEEDS=3000
branches: $(VENV)/.development
	$(BIN)/python -m checks.branches $(SEED) $$(($(SEED) + $(SEEDS))) $(addprefix --jobs ,$(filter-out auto,$(JOBS)))

clauses: MINUTES = 1
# Count how often each data-safety clause decides in the dense generators; MINUTES=1 of CPU time each
clauses: $(VENV)/.development
	nice $(BIN)/python -m checks.clauses --minutes $(MINUTES) --seed $(SEED) $(ONLY)

# Count the known bugs of client libraries that simulated tests find.
known-bugs: $(VENV)/.testing
	$(BIN)/python -m checks.known_bugs

simulated-examples: SEEDS = 1000
# Find the bugs in examples/simulated and verify their fixes; SEEDS=1000
simulated-examples: $(VENV)/.testing
	PYTHONHASHSEED=0 $(BIN)/python -m pytest -n $(JOBS) --durations=5 --hashslot-seeds=$(SEEDS) examples/simulated $(PYTEST_ARGS)

# Single steps of a release. checks/release/steps.py lists all of them.

# Build and run the Dockerfile's three images. With Docker they stay, tagged `local`, and with the version unless built on stand-ins.
images: $(VENV)/.testing
	$(BIN)/python -m checks.images

# Test the images and Compose files on a Docker engine; ONLY="six-node guide", TAG=local to skip the build
test-containers: $(VENV)/.development
	$(BIN)/python -m checks.containers $(addprefix --tag ,$(TAG)) $(ONLY)

# Build and check all that goes to PyPI, in dist/; REPOSITORY_URL=https://github.com/OWNER/NAME
dist: | $(BIN)/python
	$(if $(REPOSITORY_URL),,$(error make dist needs REPOSITORY_URL, for the links of the README on PyPI))
	@checks/release/scripts/make-wheels --release $(BIN)/python $(MORE_PYTHONS)
	@MORE_PYTHONS="$(MORE_PYTHONS)" checks/release/scripts/test-wheels
	@checks/release/scripts/make-sdists dist/*.whl

# Run tests/interop and tests/chaos against the optimised compiled build.
test-compiled: $(VENV)/.development redis $(COMPILED)/.done
	HASHSLOT_PACKAGE=$(COMPILED) $(PYTEST) --only-servers tests/interop tests/chaos $(PYTEST_ARGS)

# Test rolling upgrades from the last release under load.
test-upgrade: $(VENV)/.development
	$(BIN)/python -m checks.upgrade

# Test the Kubernetes example through updates and faults; ONLY="update lost-zone"
test-kubernetes: $(VENV)/.development
	$(BIN)/python -m checks.kubernetes $(ONLY)

# Run the whole tier `release`: most slow tests, installation, the trace viewer in Chromium.
test-packaging: $(VENV)/.development redis
	@checks/release/scripts/install-browser
	$(PYTEST) --tier release $(PYTEST_ARGS)

# Test other client libraries, and job queues in the simulator; ONLY=npm for those from npm, ONLY=pypi for the rest
test-clients: $(VENV)/.development
	@ONLY="$(ONLY)" checks/release/scripts/test-clients $(PYTEST_ARGS)

# Install and check each wheel in dist/ on its platform, without a compiler.
test-wheels: | $(BIN)/python
	@MORE_PYTHONS="$(MORE_PYTHONS)" checks/release/scripts/test-wheels

# Test the C code with gcc's address sanitizer. Such a build has no slabs and writes to pages of its own, so two tests do not apply.
test-sanitizer: $(VENV)/.development
	CC="gcc -g -fsanitize=address" LD_PRELOAD="$$(gcc -print-file-name=libasan.so) $$(gcc -print-file-name=libstdc++.so)" \
		ASAN_OPTIONS=detect_leaks=0 PYTHONMALLOC=malloc $(BIN)/python -m pytest --capture=sys --hypothesis-profile=quick \
		--deselect tests/base/native/test_table.py::test_slabs_fit_the_size_class_of_4_kb \
		--deselect tests/base/native/test_table.py::test_an_eviction_after_a_fork_copies_few_pages \
		tests/base/native tests/store/keyspace/test_packed.py tests/store/persistence/test_kernel.py tests/store/persistence/test_lzf.py \
		tests/commands/test_existence.py tests/node/migration/test_import_stream.py \
		tests/store/scripting/test_libraries_in_c.py tests/store/scripting/test_json_in_c.py tests/store/scripting/test_script_sandbox.py $(PYTEST_ARGS)
