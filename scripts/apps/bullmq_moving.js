// A BullMQ producer and worker that move between servers, for scripts/export-follow-check.
// Each line of standard input is a command, which gets one line in reply: `start PORT`, `pause`, or `drain`.
const readline = require("readline");
const { setTimeout: sleep } = require("timers/promises");
const { Queue, Worker } = require("bullmq");

const NAME = "{moving}";
const OPTIONS = [{}, { priority: 3 }, { delay: 3000 }, { removeOnComplete: true }];
// How often each job has run.
const runs = [];
let queue, worker, producer, isProducing;

async function produce() {
  while (isProducing) {
    const number = runs.push(0) - 1;
    await queue.add("job", { number }, OPTIONS[number % OPTIONS.length]);
    await sleep(10);
  }
}

async function work(job) {
  runs[job.data.number]++;
  // The worker is slower than the producer, so that jobs are waiting at each move.
  if (isProducing) await sleep(100);
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [command, port] = line.split(" ");
    isProducing = command === "start";
    if (isProducing) {
      const connection = { host: "127.0.0.1", port: Number(port) };
      [queue, worker] = [new Queue(NAME, { connection }), new Worker(NAME, work, { connection, concurrency: 4 })];
      await queue.waitUntilReady();
      producer = produce();
    } else {
      await producer;
      while (command === "drain" && (await queue.getJobCountByTypes("waiting", "prioritized", "delayed", "active"))) await sleep(100);
      await Promise.all([worker.close(), queue.close()]);
    }
    const count = (test) => runs.filter(test).length;
    console.log(JSON.stringify({ added: runs.length, not_run: count((n) => n === 0), doubled: count((n) => n > 1) }));
  }
}

main();
