// usage: node bullmq_job.js PORT DATABASE PREFIX PAUSE_MS
// Runs jobs one at a time. Prints as JSON the least seconds from `add` until a job was added, started and completed.
const { Queue, Worker } = require("bullmq");
const { once } = require("events");
const { setTimeout: sleep } = require("timers/promises");

const [port, database, prefix, pauseMs] = process.argv.slice(2);
const name = `q${port}`;
const options = { prefix, connection: { host: "127.0.0.1", port: Number(port), db: Number(database) } };

let started;
const queue = new Queue(name, options);
const worker = new Worker(name, async () => void (started = performance.now()), options);

async function runJob() {
  // Lets the worker return to its blocking command.
  await sleep(Number(pauseMs));
  const completed = once(worker, "completed");
  const began = performance.now();
  await queue.add("job", {});
  const added = performance.now();
  await completed;
  return [added, started, performance.now()].map((time) => (time - began) / 1000);
}

async function main() {
  // The first job also loads BullMQ's scripts.
  await runJob();
  const samples = [];
  while (samples.length < 5) samples.push(await runJob());
  console.log(JSON.stringify([0, 1, 2].map((step) => Math.min(...samples.map((sample) => sample[step])))));
  process.exit();
}

main();
