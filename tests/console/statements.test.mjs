// Browser tests of the Databases, SQL and Sessions pages.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { launch, open_page, visit } from "./browser.mjs";
import { sql, start } from "./cluster.mjs";

let cluster;
let browser;
let tab;

before(async () => {
  [cluster, browser] = await Promise.all([start(), launch()]);
  tab = await open_page(browser, cluster.origin);
  await tab.page.goto(cluster.url);
  await tab.page.locator(".health .sentence").waitFor();
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

function no_faults() {
  assert.deepEqual(tab.faults.splice(0), []);
}

test("the Databases page shows the row distribution", async () => {
  await visit(tab.page, "databases");
  const account = tab.page.getByRole("row", { name: /account sharded hash\(customer_id\)/ });
  await account.waitFor();
  assert.match(await account.locator(".spread").getAttribute("aria-label"), /s1: [\d,]+, s2: [\d,]+, s3: [\d,]+/);
  await account.getByRole("link", { name: "account" }).click();
  await tab.page.getByRole("heading", { name: "bank.account" }).waitFor();
  await tab.page.getByRole("row", { name: /s3/ }).waitFor();
  no_faults();
});

test("Top SQL lists the workload's statements", async () => {
  await visit(tab.page, "sql");
  const row = tab.page.getByRole("row", { name: /UPDATE account SET balance/ });
  await row.waitFor();
  assert.ok(!(await row.innerText()).includes("customer_id = 4"), "values are masked");
  no_faults();
});

test("a slow query appears live, with its time per shard", async () => {
  await visit(tab.page, "sql/slow");
  const slow = sql(cluster.sql_port, "SELECT SLEEP(1.2) FROM account WHERE customer_id = 42 LIMIT 1");
  const row = tab.page.getByRole("row", { name: /SELECT SLEEP/ }).first();
  await row.waitFor();
  assert.match(await row.innerText(), /1\.\d+ s/);
  assert.match(await row.innerText(), /s[123] 1\.\d+ s/);
  assert.equal((await slow.done).code, 0);

  // The shard's execution plan is for the statement with its literal values.
  await row.getByRole("button", { name: "Plan" }).click();
  const plan = tab.page.getByRole("table", { name: /Execution plan on s[123]/ });
  await plan.waitFor();
  assert.match(await plan.innerText(), /account/);
  assert.match(await tab.page.locator("pre.diff").last().innerText(), /customer_id = 42/);
  no_faults();
});

test("a statement is explained without being executed", async () => {
  await visit(tab.page, "sql/explain");
  await tab.page.getByLabel("Database", { exact: true }).fill("bank");
  await tab.page.getByLabel("Statement", { exact: true }).fill("DELETE FROM account WHERE customer_id = 42");
  await tab.page.getByRole("button", { name: "Explain" }).last().click();
  await tab.page.locator("pre.diff").first().waitFor();
  assert.match(await tab.page.locator("pre.diff").first().innerText(), /s[123]/);
  const left = await sql(cluster.sql_port, "SELECT COUNT(*) FROM account WHERE customer_id = 42").done;
  assert.notEqual(left.answer, "0");
  no_faults();
});

test("a session is killed from the browser after a confirmation", async () => {
  const victim = sql(cluster.sql_port, "SELECT SLEEP(60) FROM account WHERE customer_id = 42 LIMIT 1");
  await visit(tab.page, "sessions");
  const row = tab.page.getByRole("row", { name: /SELECT SLEEP/ });
  await row.getByRole("button", { name: "Kill session" }).click();
  const drawer = tab.page.locator("dialog[open]");
  assert.match(await drawer.innerText(), /Any open transaction is rolled back/);
  assert.match(await drawer.innerText(), /KILL \d+/);
  await drawer.getByRole("button", { name: "Kill session" }).click();
  const end = await victim.done;
  assert.notEqual(end.code, 0, "the client received an error");
  await row.waitFor({ state: "detached" });
  no_faults();
});
