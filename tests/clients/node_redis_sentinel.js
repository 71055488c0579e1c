// Writes each line of input through node-redis's Sentinel client. Prints the master's port, and what it reads back.
// The client has no Sentinel password. It reports a lost connection to the caller, so the program repeats the request.
const readline = require("node:readline");
const { setTimeout } = require("node:timers/promises");
const { createSentinel } = require("redis");

async function repeated(request) {
  for (;;) {
    try {
      return await request();
    } catch (error) {
      console.error(error.message);
      await setTimeout(100);
    }
  }
}

async function main() {
  // The library listens to one Sentinel only, and would not notice its silence. So the master's port comes last.
  const sentinelRootNodes = process.argv.slice(2).reverse().map((port) => ({ host: "127.0.0.1", port: Number(port) }));
  const options = { sentinelRootNodes, name: "mymaster", nodeClientOptions: { password: "secret" }, replicaPoolSize: 1 };
  const client = await createSentinel(options).on("error", () => {}).connect();
  for await (const line of readline.createInterface({ input: process.stdin })) {
    await repeated(() => client.set("k", line));
    console.log(String(client.getMasterNode().port), await repeated(() => client.get("k")));
  }
  process.exit(0);
}

main();
