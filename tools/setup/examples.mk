# How the Makefile starts and stops an example, and which build the example runs.

# A make without this one's flags. `make -n` runs each line that names $(MAKE) itself, and this make would lack the -n.
FRESH_MAKE = env MAKEFLAGS= $(MAKE)
# The first port of an example, e.g.  make six-node PORT=8000. A PORT in the environment is meant for other programs.
FIRST_PORT = $(if $(filter command line,$(origin PORT)),$(PORT))
MAKE_COMPILED = $(FRESH_MAKE) VENV=$(VENV) COMPILED=$(COMPILED) --no-print-directory compiled
# An example runs the compiled build if that is up to date, else the mixed build, and the Python build if that fails.
# HASHSLOT_COMPILE=1 makes the compiled build first, and 0 chooses the Python build.
start-example = \
	if [ "$(HASHSLOT_COMPILE)" != 0 ] && [ -e $(COMPILED)/.done ] && $(MAKE_COMPILED) --question; then \
		export PYTHONPATH="$(abspath $(COMPILED))"; \
	elif tools/setup/can-compile $(BIN)/python; then \
		if [ -n "$(filter-out 0,$(HASHSLOT_COMPILE))" ] && $(MAKE_COMPILED); then \
			export PYTHONPATH="$(abspath $(COMPILED))"; \
		elif $(BIN)/python tools/setup/make-mixed-build $(MIXED); then \
			export PYTHONPATH="$(abspath $(MIXED))"; \
			[ ! -e $(COMPILED)/.done ] || echo "$(COMPILED) is older than the source." >&2; \
			echo "For the faster compiled build: make compiled $@-stop $@" >&2; \
		fi; \
	fi; \
	$(BIN)/python examples/$(1) start $(FIRST_PORT)
# Stopping needs no installed package, so any Python will do if .venv is gone.
stop-example = python=$(BIN)/python; [ -x "$$python" ] || python=$$(tools/setup/find-python); \
	[ -z "$$python" ] || "$$python" examples/$(1)
