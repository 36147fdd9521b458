// The section "Usage by prefix". It has its own store, because its keys would change what the other checks count.
import assert from 'node:assert/strict';

import { until } from './browser.mjs';
import { Pod } from './pod.mjs';

const SECTION = 'section[aria-labelledby=usage]';
const WIDTHS = [1280, 1024, 700, 641, 360, 320];

// The first key of each pair is stored, and the second is the prefix that the page must show for it.
const ODD_KEYS = [
  [Buffer.from([0, 0xff, 0xc3, 0x2f, 1]), String.raw`\x00\xff\xc3/`],
  [Buffer.concat([Buffer.alloc(255, 0xfe), Buffer.from('/a')]), `${String.raw`\xfe`.repeat(255)}/`],
  [`${'W'.repeat(255)}/${'k'.repeat(1 << 20)}`, `${'W'.repeat(255)}/`],
  ['<img src=x onerror="window.injected=1">&amp;\'`</td>', '<img src=x onerror="window.injected=1">&amp;\'`</'],
  ['\x1b[2J\r\n\u202e\\x41:a', String.raw`\x1b[2J\x0d\x0a\xe2\x80\xae\\x41:`],
];

// Each line's name and cells, and the widths of its bar in pixels: the whole track, all bytes and the live bytes.
const LINES = `[...document.querySelectorAll('${SECTION} tbody tr')].map((line) => {
  const width = (selector) => line.querySelector(selector).getBoundingClientRect().width;
  const cells = [...line.querySelectorAll('td')].map((cell) => [cell.dataset.head, cell.textContent]);
  return {
    name: line.querySelector('th').textContent,
    cells: Object.fromEntries(cells),
    bar: { track: width('.bar'), all: width('.bar .light'), live: width('.bar :not(.light)') },
  };
})`;

// The cells whose text does not fit, or lies on the bar.
export const cramped = (section) => `[...document.querySelectorAll('${section} tbody :is(th, td)')].filter((cell) => {
  const range = document.createRange();
  range.selectNodeContents(cell.lastChild);
  const [text, box] = [range, cell].map((it) => it.getBoundingClientRect());
  const bar = cell.querySelector('.bar')?.getBoundingClientRect();
  const isOnBar = bar && text.left < bar.right && text.top < bar.bottom - 1 && text.bottom > bar.top + 1;
  return isOnBar || text.left < box.left - 0.5 || text.right > box.right + 0.5;
}).map((cell) => cell.textContent.slice(0, 40))`;

const lines = (tab) => tab.evaluate(LINES);

// Waits until the page shows a scan that has counted `keys` keys.
function counted(tab, keys) {
  return until(`${keys} keys are shown`, async () => (await lines(tab))[0]?.cells.keys === String(keys));
}

// Runs `body` in both colour schemes at each width.
export async function inEveryView(tab, body) {
  for (const scheme of ['light', 'dark']) {
    await tab.scheme(scheme);
    for (const width of WIDTHS) {
      await tab.size(width, 900, width < 500);
      await body(`${scheme}-${width}`);
    }
  }
}

async function assertLongestBar(tab, name, view) {
  const prefixes = (await lines(tab)).filter((line) => line.name.startsWith('/registry/') && line.name !== '/registry/');
  const [first, second] = prefixes.toSorted((a, b) => b.bar.all - a.bar.all);
  assert.equal(first.name, name, view);
  assert.equal(prefixes[0].name, name, view);
  assert.ok(first.bar.all > second.bar.all + 10, `${view}: bars of ${first.bar.all} and ${second.bar.all} px`);
  assert.ok(Math.abs((100 * first.bar.all) / first.bar.track - parseInt(first.cells.share)) < 1, `${view}: the bar differs from the share`);
  return first;
}

async function assertLayout(tab, { tooWide, readable }, view) {
  assert.deepEqual(await tab.evaluate(tooWide), [], view);
  assert.deepEqual(await tab.evaluate(cramped(SECTION)), [], view);
  const tracks = new Set((await lines(tab)).map(({ bar }) => Math.round(bar.track)));
  assert.ok(tracks.size === 1 && [...tracks][0] >= 60, `${view}: tracks of ${[...tracks]} px`);
  await readable(tab);
}

