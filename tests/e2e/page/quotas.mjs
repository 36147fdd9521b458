// The section "Quotas", and what a refusal changes: the banner, the charts and the recent events.
// It has its own store, because a full quota adds a warning to the page.
import assert from 'node:assert/strict';

import { until } from './browser.mjs';
import { Pod } from './pod.mjs';
import { cramped, inEveryView } from './usage.mjs';

const SECTION = 'section[aria-labelledby=quotas]';
const WARNINGS = '#findings';
const EVENTS = 'section[aria-labelledby=events]';
// The settings accept no spaces, quotes or equals signs in a prefix.
const MARKUP = '</span><img><script>alert(1)</script>&amp;`a`/';
const LONG = `${'W'.repeat(170)}/`;

const SETTINGS = {
  METASTORE_USAGE_PUBLIC_DEPTH: '6',
  METASTORE_DISK_WARN_FREE: '8MiB',
  METASTORE_PREFIX_QUOTAS: `/registry/events/=512MiB/200000keys,${MARKUP}=5keys,${LONG}=1MiB,/closed/=0B`,
  METASTORE_PREFIX_QUOTAS_TRIAL: '/registry/=2keys',
};

// Each line by its name: its cells, whether it warns, and the percentage of its bar that is filled.
const LINES = `Object.fromEntries([...document.querySelectorAll('${SECTION} tbody tr')].map((line) => {
  const width = (selector) => line.querySelector(selector)?.getBoundingClientRect().width;
  const cells = [...line.querySelectorAll('td')].map((cell) => [cell.dataset.head, cell.textContent]);
  const bar = Math.round((100 * width('.bar :not(.light)')) / width('.bar'));
  return [line.querySelector('th').textContent, { ...Object.fromEntries(cells), warns: line.querySelector('.warn, .bad') !== null, bar }];
}))`;

// The headings, cells and short prefixes that are broken into several lines.
const wrapped = (section) => `[...document.querySelectorAll('${section} :is(th, td)')].filter((cell) => {
  const range = document.createRange();
  range.selectNodeContents(cell.lastChild);
  const isHidden = cell.closest('thead')?.offsetWidth <= 1;
  return !isHidden && cell.textContent.length < 25 && range.getBoundingClientRect().height > 30;
}).map((cell) => cell.textContent)`;

// Waits until the line `name` has the fields of `expected`.
function shown(tab, name, expected) {
  return until(`${name} has ${JSON.stringify(expected)}`, async () => {
    const line = (await tab.evaluate(LINES))[name];
    return line && Object.entries(expected).every(([field, value]) => line[field] === value);
  });
}

const warnings = (tab) => tab.evaluate(`document.querySelector('${WARNINGS}')?.textContent ?? ''`);

const banner = (tab) => tab.evaluate(`({
  word: document.querySelector('h1').textContent,
  isGreen: document.querySelector('.verdict').classList.contains('good'),
  areQuotasAboveCharts: document.querySelector('${SECTION}').offsetTop < document.querySelector('.charts').offsetTop,
})`);

// The newest first.
const events = (tab) => tab.evaluate(`[...document.querySelectorAll('${EVENTS} tbody td:last-child')].map((cell) => cell.textContent)`);

// A chart's newest value, and the greatest height of its curve in percent; -1 without a curve.
const chart = (tab, id) => tab.evaluate(`(() => {
  const points = document.querySelector('#${id} .line').getAttribute('d').match(/ \\d+/g) ?? [];
  return { now: document.querySelector('#${id} .now').textContent, top: Math.max(-1, ...points.map((y) => 100 - y)) };
})()`);

async function checkUse(pod, tab, { check }) {
  await check('each quota is shown, and neither a full trial nor an unused quota of 0 warns', async () => {
    await shown(tab, '/registry/ (trial)', { used: '0 %' });
    for (let at = 0; at < 3; at += 1) await pod.put(`/registry/events/${at}`, 1_000_000);
    await shown(tab, '/registry/ (trial)', { used: '150 %', keys: '3 of 2', refused: '1', warns: false, bar: 100 });
    await shown(tab, '/registry/events/', { keys: '3 of 200,000', refused: '0', warns: false });
    await shown(tab, '/closed/', { used: '0 %', warns: false, bar: 0 });
    assert.doesNotMatch(await warnings(tab), /quota/);
    assert.deepEqual(await banner(tab), { word: 'Healthy', isGreen: true, areQuotasAboveCharts: false });
    assert.doesNotMatch((await events(tab)).join(), /refused/);
  });

  await check('a quota warns at 80 %, and counts what it refuses, without a reload', async () => {
    for (let at = 0; at < 4; at += 1) await pod.put(`${MARKUP}${at}`, 10);
    await shown(tab, MARKUP, { used: '80 %', keys: '4 of 5', warns: true, bar: 80 });
    assert.deepEqual(await banner(tab), { word: 'Quota almost full', isGreen: false, areQuotasAboveCharts: true });
    await pod.put(`${MARKUP}4`, 10);
    await assert.rejects(pod.put(`${MARKUP}5`, 10), /grpc-status 8/);
    await shown(tab, MARKUP, { used: '100 %', refused: '1', bar: 100 });
    assert.equal(tab.loads, 1, 'the document was loaded again');
  });
}

