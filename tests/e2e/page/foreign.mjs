// What a foreign page can do with core and the sidecar, in a real browser.
//   node foreign.mjs CHROMIUM CORE SIDECAR
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { Browser, until } from './browser.mjs';
import { freePort, Pod } from './pod.mjs';

const [chromium, core, sidecar] = process.argv.slice(2);
// The browser resolves this name to loopback, and no other name at all.
const NAME = 'page.test';
const RESOLVER = `--host-resolver-rules=MAP ${NAME} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1`;
const KEY = '/logins/secret/user';
const RANGE = JSON.stringify({ key: btoa(KEY) });

// The next two functions run in the page. Each returns what the page can see of the response.
async function fetched(url, options) {
  try {
    const response = await fetch(url, options);
    return response.ok ? await response.text() : response.status;
  } catch {
    return 'blocked';
  }
}

function socketAnswer(url, request) {
  return new Promise((resolve) => {
    const socket = new WebSocket(url.replace('http', 'ws'));
    socket.onopen = () => socket.send(request);
    socket.onmessage = ({ data }) => resolve(data);
    socket.onerror = () => resolve('blocked');
  });
}

const inPage = (tab, action, ...values) => tab.evaluate(`(${action})(...${JSON.stringify(values)})`);

// Loads an empty page from `port`, and frees the port again. A server that takes the port afterwards has the page's origin,
// as after DNS rebinding.
async function pageFrom(browser, port) {
  const server = createServer((_request, response) => response.setHeader('content-type', 'text/html').end('<title>page</title>'));
  await once(server.listen(port, '127.0.0.1'), 'listening');
  try {
    const tab = await browser.open();
    await tab.go(`http://${NAME}:${port}/`);
    return tab;
  } finally {
    server.close().closeAllConnections();
  }
}

async function withStore(port, variables, body) {
  const address = `http://127.0.0.1:${port}`;
  const pod = await Pod.start(core, sidecar, { METASTORE_LISTEN_CLIENT_URLS: address, ...variables });
  try {
    pod.client = address;
    await pod.put(KEY, 1);
    await body(pod);
  } finally {
    pod.stop();
  }
}

// `base` is core's URL, as the page writes it.
async function assertRefused(tab, pod, base, refusal) {
  const post = { method: 'POST', body: RANGE };
  assert.equal(await inPage(tab, fetched, `${base}/v3/kv/range`, post), refusal);
  for (const path of ['/metrics', '/health', '/readyz', '/version', '/debug/vars']) {
    assert.equal(await inPage(tab, fetched, `${base}${path}`, { referrerPolicy: 'no-referrer' }), refusal, path);
  }
  await inPage(tab, fetched, `${base}/v3/kv/deleterange`, { ...post, mode: 'no-cors', referrerPolicy: 'no-referrer' });
  assert.equal(await inPage(tab, socketAnswer, `${base}/v3/kv/deleterange`, RANGE), 'blocked');
  // The same calls work from Node.js, and find that the key still exists.
  assert.match(await fetched(`${pod.client}/v3/kv/range`, post), /"count":"1"/);
  assert.match(await socketAnswer(`${pod.client}/v3/kv/range`, RANGE), /"count":"1"/);
}

async function assertServed(tab, base) {
  const post = { method: 'POST', body: RANGE, headers: { 'content-type': 'application/json' } };
  assert.match(await inPage(tab, fetched, `${base}/v3/kv/range`, post), /"count":"1"/);
  assert.match(await inPage(tab, socketAnswer, `${base}/v3/kv/range`, RANGE), /"count":"1"/);
  assert.match(await inPage(tab, fetched, `${base}/version`, {}), /etcdserver/);
}

async function checkCore(browser) {
  const [port, otherPort] = [await freePort(), await freePort()];
  const rebound = await pageFrom(browser, port);
  const foreign = await pageFrom(browser, otherPort);
  await withStore(port, {}, async (pod) => {
    await assertRefused(foreign, pod, pod.client, 'blocked');
    await assertRefused(rebound, pod, `http://${NAME}:${port}`, 403);
    const user = await browser.open();
    await user.go(`${pod.client}/version`);
    assert.match(await user.evaluate('document.body.textContent'), /etcdserver/);
  });
  for (const listed of [`http://${NAME}:${otherPort}`, '*']) {
    await withStore(await freePort(), { METASTORE_CORS: listed }, (pod) => assertServed(foreign, pod.client));
  }
}

async function checkSidecar(browser) {
  const port = await freePort();
  const rebound = await pageFrom(browser, port);
  const variables = { METASTORE_USAGE_PUBLIC_DEPTH: '2', METASTORE_USAGE_INTERVAL: '1s' };
  await withStore(await freePort(), variables, async (pod) => {
    // The pod has chosen another port for its sidecar, so a second sidecar takes the page's.
    pod.variables.METASTORE_SIDECAR_LISTEN = `127.0.0.1:${port}`;
    const second = pod.run(sidecar, 'second');
    try {
      const url = `http://127.0.0.1:${port}/`;
      await until('the prefix is shown', async () => String(await fetched(url)).includes('/logins/secret/'));
      const user = await browser.open();
      await user.go(url);
      assert.match(await user.evaluate('document.body.textContent'), /\/logins\/secret\//);
      for (const path of ['/', '/report.json', '/metrics']) {
        assert.equal(await inPage(rebound, fetched, path, {}), 403, path);
      }
    } finally {
      second.kill('SIGKILL');
    }
  });
}

const profile = mkdtempSync(join(tmpdir(), 'ms-chromium-'));
let browser;
try {
  browser = await Browser.start(chromium, profile, [RESOLVER, '--no-proxy-server']);
  await checkCore(browser);
  await checkSidecar(browser);
} finally {
  await browser?.stop();
  rmSync(profile, { recursive: true, force: true, maxRetries: 5 });
}
