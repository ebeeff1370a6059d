// The browser's part of `chaos bench --only console,overview`. Each scenario prints one line of JSON, with a list of runs for each figure.
'use strict';

const assert = require('node:assert/strict');
const { createHmac } = require('node:crypto');
const { once } = require('node:events');
const https = require('node:https');
const { setTimeout: sleep } = require('node:timers/promises');
const { loadedKb, person, say, signedIn } = require('./person');

const UPDATES_A_SECOND = 10, WARM_UP_S = 3;
/** A reading is the number of its device times this, plus its own number. So a drawn value says which message it is. */
const PER_DEVICE = 1_000;

/** Sends a reading by HTTPS, and returns when the hub has acknowledged it. */
async function send({ url, deviceKey }, agent, device, value) {
  const scope = encodeURIComponent(`${new URL(url).hostname}/devices/${device}`), expires = Math.floor(Date.now() / 1_000) + 600;
  const signature = createHmac('sha256', Buffer.from(deviceKey, 'base64')).update(`${scope}\n${expires}`).digest('base64');
  const headers = { authorization: `SharedAccessSignature sr=${scope}&sig=${encodeURIComponent(signature)}&se=${expires}` };
  const request = https.request(`${url}/devices/${device}/messages/events?api-version=2021-04-12`, { method: 'POST', agent, headers });
  const [response] = await once(request.end(JSON.stringify({ value })), 'response');
  assert.equal(response.resume().statusCode, 204);
}

/** Runs in the page: notes long tasks, and the frame after each present value that a chart has drawn. Only those are bold. */
function observe() {
  const { prototype } = CanvasRenderingContext2D, { fillText } = prototype;
  Object.assign(window, { drawn: [], longTasks: [] });
  prototype.fillText = function (text, ...place) {
    if (this.font.startsWith('600')) requestAnimationFrame(() => window.drawn.push([Number(text.replaceAll(',', '')), Date.now()]));
    fillText.call(this, text, ...place);
  };
  new PerformanceObserver((list) => window.longTasks.push(...list.getEntries().map(({ startTime }) => performance.timeOrigin + startTime))).observe({ type: 'longtask' });
}

/** Runs in the page: whether the Overview has its answer, and has drawn areas that add up to this many devices. */
function showsFleet(devices) {
  const drawn = [...document.querySelectorAll('.plant [role=img]')].filter((area) => area.querySelector('canvas').width !== 300);
  return /\d/.test(document.querySelector('main header .answer')?.textContent) && drawn.reduce((sum, { ariaLabel }) => sum + Number(/: (\d+) devices/.exec(ariaLabel)[1]), 0) === devices;
}

/** The cookie of a session, for browsers that have nothing in their cache. */
async function session(browser, given) {
  const context = (await signedIn(browser, given)).context(), storageState = await context.storageState();
  await context.close();
  return { storageState };
}