async function checkRefusal(pod, tab, { check }) {
  await check('after a refusal the banner is not green, and the quotas are above the charts', async () => {
    assert.deepEqual(await banner(tab), { word: 'Quota exceeded', isGreen: false, areQuotasAboveCharts: true });
  });

  await check('refusals appear as one recent event, without a reload', async () => {
    const refusals = async () => (await events(tab)).filter((text) => text.includes(MARKUP));
    await until('the refusal is an event', async () => (await refusals()).length > 0);
    await assert.rejects(pod.put(`${MARKUP}5`, 10), /grpc-status 8/);
    await until('the event counts both', async () => (await events(tab))[0].endsWith('refused 2 calls'));
    assert.deepEqual(await refusals(), [`the quota of ${MARKUP} refused 2 calls`]);
    assert.equal(tab.loads, 1, 'the document was loaded again');
  });

  await check('the charts of latency and of failed calls have values', async () => {
    await pod.get('/registry/events/0');
    const latency = /^(over )?[\d.]+ m?s$/;
    for (const [id, value] of [['failed', /^[\d.]+\/s$/], ['write-latency', latency], ['read-latency', latency]]) {
      await until(`the curve ${id} is above 0`, async () => (await chart(tab, id)).top > 0, 30_000);
      assert.match((await chart(tab, id)).now, value);
    }
  });
}

async function checkOddPrefixes(pod, tab, { check, picture, readable, tooWide }) {
  await check('a prefix with markup stays text, in the banner, the table, the warning and the events', async () => {
    // The refresh and the first load build the document in different ways.
    for (const isLoadedAgain of [false, true]) {
      if (isLoadedAgain) await tab.go(pod.url);
      await shown(tab, MARKUP, { warns: true });
      await until('the warning names the prefix', async () => (await warnings(tab)).includes(MARKUP));
      assert.ok((await tab.evaluate(`document.querySelector('.verdict').textContent`)).includes(MARKUP));
      assert.ok((await events(tab))[0].includes(MARKUP));
      assert.equal(await tab.evaluate(`document.querySelectorAll(':is(.verdict, ${SECTION}, ${WARNINGS}, ${EVENTS}) :is(img, script, code)').length`), 0);
    }
    assert.deepEqual(tab.complaints, []);
  });

  await check('quotas and events with long prefixes do not break the layout', async () => {
    await pod.put(`${LONG}a`, 900_000);
    await shown(tab, LONG, { warns: true });
    await assert.rejects(pod.put(`${LONG}b`, 900_000), /grpc-status 8/);
    await until('the refusal is an event', async () => (await events(tab))[0].includes(LONG));
    await inEveryView(tab, async (view) => {
      await picture(tab, `quotas-${view}`, SECTION);
      await picture(tab, `events-${view}`, EVENTS);
      assert.deepEqual(await tab.evaluate(tooWide), [], view);
      for (const section of [SECTION, EVENTS]) {
        assert.deepEqual(await tab.evaluate(cramped(section)), [], view);
        assert.deepEqual(await tab.evaluate(wrapped(section)), [], view);
      }
      await readable(tab);
    });
  });
}

// `tools` contains `check`, `picture`, `readable` and `tooWide` of check.mjs.
export async function checkQuotas(browser, core, sidecar, tools) {
  const pod = await Pod.start(core, sidecar, SETTINGS);
  try {
    const tab = await browser.open();
    await tab.go(pod.url);
    await checkUse(pod, tab, tools);
    await checkRefusal(pod, tab, tools);
    await checkOddPrefixes(pod, tab, tools);
  } finally {
    pod.stop();
  }
}
