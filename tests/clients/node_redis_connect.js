// The connection of the node-redis programs. Their argument is "node" or "cluster".
const { createClient, createCluster } = require("redis");

const url = process.env.REDIS_PLAIN_URL;

module.exports = async function connect(options = {}) {
  const client =
    process.argv[2] === "cluster"
      ? createCluster({ rootNodes: [{ url }], ...options })
      : createClient({ url, ...options });
  await client.connect();
  return client;
};
