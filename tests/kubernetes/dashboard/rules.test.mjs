// The rules that need no programs: node --test tests/kubernetes/dashboard/rules.test.mjs
import assert from 'node:assert/strict';
import test from 'node:test';

import { dashboard } from './dashboard.mjs';
import { faults, outdated } from './faults.mjs';
import { called, chosen, extracted, intervals, onGrid, panels, substitute, variables } from './questions.mjs';
import { tiles } from './tiles.mjs';

const label = (name, query, more = {}) => ({ name, type: 'query', query: { query }, ...more });

test('a variable of labels is asked for with the variables before it', () => {
  const list = [{ name: 'datasource', type: 'datasource' }, label('namespace', 'label_values(up, namespace)'),
    label('pod', 'label_values(up{namespace="$namespace"}, pod)', { includeAll: true, multi: true })];
  assert.deepEqual(variables({ templating: { list } }), [
    { name: 'namespace', selector: 'up', label: 'namespace', isAll: undefined },
    { name: 'pod', selector: 'up{namespace="$namespace"}', label: 'pod', isAll: true },
  ]);
});

test('a variable of another kind is not guessed at', () => {
  assert.throws(() => variables({ templating: { list: [label('x', 'query_result(up)')] } }), /variable x/);
  assert.throws(() => variables({ templating: { list: [{ ...label('x', 'label_values(up, a)'), type: 'custom' }] } }), /variable x/);
});

test('the regex of a variable finds its values in the result of a query', () => {
  const [{ query, pattern }] = variables({ templating: { list: [label('pod', 'query_result(up)', { regex: '/pod="([^"]+)"/' })] } });
  assert.equal(query, 'up');
  assert.deepEqual(extracted(pattern, [{ pod: 'b' }, { pod: 'a' }, { pod: 'b' }, {}].map((labels) => ({ labels }))), ['a', 'b']);
});

test('all values are one regular expression in a string', () => {
  assert.equal(chosen({ isAll: false }, ['shop', 'other']), 'shop');
  assert.equal(chosen({ isAll: true }, ['store-0']), 'store-0');
  assert.equal(chosen({ isAll: true }, ['a.b', 'c']), '(a\\\\.b|c)');
});

test('the window of a rate holds four scrapes', () => {
  const { start, end, step, words } = intervals({ from: 103, to: 204, width: 400, scrape: 5 });
  assert.deepEqual({ start, end, step }, { start: 100, end: 200, step: 5 });
  assert.equal(words.__rate_interval, '20s');
});

test('a long range has a point a pixel at most', () => {
  const { step, words } = intervals({ from: 0, to: 86_400, width: 400, scrape: 5 });
  assert.equal(step, 216);
  assert.equal(words.__rate_interval, '221s');
});

test('the range is in whole seconds, because Prometheus refuses a fraction', () => {
  assert.equal(intervals({ from: 100.25, to: 160.5, width: 400, scrape: 5 }).words.__range, '60s');
});

test('an unknown variable in a query is an error', () => {
  assert.equal(substitute('a{n="$n"}[${window}]', { n: 'shop', window: '20s' }), 'a{n="shop"}[20s]');
  assert.throws(() => substitute('rate(a[$__interval_ms])', {}), /\$__interval_ms/);
});

test('a legend has its labels filled in', () => {
  assert.equal(called('{{method}} {{ code }}', { method: 'Put', code: 'OK' }), 'Put OK');
  assert.equal(called('', { __name__: 'up', pod: 'p' }), 'up{pod="p"}');
});

test('what is no number is a gap', () => {
  assert.deepEqual(onGrid([[10, '1'], [15, 'NaN'], [25, '2.5']], { start: 10, end: 30, step: 5 }), [1, null, null, 2.5, null]);
});

test('panels below a row ask too', () => {
  const inner = { type: 'stat', title: 'in' };
  assert.deepEqual(panels({ panels: [{ type: 'row', panels: [inner] }, { type: 'stat', title: 'out' }] }).map(({ title }) => title), ['in', 'out']);
});

const line = (name, ...values) => ({ name, values });
const panel = (title, more = {}) => ({ title, type: 'timeseries', targets: [{ expr: 'up' }], fieldConfig: { defaults: more } });

test('a panel with numbers is well', () => {
  assert.deepEqual(faults(panel('Requests'), [{ query: 'up', series: [line('a', null, 1)] }]), []);
});

test('a panel without an answer, a series or a number is at fault, with its query', () => {
  for (const answer of [{ error: 'parse error' }, { series: [] }, { series: [line('a', null)] }]) {
    const [fault, ...others] = faults(panel('Requests'), [{ query: 'up', ...answer }]);
    assert.match(fault, /^Requests: .*\n +up$/);
    assert.deepEqual(others, []);
  }
});

test('only a panel with a reason may be empty, and never wrong', () => {
  assert.deepEqual(faults(panel('Hashes agree'), [{ query: 'up', series: [line('a', null)] }]), []);
  assert.equal(faults(panel('Hashes agree'), [{ query: 'up', error: 'parse error' }]).length, 1);
});

test('too many lines, or lines of the same name, are a fault', () => {
  const many = Array.from({ length: 16 }, (_, at) => line(`line ${at}`, 1));
  assert.match(faults(panel('Requests'), [{ series: many }])[0], /16 lines/);
  assert.match(faults(panel('Requests'), [{ series: [line('puts', 1)] }, { series: [line('puts', 2)] }])[0], /called puts/);
});

test('a stat has colours of its own', () => {
  const stat = (more) => faults({ ...panel('Revision', more), type: 'stat' }, [{ series: [line('a', 1)] }]);
  assert.equal(stat({}).length, 1);
  assert.equal(stat({ mappings: [] }).length, 1);
  assert.equal(stat({ thresholds: { steps: [] } }).length, 0);
  assert.equal(stat({ mappings: [{ type: 'value' }] }).length, 0);
});

test('no panel of the dashboard reduces a range to a value of the past', () => {
  assert.deepEqual(panels(dashboard).flatMap(outdated), []);
});

test('a tile of a range, or a legend that skips nulls, is a fault', () => {
  const count = (type, target, calcs) => outdated({ type, targets: [target], options: { legend: { calcs } } }).length;
  for (const type of ['stat', 'gauge', 'bargauge', 'table']) {
    assert.deepEqual([{}, { instant: true, range: true }, { instant: true }].map((target) => count(type, target)), [1, 1, 0]);
  }
  assert.deepEqual([count('timeseries', {}, ['lastNotNull']), count('timeseries', {}, ['last', 'max'])], [1, 0]);
});

test('a tile takes its colour from a mapping, or else from the thresholds', () => {
  const stat = (defaults, ...series) => tiles({ options: { reduceOptions: { calcs: ['last'] } }, fieldConfig: { defaults } }, [{ series }]);
  const mappings = [{ type: 'value', options: { 0: { text: 'no', color: 'red' } } }];
  assert.deepEqual(stat({ mappings }, { name: 'a', last: 0 }, { name: 'b', last: 1 }), ['a: red no', 'b: green 1']);
  assert.deepEqual(stat({ mappings }), ['green No data']);
});
