// A back end on Azure's SDK for Node, unmodified, that runs jobs and configurations. `e2e/jobs.rs` has its devices.
'use strict';

const assert = require('node:assert/strict');
const { setTimeout: pause } = require('node:timers/promises');
const { isDeepStrictEqual } = require('node:util');
const { say, useHub } = require('./script');
const hub = useHub();
const { JobClient, Registry } = require('azure-iothub');

const jobs = JobClient.fromConnectionString(hub);
const registry = Registry.fromConnectionString(hub);

async function until(look, wanted) {
  for (const deadline = Date.now() + 50_000; Date.now() < deadline; await pause(100)) {
    if (isDeepStrictEqual(await look(), wanted)) return;
  }
  assert.deepEqual(await look(), wanted);
}

const refused = (call, name, code) => assert.rejects(call, (error) => {
  assert.deepEqual([error.name, error.response.headers['iothub-errorcode']], [name, code]);
  return true;
});

/** The items of a query whose pages have one each. */
async function all(query, type) {
  const items = [];
  while (query.hasMoreResults) {
    const [page, response] = await new Promise((done, fail) => query.next((error, ...answer) => (error ? fail(error) : done(answer))));
    assert.deepEqual([page.length, response.headers['x-ms-item-type']], [1, type]);
    items.push(...page);
  }
  return items;
}

async function runJobs() {
  const patch = { etag: '*', tags: { site: 'north' }, properties: { desired: { rate: 5 } } };
  const ends = (name) => until(async () => (await jobs.getJob(name)).jobStatus.status, 'completed');
  await jobs.scheduleTwinUpdate('rate', "deviceId = 'pump'", patch, new Date(), 300);
  await ends('rate');
  say('patched');
  await jobs.scheduleDeviceMethod('reboot', '*', { methodName: 'reboot', payload: { 'delay.s': [1, null] } });
  say('calling');
  await ends('reboot');

  const rows = await all(registry.createQuery("SELECT * FROM devices.jobs WHERE endTimeUtc > '2020-01-01'", 1), 'DeviceJob');
  assert.deepEqual(rows.map((row) => [row.jobId, row.deviceId, row.status, row.outcome ?? row.error?.code]).sort(), [
    ['rate', 'pump', 'completed', undefined],
    ['reboot', 'pump', 'completed', { deviceMethodResponse: { status: 202, payload: { soon: true } } }],
    ['reboot', 'valve', 'failed', 'DEVICE_NOT_CONNECTED'],
  ]);
  await jobs.scheduleTwinUpdate('later', '*', patch, new Date(Date.now() + 3_600_000), 300);
  assert.equal((await jobs.cancelJob('later')).jobStatus.status, 'cancelled');
  const completed = await all(jobs.createQuery(undefined, 'completed', 1), 'JobResponse');
  assert.deepEqual(completed.map(({ jobId }) => jobId), ['rate', 'reboot']);
  await refused(jobs.getJob('none'), 'Error', 'JobNotFound');
  await refused(jobs.scheduleTwinUpdate('rate', '*', patch), 'DeviceAlreadyExistsError', 'JobAlreadyExists');
  await refused(jobs.scheduleDeviceMethod('bad', '*', { methodName: 'a/b' }), 'ArgumentError', 'ArgumentInvalid');
}

async function runConfigurations() {
  const content = { deviceContent: { 'properties.desired.motor': { rpm: 900 } } };
  const metrics = { queries: { taken: 'SELECT * FROM devices WHERE properties.reported.rpm = 900' } };
  const twin = async () => (await registry.getTwin('valve')).responseBody;
  const north = (await registry.addConfiguration({ id: 'north', content, metrics, targetCondition: "tags.site = 'north'" })).responseBody;
  say('configured');
  await until(async () => (await registry.getConfiguration('north')).responseBody.metrics.results, { taken: 1 });
  await registry.updateConfiguration({ ...north, targetCondition: '*' });
  await until(async () => (await twin()).configurations, { north: { status: 'Applied' } });
  const [listed] = (await registry.getConfigurations()).responseBody;
  assert.deepEqual([listed.content, listed.systemMetrics.results], [content, { targetedCount: 2, appliedCount: 2 }]);
  await refused(registry.updateConfiguration(north), 'InvalidEtagError', 'PreconditionFailed');
  await refused(registry.updateConfiguration({ ...north, targetCondition: 'site' }, true), 'ArgumentError', 'InvalidConfigurationTargetCondition');
  await registry.removeConfiguration('north');
  await refused(registry.getConfiguration('north'), 'Error', 'ConfigurationNotFound');
  await registry.applyConfigurationContentOnDevice('valve', { deviceContent: { 'properties.desired.motor.gear': 2 } });
  assert.deepEqual((await twin()).properties.desired.motor, { rpm: 900, gear: 2 });
}

runJobs().then(runConfigurations).then(() => say('done'));
