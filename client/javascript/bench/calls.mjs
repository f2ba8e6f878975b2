// Makes the calls that the load generator imitates. `just bench-requests-test` compares their requests.
//
//     node calls.mjs ENDPOINT CALL COUNT

import { Client } from "../dist/index.js";

const KEY = "k000000000000000";

// The client acknowledges no slow write. The requests must not depend on the speed of the machine.
Date.now = performance.now = () => 0;

const [endpoint, name, count] = process.argv.slice(2);
const client = new Client(endpoint, name.endsWith(" with a token") ? { token: "secret" } : {});
const call = {
  get: () => client.get(KEY),
  put: () => client.put(KEY, KEY.padEnd(128, "v")),
  add: () => client.add("hot", 1),
}[name.split(" ")[0]];

for (let i = 0; i < Number(count); i++) await call();
// Only an idle client sends a receipt alone, and the generator is never idle.
process.exit();