module.exports = {
  /** A dashboard with a chart for each device, all of them visible, and ten readings a second for each. */
  async charts(browser, given) {
    const page = await signedIn(browser, given, { viewport: { width: 1440, height: 1400 }, reducedMotion: 'no-preference' });
    await page.at('/dashboards/bench?span=10m');
    await page.settled();
    await page.evaluate(observe);
    const agent = new https.Agent({ keepAlive: true, rejectUnauthorized: false }), acknowledged = [];
    const begun = Date.now(), from = begun + WARM_UP_S * 1_000, updates = (WARM_UP_S + given.seconds) * UPDATES_A_SECOND;
    await Promise.all(given.devices.map(async (device, number) => {
      for (let update = 0; update < updates; update++) {
        await sleep(Math.max(0, begun + ((update + number / given.devices.length) * 1_000) / UPDATES_A_SECOND - Date.now()));
        await send(given, agent, device, number * PER_DEVICE + update);
        acknowledged.push([number * PER_DEVICE + update, Date.now()]);
      }
    }));
    agent.destroy();
    await page.waitForFunction((last) => last.every((value) => window.drawn.findLast(([drawn]) => drawn === value)), given.devices.map((_, number) => number * PER_DEVICE + updates - 1));
    const { drawn, longTasks } = JSON.parse(await page.evaluate(() => JSON.stringify({ drawn: window.drawn, longTasks: window.longTasks })));
    // A reading is in the picture once its chart shows it, or a later one.
    const shownAt = (value) => drawn.find(([other]) => other >= value && Math.floor(other / PER_DEVICE) === Math.floor(value / PER_DEVICE))[1];
    const delays = acknowledged.filter(([, at]) => at >= from).map(([value, at]) => shownAt(value) - at).sort((a, b) => a - b);
    const [, until] = acknowledged.at(-1);
    say(JSON.stringify({ longTasks: [longTasks.filter((at) => at >= from && at <= until).length], pixel: [delays[Math.floor(delays.length * 0.95)]] }));
  },

  /** Keeps the Overview open in many browsers, until the input ends. */
  async consoles(browser, given) {
    const options = { ...(await session(browser, given)), viewport: { width: 800, height: 600 } }, pages = [];
    while (pages.length < given.consoles) {
      pages.unshift(await person(browser, given, options));
      await pages[0].at('/');
      await pages[0].settled();
    }
    say('{}');
    await once(process.stdin.resume(), 'end');
    for (const page of pages) assert.ok(await page.evaluate(() => !document.hidden && !document.querySelector('.broken')), 'each console is live');
  },

  /** Opens a dashboard with a map, then drags it and zooms in and out. Long tasks count from the moment that the console asks for the dashboard. */
  async map(browser, given) {
    const options = { ...(await session(browser, given)), viewport: { width: 1920, height: 1080 } }, runs = { longTasks: [], shown: [], calls: [] };
    const frames = (page) => page.evaluate(() => new Promise(requestAnimationFrame).then(() => new Promise(requestAnimationFrame)));
    const calls = (page) => page.evaluate(() => window.calls.filter(({ name }) => name.startsWith('Positions/')).length);
    while (runs.shown.length < given.repeats) {
      const page = await person(browser, given, options), map = page.getByRole('application', { name: `Map: ${given.devices.toLocaleString('en')} devices` });
      await page.at('/dashboards');
      await page.settled();
      await page.evaluate(observe);
      const begun = Date.now();
      await page.locator('a[href="/dashboards/map"]').click();
      await map.waitFor();
      await frames(page);
      runs.shown.push(Date.now() - begun);
      runs.calls.push(await calls(page));
      for (const name of [...Array(4).fill('Zoom in'), ...Array(6).fill('Zoom out')]) {
        await page.button(name).click();
        await page.mouse.move(900, 500);
        await page.mouse.down();
        await page.mouse.move(940, 520, { steps: 10 });
        await page.mouse.up();
        await frames(page);
      }
      // One refresh of all positions counts, too.
      await page.waitForFunction((least) => window.calls.filter(({ name, isAnswered }) => name.startsWith('Positions/') && isAnswered).length >= least, 2 * runs.calls.at(-1) - 1);
      await page.settled();
      runs.longTasks.push(await page.evaluate(() => window.longTasks.length));
      await page.context().close();
    }
    say(JSON.stringify(runs));
  },

  /** Opens the Overview with an empty cache and a quarter of the CPU. The time runs until the frame after the fleet is drawn. */
  async opens(browser, given) {
    const options = await session(browser, given), runs = { load: [], paint: [] };
    while (runs.load.length < given.repeats) {
      const page = await person(browser, given, options);
      await (await page.context().newCDPSession(page)).send('Emulation.setCPUThrottlingRate', { rate: 4 });
      await page.at('/');
      await page.waitForFunction(showsFleet, given.devices, { timeout: 120_000 });
      runs.paint.push(await page.evaluate(() => new Promise(requestAnimationFrame).then(() => performance.now())));
      await page.settled();
      runs.load.push(await loadedKb(page));
      await page.context().close();
    }
    say(JSON.stringify(runs));
  },
};
