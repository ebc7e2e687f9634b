// usage: node bullmq_app.js work|produce
const { Queue, Worker } = require("bullmq");
const { complain, connect, record } = require("./common");

async function produce() {
  const queues = {};
  for await (const line of require("readline").createInterface({ input: process.stdin })) {
    const [url, job] = line.split(" ");
    queues[url] ??= new Queue("jobs", { connection: connect(url, { maxRetriesPerRequest: 1 }) }).on("error", complain);
    try {
      await queues[url].add("record", { job }, { jobId: `job-${job}`, removeOnComplete: 100 });
      console.log("ok");
    } catch (error) {
      console.log(error.message.replace(/\s+/g, " "));
    }
  }
  process.exit();
}

if (process.argv[2] === "produce") {
  produce();
} else {
  // By default a job whose worker was cut off comes back after a minute, and only once.
  const recovery = { lockDuration: 5000, stalledInterval: 2000, maxStalledCount: 100 };
  const connection = connect(process.env.URL, { maxRetriesPerRequest: null });
  new Worker("jobs", async ({ data }) => record(data.job), { connection, concurrency: 5, ...recovery }).on("error", complain);
}
