# What people and CI run; docs/internals/testing.md describes the tests. Each target installs the Debian
# packages that it lacks, and names the toolchains that are missing or too old.

CARGO ?= cargo
# The release profile with a short build time. Packages and `make bench` use the plain one.
QUICK := --release --config .cargo/quick.toml
BENCH := target/release/shardline-bench
BENCH_PROFILE := --release
BENCH_FLAGS ?=
# With a value, the program that BENCH names is measured as it is.
BENCH_BUILT ?=
BUDGET ?= budgets.json
BUDGET_FLAGS ?=
DEMO_FLAGS ?=
DEMO_BUILD ?= $(QUICK) -p shardline-console
DEMO_PROGRAM ?= target/release/shardline
CLIENTS := target/clients
PARTS := system packets mysql mariadb-11.8 copies soak deploy upgrade clients schemas console release
# Clippy compiles this workspace's crates for the tests, so one pass builds and lints them.
LINTED := CARGO=$(CARGO) RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/.ci/clippy

.PHONY: demo test test-full $(PARTS:%=test-%) check lint bench bench-smoke bench-micro bench-build budget \
	console package guided deps deps-tests deps-clients deps-console deps-bench build clients \
	build-tests prepare-tests

demo: deps ## start a demo cluster with sample bank data and print example commands
	$(CARGO) build --locked $(DEMO_BUILD)
	$(DEMO_PROGRAM) up --demo $(DEMO_FLAGS)

build:
	$(CARGO) build --locked --workspace

test: ## CI tests
	.ci/dependencies build
	$(MAKE) -j2 build-tests prepare-tests
	$(LINTED) tests/run.py gate
	cd tests/console && node --test --test-reporter=spec smoke.test.mjs
	tests/demo.sh target/debug/shardline

build-tests:
	MAKEFLAGS= MFLAGS= $(LINTED) tests/run.py --build

# Runs beside the compiler, since it mostly waits for downloads.
prepare-tests:
	$(MAKE) -j1 deps-tests lint tests/clients/node/node_modules/ready tests/console/node_modules/ready

test-full: ## run the suites that `make test` omits, unless they have passed on this commit
	MAKE="$(MAKE)" tests/full.sh $(PARTS)

test-system test-packets test-soak: test-%: deps-tests
	$(LINTED) tests/run.py $*

test-mysql test-mariadb-11.8 test-schemas: test-%: deps-tests
	.ci/dependencies $*
	$(LINTED) tests/run.py $*

test-copies: deps-tests
	.ci/dependencies mysql mariadb-11.8
	$(LINTED) tests/run.py copies

test-deploy:
	.ci/dependencies server tests hosts
	$(LINTED) tests/run.py deploy

test-upgrade:
	.ci/dependencies server tests hosts
	tests/formats/record/build-released.sh
	$(LINTED) tests/run.py upgrade

test-clients: deps-clients clients
	$(LINTED) tests/run.py clients

test-console: deps-console console/web/node_modules/ready tests/console/node_modules/ready
	.ci/dependencies integrations
	$(LINTED) $(CARGO) test --locked --workspace --no-run --test system
	cd tests/console && npm test --silent

test-release: deps-bench ## test the release build, which has no fault points
	! $(CARGO) tree --locked -p shardline-console -e normal,features | grep fault-points
	$(CARGO) clippy --locked -p shardline-console -- -D warnings
	$(MAKE) -j1 budget bench-smoke
	tests/demo.sh target/release/shardline

console: deps-console console/web/node_modules/ready ## rebuild console/web/dist
	cd console/web && npm run build --silent

check: lint ## run the fast part of `make test`: format, lints, unit, golden, property, tidy
	$(LINTED) tests/run.py check

lint: deps-console target/lint/ready .ci/lint/node_modules/ready console/web/node_modules/ready
	$(CARGO) fmt --all --check
	cd console/web && npm run types --silent
	.ci/lint/run

package: ## build the release archive and Debian package in target/package
	$(CARGO) build --locked --release -p shardline-console
	console/packaging/package.sh

guided: deps-bench ## build target/guided/shardline with profile-guided optimization (1 CPU hour)
	benchmarks/guided.sh

bench: deps-bench bench-build ## benchmark against peers into target/bench (about 1 hour)
	$(BENCH) run --results target/bench $(BENCH_FLAGS)
	$(BENCH) idle --results target/bench
	$(BENCH) scaling --results target/bench
	$(BENCH) transactions --results target/bench
	$(BENCH) contention --results target/bench
	$(BENCH) interference --results target/bench
	$(BENCH) binlog --results target/bench
	$(BENCH) import --results target/bench
	$(BENCH) policies --results target/bench
	$(BENCH) tpcc --results target/bench
	$(BENCH) statements --results target/bench
	$(BENCH) tpch --results target/bench
	$(BENCH) moves --results target/bench
	$(BENCH) alter --results target/bench
	$(BENCH) growth --results target/bench
	tests/formats/record/build-released.sh --release 91425739
	$(BENCH) copies --results target/bench --baseline target/released/91425739-release/shardline

bench-smoke budget: BENCH_PROFILE := $(QUICK)

