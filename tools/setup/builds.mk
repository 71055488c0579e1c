# The virtual environment and the builds, on which the Makefile's targets depend.

# pip with the pinned versions. .ci/use-pins explains the variables.
PINS := $(wildcard constraints.txt)
PIP = PIP_CONSTRAINT=$(PINS) PIP_BUILD_CONSTRAINT=$(PINS) $(BIN)/python -m pip

# The compiled build; see setup.py. Tests and benchmarks find it through HASHSLOT_PACKAGE.
COMPILED := build/compiled
# The same without the compiler's optimisation, for `make test-all` only.
TEST_BUILD := build/test-build
# The same with all of the compiler's optimisation, as in the wheels, for `make bench` only.
BENCH_BUILD := $(VENV)/optimised
# The build that pip compiles, which `make bench` measures beside it.
BENCH_PIP_BUILD := $(VENV)/compiled
# The Python build with the C of cluster/base/native, which compiles in seconds. The examples run it by default.
MIXED := build/mixed
# A build also holds copies of the package's other files, such as the Lua sandbox and the command tables.
files-in = $(shell find $(1) \( -name __pycache__ -o -name '*.egg-info' -o -name '.*' \) -prune -o -type f -print 2>/dev/null)
SOURCES := setup.py $(wildcard tools/setup/*.py) pyproject.toml $(PINS) $(call files-in,cluster)

# An environment names its own path and the checkout's, so it breaks in a renamed checkout, and runs the original in a copy.
MOVED_VENV := $(shell sed -n 's|^command = .* -m venv [^/]*||p' $(VENV)/pyvenv.cfg 2>/dev/null | \
	while read -r path; do [ "$$path" -ef $(VENV) ] || echo yes; done)
ifeq ($(MOVED_VENV),)
$(BIN)/python:
	@sh tools/setup/make-venv "$(PYTHON)" $(VENV)
else
.PHONY: $(BIN)/python
$(BIN)/python:
	@echo "$(VENV) was created before this checkout was moved or copied. Remove it, and make creates it again: rm -rf $(VENV)" >&2
	@exit 1
endif

# What the examples run: the package, and redis-py for the client. They import few of the libraries' modules, so pip
# writes no bytecode. With the user's HASHSLOT_COMPILE=1, pip would compile the package inside the checkout.
$(VENV)/.runtime: pyproject.toml $(PINS) | $(BIN)/python
	HASHSLOT_COMPILE=0 $(PIP) install --quiet --disable-pip-version-check --no-compile -e . 'redis>=5'
	@touch $@

# What checks/release/scripts/make-wheels runs: the extra `wheels`, without the package.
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

# The wheel that a release publishes for this machine, installed for the steps that test it.
build/wheel/.done: $(SOURCES) README.md MANIFEST.in $(call files-in,hashslot tools kit) checks/release/scripts/make-wheels | $(BIN)/python
	@rm -rf $(@D)
	@checks/release/scripts/make-wheels $(BIN)/python
	$(PIP) install --quiet --disable-pip-version-check --no-deps --target $(@D) --no-index --find-links dist hashslot
	@touch $@

# .ci/run starts this build early.
test-build: $(TEST_BUILD)/.done

$(TEST_BUILD)/.done: $(SOURCES) | $(BIN)/python
	@rm -rf $(TEST_BUILD)
	@.ci/install-build $(BIN)/python $(TEST_BUILD) 0
	@touch $@

$(BENCH_BUILD)/.done: $(SOURCES) | $(BIN)/python
	@rm -rf $(BENCH_BUILD)
	@.ci/install-build $(BIN)/python $(BENCH_BUILD) 2
	@touch $@
