// A client generated from docs/openapi.json writes a batch and reads rows. With `tidal dev --dir DIR`:
//
//     npm install && npm run generate && npm start -- https://127.0.0.1:PORT DIR/certs
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { Agent, setGlobalDispatcher } from "undici";

import { createTable, getRow, putRow, scanRows, writeBatch } from "./client";
import { client } from "./client/client.gen";

const [baseUrl, certs] = process.argv.slice(2);
const pem = (name: string) => readFileSync(`${certs}/${name}`);
setGlobalDispatcher(
  new Agent({ connect: { ca: pem("bundle.crt"), cert: pem("clients/admin/tls.crt"), key: pem("clients/admin/tls.key") } }),
);
client.setConfig({ baseUrl });

const table = "novels";
await createTable({ path: { table }, body: {}, throwOnError: true });

const batch = await writeBatch({
  path: { table },
  body: [
    { key: "austen/emma", value: "1815" },
    { key: "joyce/ulysses", value_base64: btoa("1922") },
    { key: "draft", delete: true },
  ],
  throwOnError: true,
});
assert.equal(batch.data.changes, 3);

// A value is bytes, so it comes and goes as a Blob.
const path = { table, key: "austen/emma" };
const read = async () => (await getRow({ path, throwOnError: true })).data.text();
assert.equal(await read(), "1815");

// Compare and swap with the version from a scan: it succeeds once.
const page = await scanRows({ path: { table }, query: { prefix: "austen/" }, throwOnError: true });
const swap = () => putRow({ path, body: new Blob(["1816"]), headers: { "If-Match": page.data.rows[0].version } });
assert.equal((await swap()).error, undefined);
assert.equal((await swap()).error?.code, "precondition-failed");
assert.equal(await read(), "1816");

console.log(`wrote ${batch.data.changes} changes, and read ${path.key} = ${await read()}`);
