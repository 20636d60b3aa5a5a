// The shipped Grafana dashboard and alerting rules, on a Prometheus that scrapes a real cluster.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { sql, start } from "./cluster.mjs";
import { free_port, until } from "./wait.mjs";

const PACKAGING = new URL("../../console/packaging/", import.meta.url).pathname;

test("every panel and every rule has data", async (context) => {
  const cluster = await start();
  context.after(() => cluster.stop());
  const folder = await mkdtemp(join(tmpdir(), "shardline-prometheus-"));
  await writeFile(join(folder, "prometheus.yaml"), JSON.stringify({
    global: { scrape_interval: "1s", evaluation_interval: "1s" },
    rule_files: [`${PACKAGING}prometheus-rules.yaml`],
    scrape_configs: [{ job_name: "shardline", static_configs: [{ targets: [new URL(cluster.origin).host] }] }],
  }));
  const address = `127.0.0.1:${await free_port()}`;
  const child = spawn("prometheus", [`--config.file=${folder}/prometheus.yaml`, `--storage.tsdb.path=${folder}`, `--web.listen-address=${address}`, "--log.level=error"], { stdio: "inherit" });
  const ended = once(child, "exit");
  context.after(async () => {
    child.kill("SIGTERM");
    await ended;
    await rm(folder, { recursive: true });
  });
  const get = async (path) => (await (await fetch(`http://${address}/api/v1/${path}`)).json()).data;
  const has_data = (query) => until(async () => assert.notDeepEqual((await get(`query?query=${encodeURIComponent(query)}`)).result, [], query));

  await cluster.command("rule", "set", "guard", "--action", "block", "--table", "bank.currency");
  assert.match((await sql(cluster.sql_port, "SELECT * FROM currency").done).trouble, /guard/);
  const { panels } = JSON.parse(await readFile(`${PACKAGING}grafana-dashboard.json`, "utf8"));
  assert.equal(panels.length, 10);
  for (const { expr } of panels.flatMap((panel) => panel.targets)) await has_data(expr.replaceAll("$job", "shardline").replaceAll("$__rate_interval", "1m"));

  const { rules } = (await get("rules")).groups[0];
  assert.equal(rules.length, 9);
  for (const rule of rules) {
    assert.equal(rule.state, "inactive", rule.name);
    await has_data(rule.query.replace(/ (>|==) [\d.]+$/, ""));
  }
  const metrics = await (await fetch(`${cluster.origin}/metrics`)).text();
  for (const [, name] of metrics.matchAll(/^# TYPE (\w+)/gm)) assert.match(metrics, new RegExp(`^# HELP ${name} \\w`, "m"));
});
