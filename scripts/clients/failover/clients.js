// As clients.py, for the libraries of Node.
const { readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");

const kind = process.argv[2];
const name = "mymaster";
const password = process.env.PASSWORD;
const tls = { ca: readFileSync(process.env.SSL_CERT_FILE) };
const sentinels = process.env.PORTS.split(" ").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const report = (error) => console.error(`${kind}: ${error}`);

function connect() {
  if (kind === "ioredis") {
    const Redis = require("ioredis");
    const locks = { password, sentinelPassword: password, tls, sentinelTLS: tls, enableTLSForSentinelMode: true };
    // Without the failover detector, ioredis does not listen to the Sentinels and stays with a master that hangs.
    return new Redis({ name, sentinels, db: 1, failoverDetector: true, ...locks }).on("error", report);
  }
  const locks = { password, socket: { tls: true, ...tls } };
  // Each scan tries the Sentinels in the order of this list, and commands wait for it. So it must give up on one that hangs
  // before the next scan is due, or they wait for ever.
  const sentinelClientOptions = { ...locks, socket: { ...locks.socket, connectTimeout: 500 } };
  const options = { name, sentinelRootNodes: sentinels, sentinelClientOptions, nodeClientOptions: { database: 1, ...locks } };
  // Without scans, node-redis relies on the messages of one Sentinel, which may hang together with the master.
  return require("redis").createSentinel({ ...options, scanInterval: 2000 }).on("error", report).connect();
}

async function main() {
  const client = await connect();
  for (;;) {
    try {
      const sent = Date.now() / 1000;
      await client.incr(kind);
      console.log("event", kind, "write", Date.now() / 1000, sent, /tcp_port:(\d+)/.exec(await client.info("server"))[1]);
    } catch (error) {
      console.log("event", kind, "error", Date.now() / 1000, 0, 0);
      report(error);
    }
    await sleep(100);
  }
}

main();
