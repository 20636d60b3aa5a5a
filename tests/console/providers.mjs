// Identity providers on loopback: OpenLDAP, and the oidc-provider package.
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Provider from "oidc-provider";
import { free_port, until } from "./wait.mjs";

export const PASSWORD = "correct horse";
/** The groups of each user, in both providers. */
const GROUPS = { ann: ["dbas", "staff"], ben: ["staff"], eve: [], local: ["dbas"] };

function entries() {
  const dn = (user) => `uid=${user},dc=test`;
  const users = Object.keys(GROUPS);
  const members = (group) => users.filter((user) => GROUPS[user].includes(group)).map((user) => `member: ${dn(user)}\n`).join("");
  return [
    "dn: dc=test\nobjectClass: domain\ndc: test\n",
    ...users.map((user) => `dn: ${dn(user)}\nobjectClass: account\nobjectClass: simpleSecurityObject\nuid: ${user}\nuserPassword: ${PASSWORD}\n`),
    ...["dbas", "staff"].map((group) => `dn: cn=${group},dc=test\nobjectClass: groupOfNames\ncn: ${group}\n${members(group)}`),
  ].join("\n");
}

/** Starts a directory that, like Active Directory, accepts a bind with an empty password. */
export async function start_ldap() {
  const folder = await mkdtemp(join(tmpdir(), "shardline-ldap-"));
  const configuration = join(folder, "slapd.conf");
  await writeFile(configuration, [
    "include /etc/ldap/schema/core.schema", "include /etc/ldap/schema/cosine.schema", "modulepath /usr/lib/ldap", "moduleload back_mdb",
    "allow bind_anon_dn", "database mdb", "suffix dc=test", `directory ${folder}`, "",
  ].join("\n"));
  execFileSync("/usr/sbin/slapadd", ["-f", configuration], { input: entries() });
  const port = await free_port();
  const url = `ldap://127.0.0.1:${port}`;
  const child = spawn("/usr/sbin/slapd", ["-f", configuration, "-h", url, "-d", "0"], { stdio: "inherit" });
  const ended = once(child, "exit");
  const stop = async () => {
    child.kill("SIGTERM");
    await ended;
    await rm(folder, { recursive: true, force: true });
  };
  await until(async () => {
    const socket = connect(port, "127.0.0.1");
    await once(socket, "connect");
    socket.destroy();
  }).catch(async (error) => { await stop(); throw error; });
  return { url, stop };
}

/** Starts a provider whose login page has one button per user. */
export async function start_oidc(redirect_url, client_secret) {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const issuer = `http://127.0.0.1:${server.address().port}`;
  const provider = new Provider(issuer, {
    clients: [{ client_id: "console", client_secret, redirect_uris: [redirect_url] }],
    claims: { profile: ["preferred_username"], groups: ["groups"] },
    features: { devInteractions: { enabled: false } },
    pkce: { required: () => true },
    findAccount: (_, user) => ({ accountId: user, claims: () => ({ sub: user, preferred_username: user, groups: GROUPS[user] }) }),
  });
  const log_in = async (request, response) => {
    const accountId = new URL(request.url, issuer).searchParams.get("user");
    if (!accountId) {
      response.setHeader("Content-Type", "text/html");
      return response.end(`<form>${Object.keys(GROUPS).map((user) => `<button name="user" value="${user}">${user}</button>`).join("")}</form>`);
    }
    const grant = new provider.Grant({ accountId, clientId: "console" });
    grant.addOIDCScope("openid profile groups");
    return provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
  };
  const protocol = provider.callback();
  server.on("request", (request, response) => (request.url.startsWith("/interaction/") ? log_in : protocol)(request, response));
  return { issuer, stop: () => { server.close(); server.closeAllConnections(); } };
}
