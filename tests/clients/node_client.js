// Tests node-etcd. Usage: node node_client.js FOLDER_OF_MODULES URL...; the last line is `counted PASSED FAILED`.
const [folder, ...urls] = process.argv.slice(2);
const Etcd = require(`${folder}/node-etcd`);
const etcd = new Etcd(urls, { timeout: 10000 });
const top = "/clients-node";
let passed = 0;
let failed = 0;

// The body of an answer, or its error.
const ask = (method, ...words) =>
  new Promise((resolve) => etcd[method](...words, (error, body) => resolve(error ? error.error || error : body)));

function expect(name, got, wanted) {
  if (got === wanted) {
    passed += 1;
  } else {
    failed += 1;
    console.log(`FAIL node-etcd ${name}: ${JSON.stringify(got)}, wanted ${JSON.stringify(wanted)}`);
  }
}

async function main() {
  await ask("del", top, { recursive: true });
  const set = await ask("set", `${top}/a`, "one two&three=4");
  expect("set", set.action, "set");
  // Each request goes to a random member, which may not have applied the write yet.
  expect("get", (await ask("get", `${top}/a`, { quorum: true })).node.value, "one two&three=4");
  expect("get of nothing", (await ask("get", `${top}/none`)).errorCode, 100);
  expect("compareAndSwap", (await ask("compareAndSwap", `${top}/a`, "two", "one two&three=4")).node.value, "two");
  expect("a wrong compareAndSwap", (await ask("compareAndSwap", `${top}/a`, "x", "y")).errorCode, 101);
  expect("compareAndDelete", (await ask("compareAndDelete", `${top}/a`, "two")).action, "compareAndDelete");
  expect("mkdir", (await ask("mkdir", `${top}/d`)).node.dir, true);
  expect("create", (await ask("create", `${top}/d`, "in order")).action, "create");
  expect("rmdir of a full one", (await ask("rmdir", `${top}/d`)).errorCode, 108);
  const since = (await ask("set", `${top}/w`, "1")).node.modifiedIndex;
  expect("watchIndex", (await ask("watchIndex", `${top}/w`, since)).node.value, "1");
  const watcher = etcd.watcher(`${top}/w`, since + 1);
  const change = new Promise((resolve) => watcher.once("change", resolve));
  await ask("set", `${top}/w`, "2");
  expect("watcher", (await change).node.value, "2");
  watcher.stop();
  expect("machines", (await ask("machines")).node.nodes.length, urls.length);
  const leader = (await ask("selfStats")).leaderInfo.leader;
  expect("selfStats", typeof leader === "string" && leader !== "", true);
  expect("leaderStats", (await ask("leaderStats")).leader, leader);
  expect("setSync", etcd.setSync(`${top}/s`, "now").body.node.value, "now");
  expect("rmdir", (await ask("rmdir", top, { recursive: true })).action, "delete");
  console.log(`counted ${passed} ${failed}`);
  process.exit(failed ? 1 : 0);
}

main().catch((error) => {
  console.log(`FAIL node-etcd: ${error.stack}`);
  console.log(`counted ${passed} ${failed + 1}`);
  process.exit(1);
});
