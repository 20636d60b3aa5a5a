// Waiting for a condition, and finding a port for a server that cannot choose one.
import { once } from "node:events";
import { createServer } from "node:net";

const WAIT_MS = 60_000;

/** Calls `probe` until it does not throw, and returns its result. */
export async function until(probe) {
  const end = Date.now() + WAIT_MS;
  for (;;) {
    try {
      return await probe();
    } catch (error) {
      if (Date.now() > end) throw error;
    }
    await new Promise((done) => setTimeout(done, 200));
  }
}

export async function free_port() {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address();
  await once(server.close(), "close");
  return port;
}
