# What people and CI run. `make deps` (part of the others) installs what a fresh Debian
# machine lacks; with everything there it does nothing.

CARGO ?= cargo
BENCH := target/release/shardline-bench
BENCH_FLAGS ?=
# With a value, the program that BENCH names is measured as it is.
BENCH_BUILT ?=
BUDGET ?= budgets.json
BUDGET_FLAGS ?=
DEMO_FLAGS ?=
DEMO_BUILD ?= --release -p shardline-console
DEMO_PROGRAM ?= target/release/shardline
CLIENTS := target/clients

.PHONY: demo test test-clients test-console check bench bench-smoke bench-micro bench-build budget console console-packages package guided deps \
	deps-tests deps-clients deps-console deps-bench build clients

demo: deps ## a running cluster with a small bank, and lines to paste
	$(CARGO) build --locked $(DEMO_BUILD)
	$(DEMO_PROGRAM) up --demo $(DEMO_FLAGS)

build:
	$(CARGO) build --locked --workspace

test: deps-tests build ## everything but the drivers of other languages
	RUST_TEST_THREADS=$${RUST_TEST_THREADS:-$$(($$(nproc) * 3 / 2))} $(CARGO) test --locked --workspace --lib --bins --tests --no-fail-fast

test-clients: deps-clients build clients ## drivers of many languages, with TLS and without
	$(CARGO) test --locked --workspace --features shardline-tests/languages --test clients

test-console: deps-console build console-packages ## the web console in a real browser; pictures in target/console
	cd console/web && npm run types --silent
	cd tests/console && npm test --silent

console: deps-console console-packages ## console/web/dist, which is committed: cargo alone needs no Node
	cd console/web && npm run build --silent

check: ## the quick part: format, lints, unit, golden, property, tidy
	$(CARGO) fmt --all --check
	$(CARGO) clippy --locked --workspace --all-targets -- -D warnings
	$(CARGO) test --locked --workspace --exclude shardline-tests
	$(CARGO) test --locked -p shardline-tests --lib --test tidy

package: ## a release in target/package: archive and Debian package
	$(CARGO) build --locked --release -p shardline-console
	console/packaging/package.sh

guided: deps-bench ## target/guided/shardline, built by its own profile: an hour of processor time
	benchmarks/guided.sh

bench: deps-bench bench-build ## beside the peers, into benchmarks/results: under 40 minutes
	$(BENCH) run --results benchmarks/results $(BENCH_FLAGS)
	$(BENCH) idle --results benchmarks/results
	$(BENCH) scaling --results benchmarks/results
	$(BENCH) transactions --results benchmarks/results
	$(BENCH) moves --results benchmarks/results

bench-smoke: deps-bench bench-build ## a short run: does everything still answer
	$(BENCH) run --smoke
	$(BENCH) idle --smoke
	$(BENCH) scaling --smoke
	$(BENCH) transactions --smoke
	$(BENCH) moves --smoke

bench-micro: ## of the parts alone
	$(CARGO) bench --locked -p shardline-benchmarks

budget: deps-tests bench-build ## instructions of the hot paths against their record
	$(BENCH) budget --check --file benchmarks/$(BUDGET) $(BUDGET_FLAGS)

# One after the other: the measured binary must be the one that users build.
bench-build:
ifeq ($(BENCH_BUILT),)
	$(CARGO) build --release --locked -p shardline-console
	$(CARGO) build --release --locked -p shardline-benchmarks --bin shardline-bench
endif

console-packages:
	cd console/web && npm ci --silent --no-audit --no-fund
	cd tests/console && npm ci --silent --no-audit --no-fund

clients: $(CLIENTS)/venv/ready $(CLIENTS)/venv-schema/ready $(CLIENTS)/go-client $(CLIENTS)/c-client \
	$(CLIENTS)/django/source $(CLIENTS)/mysqlclient/source $(CLIENTS)/go-driver-tests $(CLIENTS)/go-orm $(CLIENTS)/java/Orm.class
	cd tests/clients/node && npm ci --silent --no-audit --no-fund
	CARGO_TARGET_DIR=$(CLIENTS)/sqlx $(CARGO) build --locked --manifest-path tests/clients/sqlx/Cargo.toml

$(CLIENTS)/venv/ready: tests/clients/python/requirements.txt
	python3 -m venv $(CLIENTS)/venv
	$(CLIENTS)/venv/bin/pip install --quiet -r $<
	touch $@

$(CLIENTS)/venv-schema/ready: tests/clients/schema/requirements.txt
	python3 -m venv $(CLIENTS)/venv-schema
	$(CLIENTS)/venv-schema/bin/pip install --quiet -r $<
	touch $@

$(CLIENTS)/venv-suites/ready: tests/clients/suites.txt
	python3 -m venv $(CLIENTS)/venv-suites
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

$(CLIENTS)/java/Orm.class: tests/clients/java/Orm.java tests/clients/java/pom.xml
	mvn --quiet --batch-mode --file tests/clients/java/pom.xml dependency:copy-dependencies \
		-DoutputDirectory="$(CURDIR)/$(CLIENTS)/java/jars"
	javac -Xlint -d $(CLIENTS)/java -cp "$(CLIENTS)/java/jars/*" tests/clients/java/Orm.java

$(CLIENTS)/c-client: tests/clients/c/client.c
	mkdir -p $(CLIENTS)
	$(CC) -Wall -Wextra -o $@ $< $$(mariadb_config --cflags --libs)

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
