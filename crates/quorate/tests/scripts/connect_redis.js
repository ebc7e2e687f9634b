// Sessions of Express in Redis, by connect-redis, in database 0: `connect_redis.js HOST:PORT HOST:PORT`
//
// Two web servers, each with a node of its own, serve the same visitors. A request reads the session that the request before
// it has left, on either server. It passes against Redis, too, which is how the expectations were checked.

// The package exports itself only to `import`, which does not look in NODE_PATH.
const hooks = require("node:module").registerHooks({
  resolve: (name, context, next) => next(name, { ...context, conditions: [...context.conditions, "import"] }),
});
const { RedisStore } = require("connect-redis");
hooks.deregister();
const { createClient } = require("redis");

const VISITORS = 16;
const REQUESTS = 4;
const HOUR = 3600 * 1000;

function fail(message) {
  console.error(message);
  process.exit(1);
}

function expect(got, want, what) {
  if (JSON.stringify(got) !== JSON.stringify(want)) {
    fail(`${what}: got ${JSON.stringify(got)}, expected ${JSON.stringify(want)}`);
  }
}

// The store is called as express-session calls it, with a callback.
function ask(store, method, ...args) {
  return new Promise((resolve) => {
    store[method](...args, (error, answer) => {
      if (error) fail(`${method} ${args[0] ?? ""}: ${error}`);
      resolve(answer);
    });
  });
}

const pick = (list) => list[Math.floor(Math.random() * list.length)];
const cookie = (ms) => ({ originalMaxAge: ms, expires: new Date(Date.now() + ms), httpOnly: true, path: "/" });
const copy = (session) => JSON.parse(JSON.stringify(session));

class Visitor {
  constructor(number) {
    this.number = number;
    this.logins = 0;
    this.session = null;
  }

  get id() {
    return `visitor-${this.number}-${this.logins}`;
  }

  async request(stores) {
    const got = await ask(pick(stores), "get", this.id);
    expect(got, this.session, `get ${this.id}`);
    const store = pick(stores);
    const what = Math.random();
    if (!got || what < 0.6) {
      const session = got ?? { views: 0, cart: [] };
      session.cookie = cookie(HOUR);
      session.views += 1;
      session.cart.push({ article: session.views, name: "x".repeat(session.views * 10) });
      await ask(store, "set", this.id, session);
      this.session = copy(session);
    } else if (what < 0.85) {
      // The cookie in the session stays as it is; only the key lives longer.
      await ask(store, "touch", this.id, { ...got, cookie: cookie(2 * HOUR) });
      const left = await store.client.ttl(`sess:${this.id}`);
      if (left < 3600 || left > 7200) fail(`touch ${this.id}: it has ${left} s left`);
    } else {
      await ask(store, "destroy", this.id);
      expect(await ask(pick(stores), "get", this.id), null, `get ${this.id} after destroy`);
      this.session = null;
      this.logins += 1;
    }
  }
}

// While no request is under way, the store lists exactly the sessions that there are.
async function checkAll(stores, visitors) {
  const want = visitors.filter((visitor) => visitor.session).map((visitor) => ({ ...visitor.session, id: visitor.id }));
  const byId = (a, b) => (a.id < b.id ? -1 : 1);
  expect((await ask(pick(stores), "all")).sort(byId), want.sort(byId), "all");
  expect(await ask(pick(stores), "length"), want.length, "length");
  expect((await ask(pick(stores), "ids")).sort(), want.map((session) => session.id).sort(), "ids");
}

async function main() {
  let ended = false;
  process.stdin.resume().on("end", () => (ended = true));
  const clients = process.argv.slice(2).map((node) => createClient({ url: `redis://${node}` }));
  for (const client of clients) {
    // Without a listener the client throws. It would connect again, and no node that it uses is ever killed.
    client.on("error", (error) => fail(`client: ${error}`));
    await client.connect();
  }
  const stores = clients.map((client) => new RedisStore({ client }));

  const late = { views: 1, cookie: cookie(1500) };
  await ask(stores[0], "set", "late", late);
  const written = Date.now();
  while (await ask(stores[1], "get", "late")) {
    if (Date.now() > written + 20000) fail("a session of 1.5 s is there after 20 s");
    await new Promise((resolve) => setTimeout(resolve, 50));
  }

  const visitors = Array.from({ length: VISITORS }, (_, number) => new Visitor(number));
  let rounds = 0;
  do {
    await Promise.all(
      visitors.map(async (visitor) => {
        for (let n = 0; n < REQUESTS; n++) await visitor.request(stores);
      }),
    );
    await checkAll(stores, visitors);
    rounds += 1;
    console.log(`round ${rounds}`);
  } while (!ended);
  await ask(stores[0], "clear");
  expect(await ask(stores[1], "length"), 0, "length after clear");
  console.log(`connect-redis: ${rounds} rounds of ${VISITORS * REQUESTS} requests`);
  process.exit(0);
}

main().catch((error) => fail(error.stack));
