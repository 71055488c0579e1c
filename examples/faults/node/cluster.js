const { spawn } = require("node:child_process");
const { createInterface } = require("node:readline");
const Redis = require("ioredis");

// `run` keeps a cluster on free ports for as long as this program lives, which is until its input closes.
const KEEP = "console.log(JSON.stringify(process.env)); process.stdin.resume()";

// Starts a cluster for one test file. The options are those of `redis-cluster-cli run`.
exports.startCluster = async (...options) => {
  const words = ["run", "--cluster", ...options, "--", process.execPath, "-e", KEEP];
  const run = spawn("redis-cluster-cli", words, { stdio: ["pipe", "pipe", "inherit"] });
  const env = await new Promise((resolve, reject) => {
    createInterface({ input: run.stdout }).once("line", (line) => resolve(JSON.parse(line)));
    run.once("error", reject).once("exit", (status) => reject(new Error(`the cluster did not start (${status})`)));
  });
  const control = new Redis(env.HASHSLOT_CONTROL_URL);
  const clients = [control];
  return {
    control,
    // Returns a new client, which learns the slots from the node with this index.
    connect(index = 0) {
      const redisOptions = { password: env.REDIS_PASSWORD };
      clients.push(new Redis.Cluster([env.REDIS_NODES.split(",")[index]], { redisOptions }));
      return clients.at(-1);
    },
    stop() {
      clients.forEach((client) => client.disconnect());
      run.stdin.end();
    },
  };
};
