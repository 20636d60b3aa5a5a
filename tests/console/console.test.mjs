// Browser tests of everyday operator tasks, run against a real cluster under load.
import assert from "node:assert/strict";
import { mkdirSync, readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { gzipSync } from "node:zlib";
import { axe, launch, open_page, visit } from "./browser.mjs";
import { start } from "./cluster.mjs";

const SHOTS = process.env.SHARDLINE_SCREENSHOTS ?? new URL("../../target/console/screenshots", import.meta.url).pathname;
const JOB_MAX_MS = 60_000;
let cluster;
let browser;
let tab;

before(async () => {
  mkdirSync(SHOTS, { recursive: true });
  [cluster, browser] = await Promise.all([start(), launch()]);
  tab = await open_page(browser, cluster.origin);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

/** Asserts that the page recorded no errors since the previous call. */
function no_faults() {
  assert.deepEqual(tab.faults.splice(0), []);
}

const button = (name) => tab.page.getByRole("button", { name, exact: true });
const drawer = () => tab.page.locator("dialog[open]");
const phase = () => tab.page.locator(".title-line .badge").innerText();

test("the login link logs in, and its token is removed from the URL", async () => {
  await tab.page.goto(cluster.url);
  await tab.page.locator(".health .sentence").waitFor();
  assert.equal(await tab.page.locator(".health .sentence").innerText(), "All 3 shards are healthy.");
  assert.ok(!tab.page.url().includes("login="), tab.page.url());
  no_faults();
});

test("the overview shows the load, as a chart and as a table", async () => {
  const statements = tab.page.locator(".figure-value").first();
  await tab.page.waitForFunction(() => Number.parseFloat(document.querySelector(".figure-value")?.textContent ?? "0") > 1);
  assert.match(await statements.innerText(), /^[\d.,]+\s*\/s$/);
  await tab.page.locator(".chart canvas").first().waitFor();
  await button("Load as a table").click();
  const rows = tab.page.locator(".chart-table tbody tr");
  await rows.nth(1).waitFor();
  assert.ok((await rows.first().innerText()).includes("202"), "a row begins with its time");
  await button("Load as a table").click();
  no_faults();
});

test("a shard is added from the browser", async () => {
  await visit(tab.page, "topology");
  await button("Add shard").click();
  assert.equal(await drawer().getByLabel("Shard name").inputValue(), "s4");
  assert.ok((await drawer().innerText()).includes("shardline shard add s4 --local"));
  await drawer().getByRole("button", { name: "Add s4" }).click();
  await drawer().getByText("Shard s4 added").waitFor({ timeout: JOB_MAX_MS });
  await drawer().getByRole("button", { name: "Rebalance now" }).click();
  await tab.page.getByRole("heading", { name: "Rebalance", exact: true }).waitFor();
  no_faults();
});

test("a rebalance is planned, started, watched and finished in the browser", async () => {
  await visit(tab.page, "rebalance");
  await button("Generate plan").click();
  const plan = tab.page.getByRole("region", { name: "Plan" });
  await plan.locator("tbody tr").first().waitFor();
  assert.ok((await plan.innerText()).includes("s4"), "the plan moves data to the new shard");
  await button("Start").click();
  await tab.page.getByRole("heading", { name: /^Job \d+$/ }).waitFor();
  await tab.page.screenshot({ path: `${SHOTS}/job-running.png`, fullPage: true });
  await tab.page.locator(".title-line .badge", { hasText: "Watching" }).waitFor({ timeout: JOB_MAX_MS });
  await button("Finish").click();
  assert.ok((await drawer().innerText()).includes("The job can no longer be rolled back."));
  assert.ok((await drawer().innerText()).includes("CALL shardline.job('finish'"));
  await drawer().getByRole("button", { name: "Finish", exact: true }).click();
  await tab.page.locator(".title-line .badge", { hasText: "Finished" }).waitFor({ timeout: JOB_MAX_MS });
  assert.equal((await phase()).trim(), "Finished");
  await visit(tab.page, "topology/s4");
  const slots = tab.page.locator(".figures > div", { hasText: "Slots" }).locator(".figure-value");
  await tab.page.waitForFunction(() => [...document.querySelectorAll(".figures > div")].some((one) => one.textContent.startsWith("Slots") && !one.textContent.startsWith("Slots0")));
  assert.match(await slots.innerText(), /^4,0\d\d$/);
  no_faults();
});

test("language and theme are switched and persisted", async () => {
  await visit(tab.page, "overview");
  await tab.page.getByRole("button", { name: "中文" }).click();
  await tab.page.getByRole("heading", { name: "概览" }).waitFor();
  assert.equal(await tab.page.locator("html").getAttribute("lang"), "zh-CN");
  await tab.page.getByRole("button", { name: /主题/ }).click();
  await tab.page.getByRole("button", { name: /主题/ }).click();
  assert.equal(await tab.page.locator("html").getAttribute("data-theme"), "dark");
  await tab.page.reload();
  await tab.page.getByRole("heading", { name: "概览" }).waitFor();
  assert.equal(await tab.page.locator("html").getAttribute("data-theme"), "dark");
  await tab.page.getByRole("button", { name: "English" }).click();
  await tab.page.getByRole("button", { name: /Theme/ }).click();
  no_faults();
});

test("a drawer opens and closes from the keyboard", async () => {
  await visit(tab.page, "topology");
  await tab.page.keyboard.press("Tab");
  const open = button("Show commands");
  await open.focus();
  await tab.page.keyboard.press("Enter");
  await drawer().waitFor();
  assert.ok(await tab.page.evaluate(() => document.querySelector("dialog[open]").contains(document.activeElement)));
  await tab.page.keyboard.press("Escape");
  await drawer().waitFor({ state: "detached" });
  assert.ok(await open.evaluate((element) => element === document.activeElement), "the focus is back");
  no_faults();
});

test("a viewer logs in by password, and has read-only access", async () => {
  const password = "correct horse battery";
  await visit(tab.page, "users");
  await button("Add user").first().click();
  await drawer().getByLabel("Username", { exact: true }).fill("anna");
  await drawer().getByLabel("Password", { exact: true }).fill(password);
  await drawer().getByRole("button", { name: "Add user" }).click();
  await tab.page.getByRole("row", { name: /anna/ }).waitFor();
  const other = await open_page(browser, cluster.origin);
  await other.page.goto(`${cluster.origin}/#/topology`);
  await other.page.getByLabel("Username", { exact: true }).fill("anna");
  await other.page.getByLabel("Password", { exact: true }).fill(password);
  await other.page.keyboard.press("Enter");
  const add = other.page.getByRole("button", { name: "Add shard", exact: true });
  await add.waitFor();
  assert.equal(await add.getAttribute("aria-disabled"), "true");
  assert.match(await add.getAttribute("title"), /cannot change the cluster/);
  await other.page.getByRole("button", { name: "Log out" }).click();
  await other.page.getByRole("heading", { name: "Log in to the console" }).waitFor();
  assert.deepEqual(await axe(other.page), []);
  await other.page.screenshot({ path: `${SHOTS}/login.png` });
  assert.deepEqual(other.faults, []);
  await other.close();
  no_faults();
});

test("an inspection reports findings, and its report is downloaded", async () => {
  await visit(tab.page, "inspection");
  await button("Run inspection").first().click();
  const findings = tab.page.getByRole("region", { name: "Findings" });
  await findings.getByRole("row", { name: /Shard has no replica.* s1/s }).waitFor({ timeout: JOB_MAX_MS });
  assert.ok((await findings.innerText()).includes("shardline shard add-replica s1 --local"));
  const saved = tab.page.waitForEvent("download");
  await button("Download report").click();
  assert.match((await saved).suggestedFilename(), /^inspection-\d+\.html$/);
  no_faults();
});

test("a table shows its load per key range, as a heatmap and as a table", async () => {
  await visit(tab.page, "databases/bank/account");
  const card = tab.page.locator(".card", { has: tab.page.getByRole("heading", { name: "Key heatmap" }) });
  await card.getByText(/Hottest range: slots \d+ to \d+ on s\d/).first().waitFor();
  await card.getByRole("button", { name: "Key heatmap as a table" }).click();
  await card.getByRole("row", { name: /slots 0 to 511/ }).waitFor();
  no_faults();
});

test("a nightly inspection is scheduled", async () => {
  await visit(tab.page, "inspection");
  await button("Schedule nightly inspection").click();
  await drawer().getByRole("button", { name: "Schedule nightly inspection" }).click();
  await tab.page.getByText(/Runs every 24 h\. Next run:/).waitFor();
  no_faults();
});

test("an alarm rule is disabled and enabled again", async () => {
  await visit(tab.page, "alarms");
  const rule = tab.page.getByRole("row", { name: /job_failed/ });
  for (const [enabled, state] of [[false, "Disabled"], [true, "Enabled"]]) {
    await rule.getByRole("button", { name: "Edit" }).click();
    await drawer().getByLabel("Enabled").setChecked(enabled);
    await drawer().getByText(`shardline alarm rule set job_failed --enabled ${enabled}`).waitFor();
    await drawer().getByRole("button", { name: "Save" }).click();
    await rule.getByText(state).waitFor();
  }
  no_faults();
});

test("the audit log records changes, and its hash chain is intact", async () => {
  await visit(tab.page, "audit");
  await tab.page.getByText(/The hash chain of [\d,]+ entries is intact/).waitFor();
  await tab.page.getByRole("row", { name: /addShard s4/ }).first().waitFor();
  await tab.page.getByRole("row", { name: /addUser anna/ }).first().waitFor();
  assert.ok(!(await tab.page.locator("main").innerText()).includes("correct horse"));
  no_faults();
});

test("a replica is promoted to primary, and the journal records it", async () => {
  await cluster.command("shard", "add-replica", "s1", "--local");
  await visit(tab.page, "topology/s1");
  const make = tab.page.getByRole("button", { name: "Promote to primary", exact: true });
  await make.waitFor({ timeout: JOB_MAX_MS });
  const primary = tab.page.locator(".facts dd").first();
  const before = await primary.innerText();
  await make.click();
  assert.ok((await drawer().innerText()).includes("shardline shard switchover s1 --to 127.0.0.1:"));
  await drawer().getByRole("button", { name: "Promote to primary", exact: true }).click();
  await tab.page.waitForFunction((old) => document.querySelector(".facts dd")?.textContent !== old, before, { timeout: JOB_MAX_MS });
  const journal = tab.page.locator(".card", { has: tab.page.getByRole("heading", { name: "Failover" }) });
  await journal.locator(".badge", { hasText: /^Executed$/ }).first().waitFor();
  await tab.page.screenshot({ path: `${SHOTS}/switchover.png`, fullPage: true });
  no_faults();
});

test("the alarm for a lost replica is acknowledged", async () => {
  // The switchover has left the first server as the replica.
  const bring_back = await cluster.lose("s1");
  await visit(tab.page, "alarms");
  const alarm = tab.page.getByRole("row", { name: /Server unreachable.* s1 127/s });
  await alarm.waitFor({ timeout: JOB_MAX_MS });
  await alarm.getByRole("button", { name: "Acknowledge" }).click();
  await drawer().getByRole("button", { name: "Acknowledge" }).click();
  await tab.page.getByRole("row", { name: /Server unreachable.* local/s }).waitFor();
  await bring_back();
  await alarm.waitFor({ state: "detached", timeout: 2 * JOB_MAX_MS });
  no_faults();
});

test("the configuration is previewed, applied and rolled back", async () => {
  await visit(tab.page, "config");
  const file = tab.page.getByLabel("cluster.yaml", { exact: true });
  const apply = async (seen) => {
    await tab.page.locator(".diff", { hasText: seen }).first().waitFor();
    await button("Apply").first().click();
    await drawer().getByRole("button", { name: "Apply", exact: true }).click();
    await drawer().waitFor({ state: "detached" });
  };
  const before = await file.inputValue();
  assert.ok(!/^limits:/m.test(before), before);
  for (const limit of [900, 901]) {
    await file.fill(`${before}\nlimits: {sessions_max: ${limit}}\n`);
    await button("Preview changes").click();
    await apply(`${limit}`);
    await tab.page.waitForFunction((text) => document.querySelector(".editor textarea")?.value.includes(text), `sessions_max: ${limit}`);
  }
  const versions = tab.page.locator(".card", { has: tab.page.getByRole("heading", { name: "History" }) });
  // The history also lists the supervisor's changes, so select only applied versions.
  await versions.getByRole("row", { name: "applied" }).nth(1).getByRole("button", { name: "Roll back" }).click();
  await apply("900");
  await tab.page.waitForFunction(() => document.querySelector(".editor textarea")?.value.includes("sessions_max: 900"));
  no_faults();
});

test("a dump is uploaded or pasted, and its proposal is downloaded", async () => {
  const sample = (name) => readFileSync(new URL(`../../console/advisor/testdata/${name}`, import.meta.url));
  const file = (name, buffer) => ({ name, mimeType: "application/octet-stream", buffer });
  const dump = tab.page.getByLabel("Dump", { exact: true });
  await visit(tab.page, "advise");
  await dump.setInputFiles(file("large.sql", Buffer.alloc(12 << 20, " ")));
  await button("Propose sharding").click();
  assert.match(await tab.page.getByRole("alert").innerText(), /the limit is 11 MiB/);
  await dump.setInputFiles(file("shop.sql.gz", gzipSync(sample("shop.sql"))));
  await tab.page.getByLabel("Slow query log").setInputFiles(file("slow.log", sample("slow.log")));
  await button("Propose sharding").click();
  await tab.page.getByRole("row", { name: "Key email (email) lacks the shard key id" }).waitFor();
  const [download] = await Promise.all([tab.page.waitForEvent("download"), button("Download cluster.yaml").click()]);
  assert.match(readFileSync(await download.path(), "utf8"), /orders: \{shard_by: hash\(customer_id\), colocate: customer\}/);
  assert.deepEqual(await axe(tab.page), []);
  await tab.page.screenshot({ path: `${SHOTS}/advise-result.png`, fullPage: true });
  await button("Paste SQL").click();
  await dump.fill("CREATE TABLE `<b>t</b>` (id BIGINT PRIMARY KEY, at DATETIME);");
  await button("Propose sharding").click();
  await tab.page.getByRole("cell", { name: "<b>t</b>", exact: true }).waitFor();
  no_faults();
});

test("every page is accessible, in both themes and languages, and fits a phone", async () => {
  const pages = await tab.page.locator("nav a.item").evaluateAll((links) => links.map((link) => link.getAttribute("href").slice(2)));
  assert.ok(pages.length >= 3, pages.join());
  pages.push("rebalance", "topology/s1", "jobs/1");
  if (pages.includes("databases")) pages.push("databases/bank/account");
  const faults = [];
  for (const theme of ["light", "dark"]) {
    for (const language of ["en", "zh"]) {
      await tab.page.evaluate(([theme, language]) => {
        localStorage.setItem("shardline.theme", theme);
        localStorage.setItem("shardline.language", language);
      }, [theme, language]);
      await tab.page.reload();
      for (const path of pages) {
        await visit(tab.page, path);
        await tab.page.screenshot({ path: `${SHOTS}/${path.replaceAll("/", "-")}-${theme}-${language}.png`, fullPage: true });
        if (language === "en") faults.push(...(await axe(tab.page)).map((fault) => `${path} ${theme}: ${fault}`));
      }
    }
  }
  await tab.page.setViewportSize({ width: 390, height: 844 });
  for (const path of pages) {
    await visit(tab.page, path);
    const width = await tab.page.evaluate(() => document.documentElement.scrollWidth);
    if (width > 390) faults.push(`${path}: ${width} pixels wide on a phone`);
    await tab.page.screenshot({ path: `${SHOTS}/${path.replaceAll("/", "-")}-phone.png`, fullPage: true });
  }
  await tab.page.setViewportSize({ width: 1360, height: 900 });
  assert.deepEqual(faults, []);
  no_faults();
});
