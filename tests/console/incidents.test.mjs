// Three incidents, each handled in the browser from its alarm; then the forms of the other pages.
import assert from "node:assert/strict";
import { mkdir } from "node:fs/promises";
import { after, before, test } from "node:test";
import { axe, launch, open_page, visit } from "./browser.mjs";
import { sql, start } from "./cluster.mjs";
import { until } from "./wait.mjs";

const PICTURES = new URL("../../target/test-logs/console/pictures/", import.meta.url).pathname;
const STEP_MAX = { timeout: 90_000 };
let cluster;
let browser;
let page;
let faults;

before(async () => {
  [cluster, browser] = await Promise.all([start(), launch()]);
  ({ page, faults } = await open_page(browser, cluster.origin));
  await page.goto(cluster.url);
  await page.locator(".health .sentence").waitFor();
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

async function run(statement) {
  const { code, answer, trouble } = await sql(cluster.sql_port, statement).done;
  assert.equal(code, 0, trouble);
  return answer;
}

async function look(name) {
  assert.deepEqual(await axe(page), []);
  assert.deepEqual(faults.splice(0), []);
  await mkdir(PICTURES, { recursive: true });
  await page.screenshot({ path: `${PICTURES}incident-${name}.png`, fullPage: await page.getByRole("dialog").count() === 0, animations: "disabled" });
}

const press = (name, within = page) => within.getByRole("button", { name, exact: true }).first().click();
const row = (name) => page.getByRole("row", { name }).first();
const fill = (label, text) => page.getByRole("dialog").getByLabel(label, { exact: true }).fill(text);

async function confirm(button) {
  await press(button, page.getByRole("dialog"));
  await page.getByRole("dialog").waitFor({ state: "detached", ...STEP_MAX });
}

/** Two clicks: on Alarms in the navigation, and on the alarm. */
async function follow_alarm(title) {
  await page.getByRole("navigation").getByRole("link", { name: /Alarms/ }).click();
  await page.getByRole("link", { name: title }).first().click(STEP_MAX);
}

test("a fresh demo has only informational findings", async () => {
  const { findings } = JSON.parse(await cluster.command("inspect", "run", "-o", "json"));
  // A disk that is nearly full is a fact about the machine that runs the test.
  assert.deepEqual(findings.filter((one) => one.level !== "low" && one.check !== "disk_full"), []);
});

test("a runaway query is found, explained and limited in four clicks", async (context) => {
  await visit(page, "alarms");
  await press("Edit", row(/statement_runaway/));
  await fill("Threshold", "3");
  await confirm("Save");
  await visit(page, "overview");
  const query = "SELECT COUNT(*) FROM account WHERE BENCHMARK(5000000, MD5(balance)) = 1";
  const runaways = [1, 2].map(() => sql(cluster.sql_port, query));
  context.after(() => runaways.forEach((one) => one.stop()));

  await follow_alarm("Long-running statement");
  await page.getByText("2 running").waitFor();
  await page.getByRole("table", { name: /Execution plan on s/ }).waitFor();
  assert.match(await page.locator("pre.wrapped").innerText(), /BENCHMARK/);
  await look("digest");
  await press("Limit");
  await look("limit");
  await confirm("Apply rule");
  for (const { done } of [...runaways, sql(cluster.sql_port, query)]) assert.match((await done).trouble, /ERROR 1969.*limit-/);
  await until(async () => assert.doesNotMatch(await run("SHOW FULL PROCESSLIST"), /BENCHMARK/));

  await visit(page, "sql/slow");
  await page.getByLabel("Search").fill("benchmark");
  await row(/BENCHMARK/).waitFor();
  const download = page.waitForEvent("download");
  await press("Export CSV");
  assert.match((await download).suggestedFilename(), /\.csv$/);
  await look("slow");
  await visit(page, "sql/rules");
  await look("rules");
  await press("Remove", row(/limit-/));
  await confirm("Remove");
});

test("a lock chain across shards is found and ended", async (context) => {
  await cluster.command("alarm", "rule", "set", "lock_wait", "--limit", "2", "--for-s", "0");
  await run("CREATE TABLE seats (id INT PRIMARY KEY, sold INT) SHARD BY RANGE (id) (VALUES LESS THAN (2) ON s1, VALUES LESS THAN (MAXVALUE) ON s2); INSERT INTO seats VALUES (1, 0), (2, 0)");
  const sell = (id) => `UPDATE seats SET sold = sold + 1 WHERE id = ${id};`;
  const reaches = (text) => until(async () => assert.ok((await run("SHOW FULL PROCESSLIST")).includes(text)));
  const patient = "SET innodb_lock_wait_timeout = 300;";
  const head = sql(cluster.sql_port, `BEGIN; ${sell(1)} DO SLEEP(600)`);
  context.after(head.stop);
  await reaches("SLEEP(600)");
  const middle = sql(cluster.sql_port, `${patient} BEGIN; ${sell(2)} ${sell(1)} COMMIT`);
  await reaches("WHERE id = 1");
  const last = sql(cluster.sql_port, `${patient} ${sell(2)}`);

  await follow_alarm(/lock wait/i);
  await row(/Root blocker.* s1 .* 2 Kill blocker/).waitFor();
  await look("locks");
  await press("Kill blocker", row(/Root blocker/));
  await confirm("Kill session");
  assert.deepEqual([(await middle.done).code, (await last.done).code], [0, 0]);
  assert.equal(await run("SELECT GROUP_CONCAT(sold ORDER BY id) FROM seats"), "1,2");
});

test("a dropped table is restored", async () => {
  await cluster.command("table", "retention", "--free-percent-min", "0");
  const checksum = await run("CHECKSUM TABLE branch");
  await run("DROP TABLE branch");
  await follow_alarm("Table dropped or truncated");
  await press("Restore", row(/bank\.branch/));
  await confirm("Restore");
  assert.equal(await run("CHECKSUM TABLE branch"), checksum);
  await visit(page, "databases/bank/branch");
  await row(/region Shard key/).waitFor();
  await look("table");
});

test("one table is restored from a backup", async () => {
  await cluster.command("backup", "create");
  await visit(page, "backups");
  await press("Restore");
  await fill("Table", "bank.branch");
  await fill("New table name", "branch_before");
  await look("restore");
  await confirm("Restore");
  await page.getByRole("table", { name: "Restores" }).getByText("Complete").waitFor(STEP_MAX);
  assert.equal(await run("SELECT COUNT(*) FROM branch_before"), await run("SELECT COUNT(*) FROM branch"));
});

test("a backup as of a point in time is built from the archive", async () => {
  const json = async (...words) => JSON.parse(await cluster.command(...words, "-o", "json"));
  await cluster.command("backup", "archive", "set");
  const known = (await json("backup", "list")).items.length;
  await visit(page, "backups");
  await page.getByRole("button", { name: "Recover to a point in time" }).click(STEP_MAX);
  await look("point-in-time");
  await confirm("Back up now");
  await until(async () => {
    const states = (await json("backup", "list")).items.map((one) => one.state);
    assert.deepEqual(states, Array(known + 1).fill("complete"));
  });
});

test("an account is added, and the audit records it", async () => {
  await visit(page, "sql-audit");
  await press("Audit policy");
  await page.getByLabel("Record statements").check();
  await fill("Tables", "bank.currency");
  await confirm("Save");
  await visit(page, "accounts");
  await press("Add account");
  await fill("User", "clerk");
  await fill("Password", "a password");
  await fill("Privileges", "SELECT ON bank.currency");
  await fill("Rows per result", "100");
  await confirm("Save");
  await row(/clerk.*SELECT ON .*currency.*100/).waitFor();
  await look("accounts");
  await run("SELECT * FROM currency");
  await visit(page, "sql-audit");
  await row(/root.*read.*FROM currency/).waitFor(STEP_MAX);
  await press("Verify hash chain");
  await page.locator(".notice.ok[role=status]").first().waitFor();
  await look("audit");
});

test("a replica is added and removed, and the charts show the servers", async () => {
  await visit(page, "topology/s3");
  await press("Add replica");
  await page.getByLabel(/Start a new server/).check();
  await confirm("Add replica");
  await visit(page, "monitoring");
  await page.getByRole("img", { name: /^Replica lag: s3/ }).waitFor(STEP_MAX);
  await look("monitoring");
  await visit(page, "topology/s3");
  await press("Remove replica");
  await confirm("Remove replica");
  await row(/Replica/).waitFor({ state: "detached" });
});

test("a range is split", async () => {
  await visit(page, "rebalance");
  await page.getByLabel(/Split a range/).check();
  await page.getByLabel("Shard key value").fill("10");
  await page.getByLabel("Target shard").selectOption("s3");
  await page.locator("#plan-tables").fill("bank.seats");
  await page.locator("button.primary").click();
  await row(/s2 → s3/).waitFor();
  await look("split");
});
