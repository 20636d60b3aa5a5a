// Login to the console by LDAP and OpenID Connect.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { launch, open_page } from "./browser.mjs";
import { start } from "./cluster.mjs";
import { PASSWORD, start_ldap, start_oidc } from "./providers.mjs";

const CLIENT_SECRET = "s3cret: + &";
let cluster;
let browser;

before(async () => {
  process.env.SHARDLINE_OIDC_CLIENT_SECRET = CLIENT_SECRET;
  [cluster, browser] = await Promise.all([start({ demo: false }), launch()]);
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

const configure = (provider, settings) => cluster.command("policy", "set", "console_login", `${provider}=${JSON.stringify(settings)}`);

async function log_in(body) {
  const response = await fetch(`${cluster.origin}/api/v1/login`, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });
  return { status: response.status, cookie: response.headers.get("set-cookie")?.split(";")[0], body: await response.json() };
}

test("a directory's users get the role of their group", async (context) => {
  const directory = await start_ldap();
  context.after(directory.stop);
  const ldap = { url: directory.url, bind_dn: "uid={user},dc=test", base_dn: "dc=test", roles: { "CN=dbas, dc=test": "dba", "cn=staff,dc=test": "viewer" } };
  await configure("ldap", ldap);

  const { page } = await open_page(browser, cluster.origin);
  await page.goto(cluster.origin);
  await page.locator("#login-user").fill("Ann");
  await page.locator("#login-password").fill(PASSWORD);
  await page.keyboard.press("Enter");
  await page.getByText("ann · DBA").waitFor();

  const ben = await log_in({ user: "ben", password: PASSWORD });
  assert.deepEqual([ben.body.role, ben.body.via], ["viewer", "ldap"]);
  for (const [user, password, status] of [["ann", "wrong", 401], ["ann", "", 401], ["a*", PASSWORD, 401], ["eve", PASSWORD, 403], ["local", PASSWORD, 403]]) {
    assert.equal((await log_in({ user, password })).status, status, `${user}: ${password}`);
  }

  const shards = async () => (await fetch(`${cluster.origin}/api/v1/shards`, { headers: { Cookie: ben.cookie } })).status;
  assert.equal(await shards(), 200);
  await configure("ldap", { ...ldap, roles: { "cn=dbas,dc=test": "dba" } });
  assert.equal(await shards(), 401, "a change of the policy ends the session");
});

test("single sign-on returns to the page that was asked for", async (context) => {
  const redirect_url = `${cluster.origin}/`;
  const provider = await start_oidc(redirect_url, CLIENT_SECRET);
  context.after(provider.stop);
  await configure("oidc", { issuer: provider.issuer, client_id: "console", redirect_url, roles: { dbas: "dba" } });
  const sign_on = async (user) => {
    const { page } = await open_page(browser, cluster.origin);
    await page.goto(`${cluster.origin}/#/alarms`);
    await page.getByRole("button", { name: "Single sign-on" }).click();
    const sent = page.waitForRequest((request) => request.method() === "POST" && request.url().endsWith("/login"));
    await page.getByRole("button", { name: user }).click();
    return { page, credentials: (await sent).postDataJSON() };
  };

  const { page, credentials } = await sign_on("ann");
  await page.getByText("ann · DBA").waitFor();
  await page.getByRole("heading", { name: "Alarms", level: 1 }).waitFor();
  assert.match((await log_in(credentials)).body.message, /invalid_grant/, "a code is used once");
  await (await sign_on("ben")).page.getByText("ben is in no group that has a console role").waitFor();
});
