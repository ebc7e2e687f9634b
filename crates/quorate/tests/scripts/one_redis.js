// Libraries whose transactions and scripts use keys of any slots: `one_redis.js URL`. It passes against Redis, too.

const assert = require("node:assert/strict");
const Bull = require("bull");
const Redis = require("ioredis");
const Redlock = require("redlock");
const { createKeyv } = require("@keyv/redis");

const url = process.argv[2];

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function checkBull() {
  const queue = new Bull("mail", url).on("error", fail);
  queue.process(2, async (job) => 2 * job.data.number);
  const jobs = await queue.addBulk([0, 1, 2].map((number) => ({ data: { number }, opts: { delay: 20 * number } })));
  assert.deepEqual(await Promise.all(jobs.map((job) => job.finished())), [0, 2, 4]);
  assert.equal((await queue.getJobCounts()).completed, 3);
}

async function checkKeyv() {
  const keyv = createKeyv(url);
  keyv.on("error", fail);
  await keyv.setMany(["a", "b"].map((key) => ({ key, value: key })));
  assert.deepEqual(await keyv.getMany(["a", "b"]), ["a", "b"]);
  await keyv.deleteMany(["a", "c"]);
  assert.deepEqual(await keyv.hasMany(["a", "b"]), [false, true]);
}

async function checkRedlock() {
  const redlock = new Redlock([new Redis(url)], { retryCount: 0 }).on("clientError", fail);
  const lock = await redlock.lock(["left", "right"], 600000);
  await assert.rejects(redlock.lock("right", 600000));
  await lock.unlock();
  await redlock.lock("right", 600000);
}

checkBull().then(checkKeyv).then(checkRedlock).then(() => process.exit(0), fail);
