// Lists a thousand BullMQ jobs of 6 KB, and removes them with their parent: `large_jobs.js HOST:PORT`. It passes against
// Redis, too.

const assert = require("node:assert/strict");
const { FlowProducer, Queue } = require("bullmq");

const [host, port] = process.argv[2].split(":");
const options = { connection: { host, port: Number(port) } };

async function main() {
  const data = { text: "x".repeat(6000) };
  const children = Array.from({ length: 1000 }, () => ({ name: "child", queueName: "children", data }));
  const { job } = await new FlowProducer(options).add({ name: "parent", queueName: "parents", children });
  const queue = new Queue("children", options);
  const jobs = await queue.getJobs();
  assert.equal(jobs.length, 1000);
  jobs.forEach((child) => assert.deepEqual(child.data, data));
  assert.equal(await new Queue("parents", options).remove(job.id), 1);
  assert.deepEqual(await queue.getJobs(), []);
}

main().then(
  () => process.exit(0),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