async function checkHeavyPrefix(pod, tab, tools) {
  await tools.check('the heavy prefix has the longest bar', async () => {
    // Most bytes of the events are history, so the live bytes alone would put the pods first.
    for (let at = 0; at < 40; at += 1) await pod.put(`/registry/events/shop/${at % 10}`, 10_000);
    for (let at = 0; at < 15; at += 1) await pod.put(`/registry/pods/shop/${at}`, 10_000);
    await pod.put('/registry/leases/node', 300);
    await counted(tab, 26);
    assert.deepEqual((await lines(tab)).map(({ name }) => name), ['all keys', '/registry/', '/registry/events/', '/registry/pods/', '/registry/leases/']);
    await inEveryView(tab, async (view) => {
      const { bar } = await assertLongestBar(tab, '/registry/events/', view);
      assert.ok(Math.abs(bar.live / bar.all - 0.25) < 0.02, `${view}: ${bar.live} of ${bar.all} px are live`);
      await assertLayout(tab, tools, view);
      await tools.picture(tab, `usage-${view}`, SECTION);
    });
  });

  await tools.check('a heavier prefix moves up without a reload, in the same elements', async () => {
    await tab.size(1280, 900);
    await tab.evaluate(`window.before = [...document.querySelectorAll('${SECTION}, ${SECTION} *')]`);
    await pod.put('/registry/secrets/shop/large', 1_000_000);
    await counted(tab, 27);
    await assertLongestBar(tab, '/registry/secrets/', 'after the put');
    assert.ok(await tab.evaluate('window.before.every((element) => element.isConnected)'), 'elements were replaced');
    assert.equal(tab.loads, 1, 'the document was loaded again');
  });
}

async function checkOddKeys(pod, tab, tools) {
  await tools.check('keys that are binary, long, without separators or full of markup stay text', async () => {
    for (const [key] of ODD_KEYS) await pod.put(key, 50_000);
    for (const key of ['no-separator', 'n'.repeat(1 << 20)]) await pod.put(key, 50_000);
    await counted(tab, 27 + ODD_KEYS.length + 2);
    // The refresh and the first load build the document in different ways.
    for (const isLoadedAgain of [false, true]) {
      if (isLoadedAgain) await tab.go(pod.url);
      const names = (await lines(tab)).map(({ name }) => name);
      assert.deepEqual(ODD_KEYS.map(([, shown]) => shown).filter((shown) => !names.includes(shown)), []);
      assert.deepEqual(names.filter((name) => /^(no-separator|nnn)/.test(name)), []);
      assert.equal(await tab.evaluate(`document.querySelectorAll('${SECTION} tbody th span *, img').length`), 0);
      assert.equal(await tab.evaluate('window.injected'), undefined);
    }
    assert.deepEqual(tab.complaints, []);
  });

  await tools.check('such keys do not break the layout', () => inEveryView(tab, async (view) => {
    await tools.picture(tab, `odd-keys-${view}`, SECTION);
    await assertLayout(tab, tools, view);
    const tallest = await tab.evaluate(`Math.max(...[...document.querySelectorAll('${SECTION} tbody tr')].map((line) => line.offsetHeight))`);
    assert.ok(tallest < 200, `${view}: a line is ${tallest} px high`);
  }));
}

// `tools` contains `check`, `picture`, `readable` and `tooWide` of check.mjs.
export async function checkUsage(browser, core, sidecar, tools) {
  const pod = await Pod.start(core, sidecar, {
    METASTORE_USAGE_PUBLIC_DEPTH: '2', METASTORE_USAGE_INTERVAL: '1s', METASTORE_DISK_WARN_FREE: '8MiB', METASTORE_MAX_KEY_BYTES: '2MiB',
  });
  try {
    const tab = await browser.open();
    await tab.go(pod.url);
    await checkHeavyPrefix(pod, tab, tools);
    await checkOddKeys(pod, tab, tools);
  } finally {
    pod.stop();
  }
}
