// The import wizard leads from an obstacle to a finished import.
import assert from "node:assert/strict";
import { mkdir } from "node:fs/promises";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { axe, launch, open_page, visit } from "./browser.mjs";
import { sql, start } from "./cluster.mjs";

const PICTURES = fileURLToPath(new URL("../../target/console/screenshots/", import.meta.url));
const STEP_MAX = { timeout: 120_000 };

test("a database is imported, rehearsed and cut over", async (context) => {
  const started = async () => {
    const cluster = await start({ demo: false });
    context.after(() => cluster.stop());
    return cluster;
  };
  const [source, cluster] = [await started(), await started()];
  const browser = await launch();
  context.after(() => browser.close());
  const { page, faults } = await open_page(browser, cluster.origin);
  const run = async ({ sql_port }, statement) => {
    const { code, answer, trouble } = await sql(sql_port, statement, "information_schema").done;
    assert.equal(code, 0, trouble);
    return answer;
  };
  const look = async (name) => {
    assert.deepEqual(await axe(page), []);
    await mkdir(PICTURES, { recursive: true });
    await page.screenshot({ path: `${PICTURES}import-${name}.png`, fullPage: true });
  };
  const press = (name, within = page) => within.getByRole("button", { name, exact: true }).click();
  await source.command("cdc", "enable");
  await run(source, `CREATE DATABASE shop; USE shop; CREATE TABLE log (line TEXT);
    CREATE TABLE orders (id INT PRIMARY KEY, total INT) SHARD BY HASH (id); INSERT INTO orders SELECT seq, 2 FROM seq_1_to_99`);

  await page.goto(cluster.url);
  await page.locator(".health .sentence").waitFor();
  await visit(page, "imports");
  await press("New import");
  await page.getByLabel("Old server", { exact: true }).fill(`127.0.0.1:${source.sql_port}`);
  await page.getByLabel("Databases", { exact: true }).fill("shop");
  await page.getByLabel("Account", { exact: true }).fill("root");
  await page.getByLabel(/Import the accounts/).uncheck();
  await press("Check");
  await page.getByRole("row", { name: /Obstacle shop\.log cannot be imported/ }).waitFor(STEP_MAX);
  assert.equal(await page.getByRole("button", { name: "Start import" }).count(), 0);
  await look("check");
  await run(source, "DROP TABLE shop.log");
  await press("Check");
  await press("Start import");

  // Statements are rehearsed only once the import is ready, which enables the button.
  await page.locator("button:not([aria-disabled])", { hasText: "Cut over" }).waitFor(STEP_MAX);
  assert.equal(await run(cluster, "UPDATE shop.orders SET total = 3; SELECT SUM(total) FROM shop.orders"), "297");
  await page.getByRole("row", { name: /Equal SELECT SUM/i }).waitFor(STEP_MAX);
  await page.getByRole("row", { name: /Cross-shard write UPDATE/i }).waitFor(STEP_MAX);
  await look("ready");
  await press("Cut over");
  await press("Cut over", page.getByRole("dialog"));
  await page.getByText("Statements run in the cluster.").waitFor(STEP_MAX);
  await run(cluster, "DELETE FROM shop.orders WHERE id > 9");
  await page.locator("button:not([aria-disabled])", { hasText: "Finish" }).click();
  await page.getByRole("dialog").getByRole("textbox").fill("shop");
  await press("Finish", page.getByRole("dialog"));
  await page.locator(".title-line").getByText("Finished").waitFor(STEP_MAX);
  assert.equal(await run(source, "SELECT SUM(total) FROM shop.orders"), "27");
  assert.deepEqual(faults, []);
});
