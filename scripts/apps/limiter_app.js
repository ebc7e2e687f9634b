// Asks rate-limiter-flexible for more than it may allow. Each second brings a new key, which is used for longer than a failover takes.
const { RateLimiterRedis } = require("rate-limiter-flexible");
const { setTimeout: sleep } = require("timers/promises");
const { complain, connect, record } = require("./common");

const limiter = new RateLimiterRedis({ storeClient: connect(process.env.URL), points: Number(process.env.POINTS), duration: 86400 });

(async () => {
  for (;;) {
    const key = `second-${Math.floor(Date.now() / 1000 - Math.random() * 6)}`;
    await limiter.consume(key).then(
      () => record("allowed", key),
      (refusal) => (refusal instanceof Error ? complain(refusal) : record("refused", key)),
    );
    await sleep(30);
  }
})();
