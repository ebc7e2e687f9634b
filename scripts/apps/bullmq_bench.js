// usage: node bullmq_bench.js CLIENTS SECONDS URL...
// Half of the clients are workers. Each of the others adds a job when its last one has run. Prints jobs per second.
const { Queue, Worker } = require("bullmq");
const { setTimeout: sleep } = require("timers/promises");
const { connect } = require("./common");

const [clients, seconds, ...urls] = process.argv.slice(2);
const name = `bench-${process.pid}`;
const waiting = [];
let completed = 0;

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function pair(number) {
  const options = () => ({ connection: connect(urls[number % urls.length], { maxRetriesPerRequest: null }) });
  new Worker(name, async ({ data }) => waiting[data.number](), options()).on("completed", () => completed++).on("error", fail);
  const queue = new Queue(name, options()).on("error", fail);
  for (;;) {
    const ran = new Promise((resolve) => (waiting[number] = resolve));
    await queue.add("job", { number }, { removeOnComplete: true });
    await ran;
  }
}

async function main() {
  for (let number = 0; number < clients / 2; number++) pair(number).catch(fail);
  while (completed < 4 * clients) await sleep(50);
  const [before, began] = [completed, performance.now()];
  await sleep(seconds * 1000);
  console.log(((completed - before) * 1000) / (performance.now() - began));
  process.exit();
}

main();
