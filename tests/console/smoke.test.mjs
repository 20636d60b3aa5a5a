// The one browser test of `make test`: the login link opens the console, and it shows the cluster.
import assert from "node:assert/strict";
import { test } from "node:test";
import { launch, open_page, visit } from "./browser.mjs";
import { start } from "./cluster.mjs";

/** Turns a hang into a failure; no step is expected to come near it. */
const HANG_MS = 120_000;

test("the console logs in and shows the shards", async (context) => {
  const cluster = await start({ demo: false });
  context.after(() => cluster.stop());
  const browser = await launch();
  context.after(() => browser.close());
  const { page, faults } = await open_page(browser, cluster.origin);
  page.setDefaultTimeout(HANG_MS);

  await page.goto(cluster.url);
  await page.locator(".health .sentence", { hasText: "All 3 shards are healthy." }).waitFor();
  await visit(page, "topology");
  await page.locator("main").getByText("s3", { exact: true }).first().waitFor();
  assert.deepEqual(faults, []);
});