bench-smoke: deps-bench bench-build ## run each benchmark briefly to check that it works
	$(BENCH) run --smoke
	$(BENCH) idle --smoke
	$(BENCH) scaling --smoke
	$(BENCH) transactions --smoke
	$(BENCH) contention --smoke
	$(BENCH) interference --smoke
	$(BENCH) binlog --smoke
	$(BENCH) import --smoke
	$(BENCH) policies --smoke
	$(BENCH) tpcc --smoke
	$(BENCH) statements --smoke
	$(BENCH) tpch --smoke
	$(BENCH) moves --smoke
	$(BENCH) alter --smoke
	$(BENCH) growth --smoke
	$(BENCH) copies --smoke

bench-micro: ## run the microbenchmarks
	$(CARGO) bench --locked -p shardline-benchmarks

budget: deps-bench bench-build ## check hot-path instruction counts against their budgets
	$(BENCH) budget --check --file benchmarks/$(BUDGET) $(BUDGET_FLAGS)

# One after the other: the measured binary must be the one that users build. The second command
# names both packages so that the libraries keep their features and are not built again.
bench-build:
ifeq ($(BENCH_BUILT),)
	$(CARGO) build $(BENCH_PROFILE) --locked -p shardline-console
	$(CARGO) build $(BENCH_PROFILE) --locked -p shardline-console -p shardline-benchmarks --bin shardline-bench
endif

%/node_modules/ready: %/package-lock.json | deps-console
	cd $* && npm ci --silent --no-audit --no-fund
	touch $@

target/lint/ready: .ci/lint/requirements.txt .python-version | deps-tests
	python3 -m venv --clear target/lint
	target/lint/bin/pip install --quiet --disable-pip-version-check -r $<
	touch $@

clients: $(CLIENTS)/venv/ready $(CLIENTS)/venv-schema/ready $(CLIENTS)/go-client $(CLIENTS)/c-client \
	$(CLIENTS)/django/source $(CLIENTS)/mysqlclient/source $(CLIENTS)/go-driver-tests $(CLIENTS)/go-orm $(CLIENTS)/java/Orm.class \
	$(CLIENTS)/debezium/Follow.class tests/clients/node/node_modules/ready
	CARGO_TARGET_DIR=$(CLIENTS)/sqlx $(CARGO) build --locked --manifest-path tests/clients/sqlx/Cargo.toml

$(CLIENTS)/venv/ready: tests/clients/python/requirements.txt .python-version
	python3 -m venv --clear $(CLIENTS)/venv
	$(CLIENTS)/venv/bin/pip install --quiet -r $<
	touch $@

$(CLIENTS)/venv-schema/ready: tests/clients/schema/requirements.txt .python-version
	python3 -m venv --clear $(CLIENTS)/venv-schema
	$(CLIENTS)/venv-schema/bin/pip install --quiet -r $<
	touch $@

$(CLIENTS)/venv-suites/ready: tests/clients/suites.txt .python-version
	python3 -m venv --clear $(CLIENTS)/venv-suites
	$(CLIENTS)/venv-suites/bin/pip install --quiet -r $<
	touch $@

# Their own tests come with their sources alone.
$(CLIENTS)/%/source: $(CLIENTS)/venv-suites/ready
	rm -rf $(@D) && mkdir -p $(@D)
	$(CLIENTS)/venv-suites/bin/pip download --quiet --no-deps --no-binary :all: -d $(@D) \
		"$$(grep -i '^$*==' tests/clients/suites.txt)"
	tar -xzf $(@D)/*.tar.gz -C $(@D) --strip-components=1
	touch $@

$(CLIENTS)/go-driver-tests: tests/clients/go/go.mod
	cd tests/clients/go && go test -c -buildvcs=false -o ../../../$@ github.com/go-sql-driver/mysql

$(CLIENTS)/go-client: tests/clients/go/main.go tests/clients/go/go.mod
	cd tests/clients/go && go build -buildvcs=false -o ../../../$@ .

$(CLIENTS)/go-orm: tests/clients/go/gorm/main.go tests/clients/go/go.mod
	cd tests/clients/go && go build -buildvcs=false -o ../../../$@ ./gorm

# The rules below empty their directory first, or an older version's jar would stay on the class path.
COPY_JARS = mvn --quiet --batch-mode enforcer:enforce dependency:copy-dependencies \
	-DoutputDirectory="$(CURDIR)/$(@D)/jars"
JAVAC = javac --release 25 -d $(@D) -cp "$(@D)/jars/*"

$(CLIENTS)/java/Orm.class: tests/clients/java/Orm.java tests/clients/java/pom.xml
	rm -rf $(@D)
	$(COPY_JARS) --file tests/clients/java/pom.xml
	$(JAVAC) -Xlint $<

$(CLIENTS)/debezium/Follow.class: tests/clients/debezium/Follow.java tests/clients/debezium/pom.xml
	rm -rf $(@D)
	$(COPY_JARS) --file tests/clients/debezium/pom.xml
	$(JAVAC) -Xlint:all,-path $<

$(CLIENTS)/c-client: tests/clients/c/client.c
	mkdir -p $(CLIENTS)
	$(CC) -std=c23 -Wall -Wextra -o $@ $< $$(mariadb_config --cflags --libs)

deps:
	.ci/dependencies server

deps-tests:
	.ci/dependencies server tests

deps-bench:
	.ci/dependencies server bench

deps-clients:
	.ci/dependencies server tests clients

deps-console:
	.ci/dependencies server console
