// probe.py for npm's etcd3. Usage: probe.js npm-etcd3 URL KEY.
const fs = require('fs');
const { Etcd3 } = require('etcd3');
const { NoopPolicy } = require('cockatiel');

const [url, key] = process.argv.slice(3);
const sleep = ms => new Promise(resolve => setTimeout(resolve, ms));
const result = { calls: 0, errors: [], acknowledged: [], seen: [], lease_lost: false };
const options = {
  hosts: url,
  defaultCallOptions: call => (call.isStream ? {} : { deadline: Date.now() + 15000 }),
  faultHandling: { global: new NoopPolicy(), host: () => new NoopPolicy() },
};
if (url.startsWith('https:')) {
  const [rootCertificate, certChain, privateKey] = ['CA', 'CERT', 'KEY'].map(name => fs.readFileSync(process.env[name]));
  options.credentials = { rootCertificate, certChain, privateKey };
}
const fail = error => result.errors.push(error.constructor.name);
process.on('uncaughtException', fail);

async function main() {
  const client = new Etcd3(options);
  const watcher = await client.watch().key(key).create();
  watcher.on('put', row => result.seen.push(Number(row.value))).on('error', fail);
  const lease = client.lease(5).on('lost', () => (result.lease_lost = true));
  await lease.put(key + '/held').value('x');
  let running = true;
  process.stdin.on('end', () => (running = false)).resume();
  console.log('ready');
  while (running) {
    const n = ++result.calls;
    await client.put(key).value(n).then(() => result.acknowledged.push(n), fail);
    await sleep(50);
  }
  result.lease_lost ||= await client.get(key + '/held').exists().then(exists => !exists, () => true);
  for (let i = 0; i < 60 && result.seen.at(-1) !== result.acknowledged.at(-1); i++) await sleep(50);
  process.stdout.write(JSON.stringify(result) + '\n', () => process.exit(0));
}

main().catch(error => {
  console.error(error);
  process.exit(1);
});
