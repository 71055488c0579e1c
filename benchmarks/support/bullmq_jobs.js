// node bullmq_jobs.js PORT COUNT: ten producers add COUNT jobs, and the process exits when a worker has completed all.
const { Queue, Worker } = require("bullmq");

const PRODUCERS = 10;
const [port, count] = process.argv.slice(2).map(Number);
const connection = { host: "127.0.0.1", port };
const queue = new Queue("invoices", { connection });
const options = { attempts: 3, backoff: { type: "exponential", delay: 1000 }, removeOnComplete: 1000 };

async function produce(first) {
  for (let number = first; number < count; number += PRODUCERS) {
    await queue.add("render", { number, body: "x".repeat(300) }, options);
  }
}

let completed = 0;
const worker = new Worker("invoices", async () => "done", { connection, concurrency: 20 });
worker.on("completed", () => ++completed === count && process.exit(0));
worker.on("error", (error) => {
  console.error(error);
  process.exit(1);
});
for (let first = 0; first < PRODUCERS; first++) produce(first);
