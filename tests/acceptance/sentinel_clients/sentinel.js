// As python_driver.py, through ioredis. Arguments: password, service, sentinels as HOST:PORT.
const readline = require("node:readline");
const Redis = require("ioredis");

const [password, name, ...addresses] = process.argv.slice(2);
const redis = new Redis({
  name,
  sentinels: addresses.map((each) => each.split(":")).map(([host, port]) => ({ host, port: Number(port) })),
  password,
  sentinelPassword: password,
  sentinelCommandTimeout: 1000,
  socketTimeout: 2000,
  failoverDetector: true,
});
redis.on("error", () => {});

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    console.log(await redis.call(...line.split(" ")).then((reply) => `+${reply ?? ""}`, (error) => `-${error.message}`));
  }
  process.exit();
}

main();
