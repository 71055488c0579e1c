// Writes each line of input through ioredis's Sentinel client. Prints the master's port, and what a replica reads.
// The clients have no Sentinel password, and no timeout for data. So only +switch-master frees the writer from a silent master.
const readline = require("node:readline");
const Redis = require("ioredis");

async function main() {
  const sentinels = process.argv.slice(2).map((port) => ({ host: "127.0.0.1", port: Number(port) }));
  const options = { sentinels, name: "mymaster", password: "secret", failoverDetector: true, sentinelCommandTimeout: 2000 };
  options.maxRetriesPerRequest = null;
  const [writer, reader] = ["master", "slave"].map((role) => new Redis({ ...options, role }).on("error", () => {}));
  await new Promise((resolve) => writer.once("failoverSubscribed", resolve));
  for await (const line of readline.createInterface({ input: process.stdin })) {
    await writer.set("k", line);
    console.log(String(writer.stream.remotePort), await reader.get("k"));
  }
  process.exit(0);
}

main();
