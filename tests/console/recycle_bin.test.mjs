// A dropped table is listed on the Databases page, and comes back from there unchanged.
import assert from "node:assert/strict";
import { test } from "node:test";
import { axe, launch, open_page, visit } from "./browser.mjs";
import { sql, start } from "./cluster.mjs";

test("a dropped table is restored with an equal checksum", async (context) => {
  const cluster = await start({ demo: false });
  context.after(() => cluster.stop());
  const browser = await launch();
  context.after(() => browser.close());
  const { page, faults } = await open_page(browser, cluster.origin);
  const run = async (statement, database = "shop") => {
    const { code, answer, trouble } = await sql(cluster.sql_port, statement, database).done;
    assert.equal(code, 0, trouble);
    return answer;
  };
  await cluster.command("table", "retention", "--free-percent-min", "0");
  await run("CREATE DATABASE shop", "information_schema");
  await run("CREATE TABLE orders (id INT PRIMARY KEY) SHARD BY HASH (id); INSERT INTO orders SELECT seq FROM seq_1_to_99");
  const before = await run("CHECKSUM TABLE orders");
  await run("DROP TABLE orders");

  await page.goto(cluster.url);
  await page.locator(".health .sentence").waitFor();
  await visit(page, "databases");
  await page.getByRole("row", { name: /shop\.orders/ }).getByRole("button", { name: "Restore" }).click();
  assert.deepEqual(await axe(page), []);
  await page.getByRole("dialog").getByRole("button", { name: "Restore" }).click();
  await page.getByText("Restored orders").waitFor();
  assert.equal(await run("CHECKSUM TABLE orders"), before);
  assert.deepEqual(faults, []);
});
