# What a developer types; CONTRIBUTING.md says when.  `make test` is the README's second command.

PYTHON ?= python3
VENV ?= .venv

INPUTS ?= 100000
SEEDS ?= 300
MINUTES ?= 10

.PHONY: develop check test quick fuzz differential models reached soak docs build clean

develop:            ## an editable install with everything a developer needs
	$(PYTHON) -m venv $(VENV)
	$(VENV)/bin/pip install -e '.[test,dev,docs]'

check:              ## style, types, layers
	ruff check .
	mypy
	lint-imports

quick:              ## the tests that need no cluster
	pytest -m 'not cluster'

fuzz:               ## mutated messages, lines, records and snapshots: `make fuzz INPUTS=10000000` for each decoder
	python -m tests.fuzz --inputs $(INPUTS)

differential:       ## generated programs on a process pool and on Executors: `make differential MINUTES=30`
	python -m tests.differential --minutes $(MINUTES)

models:             ## the large configurations of the Promela models; needs spin
	python -m tests.models

reached:            ## which lines of coordinator, client and submitter run under SEEDS seeds of the simulator
	coverage run -m tasksprint sim --seeds $(SEEDS)
	coverage report --sort=cover

soak:               ## hosts that lose power and network while jobs run: `make soak MINUTES=120`, as root
	python -m tests.soak --minutes $(MINUTES)

test:
	python3 -m venv --clear .venv-test && .venv-test/bin/pip install '.[test]' && .venv-test/bin/pytest -n auto

docs:               ## the documentation as a site, in build/site; a warning is an error
	sphinx-build -q -W --keep-going -j auto -c docs . build/site

build:              ## sdist and wheel, in dist/
	$(PYTHON) -m build

clean:
	rm -rf build dist .venv-test src/*.egg-info
	rm -f src/_native/genome.c src/_native/nonce.c src/_native/pieces.c src/_native/syncer.c src/_native/nonce_generated_*.h src/_native/*.html src/tasksprint/native/*.so
